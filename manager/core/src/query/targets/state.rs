//! Compares the targets of a global service's nodes with what those have reported.

use skep_api::{Availability, Mode, Node, Origin, Service, Slot, Task, TaskState};

use super::resuming::is_resuming;
use super::{HoldReason, Target, guard, hold, target};
use crate::query::nodes::has_target;
use crate::query::rollout;
use crate::query::tasks::{is_failure, is_finished};
use crate::query::updates::replaces_tasks;
use crate::state::{Pin, View};

/// One node of a global service.
#[derive(Debug, Clone, Copy)]
pub struct DeviceState<'a> {
    /// The node.
    pub node: &'a Node,
    /// What it should run.
    pub target: Target,
    /// Whether it has a pin, even one at the current release.
    pub is_pinned: bool,
    /// The task that serves there.
    pub serving: Option<&'a Task>,
    /// How far it is from its target.
    pub progress: DeviceProgress,
}

/// How far a node is from its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeviceProgress {
    /// It runs its target.
    Running,
    /// It runs an earlier version until a safe moment.
    Waiting,
    /// It runs another version, or has yet to confirm its target.
    Updating,
    /// Its task has yet to start.
    Starting,
    /// It is starting a task again that ran before.
    Resuming,
    /// Its last task failed, or cannot be placed.
    Failing,
    /// Its task ran once, as its restart policy intends.
    Finished,
    /// It is down.
    Offline,
}

impl DeviceProgress {
    /// Its name in the API and in tables.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Waiting => "waiting",
            Self::Updating => "updating",
            Self::Starting => "starting",
            Self::Resuming => "resuming",
            Self::Failing => "failing",
            Self::Finished => "finished",
            Self::Offline => "offline",
        }
    }
}

/// The nodes that should run a global service. One that is down counts if it is pinned, or if the
/// service stays there.
pub fn device_states<'a>(view: &'a View, service: &Service) -> Vec<DeviceState<'a>> {
    if service.spec.mode != Mode::Global {
        return Vec::new();
    }
    let stays = view.service_settings(service).options.stays_on_disconnect;
    let nodes = view.nodes().filter(|node| has_target(view, service, node));
    let states = nodes.filter_map(|node| {
        let slot = Slot::Node(node.id);
        let is_pinned = Pin::of(view, service.id, slot).is_some();
        let gets_none = (node.spec.availability == Availability::Pause
            && view.newest_in(service.id, slot).is_none())
            || (rollout::has_no_version(view, service, node)
                && !view.tasks_in(service.id, slot).any(Task::is_wanted));
        if gets_none || (view.is_lost(node.id) && !stays && !is_pinned) {
            return None;
        }
        let mut target = target(view, service, slot);
        if target.hold == Some(HoldReason::Stage) {
            // An open stage may have passed it by.
            target.hold = hold(view, service, slot).filter(|it| it.is_wait()).or(target.hold);
        }
        let serving = view.tasks_in(service.id, slot).filter(|it| it.is_wanted() && runs(view, it));
        let serving = serving.max_by_key(|task| (task.meta.created_at, task.id));
        let progress = match serving {
            Some(_) if target.hold.is_some_and(HoldReason::is_wait) => DeviceProgress::Waiting,
            Some(task) if confirms(view, task, target) => DeviceProgress::Running,
            Some(_) => DeviceProgress::Updating,
            None if view.is_lost(node.id) => DeviceProgress::Offline,
            // Its task was told to stop, and runs until its lock ends.
            None if guard::is_deferred(view, service.id, slot) => {
                target.hold = target.hold.or(Some(HoldReason::Locked));
                DeviceProgress::Waiting
            }
            None => progress_without_task(view, service, slot),
        };
        Some(DeviceState { node, target, is_pinned, serving, progress })
    });
    states.collect()
}

/// Whether the node of `task` is online, and has last reported that it runs.
pub(crate) fn runs(view: &View, task: &Task) -> bool {
    task.status.state == TaskState::Running
        && !task.node.is_some_and(|node| view.is_lost(node))
        && !is_resuming(view, task)
}

fn confirms(view: &View, task: &Task, target: Target) -> bool {
    let specs = view.spec_of(task).zip(view.spec(task.service, target.version));
    task.status.is_established()
        && (task.spec_version == target.version
            || specs.is_some_and(|(own, wanted)| !replaces_tasks(own, wanted)))
}

fn progress_without_task(view: &View, service: &Service, slot: Slot) -> DeviceProgress {
    let Some(task) = view.newest_in(service.id, slot) else { return DeviceProgress::Starting };
    if task.is_active() && is_resuming(view, task) {
        DeviceProgress::Resuming
    } else if is_finished(view, task) {
        DeviceProgress::Finished
    } else if is_failure(view, task)
        || task.origin == Origin::Restart
        || !task.status.err.is_empty()
    {
        DeviceProgress::Failing
    } else {
        DeviceProgress::Starting
    }
}
