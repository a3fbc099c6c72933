//! Tells users that a task waits for its volumes, or starts without their data.

use std::collections::BTreeSet;

use skep_api::{
    Availability, Compat, Id, Mode, Node, NodeCondition, NodeState, Note, STACK_LABEL, ServiceSpec,
    Slot, Task, TaskCause,
};

use crate::query::constraint;
use crate::query::mounts::{Mounts, has_volumes};
use crate::state::{Change, Key, ServiceSettings, View, VolumeWarning, name_some, warnings};

/// How the error of a task that waits for its volumes begins.
const WAITING: &str = "waiting for volume ";
/// The slots of one service that a deploy warns about. `service ps` shows the others.
const WARNED_SLOTS_MAX: usize = 3;

/// Where some volumes have their data.
pub(crate) struct Location<'a> {
    pub(crate) volumes: &'a BTreeSet<String>,
    pub(crate) hostname: &'a str,
    /// `None` if it was removed.
    pub(crate) node: Option<&'a Node>,
}

impl Location<'_> {
    /// The error of a task that waits for this node.
    pub(crate) fn waiting(&self) -> String {
        format!("{WAITING}{} on {}", self.names(), self.node_and_state())
    }

    /// The error of a task that waits for a rebuild to restore this copy.
    pub(crate) fn restoring(&self) -> String {
        format!("{WAITING}{} of {}: data not yet restored", self.names(), self.hostname)
    }

    /// The warning for a task that gets empty volumes on `node` instead.
    pub(crate) fn new_on(&self, node: &Node) -> String {
        let hostname = &node.description.hostname;
        let source = self.node_and_state();
        format!(
            "volume is new: {} starts empty on {hostname}; its data is on {source}",
            self.names()
        )
    }

    /// The warning for a task that gets the volumes of the same names on `node` instead.
    pub(crate) fn differs_on(&self, node: &Node) -> String {
        format!(
            "volume differs: {} on {} is another copy; the latest data is on {}",
            self.names(),
            node.description.hostname,
            self.node_and_state()
        )
    }

    /// The warning for a task that a restored state keeps here, although `node` has a copy too.
    pub(super) fn may_be_older_than(&self, node: &Node) -> String {
        format!(
            "volume may be outdated: the restored swarm uses {} on {}, but the copy on {} may be \
             newer",
            self.names(),
            self.hostname,
            node.description.hostname
        )
    }

    fn names(&self) -> String {
        name_some(self.volumes.iter().cloned()).unwrap_or_default()
    }

    fn node_and_state(&self) -> String {
        let hostname = self.hostname;
        let Some(node) = self.node else {
            return format!("{hostname}, which was removed from the swarm");
        };
        let state = match (node.status.state, node.spec.availability) {
            (NodeState::Down, _) if node.has_earlier_protocol() => "is down, or needs an upgrade",
            (NodeState::Down, _) => "is down",
            _ if node.is_held() => "needs an upgrade",
            (_, Availability::Drain) => "is drained",
            (_, Availability::Pause) => "is paused",
            (NodeState::Unknown | NodeState::Disconnected, _) => "is not connected",
            _ if node.conditions().contains(&NodeCondition::DiskReadOnly) => "has a read-only disk",
            _ => "cannot take the task",
        };
        format!("{hostname}, which {state}")
    }
}

/// The error of a task that could start only on an earlier copy. Going back to that would take newer
/// data from other tasks, so it is offered only if the current copy is out of reach.
pub(crate) fn earlier_copy(name: &str, host: &str, is_reachable: bool) -> String {
    let fix = match is_reachable {
        true => format!("bring the current one with `skep volume move {name} {host}`"),
        false => format!("use it with `skep volume move --replace --from {host} {name} {host}`"),
    };
    format!("{WAITING}{name}: {host} has only an earlier copy; remove that, or {fix}")
}

impl View {
    /// The warning that a task was placed away from its volumes' data, if it was.
    pub fn volume_warning(&self, task: Id<Task>) -> Option<&str> {
        self.get_by_id::<VolumeWarning>(task).map(|warning| warning.message.as_str())
    }
}

/// Whether the scheduler keeps `task` pending for the node that has its volumes.
pub(crate) fn waits_for_volume(task: &Task) -> bool {
    task.node.is_none() && task.status.cause == Some(TaskCause::Volume)
}

/// The change that stores a warning about `task`.
pub(crate) fn record(view: &View, task: &Task, message: String) -> Option<Change> {
    let stack = &view.service(task.service)?.meta.stack;
    Some(view.put_record(&task.id.to_string(), stack, &VolumeWarning { message }))
}

/// The removals of the warnings about the tasks that `changes` remove.
pub(crate) fn removals(view: &View, changes: &[Change]) -> Vec<Change> {
    let removals = changes.iter().filter_map(|change| match change {
        Change::Remove(Key::Task(task)) if view.volume_warning(*task).is_some() => {
            view.remove_record::<VolumeWarning>(&task.to_string())
        }
        _ => None,
    });
    removals.collect()
}

/// The warnings for a deploy of `spec`, about the slots that cannot get their data.
pub fn volume_warnings(view: &View, spec: &ServiceSpec) -> Vec<Note> {
    let settings = has_volumes(spec).then(|| ServiceSettings::parse(spec));
    let Some(settings) = settings else { return Vec::new() };
    let slots = match spec.mode {
        Mode::Replicated { replicas } => 1..replicas.saturating_add(1),
        Mode::ReplicatedJob { total_completions, .. } => 0..total_completions,
        Mode::Global | Mode::GlobalJob => return Vec::new(),
    };
    let name = &spec.name;
    let stored = view.service_named(name);
    let service = stored.map_or(Id::from_u128(0), |service| service.id);
    let stack = stored.map(|service| &service.meta.stack).or(spec.labels.get(STACK_LABEL));
    let keeps_tasks = stored.is_some_and(|old| old.spec.task == spec.task && !spec.mode.is_job());
    let warn = |slot: Slot| {
        let home =
            Mounts::new(view, (service, slot), spec, stack.map_or("", String::as_str)).home()?;
        let node = view.node(home.node);
        let stays = keeps_tasks
            && view.tasks_in(service, slot).any(|t| t.is_active() && t.node == Some(home.node));
        let accepts = node.is_some_and(|node| {
            node.status.state != NodeState::Down
                && node.spec.availability == Availability::Active
                && constraint::all_hold(spec, node)
        });
        let location = Location { volumes: &home.volumes, hostname: &home.hostname, node };
        let must_leave = |node: &Node| {
            node.spec.availability == Availability::Drain || !constraint::all_hold(spec, node)
        };
        let is_moved = node.is_some_and(must_leave)
            && !view.is_lost(home.node)
            && super::moves::is_supported(view, home.node)
            && view.compat() == Compat::Skep;
        let outcome = match (view.requires_volumes(spec) || home.is_binding) && !home.is_released {
            _ if is_moved => "its task waits until the volume has moved",
            true => "its task waits for that node",
            false if node.is_some_and(|it| super::reboots::is_awaited(view, it)) => {
                "its task waits for a restart of that node"
            }
            false => "a task on another node gets a new volume",
        };
        (!stays && !accepts).then(|| {
            let (volumes, node) = (location.names(), location.node_and_state());
            warnings::volume_elsewhere(name, slot, volumes, node, outcome)
        })
    };
    let slots = slots.take(crate::write::decide::PASS_CHANGES_MAX).map(Slot::Number);
    let mut warnings: Vec<_> = slots.filter_map(warn).take(WARNED_SLOTS_MAX).collect();
    if settings.options.rebalance {
        warnings.push(warnings::not_rebalanced(name));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_of_a_warning_is_stable() {
        let stored = r#"{"message":"volume is new"}"#;
        let parsed: VolumeWarning = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&parsed).unwrap(), stored);
    }
}
