//! This node's tasks, for readers outside the supervisor's loop.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::AddAssign;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use skep_api::{Assignment, Bytes, CollectMap, Id, LatestRequests, RequestOutcomes, Service, Task};
use skep_runtime::{RequestCounts, SandboxStats};
use skep_runtime_base::RequestCounter;
use tokio::sync::Notify;

use crate::tasks::engine::Running;
use crate::tasks::streams::consoles::Consoles;

/// A task's resource usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// The CPU time that it has used since its start.
    pub cpu: Duration,
    /// The memory that it holds.
    pub memory: Bytes,
    /// The memory that it may hold.
    pub memory_limit: Bytes,
}

/// The cumulative usage of a service's tasks since this node started, including finished tasks,
/// and the memory of its running tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceLoad {
    /// The number of running tasks.
    pub running: u64,
    /// The number of task starts.
    pub starts: u64,
    /// Their CPU time.
    pub cpu: Duration,
    /// How long their CPU limits kept them from running.
    pub throttled: Duration,
    /// The memory that they hold.
    pub memory: Bytes,
    /// The memory that they may hold.
    pub memory_limit: Bytes,
    /// The outcomes of their HTTP requests.
    pub requests: RequestCounts,
}

impl ServiceLoad {
    /// A sandbox's cumulative usage and current memory.
    fn add(&mut self, sandbox: &SandboxStats) {
        self.add_used(sandbox);
        self.memory.0 += sandbox.memory.0;
        self.memory_limit.0 = self.memory_limit.0.saturating_add(sandbox.memory_limit.0);
    }

    /// A sandbox's cumulative usage.
    fn add_used(&mut self, sandbox: &SandboxStats) {
        self.cpu += sandbox.cpu;
        self.throttled += sandbox.throttled;
        self.requests += sandbox.requests;
    }
}

impl AddAssign for ServiceLoad {
    fn add_assign(&mut self, other: Self) {
        self.running += other.running;
        self.starts += other.starts;
        self.cpu += other.cpu;
        self.throttled += other.throttled;
        self.memory.0 += other.memory.0;
        self.memory_limit.0 = self.memory_limit.0.saturating_add(other.memory_limit.0);
        self.requests += other.requests;
    }
}

/// The requests of a task in a roll-out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct WatchedRequests {
    pub(crate) all: RequestOutcomes,
    /// Those that preceded the roll-out.
    pub(crate) earlier: RequestOutcomes,
    pub(crate) latest: LatestRequests,
    /// Those of its current run that wait for its first good response.
    pub(crate) unanswered: u64,
}

/// A shared handle to the list of this node's tasks.
#[derive(Default)]
pub(crate) struct Present {
    state: Mutex<State>,
    /// Signals that a watched task may have begun to run.
    watch_began: Notify,
    pub(crate) consoles: Consoles,
}

#[derive(Default)]
struct State {
    /// The running tasks. Only the supervisor keeps them alive.
    running: BTreeMap<Id<Task>, Weak<dyn Running>>,
    /// The requests that they serve on their own sockets.
    on_sockets: BTreeMap<Id<Task>, Arc<RequestCounter>>,
    /// The images of running and starting tasks.
    images: BTreeMap<Id<Task>, String>,
    /// The images of the updates that wait.
    offered: Vec<String>,
    /// The image of the node's shell.
    shell: Option<String>,
    /// The service of each assigned task. A service in a crash loop has finished tasks here.
    services: BTreeMap<Id<Task>, Id<Service>>,
    /// The usage of these services' finished tasks.
    past: BTreeMap<Id<Service>, Box<Past>>,
    /// The tasks whose requests are reported, with the counts of their runs that have ended.
    watched: BTreeMap<Id<Task>, WatchedRequests>,
}

#[derive(Default)]
struct Past {
    name: String,
    load: ServiceLoad,
}

impl fmt::Debug for Present {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} tasks", self.count())
    }
}

impl Present {
    /// Records a task that will run here.
    pub(crate) fn wanted(&self, task: &Assignment) {
        let mut state = self.lock();
        state.images.insert(task.task, task.grant.image.clone());
        state.services.insert(task.task, task.service);
        let name = || task.service_name().to_owned();
        let past = state.past.entry(task.service);
        past.or_insert_with(|| Box::new(Past { name: name(), ..Past::default() }));
    }

    pub(crate) fn started(
        &self,
        task: Id<Task>,
        running: &Arc<dyn Running>,
        on_sockets: Arc<RequestCounter>,
    ) {
        let mut state = self.lock();
        state.on_sockets.insert(task, on_sockets);
        state.running.insert(task, Arc::downgrade(running));
        if state.watched.contains_key(&task) {
            self.watch_began.notify_one();
        }
        if let Some(past) = state.past_of(task) {
            past.load.starts += 1;
        }
    }

    /// Adds a stopped task's usage to its service's total. Call it while the sandbox exists.
    pub(crate) fn ended(&self, task: Id<Task>) {
        let mut state = self.lock();
        if let Some(watched) = state.watched.get(&task).map(|it| state.with_run(task, *it)) {
            state.watched.insert(task, WatchedRequests { unanswered: 0, ..watched });
        }
        state.on_sockets.remove(&task);
        let running = state.running.remove(&task).and_then(|running| running.upgrade());
        if let Some(running) = &running
            && let Some(sandbox) = &running.stats()
            && let Some(past) = state.past_of(task)
        {
            past.load.add_used(sandbox);
        }
    }

    /// Records that a task has finished or left this node.
    pub(crate) fn over(&self, task: Id<Task>) {
        self.lock().images.remove(&task);
    }

    /// Forgets a task that is no longer assigned, and its service if it was the last one.
    pub(crate) fn forget(&self, task: Id<Task>) {
        let mut state = self.lock();
        state.images.remove(&task);
        state.watched.remove(&task);
        let Some(service) = state.services.remove(&task) else { return };
        if state.services.values().all(|other| *other != service) {
            state.past.remove(&service);
        }
    }

    /// Includes a task in [`Self::watched_requests`], until it is unwatched or forgotten.
    pub(crate) fn watch(&self, task: Id<Task>) {
        let mut state = self.lock();
        let earlier = state.with_run(task, WatchedRequests::default()).all;
        state.watched.entry(task).or_insert(WatchedRequests { earlier, ..Default::default() });
        self.watch_began.notify_one();
    }

    pub(crate) fn unwatch(&self, task: Id<Task>) {
        self.lock().watched.remove(&task);
    }

    /// The requests of the watched tasks, and whether any of these tasks runs.
    pub(crate) fn watched_requests(&self) -> (BTreeMap<Id<Task>, WatchedRequests>, bool) {
        let state = self.lock();
        let mut tasks = state.watched.clone();
        tasks.iter_mut().for_each(|(task, watched)| *watched = state.with_run(*task, *watched));
        (tasks, state.watched.keys().any(|task| state.running.contains_key(task)))
    }

    /// How the requests of a task's current run have ended.
    pub(crate) fn outcomes(&self, task: Id<Task>) -> RequestOutcomes {
        self.lock().with_run(task, WatchedRequests::default()).all
    }

    /// Completes when a watched task may have begun to run since the last call.
    pub(crate) async fn watch_began(&self) {
        self.watch_began.notified().await;
    }

    /// The node stops.
    pub(crate) fn clear(&self) {
        *self.lock() = State::default();
    }

    /// The number of running tasks.
    pub(crate) fn count(&self) -> usize {
        self.lock().running.len()
    }

    /// A task that runs.
    pub(crate) fn get(&self, task: Id<Task>) -> Option<Arc<dyn Running>> {
        self.lock().running.get(&task).and_then(Weak::upgrade)
    }

    /// The usage of a limited number of running tasks.
    pub(crate) fn tasks(&self, most: usize) -> Vec<(Id<Task>, ServiceLoad)> {
        let state = self.lock();
        let running = state.running.iter().take(most);
        let each = running.filter_map(|(task, running)| {
            let mut load = ServiceLoad { running: 1, ..ServiceLoad::default() };
            load.add(&running.upgrade()?.stats()?);
            Some((*task, load))
        });
        each.collect()
    }

    /// The usage of each service that has tasks here.
    pub(crate) fn loads(&self) -> BTreeMap<Id<Service>, ServiceLoad> {
        self.lock().loads()
    }

    /// The usage by service name.
    pub(crate) fn services(&self) -> BTreeMap<String, ServiceLoad> {
        let state = self.lock();
        let mut named: BTreeMap<String, ServiceLoad> = BTreeMap::new();
        for (service, load) in state.loads() {
            let name = state.past.get(&service).map(|past| past.name.clone()).unwrap_or_default();
            // A service that was recreated under the same name has another ID.
            *named.entry(name).or_default() += load;
        }
        named
    }

    pub(crate) fn set_offered(&self, images: Vec<String>) {
        self.lock().offered = images;
    }

    pub(crate) fn set_shell(&self, image: Option<String>) {
        self.lock().shell = image;
    }

    /// The images of running and starting tasks, waiting updates and the shell, possibly with duplicates.
    pub(crate) fn images(&self) -> Vec<String> {
        let state = self.lock();
        state.images.values().chain(&state.offered).chain(&state.shell).cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// `requests` with those of the task's current run.
    fn with_run(&self, task: Id<Task>, mut requests: WatchedRequests) -> WatchedRequests {
        let stats = self.running.get(&task).and_then(|running| running.upgrade()?.stats());
        let on_sockets = self.on_sockets.get(&task).map(|it| (it.outcomes(), it.latest()));
        let of_handler = stats.as_ref().map(|it| (it.outcomes, it.latest_requests));
        for (all, latest) in on_sockets.into_iter().chain(of_handler).filter(|it| it.0.total > 0) {
            requests.all += all;
            requests.latest = latest;
        }
        let on_sockets = self.on_sockets.get(&task).map_or(0, |it| it.unanswered());
        requests.unanswered = on_sockets + stats.map_or(0, |it| it.unanswered);
        requests
    }

    fn loads(&self) -> BTreeMap<Id<Service>, ServiceLoad> {
        let past = self.past.iter().map(|(id, past)| (*id, past.load.clone()));
        let mut loads: BTreeMap<Id<Service>, ServiceLoad> = past.collect_map();
        for (task, running) in &self.running {
            let load = self.services.get(task).and_then(|service| loads.get_mut(service));
            let (Some(load), Some(running)) = (load, running.upgrade()) else { continue };
            load.running += 1;
            if let Some(sandbox) = &running.stats() {
                load.add(sandbox);
            }
        }
        loads
    }

    fn past_of(&mut self, task: Id<Task>) -> Option<&mut Past> {
        self.past.get_mut(self.services.get(&task)?).map(Box::as_mut)
    }
}
