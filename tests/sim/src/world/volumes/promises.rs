//! The writes that each stack must keep, and the checks. These read the disks and what users see,
//! and never ask the cores which copy is the current one.
//!
//! | promise | |
//! |---|---|
//! | `kept` | Some disk has each acknowledged write, until the operator names its data |
//! | `awaited` | No task creates a volume that is missing from its disk, until the operator abandons it |
//! | `listed` | At rest, a service that lacks a task, or whose tasks lack those writes, has a problem |
//! | `separate` | No task sees another stack's writes, and a command for one stack changes no other |
//! | `restored` | After a restore, the task has the writes of the backup, and no later ones |
//!
//! The operator names data with `volume rm`, `volume move --replace` and a restore. A replaced disk takes
//! the writes that only it had. As in Docker,
//! `volume prune --all` names that of a removed stack.

use std::collections::BTreeSet;
use std::sync::Arc;

use skep_api::{Id, Node, ServiceSpec, Task, TaskState};
use skep_manager_core::backup::restore::StackRestore;
use skep_manager_core::problems::{self, Problem};
use skep_manager_core::{StackRequest, View};

use super::Site;
use super::disks::Disks;
use crate::chance::Chance;
use crate::features::ShellBug;
use crate::invariants::Checked;

/// The numbers of some writes. No two writes of a run have the same number.
pub(super) type Writes = BTreeSet<u64>;

#[derive(Debug)]
pub(super) struct Stack {
    pub(super) name: &'static str,
    /// `None` for the default.
    pub(super) affinity: Option<&'static str>,
    /// Replicas on different nodes have separate volumes of one name.
    pub(super) replicas: u64,
    /// The source of its mount, which may be a template.
    pub(super) source: String,
    /// The acknowledged writes whose data the operator has not named.
    pub(super) owed: Writes,
    /// The writes that were on a disk when it went missing. The operator may go on without them.
    pub(super) excused: Writes,
    pub(super) backup: Option<Backup>,
    /// How often a restore has replaced its files.
    pub(super) restores: u64,
    pub(super) replaced: Option<Replaced>,
    /// The sources and destinations of the operator's last admitted `volume move --replace`, and of
    /// the earlier ones that were unfinished then.
    pub(super) replacing: BTreeSet<(Id<Node>, Id<Node>)>,
}

#[derive(Debug, Clone)]
pub(super) struct Backup {
    pub(super) request: StackRequest,
    pub(super) volume: String,
    pub(super) node: Id<Node>,
    pub(super) writes: Writes,
}

/// The files that a restore has replaced last.
#[derive(Debug, Clone, Copy)]
pub(super) struct Replaced {
    pub(super) attempt: u64,
    pub(super) node: Id<Node>,
    /// The epoch of the leader that was told of them.
    pub(super) told: Option<u64>,
}

/// A stack at rest.
#[derive(Default)]
pub(super) struct Observed {
    pub(super) spec: Option<Arc<ServiceSpec>>,
    replicas: u64,
    /// Whether a task is about to start or to end.
    pub(super) is_changing: bool,
    /// The tasks that run, with their nodes and volumes.
    pub(super) tasks: Vec<(Id<Task>, Id<Node>, String)>,
    /// The writes in those copies.
    pub(super) writes: Writes,
    pub(super) problems: Vec<Problem>,
}

impl Stack {
    pub(super) fn new(name: &'static str, chance: &mut Chance) -> Self {
        let source = match chance.permille(250) {
            true => "{{.Service.Name}}-{{.Task.Slot}}".to_owned(),
            false => format!("{name}_data"),
        };
        let affinity =
            chance.pick(&[None, None, Some("preferred"), Some("preferred"), Some("required")]);
        let replicas = chance.pick(&[1, 1, 2]);
        let (owed, excused, backup, restores, replaced, replacing) = Default::default();
        Self {
            name,
            affinity,
            replicas,
            source,
            owed,
            excused,
            backup,
            restores,
            replaced,
            replacing,
        }
    }

    pub(super) fn service(&self) -> String {
        format!("{}_web", self.name)
    }

    pub(super) fn is_restoring(&self, view: &View) -> bool {
        view.get::<StackRestore>(self.name).is_some()
    }

    /// The operator has named the data with these writes.
    pub(super) fn give_up(&mut self, writes: &Writes) {
        self.owed.retain(|number| !writes.contains(number));
    }

    pub(super) fn check_kept(&self, disks: &Disks) -> Checked {
        let is_lost = |number: &&u64| {
            disks
                .copies
                .values()
                .chain(disks.detached.values())
                .all(|it| !it.writes.contains(*number))
        };
        match Vec::from_iter(self.owed.iter().filter(is_lost)) {
            lost if lost.is_empty() => Ok(()),
            lost => Err(format!("no disk has the writes {lost:?} of {}", self.name)),
        }
    }

    pub(super) fn check_listed(&self, seen: &Observed) -> Checked {
        let (name, missing) = (self.name, &(&self.owed - &seen.writes) - &self.excused);
        let is_whole = seen.tasks.len() as u64 >= seen.replicas;
        match is_whole {
            false if seen.problems.is_empty() => {
                Err(format!("{name} lacks a task, and has no problem"))
            }
            true if seen.replicas > 0 && !missing.is_empty() && seen.volume_problem().is_none() => {
                Err(format!("{name} runs without the writes {missing:?}, and has no problem"))
            }
            _ => Ok(()),
        }
    }

    /// `last` is the number of the last write before the restore.
    pub(super) fn check_restored(&self, seen: &Observed, last: u64) -> Checked {
        let found = Writes::from_iter(seen.writes.range(..=last).copied());
        match self.backup.as_ref().filter(|it| !seen.tasks.is_empty() && it.writes != found) {
            Some(it) => Err(format!("{} has {found:?} instead of {:?}", self.name, it.writes)),
            None => Ok(()),
        }
    }
}

impl Observed {
    pub(super) fn volume_problem(&self) -> Option<&Problem> {
        self.problems.iter().find(|it| it.kind.starts_with("volume-"))
    }

    /// A stack with a problem may recover at any time, so only its spec must stay.
    pub(super) fn check_unchanged(&self, after: &Self) -> Checked {
        let runs_on = self.tasks == after.tasks && self.writes.is_subset(&after.writes);
        match self.spec == after.spec && (runs_on || !self.problems.is_empty()) {
            true => Ok(()),
            false => {
                Err(format!("the other stack went from {:?} to {:?}", self.tasks, after.tasks))
            }
        }
    }
}

impl Site {
    pub(super) fn observe(&self, stack: usize) -> Observed {
        let (stack, view) = (&self.stacks[stack], self.world.group.view());
        let mut problems = problems::list(&view, &[], view.time().max(self.swarm_time()));
        let is_hidden = self.world.features.bug == Some(ShellBug::HidesVolumeProblems);
        problems
            .retain(|it| it.stack == stack.name && !(is_hidden && it.kind.starts_with("volume")));
        let Some(service) = view.service_named(&stack.service()) else {
            return Observed { problems, ..Observed::default() };
        };
        let tasks = || view.tasks_of(service.id);
        let runs = |task: &Task| {
            (task.is_wanted() && task.status.state == TaskState::Running)
                && task.node.is_some_and(|node| self.runs(node, task.id))
        };
        let is_changing = tasks().any(|it| {
            it.node.is_some() && !it.status.state.is_terminal() && !runs(it) && problems.is_empty()
        });
        let mounted = |it: &Task| Some((it.id, it.node?, self.disks.mounts.get(&it.id)?.1.clone()));
        let tasks = Vec::from_iter(tasks().filter(|it| runs(it)).filter_map(mounted));
        let copies = tasks.iter().filter_map(|it| self.disks.copies.get(&(it.1, it.2.clone())));
        Observed {
            spec: Some(service.spec.clone()),
            replicas: service.replicas().unwrap_or_default(),
            is_changing,
            writes: copies.flat_map(|it| &it.writes).copied().collect(),
            tasks,
            problems,
        }
    }

    fn swarm_time(&self) -> skep_api::Time {
        self.world.leader.map_or(self.world.now, |leader| self.world.clock(leader))
    }
}
