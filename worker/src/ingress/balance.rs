//! Which task of a service gets a connection or a request.
//!
//! | tasks | chosen |
//! |---|---|
//! | some have no load from this node | the least recently chosen of these |
//! | all have load | the least loaded; remote load counts twice |
//! | one refused a moment ago | it is tried after all others |
//! | its node does not respond | it comes after even those ([`attempts`](super::attempts)) |
//! | under `--compat=swarm` | the least recently chosen, regardless of load |
//!
//! A task's load is the connections and requests that this node has open with it, over all ports
//! and addresses; nodes do not share it. Four sequential calls thus reach four replicas, wherever
//! they run, and a busy node favours its own tasks.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{Balance, Id, Node, Service, Sleeps, Task};
use tokio::time::Instant;

use crate::ingress::scale_to_zero::{DemandGuard, DemandTracker, ServiceDemand};
use crate::mesh::Doubts;
use crate::telemetry::traffic::Meter;

/// The weight of a remote task's load.
const REMOTE_COST: usize = 2;
/// How long a task that refused is tried last: it is stopping, or does not listen yet, or its node
/// is unreachable.
const REFUSED_FOR: Duration = Duration::from_secs(1);

/// The inputs for ranking a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Candidate {
    /// Its open connections and requests.
    pub(crate) open: usize,
    /// When it was last chosen: a count of all choices.
    pub(crate) used: u64,
    pub(crate) place: Locality,
    /// Whether it refused a moment ago.
    pub(crate) refused: bool,
}

/// Where a task runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Locality {
    Here,
    Elsewhere,
}

impl Candidate {
    /// The lowest cost wins.
    pub(crate) fn cost(&self, balance: Balance) -> impl Ord + Copy + use<> {
        let open = match (balance, self.place) {
            (Balance::RoundRobin, _) => 0,
            (Balance::LeastLoaded, Locality::Here) => self.open,
            (Balance::LeastLoaded, Locality::Elsewhere) => self.open.saturating_mul(REMOTE_COST),
        };
        (self.refused, open, self.used)
    }
}

/// This node's load on each task. A task is dropped once no table or connection refers to it.
pub(crate) struct Loads {
    node: Id<Node>,
    began: Instant,
    choices: AtomicU64,
    tasks: Mutex<Tasks>,
    demands: Arc<DemandTracker>,
    doubts: Arc<Doubts>,
}

#[derive(Default)]
struct Tasks {
    loads: BTreeMap<Id<Task>, Weak<Load>>,
    /// The size at which dead entries are pruned.
    full: usize,
}

/// This node's load on a task.
#[derive(Debug, Default)]
pub(crate) struct Load {
    open: AtomicUsize,
    used: AtomicU64,
    /// Until when it is tried last, in milliseconds since the fabric began.
    refused_until: AtomicU64,
    /// Its service, if that scales to zero.
    demand: OnceLock<Arc<ServiceDemand>>,
}

/// A task behind a port or address.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) task: Id<Task>,
    /// Where it runs.
    pub(crate) node: Id<Node>,
    /// Its own address on the network, if it was reached by one.
    pub(crate) addr: Option<IpAddr>,
    pub(crate) place: Locality,
    load: Arc<Load>,
}

/// All tasks behind a port or address.
#[derive(Debug, Clone, Default)]
pub(crate) struct Targets {
    pub(crate) balance: Balance,
    pub(crate) all: Vec<Target>,
    /// Their traffic counters.
    pub(crate) meter: Arc<Meter>,
    /// The service, if it scales to zero.
    pub(crate) demand: Option<Arc<ServiceDemand>>,
}

/// Counts as load on a task until dropped.
#[derive(Debug)]
pub(crate) struct LoadGuard {
    load: Arc<Load>,
    _using: Option<DemandGuard>,
}

impl Drop for LoadGuard {
    fn drop(&mut self) {
        self.load.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Loads {
    /// Starts without load on `node`.
    pub(crate) fn new(node: Id<Node>) -> Self {
        let (began, choices, tasks) = (Instant::now(), AtomicU64::new(0), Mutex::default());
        Self { node, began, choices, tasks, demands: Arc::default(), doubts: Arc::default() }
    }

    /// Makes the tasks of the nodes in `doubts` come last.
    pub(crate) fn avoiding(self, doubts: Arc<Doubts>) -> Self {
        Self { doubts, ..self }
    }

    /// The nodes that do not respond.
    pub(crate) fn doubts(&self) -> &Doubts {
        &self.doubts
    }

    /// Whether a task is on one of them.
    pub(crate) fn is_doubted(&self, target: &Target) -> bool {
        self.doubts.nodes().contains(&target.node)
    }

    /// The services that scale to zero.
    pub(crate) const fn demands(&self) -> &Arc<DemandTracker> {
        &self.demands
    }

    /// A task as a target, with its current load.
    pub(crate) fn target(&self, task: Id<Task>, node: Id<Node>, addr: Option<IpAddr>) -> Target {
        let place = if node == self.node { Locality::Here } else { Locality::Elsewhere };
        Target { task, node, addr, place, load: self.load(task) }
    }

    /// A task's load.
    pub(crate) fn load(&self, task: Id<Task>) -> Arc<Load> {
        let mut tasks = self.tasks.lock();
        if let Some(load) = tasks.loads.get(&task).and_then(Weak::upgrade) {
            return load;
        }
        if tasks.loads.len() >= tasks.full {
            tasks.loads.retain(|_, load| load.strong_count() > 0);
            // Doubling amortizes each scan over the insertions since the last.
            tasks.full = 64 + 2 * tasks.loads.len();
        }
        let load = Arc::<Load>::default();
        tasks.loads.insert(task, Arc::downgrade(&load));
        load
    }

    /// The tasks in the order to try them. A linear scan finds the first; the rest are sorted only
    /// if it refuses.
    pub(crate) fn order<'a>(&self, targets: &'a Targets) -> impl Iterator<Item = &'a Target> {
        let now = self.now();
        let doubted = self.doubts.nodes();
        let cost = move |target: &&Target| {
            (doubted.contains(&target.node), target.candidate(now).cost(targets.balance))
        };
        let first = targets.all.iter().min_by_key(&cost);
        let others = std::iter::once_with(move || {
            let is_other = |target: &&Target| first.is_some_and(|first| first.task != target.task);
            let mut others: Vec<&Target> = targets.all.iter().filter(is_other).collect();
            others.sort_by_cached_key(cost);
            others
        });
        first.into_iter().chain(others.flatten())
    }

    /// Adds load to a chosen task until the result is dropped.
    pub(crate) fn begin(&self, load: &Arc<Load>) -> LoadGuard {
        load.open.fetch_add(1, Ordering::Relaxed);
        load.used.store(self.choices.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
        LoadGuard { load: load.clone(), _using: load.demand.get().map(ServiceDemand::enter) }
    }

    /// Briefly deprioritizes a task that refused.
    pub(crate) fn refused(&self, target: &Target) {
        let until = self.now() + u64::try_from(REFUSED_FOR.as_millis()).unwrap_or(u64::MAX);
        target.load.refused_until.store(until, Ordering::Relaxed);
    }

    fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

impl Targets {
    /// Sets their service's scale-to-zero settings; load on them keeps it awake.
    pub(crate) fn may_sleep(&mut self, loads: &Loads, service: Id<Service>, how: Option<Sleeps>) {
        self.demand = how.map(|how| loads.demands.of(service, how));
        let Some(demand) = &self.demand else { return };
        for target in &self.all {
            target.load.demand.get_or_init(|| demand.clone());
        }
    }
}

impl Load {
    /// Whether a request or a connection is open.
    pub(crate) fn is_busy(&self) -> bool {
        self.open.load(Ordering::Relaxed) > 0
    }

    /// When it was last chosen.
    pub(crate) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }
}

impl Target {
    pub(crate) const fn load(&self) -> &Arc<Load> {
        &self.load
    }

    fn candidate(&self, now: u64) -> Candidate {
        Candidate {
            open: self.load.open.load(Ordering::Relaxed),
            used: self.load.used(),
            place: self.place,
            refused: self.load.refused_until.load(Ordering::Relaxed) > now,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: u128 = 1;

    /// `h3@7` is a local task with load 3 that was the seventh choice; `e` marks a remote task, and
    /// `!` one that refused.
    fn candidate(text: &str) -> Candidate {
        let (place, rest) = text.split_at(1);
        let (rest, refused) = match rest.strip_suffix('!') {
            Some(rest) => (rest, true),
            None => (rest, false),
        };
        let (open, used) = rest.split_once('@').expect("an @");
        let place = if place == "h" { Locality::Here } else { Locality::Elsewhere };
        let (open, used) = (open.parse().expect("a number"), used.parse().expect("a number"));
        Candidate { open, used, place, refused }
    }

    #[test]
    fn the_task_with_the_least_to_do_is_chosen_and_of_equals_the_one_that_waited_longest() {
        for (tasks, by_load, in_turn) in [
            ("h0@1 h0@2", "h0@1", "h0@1"),
            ("h0@2 e0@1", "e0@1", "e0@1"),
            ("h1@1 h0@2", "h0@2", "h1@1"),
            // An idle task elsewhere comes before a busy one here, a busy one after it.
            ("h1@1 e0@2", "e0@2", "h1@1"),
            ("h1@2 e1@1", "h1@2", "e1@1"),
            ("h3@2 e1@1", "e1@1", "e1@1"),
            ("h2@3 e1@1", "e1@1", "e1@1"),
            ("h2@1 e1@3", "h2@1", "h2@1"),
            // A task that refused comes last.
            ("h0@1! e5@2", "e5@2", "e5@2"),
            ("h3@1! e0@2!", "e0@2!", "h3@1!"),
        ] {
            let all: Vec<Candidate> = tasks.split(' ').map(candidate).collect();
            let best = |balance| all.iter().min_by_key(|task| task.cost(balance)).copied();
            assert_eq!(best(Balance::LeastLoaded), Some(candidate(by_load)), "{tasks}");
            assert_eq!(best(Balance::RoundRobin), Some(candidate(in_turn)), "{tasks}, in turn");
        }
    }

    fn targets(loads: &Loads, balance: Balance, nodes: &[u128]) -> Targets {
        let target = |(task, node): (usize, &u128)| {
            loads.target(Id::from_u128(task as u128), Id::from_u128(*node), None)
        };
        let all = nodes.iter().enumerate().map(target).collect();
        Targets { balance, all, ..Targets::default() }
    }

    fn choose(loads: &Loads, targets: &Targets) -> (u128, LoadGuard) {
        let target = loads.order(targets).next().expect("a task");
        (target.task.as_u128(), loads.begin(target.load()))
    }

    #[test]
    fn calls_in_a_row_show_every_task() {
        for balance in [Balance::LeastLoaded, Balance::RoundRobin] {
            let loads = Loads::new(Id::from_u128(HERE));
            let targets = targets(&loads, balance, &[HERE, 2, HERE, 3]);
            let seen: Vec<u128> = (0..8).map(|_| choose(&loads, &targets).0).collect();
            assert_eq!(seen, [0, 1, 2, 3, 0, 1, 2, 3]);
        }
    }

    #[test]
    fn under_load_the_tasks_of_this_node_get_twice_as_much() {
        let loads = Loads::new(Id::from_u128(HERE));
        let targets = targets(&loads, Balance::LeastLoaded, &[HERE, 2, 3]);
        let open: Vec<_> = (0..400).map(|_| choose(&loads, &targets)).collect();
        let count = |task| open.iter().filter(|(chosen, _)| *chosen == task).count();
        assert_eq!([count(0), count(1), count(2)], [200, 100, 100]);
        drop(open);
        assert!(targets.all.iter().all(|target| target.candidate(0).open == 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_that_refused_is_tried_last_for_one_second() {
        let loads = Loads::new(Id::from_u128(HERE));
        let targets = targets(&loads, Balance::LeastLoaded, &[HERE, HERE]);
        let _busy = loads.begin(targets.all[1].load());
        loads.refused(&targets.all[0]);
        for (millis, first) in [(999, 1), (2, 0)] {
            tokio::time::advance(Duration::from_millis(millis)).await;
            assert_eq!(choose(&loads, &targets).0, first);
        }
    }

    #[test]
    fn all_are_tried_once_and_those_that_refused_last() {
        let loads = Loads::new(Id::from_u128(HERE));
        let targets = targets(&loads, Balance::LeastLoaded, &[HERE, HERE, HERE]);
        loads.refused(&targets.all[0]);
        let order =
            || loads.order(&targets).map(|target| target.task.as_u128()).collect::<Vec<_>>();
        assert_eq!(order(), [1, 2, 0]);
        let _busy = choose(&loads, &targets);
        assert_eq!(order(), [2, 1, 0]);
        assert_eq!(loads.order(&Targets::default()).count(), 0);
    }

    #[test]
    fn a_task_is_known_as_long_as_somebody_names_it() {
        let loads = Loads::new(Id::from_u128(HERE));
        let kept = loads.load(Id::from_u128(0));
        let _turn = loads.begin(&kept);
        for task in 1..10_000 {
            loads.load(Id::from_u128(task));
        }
        let known = loads.tasks.lock().loads.len();
        assert!(known < 200, "{known}");
        assert_eq!(loads.load(Id::from_u128(0)).open.load(Ordering::Relaxed), 1);
    }
}
