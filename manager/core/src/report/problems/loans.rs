//! A lent upstream that refuses every visitor. One visitor's spent budget is not a problem.

use skep_api::{Time, Upstream};

use crate::state::{Loan, LoanUse, Problem, View};

pub(super) fn problems(view: &View, now: Time) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (invitation, loan) in view.all::<Loan>() {
        let since = view.record_meta::<LoanUse>(invitation).map_or(now, |meta| meta.updated_at);
        for (upstream, total) in loan.spent(view, invitation, now) {
            let cause = format!(
                "the total of {total} requests to upstream {upstream} is spent, so every visitor \
                 is refused; raise it with `skep invite update`"
            );
            let key = format!("{invitation}/{upstream}");
            let problem = Problem::new("budget-spent", &key, invitation, &cause, since);
            problems.push(problem.with_command(format!("skep invite usage {invitation}")));
        }
        let since = view.record_meta::<Loan>(invitation).map_or(now, |meta| meta.updated_at);
        for Upstream { name, allow, .. } in &loan.upstreams {
            let (state, keys) = if allow.is_empty() {
                ("has no `allow`", ",allow=PATH")
            } else if loan.suspended.contains(name) {
                ("is suspended since a restore", "")
            } else {
                continue;
            };
            let cause = format!("upstream {name} {state}, so every request is refused");
            let key = format!("{invitation}/{name}");
            let problem = Problem::new("loan-closed", &key, invitation, &cause, since);
            let command = format!("skep invite update --upstream name={name}{keys} {invitation}");
            problems.push(problem.with_command(command));
        }
    }
    problems
}
