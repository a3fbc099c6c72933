//! Services whose task count follows their load (`skep.autoscale`).
//!
//! The count is the service's [`Demand`](skep_api::Demand), which [`super::scale_to_zero`] also
//! uses. It is not part of the spec, so deploys and rollbacks do not touch it. Its time says when
//! the load last justified it, so idle nodes need not report.
//!
//! | situation | change |
//! |---|---|
//! | the load needs more tasks | that many, up to `max` |
//! | the load would not fit after a step down | the count is confirmed, a few times per delay |
//! | the count was not confirmed for `scale_down_delay` | a quarter fewer tasks, at least one, down to `min` |
//! | ... but an update is under way and awaits no promotion, or nodes have not had time to report to a new leader | none |
//! | the service is at its minimum | [`super::scale_to_zero`] may put it to sleep |

use std::time::Duration;

use skep_api::{Autoscale, Id, LoadMetric, NanoCpus, Service, Time, UpdateState, format_duration};

use super::scale_to_zero::{RECORDS_PER_PERIOD, reports_due_at, set_demand, silence_max};
use crate::query::held;
use crate::state::{Change, Rollout, View};

/// One step down removes one in this many tasks.
const STEP_DIVISOR: u64 = 4;

/// The change for a service whose tasks use `cpu` in all, if it autoscales on CPU.
pub fn cpu_demand(view: &View, service: Id<Service>, cpu: NanoCpus, now: Time) -> Option<Change> {
    // Tasks that are stopping do not wake a service.
    let service = view.service(service).filter(|service| !service.is_asleep())?;
    let policy = service.spec.autoscale()?;
    on_load(service, &policy, (LoadMetric::Cpu, cpu.0), now)
}

/// The change that a load report leads to.
pub(super) fn on_load(
    service: &Service,
    policy: &Autoscale,
    (metric, load): (LoadMetric, u64),
    now: Time,
) -> Option<Change> {
    let tasks = service.replicas()?;
    let needed = if metric == policy.metric { load.div_ceil(policy.target) } else { 0 };
    let needed = needed.clamp(policy.floor(), policy.max);
    if needed > tasks {
        return Some(set_demand(service, needed));
    }
    let valid_for = if tasks > policy.floor() {
        (needed > step_down(policy, tasks)).then_some(policy.scale_down_delay)?
    } else {
        service.scale_to_zero().filter(|_| metric == LoadMetric::Requests)?.idle
    };
    let recorded = service.demand.unwrap_or_default();
    (now.since(recorded.at) >= valid_for / RECORDS_PER_PERIOD).then(|| set_demand(service, tasks))
}

/// Scales services down.
pub(super) fn reconcile(view: &View, now: Time) -> Vec<Change> {
    let mut due = steps(view).filter(|(at, _)| *at <= now).peekable();
    if due.peek().is_none() || reports_due_at(view) > now {
        return Vec::new();
    }
    due.map(|(_, change)| change).collect()
}

/// When the next service scales down, unless its load is confirmed.
pub(super) fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    let next = steps(view).map(|(at, _)| at).min();
    next.map(|at| (at.max(reports_due_at(view)), "a service scales down"))
}

/// Why a service went from `old` tasks to its present count.
pub(crate) fn reason(service: &Service, old: u64) -> Option<String> {
    let new = service.replicas().filter(|new| *new != old)?;
    if new == 0 {
        return Some(format!("no traffic for {}", format_duration(service.scale_to_zero()?.idle)));
    }
    if old == 0 {
        return Some("a client is waiting".to_owned());
    }
    let Some(policy) = service.spec.autoscale() else {
        let relation = if new > old { "exceed" } else { "are below" };
        return Some(format!("requests in flight {relation} the tasks' max_concurrency"));
    };
    let (what, amount): (_, fn(u64) -> String) = match policy.metric {
        LoadMetric::Cpu => ("CPU use", |load| NanoCpus(load).to_string()),
        _ => ("requests in flight", |load| load.to_string()),
    };
    let capacity = |tasks: u64| amount(tasks.saturating_mul(policy.target));
    let load = if new > old {
        format!("rose above {}", capacity(new - 1))
    } else {
        let delay = format_duration(policy.scale_down_delay);
        format!("stayed at or below {} for {delay}", capacity(new))
    };
    Some(format!("{what} {load}; the target is {} per task", capacity(1)))
}

/// The next step down of each service that has one, and its time.
fn steps(view: &View) -> impl Iterator<Item = (Time, Change)> {
    view.autoscaled().filter_map(|service| {
        let policy = service.spec.autoscale()?;
        let tasks = service.replicas().filter(|tasks| *tasks > policy.floor())?;
        let update = service.update_state();
        let awaits_promotion = Rollout::staged(view, service).is_some_and(|record| record.passed);
        // A held node reports no load.
        if (update.is_some_and(UpdateState::is_in_progress) && !awaits_promotion)
            || held::has_task_of(view, service)
        {
            return None;
        }
        let confirmed = service.demand.unwrap_or_default().at.max(service.meta.updated_at);
        Some((confirmed.after(hold(view, &policy)), set_demand(service, step_down(&policy, tasks))))
    })
}

/// How long a confirmation holds. It covers the reports after it that were not written.
fn hold(view: &View, policy: &Autoscale) -> Duration {
    let delay = policy.scale_down_delay;
    delay.saturating_add(delay / RECORDS_PER_PERIOD).max(silence_max(view))
}

fn step_down(policy: &Autoscale, tasks: u64) -> u64 {
    (tasks - (tasks / STEP_DIVISOR).max(1)).max(policy.floor())
}
