//! The upstreams that an invitation lends to its visitors, and their budgets.
//!
//! A loan is in no visitor's spec, so no save, remix or export has it, and no visitor can change it.
//! Each request is counted in the replicated state before it is sent. A failure can therefore waste
//! a request, but never exceed a budget.
//!
//! | a request, when | result |
//! |---|---|
//! | a restore has suspended the upstream | refused, and not counted |
//! | the visitor's budget or the total is spent | refused, and not counted |
//! | otherwise | counted in both |

pub(super) mod balance;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use skep_api::{
    CollectMap, Error, Id, Node, Note, OrderBy, RequestBudget, Result, Service, Task, Tenant, Time,
    Upstream,
};

use super::{UpdateReport, count_visitors};
use crate::state::{Change, Invitation, Loan, LoanUse, View, Visitor, warnings};

/// The default budget of one visitor.
const REQUESTS_DEFAULT: u64 = 100;
/// Asks for a total that is enough for every seat's budget.
const DEFAULT_TOTAL: (&str, &str) = ("total", "default");

impl Loan {
    /// Removes and then sets upstreams of an invitation for `uses` visitors. A new one
    /// starts without the counts of an earlier one of its name.
    pub fn admit(
        view: &View,
        (invitation, uses): (&str, u32),
        set: &[String],
        remove: &[String],
    ) -> Result<(Vec<Change>, UpdateReport)> {
        // Up to 0.6.0, a restore that withdrew an invitation left its loan.
        let stored = view.get::<Invitation>(invitation).and(view.get::<Self>(invitation));
        let mut loan = stored.cloned().unwrap_or_default();
        for name in remove {
            loan.take(name).ok_or_else(|| {
                let name = skep_api::excerpt(name);
                Error::not_found(format!("invitation {invitation} has no upstream {name:?}"))
                    .hint(format!("`skep invite usage {invitation}` lists them"))
            })?;
        }
        let kept = loan.clone();
        for text in set {
            loan.set(text, uses)?;
            Upstream::check_all(&loan.upstreams)?;
        }
        loan.upstreams.order_by(|a, b| a.name.cmp(&b.name));
        for upstream in &loan.upstreams {
            crate::write::admit::upstreams::check_secret(view, "", upstream)?;
        }
        let visitors = Vec::from_iter(visitors_of(view, invitation).map(|it| it.name.as_str()));
        let borrowers = count_visitors(visitors.len());
        let (mut changes, mut report) = (Vec::new(), UpdateReport::default());
        report.effects.extend(remove.iter().map(|name| ending(name, &borrowers)));
        let keys = visitors.iter().map(|name| (visitor_key(name), *name));
        for (key, owner) in keys.chain([(invitation.to_owned(), "")]) {
            let Some(counts) = view.get::<LoanUse>(&key) else { continue };
            let mut next = counts.clone();
            next.0.retain(|name, _| kept.find(name).is_some() || loan.find(name).is_none());
            changes.extend((next != *counts).then(|| view.put_record(&key, owner, &next)));
        }
        for upstream in &loan.upstreams {
            let (name, before) = (&upstream.name, kept.find(&upstream.name));
            report.effects.extend(differences(before, upstream, &borrowers));
            if kept.suspended.contains(name) && !loan.suspended.contains(name) {
                report.effects.push(format!("upstream {name} is no longer suspended"));
            }
            let used = before.map_or(0, |_| Self::usage(view, invitation, name).0);
            report.warnings.extend(budget_warnings(before, upstream, used, uses));
        }
        changes.extend((stored != Some(&loan)).then(|| view.put_record(invitation, "", &loan)));
        Ok((changes, report))
    }

    /// The changes that go with the removal of an invitation.
    pub fn removal(view: &View, invitation: &str) -> impl Iterator<Item = Change> + use<> {
        view.remove_record::<Self>(invitation)
            .into_iter()
            .chain(view.remove_record::<LoanUse>(invitation))
    }

    /// The requests that an upstream has had in total, and from each current visitor.
    pub fn usage(view: &View, invitation: &str, upstream: &str) -> (u64, BTreeMap<String, u64>) {
        let used = |key: &str| {
            view.get::<LoanUse>(key).and_then(|it| it.0.get(upstream)).map_or(0, |it| *it)
        };
        let visitors = visitors_of(view, invitation);
        let visitors = visitors.map(|it| (it.name.clone(), used(&visitor_key(&it.name))));
        (used(invitation), visitors.collect_map())
    }

    /// The upstreams whose total is spent while a visitor could need it, each with that total.
    pub(crate) fn spent(&self, view: &View, invitation: &str, now: Time) -> Vec<(&str, u64)> {
        let counts = view.get::<LoanUse>(invitation);
        let used = |name: &str| counts.and_then(|it| it.0.get(name)).map_or(0, |it| *it);
        let totals = self.budgets().filter(|(name, budget)| used(name) >= budget.total);
        let spent = Vec::from_iter(totals.map(|(name, budget)| (name, budget.total)));
        let is_open = |it: &Invitation| it.closed(view, invitation, now).is_none();
        let is_active = |it: &Tenant| !it.suspended && !it.is_expired(view.date(now));
        let is_needed = !spent.is_empty()
            && (view.get::<Invitation>(invitation).is_some_and(is_open)
                || visitors_of(view, invitation).any(is_active));
        if is_needed { spent } else { Vec::new() }
    }

    /// Warns of each total that is less than the budgets of `uses` visitors.
    pub(super) fn short_totals(&self, uses: u32) -> impl Iterator<Item = Note> {
        self.budgets().filter_map(move |(name, budget)| short_total(name, budget, uses))
    }

    /// Applies the table to a request that `node` reports. The inner error is for the visitor.
    pub fn spend(
        view: &View,
        node: Id<Node>,
        task: Id<Task>,
        upstream: &str,
    ) -> Result<std::result::Result<Vec<Change>, String>> {
        let find = || {
            let task = view.task(task).filter(|task| task.node == Some(node))?;
            let tenant = view.tenant_of_service(task.service).filter(|it| !it.suspended)?;
            let lent = Self::upstreams_of(view, task.service).iter().find(|it| it.name == upstream);
            Some((tenant.name.as_str(), invitation_of(view, &tenant.name)?, lent?.budget?))
        };
        let (tenant, invitation, budget) =
            find().ok_or_else(|| Error::not_found("it is no longer lent to this task"))?;
        let is_suspended = |loan: &Self| loan.suspended.iter().any(|it| it == upstream);
        if view.get::<Self>(invitation).is_some_and(is_suspended) {
            return Err(Error::not_found("it is suspended since a restore; ask your host"));
        }
        let mut changes = Vec::new();
        for (key, owner, limit, whose) in [
            (visitor_key(tenant), tenant, budget.each, "your"),
            (invitation.to_owned(), "", budget.total, "the class's"),
        ] {
            let mut counts = view.get::<LoanUse>(&key).cloned().unwrap_or_default();
            let used = counts.0.entry(upstream.to_owned()).or_default();
            if *used >= limit {
                return Ok(Err(format!(
                    "{whose} budget of {limit} requests is spent; ask your host to raise it"
                )));
            }
            *used += 1;
            changes.push(view.put_record(&key, owner, &counts));
        }
        Ok(Ok(changes))
    }

    /// The upstreams that are lent to the owner of `service`.
    pub(crate) fn upstreams_of(view: &View, service: Id<Service>) -> &[Upstream] {
        let invitation =
            view.tenant_of_service(service).and_then(|it| invitation_of(view, &it.name));
        invitation
            .and_then(|it| view.get::<Self>(it))
            .map(|it| it.upstreams.as_slice())
            .unwrap_or_default()
    }

    fn budgets(&self) -> impl Iterator<Item = (&str, RequestBudget)> {
        self.upstreams.iter().filter_map(|it| Some((it.name.as_str(), it.budget?)))
    }

    fn find(&self, name: &str) -> Option<&Upstream> {
        self.upstreams.iter().find(|it| it.name == name)
    }

    fn take(&mut self, name: &str) -> Option<Upstream> {
        let index = self.upstreams.iter().position(|it| it.name == name)?;
        self.suspended.retain(|it| it != name);
        Some(self.upstreams.remove(index))
    }

    /// Applies `name=api,KEY=VALUE,...`, which also resumes a suspended upstream.
    fn set(&mut self, text: &str, uses: u32) -> Result<()> {
        let fields: Option<Vec<_>> = text.split(',').map(|it| it.trim().split_once('=')).collect();
        let (names, fields): (Vec<_>, Vec<_>) =
            fields.unwrap_or_default().into_iter().partition(|(key, _)| *key == "name");
        let [(_, name)] = names[..] else {
            return Err(Error::invalid("an upstream must be a list of `KEY=VALUE` with one `name`")
                .hint("for example `name=api,url=https://api.example.com,secret=api_key,allow=/a,allow=/b`"));
        };
        let has = |wanted: &str| fields.iter().any(|(key, _)| *key == wanted);
        let mut upstream = self.take(name).unwrap_or_default();
        let is_new = upstream.budget.is_none();
        if is_new {
            name.clone_into(&mut upstream.name);
            upstream.budget.insert(RequestBudget::default()).each = REQUESTS_DEFAULT;
        }
        if has("allow") {
            upstream.allow.clear();
        }
        let mut stated = fields.iter().filter(|field| **field != DEFAULT_TOTAL);
        stated.try_for_each(|(key, value)| upstream.set(key, value))?;
        let has_default = fields.contains(&DEFAULT_TOTAL) || (is_new && !has("total"));
        if let Some(budget) = upstream.budget.as_mut().filter(|_| has_default) {
            budget.total = budget.each.saturating_mul(uses.into());
        }
        if upstream.allow.is_empty() {
            return Err(upstream.invalid("a lent key needs `allow`").hint(
                "name the paths that visitors may request, such as `allow=/v1/messages`, or give \
                 them all that the key permits with `allow=/*`",
            ));
        }
        self.upstreams.push(upstream);
        Ok(())
    }
}

/// The sentence for the end of an upstream that is lent to `visitors`.
pub(super) fn ending(upstream: &str, visitors: &str) -> String {
    format!("the loan of upstream {upstream} to {visitors} ends, with its budgets and counts")
}

/// A sentence for a new upstream, or one for each key that differs from `before`.
fn differences(before: Option<&Upstream>, after: &Upstream, visitors: &str) -> Vec<String> {
    let (name, RequestBudget { each, total }) = (&after.name, after.budget.unwrap_or_default());
    let Some(before) = before else {
        return vec![format!(
            "upstream {name} is lent to {visitors} at http://{name}/, with {each} requests for \
             each and {total} in total"
        )];
    };
    let values = |it: &Upstream| {
        let (budget, (header, scheme)) = (it.budget.unwrap_or_default(), it.header_parts());
        [
            ("URL", it.url.clone()),
            ("secret", it.secret.clone()),
            ("header", format!("{header} {scheme}").trim_end().to_owned()),
            ("allowed paths", it.allow.join(", ")),
            ("visitor's budget", budget.each.to_string()),
            ("total", budget.total.to_string()),
        ]
    };
    let changed = values(before).into_iter().zip(values(after)).filter(|(old, new)| old != new);
    Vec::from_iter(changed.map(|((key, old), (_, new))| {
        format!("upstream {name} has the {key} {new} instead of {old}")
    }))
}

/// Warns of a total that keeps visitors from their budgets. `used` is what is spent of it.
fn budget_warnings(before: Option<&Upstream>, after: &Upstream, used: u64, uses: u32) -> Vec<Note> {
    let (name, budget) = (&after.name, after.budget.unwrap_or_default());
    let RequestBudget { each, total } = budget;
    let mut warnings = Vec::new();
    if used >= total {
        warnings.push(warnings::spent_total(total, name));
    }
    if each > total {
        warnings.push(warnings::budget_above_total(each, name, total));
    } else if before.and_then(|it| it.budget).is_some_and(|before| before.each < each) {
        warnings.extend(short_total(name, budget, uses));
    }
    warnings
}

fn short_total(
    name: &str,
    RequestBudget { each, total }: RequestBudget,
    uses: u32,
) -> Option<Note> {
    let needed = each.saturating_mul(uses.into());
    (total < needed).then(|| warnings::short_total(name, total, uses, each, needed))
}

/// The tenants that the invitation `name` has created, with any of its links.
pub(super) fn visitors_of<'a>(view: &'a View, name: &'a str) -> impl Iterator<Item = &'a Tenant> {
    view.tenants().filter(move |it| invitation_of(view, &it.name) == Some(name))
}

/// The invitation that created `tenant`, unless it was removed.
fn invitation_of<'a>(view: &'a View, tenant: &str) -> Option<&'a str> {
    let visitor = view.get::<Visitor>(tenant)?;
    (!visitor.is_invitation_removed(view)).then_some(visitor.invitation.as_str())
}

/// No invitation's name has a slash.
fn visitor_key(tenant: &str) -> String {
    format!("visitor/{tenant}")
}
