//! Services that have no task while they are idle, and grow with their load (`skep.scale_to_zero`).
//!
//! Nodes report the load of each service. The task count that it needs is recorded in the service
//! as its demand, and [`super::replicated`] creates that many tasks ([`Service::replicas`]).
//!
//! | situation | change |
//! |---|---|
//! | a client uses a service or waits for it | the demand is one task, or more if the tasks would exceed their concurrency |
//! | ... and that demand was recorded recently | none |
//! | ... and the load needs fewer tasks than were recorded | one fewer per record, for HTTP only: a client of another protocol keeps its connection |
//! | it had no load for `idle` | the demand is zero: it sleeps |
//! | ... but a node has not had time to report, or to reconnect to a new leader | none: that node may have clients |
//! | ... but a task has not run for `idle` plus the update's monitor time | none: a failure must still be noticed |
//! | ... or an update is in progress or paused | none: its progress would be lost |
//! | ... or it autoscales and is above its minimum | none: [`super::autoscale`] steps down first |
//! | a user writes a sleeping service | none: the write wakes it, with its replicas |

use std::time::Duration;

use skep_api::{
    ClusterSpec, Id, LoadMetric, NodeState, Service, TaskState, Time, UpdateConfig, UpdateState,
};

use super::autoscale;
use crate::query::held;
use crate::state::{Change, View};

/// The open connections and requests per task above which another task is needed, unless the
/// service sets `max_concurrency`. It is the lower of that option's defaults.
const OPEN_DEFAULT: u32 = 128;
/// How often demand is recorded per idle time: often enough that a busy service never sleeps, and
/// rarely enough to cost few writes.
pub(super) const RECORDS_PER_PERIOD: u32 = 4;
/// How many heartbeat periods nodes have to reconnect to a new leader. Until then no service scales
/// to zero, however short its `idle`: a node with clients may be reconnecting, or be partitioned
/// but not yet down.
pub const RETURN_PERIODS: u32 = 6;

/// The change for a service with `open` connections and requests on all nodes, including waiting
/// ones. `None` if there is nothing new to record, or the service does not scale with its load.
pub fn demand(view: &View, service: Id<Service>, open: u64, now: Time) -> Option<Change> {
    let service = view.service(service)?;
    if let Some(policy) = service.spec.autoscale() {
        return autoscale::on_load(service, &policy, (LoadMetric::Requests, open), now);
    }
    let scale = service.scale_to_zero()?;
    let per_task = match service.spec.options().max_concurrency {
        0 => OPEN_DEFAULT,
        stated => stated,
    };
    let needed = open.div_ceil(per_task.into()).clamp(1, scale.max);
    let recorded = service.demand.unwrap_or_default();
    if needed <= recorded.tasks && now.since(recorded.at) < scale.idle / RECORDS_PER_PERIOD {
        return None;
    }
    let is_http = service.workload.as_ref().is_some_and(|w| w.kind.takes_requests());
    let kept = recorded.tasks.saturating_sub(u64::from(is_http));
    Some(set_demand(service, needed.max(kept)))
}

/// Puts services to sleep.
pub(super) fn reconcile(view: &View, now: Time) -> Vec<Change> {
    let is_due = |service: &&Service| sleeps_at(view, service).is_some_and(|at| at <= now);
    let mut due = view.scaling_to_zero().filter(is_due).peekable();
    if due.peek().is_none() || reports_due_at(view) > now {
        return Vec::new();
    }
    due.map(|service| set_demand(service, 0)).collect()
}

/// When the next service scales to zero, unless it has load before then.
pub(super) fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    let next = view.scaling_to_zero().filter_map(|service| sleeps_at(view, service)).min();
    next.map(|at| (at.max(reports_due_at(view)), "an idle service scales to zero"))
}

pub(super) const fn set_demand(service: &Service, tasks: u64) -> Change {
    Change::ServiceDemand { service: service.id, tasks }
}

/// How long a node may be silent and still have clients of a service.
pub(super) fn silence_max(view: &View) -> Duration {
    let period = view.cluster().map(|cluster| cluster.spec.heartbeat_period);
    let period = period.unwrap_or_else(|| ClusterSpec::default().heartbeat_period);
    period.saturating_mul(RETURN_PERIODS)
}

/// The time by which every node that is not down has had a chance to report its load.
pub(super) fn reports_due_at(view: &View) -> Time {
    let return_max = |node| view.heartbeat_period(node).saturating_mul(RETURN_PERIODS);
    let deadlines = view.nodes().filter_map(|node| match node.status.state {
        NodeState::Down => None,
        _ if node.is_held() => None,
        NodeState::Ready => Some(node.status.since.after(silence_max(view))),
        // A new leader writes every node that it waits for.
        NodeState::Unknown | NodeState::Disconnected => {
            Some(node.meta.updated_at.after(return_max(node.id)))
        }
    });
    deadlines.max().unwrap_or(Time::ZERO)
}

/// When a service scales to zero, unless it has load before then. `None` if it sleeps or must not.
fn sleeps_at(view: &View, service: &Service) -> Option<Time> {
    // A held node reports no load.
    if held::has_task_of(view, service) {
        return None;
    }
    let scale = service.scale_to_zero()?;
    let is_settled = service.update_state().is_none_or(UpdateState::is_over);
    let tasks = service.replicas()?;
    let is_scaled_up = service.spec.autoscale().is_some_and(|policy| tasks > policy.floor());
    if !is_settled || tasks == 0 || is_scaled_up {
        return None;
    }
    let monitor = service.spec.update.as_ref().map(|update| update.monitor);
    let monitor = monitor.unwrap_or(UpdateConfig::default().monitor);
    let mut used = service.demand.unwrap_or_default().at.max(service.meta.updated_at);
    for task in view.tasks_of(service.id).filter(|task| task.is_wanted()) {
        if task.status.state != TaskState::Running {
            return None;
        }
        used = used.max(task.status.started_at?.after(monitor));
    }
    Some(used.after(scale.idle.max(silence_max(view))))
}
