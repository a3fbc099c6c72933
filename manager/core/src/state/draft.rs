//! Pending changes, and the store with them applied.

use std::collections::BTreeMap;

use skep_api::{Id, Origin, Service, Slot, Task, TaskState, Time};

use crate::state::{Change, Event, Key, Object, Trial, View};

/// The pending changes of a pass. Each step sees the effects of earlier steps, and changes to one
/// object are merged: creating a task and giving it an address and a node is one `Create`.
#[derive(Debug)]
pub(crate) struct Draft {
    trial: Trial,
    now: Time,
    changes: Vec<Change>,
    moves: usize,
    // Each object's index in `changes`, where later writes are merged.
    places: BTreeMap<Key, usize>,
    // The index after the last change that releases a task's resources.
    freed: usize,
}

impl Draft {
    pub(crate) fn new(view: &View, now: Time) -> Self {
        let trial = Trial::new(view, now);
        // The timestamp that its changes get if applied immediately.
        let now = trial.view().time();
        Self { trial, now, changes: Vec::new(), moves: 0, places: BTreeMap::new(), freed: 0 }
    }

    /// The store with all changes so far. Drop it before adding the next.
    pub(crate) fn view(&self) -> View {
        self.trial.view()
    }

    /// The time of the decisions.
    pub(crate) fn now(&self) -> Time {
        self.now
    }

    /// The number of changes so far.
    pub(crate) fn len(&self) -> usize {
        self.changes.len()
    }

    /// How often the view changed so far.
    pub(crate) fn moves(&self) -> usize {
        self.moves
    }

    /// Adds changes and returns their events.
    pub(crate) fn add(&mut self, changes: Vec<Change>) -> Vec<Event> {
        let mut events = Vec::with_capacity(changes.len());
        self.changes.reserve(changes.len());
        for change in changes {
            match self.trial.change(&change) {
                Ok(Some(event)) => {
                    self.moves += 1;
                    self.record(change);
                    events.push(event);
                }
                Ok(None) => {}
                // Steps decide from the given view, so this is a bug. Dropping the change is
                // harmless: the next pass decides again.
                Err(error) => {
                    crate::state::bug::report(format_args!("a decision does not apply: {error}"))
                }
            }
        }
        events
    }

    /// Records final changes without applying them, since this pass reads them no more. Each must
    /// have an effect. They may reuse resources released in this pass, so they are ordered after
    /// the release: the list may be split into entries at any point.
    pub(crate) fn close(&mut self, changes: Vec<Change>) {
        changes.into_iter().for_each(|change| self.record(change));
    }

    /// All changes, in the order in which they can be applied.
    pub(crate) fn finish(self) -> Vec<Change> {
        self.changes
    }

    fn record(&mut self, change: Change) {
        let (key, folded) = match &change {
            Change::Create(object) => (object.key(), false),
            Change::Update(object) => (object.key(), self.fold_object(object)),
            Change::TaskAssign { task, .. } => (Key::Task(*task), self.fold_task(*task, &change)),
            Change::TaskDesired { task, .. }
            | Change::TaskStatus { task, .. }
            | Change::TaskKill { task, .. } => {
                // Not a merge target: later changes to the task stay separate.
                if !self.fold_task(*task, &change) {
                    self.push(change);
                }
                return;
            }
            Change::Remove(_) | Change::Level(_) | Change::ServiceDemand { .. } => {
                self.push(change);
                return;
            }
        };
        if !folded {
            self.places.insert(key, self.changes.len());
            self.push(change);
        }
    }

    fn push(&mut self, change: Change) {
        let frees = match &change {
            Change::TaskDesired { desired, .. } => *desired > TaskState::Complete,
            Change::TaskStatus { status, .. } => status.state.is_terminal(),
            Change::Remove(_) => true,
            _ => false,
        };
        self.changes.push(change);
        if frees {
            self.freed = self.changes.len();
        }
    }

    /// Merges a write into the object's earlier change, keeping the version that the first write
    /// was based on.
    fn fold_object(&mut self, object: &Object) -> bool {
        let Some(place) = self.places.get(&object.key()) else { return false };
        match &mut self.changes[*place] {
            Change::Create(before) => *before = object.clone(),
            Change::Update(before) => {
                let version = before.meta().version;
                *before = object.clone();
                before.meta_mut().version = version;
            }
            _ => return false,
        }
        true
    }

    /// Merges a task update into the change that created or placed it.
    fn fold_task(&mut self, task: Id<Task>, change: &Change) -> bool {
        let Some(place) = self.places.get(&Key::Task(task)) else { return false };
        match (&mut self.changes[*place], change) {
            (Change::Create(_), Change::TaskAssign { .. }) if *place < self.freed => false,
            (Change::Create(Object::Task(made)), change) => {
                write_part(made, change);
                true
            }
            (before @ Change::TaskAssign { .. }, Change::TaskAssign { .. }) => {
                before.clone_from(change);
                true
            }
            _ => false,
        }
    }
}

fn write_part(made: &mut Task, change: &Change) {
    match change {
        Change::TaskAssign { node, ports, addresses, generic, node_labels, status, .. } => {
            made.node = *node;
            made.generic.clone_from(generic);
            made.node_labels.clone_from(node_labels);
            made.ports.clone_from(ports);
            made.addresses.clone_from(addresses);
            made.status.clone_from(status);
        }
        Change::TaskDesired { desired, .. } => made.desired = made.desired.max(*desired),
        Change::TaskStatus { status, .. } => made.status.clone_from(status),
        Change::TaskKill { grace, .. } => made.kill = Some(*grace),
        Change::Create(_)
        | Change::Update(_)
        | Change::Remove(_)
        | Change::Level(_)
        | Change::ServiceDemand { .. } => {}
    }
}

/// A new task's parameters.
pub(crate) struct Making {
    pub(crate) slot: Slot,
    pub(crate) origin: Origin,
    /// RUNNING or COMPLETE; READY if it is held.
    pub(crate) desired: TaskState,
    /// Its earliest start time, if it is held.
    pub(crate) start_after: Option<Time>,
}

/// Creates a task from the service's current spec.
pub(crate) fn new_task(id: Id<Task>, service: &Service, making: Making) -> Change {
    let Making { slot, origin, desired, start_after } = making;
    Change::Create(Object::Task(Task {
        origin,
        desired,
        start_after,
        ..Task::new(id, service, slot)
    }))
}
