//! Services that sleep while nobody uses them, and grow with their clients (`skep.scale_to_zero`).
//!
//! Nodes tell of the services that somebody uses through them. What that comes to is noted in the
//! service, and [`super::replicated`] makes as many tasks as that says ([`Service::replicas`]).
//!
//! | situation | change |
//! |---|---|
//! | somebody uses a service, or waits for it | it has use for one task, and for more if its tasks would have too much open at once |
//! | ... and that was noted not long ago | none |
//! | ... and it has use for fewer tasks than were noted | one less, each time it is noted, if it answers http: who has a connection to others keeps it |
//! | nobody used it for `idle` | it sleeps: it has use for no task |
//! | ... but a node was not heard for long enough, or is not back since another manager leads | none: who is silent may still use it |
//! | ... but a task does not run yet, or has not for as long and the time that updates watch it | none: it is to be seen whether it runs |
//! | ... or an update is under way, or was stopped | none: which task has which spec would be lost |
//! | ... or it autoscales and is above its minimum | none: [`super::autoscale`] steps down first |
//! | it sleeps, and a user writes it | none: it is awake by that, with its replicas |

use std::time::Duration;

use skep_api::{
    ClusterSpec, Id, LoadMetric, NodeState, Service, ServiceOptions, TaskState, Time, UpdateConfig,
    UpdateState,
};

use super::autoscale;
use crate::change::Change;
use crate::store::View;

/// How many connections and requests a task has open before there is use for another, if its service does
/// not say how many it answers at once: as many as it answers then.
const OPEN_DEFAULT: u32 = 128;
/// How often use is noted in the time after which a service sleeps: often enough that it never does so
/// between two notes, and seldom enough that a busy service costs nothing.
pub(super) const NOTES: u32 = 4;
/// How many periods of their heartbeat nodes have to come back to a manager that just began to lead. As long
/// as that, silence does not say that nobody uses a service, however short its `idle`: a node with clients of
/// it may be on its way back, or be cut off and not yet taken for down.
pub const RETURN_PERIODS: u32 = 6;

/// What is noted of a service whose clients have so much open with it, on all nodes, or wait for it; none if
/// that is nothing new, or it neither sleeps nor autoscales.
pub fn demand(view: &View, service: Id<Service>, open: u64, now: Time) -> Option<Change> {
    let service = view.service(service)?;
    if let Some(policy) = service.spec.autoscale() {
        return autoscale::on_load(service, &policy, (LoadMetric::Requests, open), now);
    }
    let scale = service.scale_to_zero()?;
    let options = ServiceOptions::of_admitted(&service.spec.labels);
    let each = match options.max_concurrency {
        0 => OPEN_DEFAULT,
        stated => stated,
    };
    let needed = open.div_ceil(each.into()).clamp(1, scale.max);
    let noted = service.demand.unwrap_or_default();
    if needed <= noted.tasks && now.since(noted.at) < scale.idle / NOTES {
        return None;
    }
    let is_http = service.workload.as_ref().is_some_and(|w| w.kind.takes_requests());
    let kept = noted.tasks.saturating_sub(u64::from(is_http));
    let change = note(service, needed.max(kept));
    (change.level() <= view.level()).then_some(change)
}

/// Puts services to sleep.
pub(super) fn reconcile(view: &View, now: Time) -> Vec<Change> {
    let is_due = |service: &&Service| sleeps_at(view, service).is_some_and(|at| at <= now);
    let mut due = view.sleepers().filter(is_due).peekable();
    if due.peek().is_none() || heard_at(view) > now {
        return Vec::new();
    }
    due.map(|service| note(service, 0)).collect()
}

/// When the next service sleeps, unless somebody uses it.
pub(super) fn wake_at(view: &View) -> Option<(Time, &'static str)> {
    let next = view.sleepers().filter_map(|service| sleeps_at(view, service)).min();
    next.map(|at| (at.max(heard_at(view)), "an idle service scales to zero"))
}

pub(super) const fn note(service: &Service, tasks: u64) -> Change {
    Change::ServiceDemand { service: service.id, tasks }
}

/// How long a node may be silent and still have clients of a service.
pub(super) fn silence_max(view: &View) -> Duration {
    let period = view.cluster().map(|cluster| cluster.spec.heartbeat_period);
    let period = period.unwrap_or_else(|| ClusterSpec::default().heartbeat_period);
    period.saturating_mul(RETURN_PERIODS)
}

/// When every node that is not down will have had the time to tell of what it uses.
pub(super) fn heard_at(view: &View) -> Time {
    let return_max = |node| view.heartbeat_period(node).saturating_mul(RETURN_PERIODS);
    let heard = view.nodes().filter_map(|node| match node.status.state {
        NodeState::Down => None,
        NodeState::Ready => Some(node.status.since.after(silence_max(view))),
        // Each manager that begins to lead writes the nodes that it waits for, whatever was known of them.
        NodeState::Unknown | NodeState::Disconnected => {
            Some(node.meta.updated_at.after(return_max(node.id)))
        }
    });
    heard.max().unwrap_or(Time::ZERO)
}

/// When a service sleeps, unless somebody uses it; none if it does, or may not.
fn sleeps_at(view: &View, service: &Service) -> Option<Time> {
    // Until all managers can note it, none sleeps.
    if note(service, 0).level() > view.level() {
        return None;
    }
    let scale = service.scale_to_zero()?;
    let update = service.update_status.as_ref().map(|status| status.state);
    let is_settled =
        matches!(update, None | Some(UpdateState::Completed | UpdateState::RollbackCompleted));
    let tasks = service.replicas()?;
    let is_scaled_up = service.spec.autoscale().is_some_and(|policy| tasks > policy.floor());
    if !is_settled || tasks == 0 || is_scaled_up {
        return None;
    }
    let watched = service.spec.update.as_ref().map(|update| update.monitor);
    let watched = watched.unwrap_or(UpdateConfig::default().monitor);
    let mut used = service.demand.unwrap_or_default().at.max(service.meta.updated_at);
    for task in view.tasks_of(service.id).filter(|task| task.is_wanted()) {
        if task.status.state != TaskState::Running {
            return None;
        }
        used = used.max(task.status.started_at?.after(watched));
    }
    Some(used.after(scale.idle.max(silence_max(view))))
}
