//! Ranks the nodes that pass the scheduler's filters.
//!
//! | criterion, in order | better |
//! |---|---|
//! | placement preferences, one level per label | the branch with fewer tasks of the service |
//! | five failures of the service's spec or more in five minutes, on either | fewer |
//! | tasks of the service, then all tasks (`strategy: binpack`: reserved memory, then CPU) | fewer (binpack: more) |
//! | whether it holds the compiled image: it starts sooner there (not in Swarm) | it does |
//! | ids, so that the same cluster gives the same decision | the lower |
//!
//! Each task goes to the branch and node that are best at that moment. This fills branches as Swarm
//! does, which divides the tasks first and redistributes those of a full branch among its siblings.
//! The number of nodes in a branch has no effect.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

use skep_api::{Digest, Id, Node, PlacementStrategy, Preference, ServiceSpec, Task, Time};

use super::candidate::{Candidate, Candidates};
use super::filter::Want;
use crate::state::{Field, FieldBranch, FieldKey, View};

/// This many failures make a node the last choice for a service...
const FAILURES_MAX: u64 = 5;
/// ... if they happened within this time; both are Swarm's.
pub(super) const FAILURES_WINDOW: Duration = Duration::from_secs(5 * 60);

/// The nodes that suit the tasks of a service whatever is placed on them, in the branches of its
/// placement preferences.
pub(super) fn field(candidates: &Candidates<'_>, view: &View, want: &Want<'_>) -> Arc<Field> {
    let labels = labels(want.spec).map(str::to_owned).collect();
    let constraints = want.spec.task.placement.constraints.clone();
    let tenant = want.tenant.map(|of| [of.policy.nodes.clone(), of.policy.constraints.clone()]);
    let needs = want.needs.iter().map(|&name| name.to_owned()).collect();
    let key = FieldKey { constraints, tenant, needs, labels };
    view.field(key, |key| {
        let summaries = candidates.summaries();
        let mut field =
            Field { homes: vec![None; summaries.len()], branches: vec![FieldBranch::default()] };
        let mut known: BTreeMap<(u32, Cow<str>), u32> = BTreeMap::new();
        for (at, summary) in
            summaries.iter().enumerate().filter(|(_, summary)| want.suits(&summary.node))
        {
            let mut branch = 0;
            for label in &key.labels {
                branch = *known.entry((branch, value(label, &summary.node))).or_insert_with(|| {
                    field.branches.push(FieldBranch { parent: branch, ..FieldBranch::default() });
                    field.branches.len() as u32 - 1
                });
            }
            field.branches[branch as usize].nodes.push(at as u32);
            field.homes[at] = Some(branch);
        }
        // Branches are ordered by parent, and then by label value.
        for (order, branch) in (0..).zip(known.into_values()) {
            field.branches[branch as usize].order = order;
        }
        field
    })
}

/// The nodes that pass for the tasks of one service, best first.
///
/// A branch's nodes are ranked when the first task reaches it. The result is the same, because no
/// task of the service went to them before.
pub(super) struct Ranking {
    field: Arc<Field>,
    measure: Measure,
    branches: Vec<Branch>,
    /// From the root to the leaf of the node that was offered.
    path: Vec<usize>,
}

#[derive(Default)]
struct Branch {
    /// Tasks of the service under it, on nodes that passed when the ranking was made.
    tasks: u64,
    /// The branches under it that may have nodes left: tasks, order, place.
    below: BinaryHeap<Reverse<(u64, u32, u32)>>,
    /// Its nodes that pass, once a task has reached this branch.
    nodes: Option<BinaryHeap<Reverse<Rank>>>,
}

/// Lower is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    failures: u64,
    crowd: [u64; 4],
    compiles: bool,
    at: u32,
}

impl Ranking {
    pub(super) fn new(
        candidates: &mut Candidates<'_>,
        view: &View,
        want: &Want<'_>,
        task: &Task,
        now: Time,
    ) -> Self {
        let field = field(candidates, view, want);
        let measure = Measure::new(view, candidates, want.spec, task, now);
        let mut branches: Vec<Branch> = field.branches.iter().map(|_| Branch::default()).collect();
        for at in candidates.occupied().to_vec() {
            let Some(home) = field.homes[at as usize] else { continue };
            if want.next_failure(candidates, at as usize).is_none() {
                branches[home as usize].tasks += candidates.get(at as usize).of_service;
            }
        }
        // From the leaves up: every branch comes after its parent.
        for (at, branch) in field.branches.iter().enumerate().skip(1).rev() {
            let tasks = branches[at].tasks;
            let parent = &mut branches[branch.parent as usize];
            parent.tasks += tasks;
            parent.below.push(Reverse((tasks, branch.order, at as u32)));
        }
        Self { field, measure, branches, path: Vec::new() }
    }

    /// Takes the best node out. Then either [`Self::took`] puts it back, or [`Self::gave_up`] does not.
    pub(super) fn next(
        &mut self,
        candidates: &mut Candidates<'_>,
        want: &Want<'_>,
    ) -> Option<usize> {
        loop {
            self.path.clear();
            let mut at = 0;
            self.path.push(at);
            while let Some(Reverse((_, _, next))) = self.branches[at].below.peek() {
                at = *next as usize;
                self.path.push(at);
            }
            if let Some(Reverse(best)) = self.nodes(at, candidates, want).pop() {
                return Some(best.at as usize);
            }
            if at == 0 {
                return None;
            }
            self.gave_up();
        }
    }

    /// The nodes of a branch that pass.
    fn nodes(
        &mut self,
        branch: usize,
        candidates: &mut Candidates<'_>,
        want: &Want<'_>,
    ) -> &mut BinaryHeap<Reverse<Rank>> {
        self.branches[branch].nodes.get_or_insert_with(|| {
            let nodes = &self.field.branches[branch].nodes;
            let mut pass = Vec::with_capacity(nodes.len());
            for at in nodes {
                if want.next_failure(candidates, *at as usize).is_none() {
                    pass.push(Reverse(self.measure.rank(candidates, *at)));
                }
            }
            pass.into()
        })
    }

    /// Counts a task that went to the node, and offers the node again.
    pub(super) fn took(&mut self, at: usize, candidates: &Candidates<'_>) {
        let rank = self.measure.rank(candidates, at as u32);
        let mut child: Option<usize> = None;
        for &branch in self.path.iter().rev() {
            let tasks = child.map(|child| self.branches[child].tasks);
            let branch_ref = &mut self.branches[branch];
            branch_ref.tasks += 1;
            match tasks {
                None => branch_ref.nodes.get_or_insert_default().push(Reverse(rank)),
                Some(tasks) => {
                    if let Some(mut first) = branch_ref.below.peek_mut() {
                        first.0.0 = tasks;
                    }
                }
            }
            child = Some(branch);
        }
    }

    /// Drops the node, and each branch that has no other. Its tasks stay counted.
    pub(super) fn gave_up(&mut self) {
        for at in (1..self.path.len()).rev() {
            if !self.branches[self.path[at]].is_empty() {
                return;
            }
            self.branches[self.path[at - 1]].below.pop();
        }
    }
}

impl Branch {
    fn is_empty(&self) -> bool {
        self.below.is_empty() && self.nodes.as_ref().is_none_or(BinaryHeap::is_empty)
    }
}

/// How good a node is for the tasks of one service.
struct Measure {
    failures: BTreeMap<u32, u64>,
    strategy: PlacementStrategy,
    /// Whether each node holds the compiled image; empty if none does.
    compiled: Vec<bool>,
}

impl Measure {
    fn new(
        view: &View,
        candidates: &Candidates<'_>,
        spec: &ServiceSpec,
        task: &Task,
        now: Time,
    ) -> Self {
        let mut failures = BTreeMap::new();
        for node in recent_failures(view, task, now) {
            if let Some(at) = candidates.find(node) {
                *failures.entry(at as u32).or_default() += 1;
            }
        }
        failures.retain(|_, count| *count >= FAILURES_MAX);
        let strategy = view.task_settings(task).map(|of| of.options.strategy).unwrap_or_default();
        let image = spec.task.component.image.rsplit_once('@');
        let image: Option<Digest> = image.and_then(|(_, digest)| digest.parse().ok());
        let compiled = image.map_or_else(Vec::new, |image| compiled(view, candidates, image));
        Self { failures, strategy, compiled }
    }

    fn rank(&self, candidates: &Candidates<'_>, at: u32) -> Rank {
        let Candidate { load, of_service, .. } = candidates.get(at as usize);
        let crowd = match self.strategy {
            PlacementStrategy::Spread => [*of_service, load.tasks, 0, 0],
            PlacementStrategy::Binpack => {
                let (memory, cpus) = (u64::MAX - load.memory.0, u64::MAX - load.cpus.0);
                [memory, cpus, *of_service, load.tasks]
            }
        };
        let compiles = !self.compiled.get(at as usize).is_some_and(|has| *has);
        let failures = self.failures.get(&at).copied().unwrap_or(0);
        Rank { failures, crowd, compiles, at }
    }
}

/// Whether so many tasks like `task` failed on `node` that it is the last choice.
pub(super) fn keeps_failing(view: &View, task: &Task, node: Id<Node>, now: Time) -> bool {
    recent_failures(view, task, now).filter(|failed| *failed == node).count() as u64 >= FAILURES_MAX
}

/// The node of each recent failure of the task's spec.
fn recent_failures(view: &View, task: &Task, now: Time) -> impl Iterator<Item = Id<Node>> {
    let since = now.as_nanos().saturating_sub(FAILURES_WINDOW.as_nanos() as u64).saturating_add(1);
    view.failures(task.service, task.spec_version, Time::from_nanos(since))
}

/// Whether each node holds an image compiled; nothing if none does.
fn compiled(view: &View, candidates: &Candidates<'_>, image: Digest) -> Vec<bool> {
    let mut holders = view.nodes_with(image).peekable();
    if holders.peek().is_none() {
        return Vec::new();
    }
    // Both are in the order of ids.
    candidates.summaries().iter().map(|summary| holders.next_if_eq(&summary.id).is_some()).collect()
}

/// The labels to spread over. Like Swarm, this skips a preference that is not a label.
fn labels(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let labels = spec.task.placement.preferences.iter();
    let labels = labels.map(|Preference::Spread(label)| label.as_str());
    labels.filter(|label| name(label).is_some())
}

/// A label's source and name.
fn name(label: &str) -> Option<(LabelSource, &str)> {
    [("node.labels.", LabelSource::Node), ("engine.labels.", LabelSource::Engine)]
        .into_iter()
        .find_map(|(prefix, source)| {
            let head = label.get(..prefix.len())?;
            head.eq_ignore_ascii_case(prefix).then(|| (source, &label[prefix.len()..]))
        })
}

#[derive(Clone, Copy)]
enum LabelSource {
    Node,
    Engine,
}

/// The value of a node's label; empty if it lacks it, which is a branch of its own.
fn value<'a>(label: &str, node: &'a Node) -> Cow<'a, str> {
    let found = name(label).and_then(|(source, name)| match source {
        LabelSource::Node => node.spec.labels.get(name).map(Cow::from),
        LabelSource::Engine => node.description.engine_labels().remove(name).map(Cow::from),
    });
    found.unwrap_or_default()
}
