//! How many slots run each version of a service, and which failed.

use std::collections::BTreeMap;

use skep_api::{Id, Service, SpecVersion, Task, TaskState, Time, UpdateState};

use crate::query::depends_on;
use crate::query::nodes::has_target;
use crate::query::outdated::{Difference, Outdated, tasks_differ};
use crate::query::rollout::is_previous;
use crate::query::targets::HoldReason;
use crate::query::targets::resuming::is_resuming;
use crate::query::targets::state::device_states;
use crate::query::tasks::is_failure;
use crate::state::{Rollout, View};
use crate::write::decide::{proof, stages};

/// The failures that are listed. The rest are only counted.
const FAILURES_MAX: usize = 100;

/// The progress of a service's latest update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RolloutStatus {
    /// `none` or the [name](UpdateState::name) of the update's state. During stages, `updating`
    /// gives way to `watching`, `awaiting_promotion` or `blocked`. Any update or rollback is
    /// `blocked` while it has no task to observe, and `reverted` if it is over
    /// but all nodes have rolled it back.
    pub state: &'static str,
    /// What the update waits for, or how it ended.
    pub message: String,
    /// Each stage in words.
    pub stages: Vec<String>,
    /// The index of the open stage.
    pub stage: Option<usize>,
    /// Whether there is an update to abort.
    pub can_abort: bool,
    /// Newest first.
    pub versions: Vec<RolloutVersion>,
    /// The first of the failed slots.
    pub failures: Vec<RolloutFailure>,
    /// How many slots have failed.
    pub failed: u64,
}

/// The slots with one version. A slot that has two counts for the one that runs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RolloutVersion {
    /// The spec version, as in the service's history.
    pub version: u64,
    /// Its image.
    pub image: String,
    /// `current`, `previous` or `other`.
    pub role: &'static str,
    /// The slots in which it runs.
    pub running: u64,
    /// The slots in which it starts, waits or has ended.
    pub not_running: u64,
    /// The slots that had it when their node went offline.
    pub offline: u64,
}

/// The last failure of a slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RolloutFailure {
    /// The task that failed.
    pub task: Id<Task>,
    /// The host name of its node; empty if it has none.
    pub node: String,
    /// The number of a replica; 0 for a global service.
    pub slot: u64,
    /// What went wrong.
    pub reason: String,
}

/// The progress of the latest update of `service`, with or without stages.
pub fn rollout_status(view: &View, service: &Service, now: Time) -> RolloutStatus {
    let staged = Rollout::staged(view, service);
    let status = service.update_status.as_ref();
    let goes_on = service.update_state().is_none_or(UpdateState::is_in_progress);
    let described = staged.filter(|_| goes_on).and_then(|record| {
        match depends_on::waits_for(view, service).as_slice() {
            [] => stages::describe(view, service, record, now),
            needs => Some(("updating", format!("waits for {}", needs.join(", and for ")))),
        }
    });
    let described = described.or_else(|| Some(("blocked", proof::obstacle(view, service, now)?)));
    let plain = status.map(|status| (status.state.name(), status.message.clone()));
    let (state, message) = described.or(plain).unwrap_or(("none", String::new()));
    let (state, message) = with_held_nodes(view, service, state, message);

    let tasks = view.tasks_of(service.id).filter(|task| task.desired < TaskState::Remove);
    let tasks: Vec<_> = tasks.collect();
    let mut failed = failed_tasks(view, service, &tasks);
    // Those that missed their start deadline, or failed requests.
    let counted = staged.map(|record| stages::failed(view, service, record, now));
    failed.extend(counted.into_iter().flatten().filter(|task| !is_failure(view, task)));
    RolloutStatus {
        state,
        message,
        stages: view.service_settings(service).stages.iter().map(ToString::to_string).collect(),
        stage: staged.map(|record| record.stage),
        can_abort: Rollout::of(view, service).is_some(),
        versions: versions(view, service, &tasks),
        failures: failed
            .iter()
            .take(FAILURES_MAX)
            .map(|task| failure(view, staged, task))
            .collect(),
        failed: failed.len() as u64,
    }
}

/// Adds the nodes that keep another version. During an update, only those that wait count.
fn with_held_nodes(
    view: &View,
    service: &Service,
    name: &'static str,
    message: String,
) -> (&'static str, String) {
    let is_over = service.update_state().is_none_or(UpdateState::is_over);
    let devices = device_states(view, service);
    let mut holds = Vec::from_iter(devices.iter().filter_map(|device| device.target.hold));
    holds.retain(|hold| is_over || hold.is_wait());
    if holds.is_empty() {
        return (name, message);
    }
    let mut reasons = BTreeMap::<_, usize>::new();
    holds.iter().for_each(|hold| *reasons.entry(hold.name()).or_default() += 1);
    let reasons =
        Vec::from_iter(reasons.iter().map(|(reason, nodes)| format!("{reason}: {nodes}")))
            .join(", ");
    if holds.len() == devices.len() && holds.contains(&HoldReason::RolledBack) {
        return ("reverted", format!("no node runs the current version ({reasons})"));
    }
    let held = format!("held back on {} of {} nodes ({reasons})", holds.len(), devices.len());
    let waits = holds.iter().any(|hold| hold.is_wait());
    if waits && name == "blocked" && Rollout::staged(view, service).is_none() {
        return ("waiting", format!("waits for a safe moment; {held}"));
    }
    let name = if waits && ((is_over && service.update_state().is_some()) || name == "blocked") {
        "waiting"
    } else {
        name
    };
    (name, if message.is_empty() { held } else { format!("{message}; {held}") })
}

fn versions(view: &View, service: &Service, tasks: &[&Task]) -> Vec<RolloutVersion> {
    let outdated = Outdated::new(view, service);
    let previous = Rollout::of(view, service).map(Rollout::previous);
    let mut all = BTreeMap::<SpecVersion, RolloutVersion>::new();
    all.extend(
        previous.into_iter().chain([service.spec_version]).map(|it| (it, Default::default())),
    );
    for slot in tasks.chunk_by(|a, b| a.slot == b.slot) {
        let runs = |task: &Task| {
            task.is_wanted() && task.status.state == TaskState::Running && !is_resuming(view, task)
        };
        let rank = |task: &&&Task| (runs(task), task.is_wanted(), task.meta.created_at, task.id);
        let Some(task) = slot.iter().max_by_key(rank) else { continue };
        let own_node = task.slot.node().and_then(|node| view.node(node));
        if !task.is_wanted() && own_node.is_some_and(|it| !has_target(view, service, it)) {
            continue;
        }
        let version = match outdated.difference(task.spec_version) {
            Difference::Task => {
                previous.filter(|_| is_previous(view, task)).unwrap_or(task.spec_version)
            }
            _ => service.spec_version,
        };
        let row = all.entry(version).or_default();
        match task.home().is_some_and(|node| view.is_lost(node)) {
            true => row.offline += 1,
            false if runs(task) => row.running += 1,
            false => row.not_running += 1,
        }
    }
    let named = all.into_iter().rev().map(|(version, row)| {
        let spec = view.spec(service.id, version);
        let image = spec.map(|spec| spec.task.component.image.clone()).unwrap_or_default();
        let role = match version {
            _ if version == service.spec_version => "current",
            _ if Some(version) == previous => "previous",
            _ => "other",
        };
        RolloutVersion { version: version.0, image, role, ..row }
    });
    named.collect()
}

/// The last failure in each slot: of the version that is rolled out, or that was rolled back.
fn failed_tasks<'a>(view: &View, service: &Service, tasks: &[&'a Task]) -> Vec<&'a Task> {
    let outdated = Outdated::new(view, service);
    let record = Rollout::of(view, service);
    let counts = |task: &Task| match (service.update_state(), record) {
        (None | Some(UpdateState::Updating | UpdateState::Paused), Some(record)) => {
            record.is_new(&outdated, task)
        }
        (Some(UpdateState::RollbackStarted | UpdateState::RollbackCompleted), _) => {
            let left = service.history.last().zip(view.spec_of(task));
            outdated.is_outdated(task)
                && left.is_none_or(|(left, spec)| !tasks_differ(&left.spec, spec))
        }
        (None, None) => false,
        (Some(_), _) => !outdated.is_outdated(task),
    };
    let slots = tasks.chunk_by(|a, b| a.slot == b.slot).filter_map(|slot| {
        let failed = slot.iter().copied().filter(|task| is_failure(view, task) && counts(task));
        failed.max_by_key(|task| (task.meta.created_at, task.id))
    });
    slots.collect()
}

fn failure(view: &View, record: Option<&Rollout>, task: &Task) -> RolloutFailure {
    let status = &task.status;
    let what = match status.state {
        TaskState::Failed | TaskState::Rejected if !status.err.is_empty() => None,
        TaskState::Failed | TaskState::Rejected => Some(status.state.name().to_owned()),
        _ if status.failures > 0 => {
            Some(format!("failed while the node had no manager (restarts: {})", status.failures))
        }
        TaskState::Complete => Some("exited with 0 right after its start".to_owned()),
        state => Some(match record.and_then(|it| it.requests.failure_of(task.slot)) {
            Some(requests) => format!("{} of {} requests failed", requests.failed, requests.total),
            None => format!("still {} at its start deadline", state.name()),
        }),
    };
    let err = Some(status.err.clone()).filter(|err| !err.is_empty());
    let node = task.home().and_then(|node| view.node(node));
    RolloutFailure {
        task: task.id,
        node: node.map(|node| node.description.hostname.clone()).unwrap_or_default(),
        slot: task.slot.number(),
        reason: Vec::from_iter(what.into_iter().chain(err)).join(": "),
    }
}
