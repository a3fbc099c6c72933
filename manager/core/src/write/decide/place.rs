//! The scheduler: which node a task goes to (semantics part 6).
//!
//! | situation | change |
//! |---|---|
//! | a task waits whose slot had its serial ports last | ASSIGNED to that node, if it passes, before any other task: see [`crate::query::devices`] |
//! | a pending task is pinned to a node, and the node passes all filters | ASSIGNED to it, before all others |
//! | ... and the node fails | PENDING, with the failed filter |
//! | a task waits for a node and one passes all filters | ASSIGNED to the best one, with the generic resources it has there |
//! | ... and the task before it in its slot holds a host port that it wants | ASSIGNED to that node, if it passes (not in Swarm) |
//! | ... and it has named volumes | ASSIGNED to the node with their data, or PENDING for it: see [`super::affinity`] |
//! | ... and some of these nodes have a condition, such as a full disk | those get a task only if no other node accepts it |
//! | a task waits and no node passes | PENDING, with how many nodes failed at which filter |
//! | a task without a node is not wanted any more | SHUTDOWN |
//!
//! A task is placed once and never moved. All tasks of one service and spec version are placed
//! together; each placement counts for the next. Swarm explains a group's unplaced tasks by the
//! nodes that failed since the last one passed; here all nodes count, as they are once everything
//! is placed, so that the next pass gives the same explanation.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use skep_api::{
    FrozenLabels, Generic, Id, Node, OrderBy, PortConfig, Service, SpecVersion, Task, TaskCause,
    TaskError, TaskState, TaskStatus, Time,
};

use super::affinity::{Affinity, Pin};
use super::candidate::Candidates;
use super::endpoint::{Allocation, Given};
use super::filter::{Filter, Want, is_stranded};
use super::rank::{Ranking, keeps_failing};
use super::{SlotKey, prefetch};
use crate::query::mounts::has_volumes;
use crate::query::{devices, moves};
use crate::state::{Change, NodeSummary, View};

/// The most tasks that one pass places or explains, equal to its limit on changes. The rest wait
/// for the next pass.
const PLACED_MAX: usize = 10_000;

/// A pending task, with this pass's allocation if it is new.
struct Waiting<'a> {
    task: &'a Task,
    given: Option<Given>,
}

/// The tasks that are placed together.
type Groups<'a> = BTreeMap<(Id<Service>, SpecVersion), Vec<Waiting<'a>>>;

/// The scheduler's decisions.
#[derive(Debug, Default)]
pub(crate) struct Scheduled {
    /// Each task is written once.
    pub(crate) changes: Vec<Change>,
    /// The slot of a task that was left to the next pass.
    pub(crate) left: Option<SlotKey>,
}

/// Shuts down unwanted tasks that have no node, since nothing else would.
pub(crate) fn end(view: &View) -> Vec<Change> {
    let lost = view.unplaced().filter(|t| !t.is_wanted() && t.desired < TaskState::Remove);
    lost.map(|task| {
        let message = "shutdown".into();
        let status = TaskStatus { state: TaskState::Shutdown, message, ..TaskStatus::default() };
        Change::TaskStatus { task: task.id, status }
    })
    .collect()
}

/// Places all tasks that wait for a node: those that waited before, and those that were just given
/// their addresses.
pub(crate) fn schedule(view: &View, allocation: Allocation, now: Time) -> Scheduled {
    let Allocation { given, refused } = allocation;
    // New tasks come first here, and in the same order.
    let mut given = given.into_iter().peekable();
    let (mut preassigned, mut groups) = (Groups::new(), Groups::new());
    for task in view.unplaced().filter(|task| task.is_wanted()) {
        let given = given.next_if(|(id, _)| *id == task.id).map(|(_, given)| given);
        let is_new = task.status.state == TaskState::New;
        if is_new != given.is_some() || is_stranded(view, task) {
            continue;
        }
        let kind = if task.slot.node().is_some() { &mut preassigned } else { &mut groups };
        kind.entry((task.service, task.spec_version)).or_default().push(Waiting { task, given });
    }
    if preassigned.is_empty() && groups.is_empty() {
        return Scheduled { changes: refused, left: None };
    }
    let mut candidates = Candidates::new(view);
    let affinity = Affinity::new(view, now);
    let mut pass =
        Pass { view, now, candidates: &mut candidates, affinity, changes: refused, left: None };
    for tasks in preassigned.values_mut().chain(groups.values_mut()) {
        pass.keep_devices(tasks);
    }
    for tasks in preassigned.into_values() {
        pass.confirm(tasks);
    }
    // First, so that unconstrained tasks do not take their capacity.
    let groups: Vec<_> = groups.into_values().map(|tasks| pass.return_home(tasks)).collect();
    let mut waiting = Vec::new();
    for tasks in groups.into_iter().filter(|tasks| !tasks.is_empty()) {
        if pass.is_over(&tasks) {
            break;
        }
        let left = pass.place(tasks);
        waiting.extend((!left.is_empty()).then_some(left));
    }
    // Last, since one service's placements may be why another found no node.
    for tasks in waiting {
        if pass.is_over(&tasks) {
            break;
        }
        pass.explain(tasks);
    }
    Scheduled { changes: pass.changes, left: pass.left }
}

struct Pass<'a, 's> {
    view: &'a View,
    now: Time,
    candidates: &'s mut Candidates<'a>,
    affinity: Affinity<'a>,
    changes: Vec<Change>,
    left: Option<SlotKey>,
}

impl<'a> Pass<'a, '_> {
    /// Whether the pass reached its change limit; if so, it defers these tasks to the next.
    fn is_over(&mut self, tasks: &[Waiting<'_>]) -> bool {
        let is_over = self.changes.len() >= PLACED_MAX;
        if is_over {
            self.left = tasks.first().map(|first| (first.task.service, first.task.slot));
        }
        is_over
    }

    /// Returns a group's requirements and prepares the node counts for it.
    fn begin(&mut self, tasks: &[Waiting<'a>]) -> Option<Want<'a>> {
        let first = tasks.first()?;
        let spec = self.view.spec_of(first.task)?;
        let want = Want::new(self.view, spec, first.task, first.ports());
        self.candidates.begin(first.task.service, &want);
        Some(want)
    }

    /// Places and removes the tasks of one service and spec version that keep their slot's serial ports.
    fn keep_devices(&mut self, tasks: &mut Vec<Waiting<'a>>) {
        let view = self.view;
        if tasks.first().is_none_or(|first| devices::of(view, first.task).is_empty()) {
            return;
        }
        let Some(want) = self.begin(tasks) else { return };
        let is_free = !has_volumes(want.spec);
        for waiting in std::mem::take(tasks) {
            let task = waiting.task;
            let is_bound = task.slot.node().is_some();
            let node = devices::kept_node(view, task)
                .filter(|node| is_bound || !keeps_failing(view, task, *node, self.now));
            let mut at = node.and_then(|node| self.candidates.find(node));
            if !is_bound {
                // A task with volumes goes only where the volume rules send it.
                let home = self.affinity.open_home(self.candidates, &want, task);
                let is_sound = |at: usize| !self.candidates.summary(at).has_condition;
                at = at.filter(|at| home.map_or_else(|| is_sound(*at) && is_free, |it| it == *at));
            }
            let before = want.predecessor(view, task);
            match at.filter(|at| want.first_failure(self.candidates, *at, before).is_none()) {
                Some(at) => {
                    self.assign(waiting, at, &want, if is_bound { CONFIRMED } else { ASSIGNED });
                }
                None => tasks.push(waiting),
            }
        }
    }

    /// Confirms tasks of one service and spec version on their pinned nodes. A failure is reported
    /// unwrapped and does not count against the node.
    fn confirm(&mut self, tasks: Vec<Waiting<'a>>) {
        let Some(want) = self.begin(&tasks) else { return };
        for waiting in tasks {
            let at = waiting.task.slot.node().and_then(|node| self.candidates.find(node));
            // If its node is gone, the reconciler that created it removes it.
            let Some(at) = at else { continue };
            let heir_of = want.predecessor(self.view, waiting.task);
            match want.first_failure(self.candidates, at, heir_of) {
                None => self.assign(waiting, at, &want, CONFIRMED),
                Some(filter) => {
                    let node = self.candidates.summary(at).node.as_ref();
                    self.wait(waiting, want.explain_on(filter, node), filter.cause());
                }
            }
        }
    }

    /// Places the tasks of one service and spec version whose home accepts them; returns the others.
    fn return_home(&mut self, tasks: Vec<Waiting<'a>>) -> Vec<Waiting<'a>> {
        let spec = tasks.first().and_then(|first| self.view.spec_of(first.task));
        if !spec.is_some_and(|spec| has_volumes(spec)) || self.is_over(&tasks) {
            return tasks;
        }
        let Some(want) = self.begin(&tasks) else { return tasks };
        let mut others = Vec::new();
        for waiting in tasks {
            match self.affinity.open_home(self.candidates, &want, waiting.task) {
                Some(at) => self.assign(waiting, at, &want, ASSIGNED),
                None => others.push(waiting),
            }
        }
        others
    }

    /// Places tasks of one service and spec version, in their order, as far as there are nodes for
    /// them; returns the others.
    fn place(&mut self, mut tasks: Vec<Waiting<'a>>) -> Vec<Waiting<'a>> {
        let Some(mut want) = self.begin(&tasks) else { return Vec::new() };
        if has_volumes(want.spec) {
            tasks =
                tasks.into_iter().filter_map(|one| self.follow_volumes(one, &mut want)).collect();
        }
        self.spread(tasks, &mut want)
    }

    /// Distributes tasks, if necessary also to the nodes that are the last resort.
    fn spread(&mut self, tasks: Vec<Waiting<'a>>, want: &mut Want<'a>) -> Vec<Waiting<'a>> {
        let left = self.distribute(tasks, want);
        if left.is_empty()
            || !self.candidates.summaries().iter().any(|summary| want.is_last_resort(summary))
        {
            return left;
        }
        want.avoids_conditions = false;
        let left = self.distribute(left, want);
        want.avoids_conditions = true;
        left
    }

    /// Places a task with its volumes, or has it wait for them. Returns a task that may go anywhere.
    fn follow_volumes(&mut self, waiting: Waiting<'a>, want: &mut Want<'a>) -> Option<Waiting<'a>> {
        match self.affinity.pin(self.candidates, want, waiting.task) {
            Pin::Node(at) => self.assign(waiting, at, want, ASSIGNED),
            Pin::Wait(reason) => self.wait(waiting, reason, Some(TaskCause::Volume)),
            Pin::Avoid(nodes, reason) => {
                want.outdated = nodes;
                let left = self.spread(vec![waiting], want).pop();
                want.outdated.clear();
                left.into_iter().for_each(|waiting| {
                    self.wait(waiting, reason.clone(), Some(TaskCause::Volume))
                });
            }
            Pin::Free => return Some(waiting),
        }
        None
    }

    /// Gives each task the best node that passes; returns those for which there is none.
    fn distribute(&mut self, tasks: Vec<Waiting<'a>>, want: &Want<'a>) -> Vec<Waiting<'a>> {
        let mut others = Vec::with_capacity(tasks.len());
        for waiting in tasks {
            others.extend(self.inherit(waiting, want));
        }
        let Some(first) = others.first() else { return Vec::new() };
        let mut ranking = Ranking::new(self.candidates, self.view, want, first.task, self.now);
        let mut others = others.into_iter();
        while let Some(waiting) = others.next() {
            // A node that an earlier task filled up is not offered again.
            let found = loop {
                let Some(at) = ranking.next(self.candidates, want) else {
                    return [waiting].into_iter().chain(others).collect();
                };
                if want.next_failure(self.candidates, at).is_none() {
                    break at;
                }
                ranking.gave_up();
            };
            self.assign(waiting, found, want, ASSIGNED);
            ranking.took(found, self.candidates);
        }
        Vec::new()
    }

    /// Places a task on the node of its predecessor if it takes over a host port or fetches its
    /// image there. Returns a task that is to go elsewhere.
    fn inherit(&mut self, waiting: Waiting<'a>, want: &Want<'a>) -> Option<Waiting<'a>> {
        let before = want.predecessor(self.view, waiting.task);
        let preferred = prefetch::preferred_node(self.view, waiting.task);
        let node = preferred.or(before.and_then(|task| task.node));
        let Some(at) = node.and_then(|node| self.candidates.find(node)) else {
            return Some(waiting);
        };
        if want.avoids_conditions && want.is_last_resort(self.candidates.summary(at)) {
            return Some(waiting);
        }
        match want.first_failure(self.candidates, at, before) {
            None => self.assign(waiting, at, want, ASSIGNED),
            // The predecessor makes room next.
            Some(Filter::Resources) if preferred.is_some() => {
                self.wait(waiting, Filter::Resources.explain(1), Filter::Resources.cause());
            }
            Some(_) => return Some(waiting),
        }
        None
    }

    /// Explains why no node accepts these tasks, most common failure first.
    fn explain(&mut self, tasks: Vec<Waiting<'a>>) {
        let Some(want) = self.begin(&tasks) else { return };
        let mut failures: BTreeMap<Filter, Vec<&Node>> = BTreeMap::new();
        for at in 0..self.candidates.summaries().len() {
            let apart = want.parts_from_blobs(self.candidates, at).then_some(Filter::Blobs);
            if let Some(filter) = want.first_failure(self.candidates, at, None).or(apart) {
                failures.entry(filter).or_default().push(&self.candidates.summary(at).node);
            }
        }
        let mut failures: Vec<_> = failures.into_iter().collect();
        failures.order_by_key(|(_, nodes)| Reverse(nodes.len()));
        let parts: Vec<_> =
            failures.iter().map(|(filter, nodes)| want.explain(*filter, nodes)).collect();
        let err = match parts.as_slice() {
            [] => "no suitable node".to_owned(),
            parts => format!("no suitable node ({})", parts.join("; ")),
        };
        let cause = failures.iter().find_map(|(filter, _)| filter.cause());
        for waiting in tasks {
            self.wait(waiting, err.clone(), cause);
        }
    }

    fn assign(&mut self, waiting: Waiting<'_>, at: usize, want: &Want<'a>, message: &'static str) {
        let node = self.candidates.summary(at).id;
        if let Some(reason) = moves::reason_against(self.view, waiting.task, node) {
            return self.wait(waiting, reason, Some(TaskCause::Volume));
        }
        let generic = self.candidates.take(at, want);
        let status = TaskStatus {
            state: TaskState::Assigned,
            message: message.into(),
            ..TaskStatus::default()
        };
        let summary = self.candidates.summary(at);
        let labels = want.labels.freeze(&summary.node);
        // Before the assignment, because the changes may be split into entries between the two.
        if has_volumes(want.spec) {
            self.changes.extend(self.affinity.placed(waiting.task, &summary.node));
        }
        self.changes.push(waiting.change(Some(summary.id), generic, labels, status));
    }

    fn wait(&mut self, waiting: Waiting<'_>, err: String, cause: Option<TaskCause>) {
        let status = if waiting.given.is_some() {
            let (state, message) = (TaskState::Pending, "pending task scheduling".into());
            TaskStatus { state, message, ..TaskStatus::default() }
        } else if (&waiting.task.status.err, waiting.task.status.cause) != (&err, cause) {
            waiting.task.status.clone()
        } else {
            return;
        };
        let status = status.with_error(TaskError::new(err, cause));
        self.changes.push(waiting.change(None, BTreeMap::new(), None, status));
    }
}

/// Swarm's message.
const ASSIGNED: &str = "scheduler assigned task to node";
const CONFIRMED: &str = "scheduler confirmed task can run on preassigned node";

impl Waiting<'_> {
    fn ports(&self) -> &[PortConfig] {
        self.given.as_ref().map_or(&self.task.ports, |given| &given.ports)
    }

    fn change(
        self,
        node: Option<Id<Node>>,
        generic: BTreeMap<String, Generic>,
        labels: Option<FrozenLabels>,
        status: TaskStatus,
    ) -> Change {
        let Self { task, given } = self;
        let has = || Given { ports: task.ports.clone(), addresses: task.addresses.clone() };
        let Given { ports, addresses } = given.unwrap_or_else(has);
        let node_labels = labels.map(Box::new);
        Change::TaskAssign { task: task.id, node, ports, addresses, generic, node_labels, status }
    }
}

/// Every node, by ID, with the first filter that it fails for a pending task, if any.
pub(crate) fn verdicts<'a>(view: &'a View, task: &Task) -> Vec<(&'a Node, Option<Filter>)> {
    let Some(spec) = view.spec_of(task) else { return Vec::new() };
    let want = Want::new(view, spec, task, &task.ports);
    let mut candidates = Candidates::new(view);
    candidates.begin(task.service, &want);
    let before = want.predecessor(view, task);
    let verdict = |(at, summary): (usize, &'a NodeSummary)| {
        let heir_of = before.filter(|before| before.node == Some(summary.id));
        let apart = want.parts_from_blobs(&candidates, at).then_some(Filter::Blobs);
        (summary.node.as_ref(), want.first_failure(&mut candidates, at, heir_of).or(apart))
    };
    view.summaries().iter().enumerate().map(verdict).collect()
}

/// Whether a pending task is never retried: see [`is_stranded`].
pub(crate) fn is_forgotten(view: &View, task: &Task) -> bool {
    let waits = task.node.is_none() && task.status.state == TaskState::Pending;
    waits && task.is_wanted() && is_stranded(view, task)
}
