//! Open log subscriptions, and each node's progress on them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use skep_api::{
    CollectMap, Error, ErrorKind, Id, Node, NodeState, Result, Service, Task, TaskState,
};
use skep_manager_core::{View, check_not_held, mesh_places};
use skep_wire::pb::{self, LogSource};
use tokio::sync::{mpsc, watch};

use crate::load::Queue;

/// The most open subscriptions. A user has one or two; each may involve every node.
const READINGS_MAX: usize = 256;
/// The subscriptions of one tenant, which count separately: a few terminals and browser tabs.
const TENANT_READINGS_MAX: usize = 8;
/// The subscriptions of all tenants together: enough for 256 tenants at their limit.
const ALL_TENANT_READINGS_MAX: usize = 2048;
/// The messages queued per subscription, each at most about 256 KiB.
const MESSAGES_MAX: usize = 4;

/// The open subscriptions.
#[derive(Default)]
pub(super) struct Broker {
    state: Arc<Mutex<State>>,
    moved: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    next: u64,
    open: BTreeMap<u64, Open>,
    /// The services that each node last reported logs of. It stays while the node is down.
    held: BTreeMap<Id<Node>, BTreeSet<Id<Service>>>,
}

/// The log that a subscription reads, and where.
#[derive(Debug, Default)]
pub(super) struct Scope {
    pub(super) source: LogSource,
    /// Empty for all nodes.
    pub(super) nodes: BTreeSet<Id<Node>>,
}

impl Scope {
    fn allows(&self, node: Id<Node>) -> bool {
        self.nodes.is_empty() || self.nodes.contains(&node)
    }
}

impl State {
    /// The nodes that a new subscription waits for.
    fn publishers(&self, view: &View, wanted: &Selection, scope: &Scope) -> BTreeSet<Id<Node>> {
        if scope.source == LogSource::Daemon {
            return scope.nodes.clone();
        }
        let mut nodes = wanted.nodes(view);
        nodes.retain(|node| scope.allows(*node));
        if scope.source != LogSource::AllTasks || wanted.services.is_empty() {
            return nodes;
        }
        let mut unreported = Vec::new();
        for node in view.nodes().filter(|node| scope.allows(node.id)) {
            match self.held.get(&node.id) {
                Some(held) if !held.is_disjoint(&wanted.services) => nodes.extend([node.id]),
                None => unreported.push(node.id),
                _ => {}
            }
        }
        // These have been away since the election. Naming them in every read would be noise.
        if nodes.is_empty() || !scope.nodes.is_empty() {
            nodes.extend(unreported);
        }
        nodes
    }
}

/// An open subscription.
struct Open {
    /// The ID of the tenant that reads.
    tenant: Option<String>,
    request: pb::LogsRequest,
    wanted: Selection,
    scope: Scope,
    /// Taken when no more is expected; publishers hold clones until they finish.
    sender: Option<mpsc::Sender<pb::LogsMessage>>,
    nodes: BTreeMap<Id<Node>, Progress>,
    /// The time of the last line from each node, after which a follower resumes.
    last_lines: BTreeMap<Id<Node>, u64>,
}

/// A node's progress on a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// Managers expect it to publish.
    Expected,
    /// It is publishing.
    Publishing,
    /// It has finished or failed.
    Done,
    /// It was not available, and has sent nothing. A follower gets its lines when it returns.
    Absent,
}

/// The selected tasks.
#[derive(Debug, Default)]
struct Selection {
    tasks: BTreeSet<Id<Task>>,
    services: BTreeSet<Id<Service>>,
    /// Set for requests to all nodes instead of logs: names the data of an absent node.
    of_all: Option<&'static str>,
}

impl Selection {
    /// Whether `node` is one of [`Self::nodes`], without visiting other nodes' tasks.
    fn includes(&self, view: &View, node: Id<Node>) -> bool {
        let mut assigned = view.tasks_on(node).filter(|t| t.status.state >= TaskState::Assigned);
        self.of_all.and(view.node(node)).is_some()
            || assigned.any(|t| self.services.contains(&t.service) || self.tasks.contains(&t.id))
    }

    /// The nodes with selected tasks, including ended ones.
    fn nodes(&self, view: &View) -> BTreeSet<Id<Node>> {
        if self.of_all.is_some() {
            return view.nodes().map(|node| node.id).collect();
        }
        let of_services = self.services.iter().flat_map(|service| view.tasks_of(*service));
        let single = self.tasks.iter().filter_map(|task| view.task(*task));
        let assigned = of_services.chain(single).filter(|t| t.status.state >= TaskState::Assigned);
        assigned.filter_map(|task| task.node).collect()
    }
}

/// The reader's end. Dropping it unsubscribes.
pub(super) struct Reading {
    id: u64,
    pub(super) lines: mpsc::Receiver<pb::LogsMessage>,
    state: Arc<Mutex<State>>,
    moved: watch::Sender<()>,
}

impl Drop for Reading {
    fn drop(&mut self) {
        self.state.lock().open.remove(&self.id);
        self.moved.send_replace(());
    }
}

/// A node's end of a subscription. Dropping it marks the node as done.
#[derive(Debug)]
pub(super) struct Publisher {
    id: u64,
    source: LogSource,
    node: Id<Node>,
    sender: mpsc::Sender<pb::LogsMessage>,
    state: Arc<Mutex<State>>,
    moved: watch::Sender<()>,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "State({} open)", self.open.len())
    }
}

impl Publisher {
    /// Sends to the reader; false if it is gone.
    pub(super) async fn send(&self, message: pb::LogsMessage) -> bool {
        if message == pb::LogsMessage::default() {
            return !self.sender.is_closed();
        }
        let newest = message.lines.iter().map(|line| line.at_ns).max();
        let is_sent = self.sender.send(message).await.is_ok();
        if let Some((at, open)) = newest.zip(self.state.lock().open.get_mut(&self.id)) {
            open.last_lines.insert(self.node, at);
        }
        is_sent
    }

    /// Tells a reader of retained logs that the node's lines end early.
    pub(super) async fn interrupt(&self, warning: String) {
        if self.source != LogSource::ListedTasks {
            self.send(pb::LogsMessage { warnings: vec![warning], ..Default::default() }).await;
        }
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        if let Some(open) = self.state.lock().open.get_mut(&self.id) {
            open.nodes.insert(self.node, Progress::Done);
            open.close_if_done();
            if open.asks_again() {
                self.moved.send_replace(());
            }
        }
    }
}

impl Open {
    /// Whether a node is subscribed again after it reconnects.
    const fn asks_again(&self) -> bool {
        self.request.follow && self.sender.is_some()
    }

    /// The request to `node`, without the lines that it has sent.
    fn request_to(&self, node: Id<Node>) -> pb::LogsRequest {
        let mut request = self.request.clone();
        if let Some(last) = self.last_lines.get(&node) {
            (request.since_ns, request.tail) = (Some(last.saturating_add(1)), None);
        }
        request
    }

    /// Closes once every node is done, unless the reader follows tasks, which may start elsewhere.
    fn close_if_done(&mut self) {
        let waits = self.request.follow && self.scope.source != LogSource::Daemon;
        if !waits && self.nodes.values().all(|p| matches!(p, Progress::Done | Progress::Absent)) {
            self.sender = None;
        }
    }
}

impl Broker {
    /// Signals opened and closed subscriptions.
    pub(super) fn watch(&self) -> watch::Receiver<()> {
        self.moved.subscribe()
    }

    /// The open subscriptions.
    pub(super) fn readings(&self) -> Queue {
        let length = self.state.lock().open.values().filter(|open| open.tenant.is_none()).count();
        Queue { length, limit: READINGS_MAX }
    }

    /// Records the services that `node` has logs of.
    pub(super) fn hold(&self, view: &View, node: Id<Node>, mut services: BTreeSet<Id<Service>>) {
        services.retain(|service| view.service(*service).is_some());
        let mut state = self.state.lock();
        // Forgets removed nodes whenever the table doubles.
        if state.held.insert(node, services).is_none() && state.held.len().is_power_of_two() {
            state.held.retain(|node, _| view.node(*node).is_some());
        }
    }

    #[cfg(test)]
    pub(super) fn open(&self, view: &View, request: pb::LogsRequest) -> Result<Reading> {
        self.open_for(view, None, request, Scope::default())
    }

    /// Subscribes, within the limits of `tenant` if there is one.
    pub(super) fn open_for(
        &self,
        view: &View,
        tenant: Option<&skep_api::Tenant>,
        mut request: pb::LogsRequest,
        scope: Scope,
    ) -> Result<Reading> {
        let of_all = match (request.volumes, request.ways, request.usage()) {
            (true, ..) => Some("its volumes are not listed"),
            (_, true, _) => Some("its links to other nodes are unknown"),
            (.., pb::UsageOf::UsageNow | pb::UsageOf::UsageHour) => {
                Some("its resource usage is unknown")
            }
            _ if request.stdout || request.stderr => None,
            _ => return Err(Error::invalid("you must choose at least one stream")),
        };
        if of_all.is_some() {
            request.tasks.clear();
            request.services.clear();
        }
        // Only managers choose what nodes probe.
        request.others.clear();
        if request.ways {
            request.others = mesh_places(view).map(|place| (&place).into()).collect();
        }
        let wanted = Selection {
            tasks: ids("task", &request.tasks)?,
            services: ids("service", &request.services)?,
            of_all,
        };
        let (sender, lines) = mpsc::channel(MESSAGES_MAX);
        let mut state = self.state.lock();
        let nodes = state.publishers(view, &wanted, &scope);
        let nodes = nodes.into_iter().map(|node| (node, Progress::Expected)).collect_map();
        let tenant = tenant.map(|tenant| tenant.id.clone());
        let mut open = Open {
            request,
            tenant,
            wanted,
            scope,
            sender: Some(sender),
            nodes,
            last_lines: BTreeMap::new(),
        };
        open.close_if_done();
        let others = state.open.values().map(|other| &other.tenant);
        let own = others.clone().filter(|other| **other == open.tenant).count();
        let (count, limit) = match open.tenant {
            None => (own, READINGS_MAX),
            Some(_) if own >= TENANT_READINGS_MAX => (own, TENANT_READINGS_MAX),
            Some(_) => (others.flatten().count(), ALL_TENANT_READINGS_MAX),
        };
        if count >= limit {
            let text = format!("the limit of {limit} concurrent log streams is reached");
            return Err(
                Error::new(ErrorKind::Unavailable, text).hint("try again after one has closed")
            );
        }
        state.next += 1;
        let id = state.next;
        state.open.insert(id, open);
        drop(state);
        self.moved.send_replace(());
        Ok(Reading { id, lines, state: self.state.clone(), moved: self.moved.clone() })
    }

    /// Stops waiting for a subscription's lost nodes, and returns them.
    pub(super) fn review(&self, reading: &Reading, view: &View) -> Option<Vec<String>> {
        let mut state = self.state.lock();
        let open = state.open.get_mut(&reading.id)?;
        let mut warnings = Vec::new();
        for (node, progress) in &mut open.nodes {
            let stored = view.node(*node);
            let here = stored.is_some_and(|stored| stored.status.state == NodeState::Ready);
            if *progress == Progress::Expected && !here {
                *progress = Progress::Absent;
                let name =
                    stored.map_or_else(|| node.to_string(), |n| n.description.hostname.clone());
                let held = stored.and_then(|stored| check_not_held(stored).err());
                let fault =
                    held.map_or_else(|| format!("node {name} is not available"), |it| it.message);
                warnings.push(match open.wanted.of_all {
                    Some(missing) => format!("{fault}: {missing}"),
                    None => format!(
                        "incomplete log stream: some logs could not be retrieved for the following \
                         reasons: {fault}"
                    ),
                });
            }
        }
        open.close_if_done();
        (!warnings.is_empty()).then_some(warnings)
    }

    /// The subscription changes not yet sent to a node.
    pub(super) fn news(
        &self,
        view: &View,
        node: Id<Node>,
        announced: &mut Vec<u64>,
    ) -> Option<pb::SubscriptionsMessage> {
        let mut state = self.state.lock();
        let mut message = pb::SubscriptionsMessage::default();
        announced.retain(|id| {
            let still = state.open.contains_key(id);
            if !still {
                message.end.push(*id);
            }
            still
        });
        for (id, open) in &mut state.open {
            // Following a service includes its later tasks, on any node.
            if announced.contains(id) || !open.concerns(view, node) {
                continue;
            }
            announced.push(*id);
            open.nodes.insert(node, Progress::Expected);
            let request = Some(open.request_to(node));
            message.begin.push(pb::Subscription {
                id: *id,
                request,
                source: open.scope.source.into(),
            });
        }
        (!message.begin.is_empty() || !message.end.is_empty()).then_some(message)
    }

    /// A node's channel to a reader.
    pub(super) fn publisher(&self, id: u64, node: Id<Node>) -> Result<Publisher> {
        let mut state = self.state.lock();
        let gone = || Error::not_found(format!("log stream {id} is closed"));
        let open = state.open.get_mut(&id).ok_or_else(gone)?;
        // Only expected nodes, once.
        match open.nodes.get_mut(&node) {
            Some(progress @ Progress::Expected) => *progress = Progress::Publishing,
            _ => return Err(gone()),
        }
        let sender = open.sender.clone().ok_or_else(gone)?;
        let source = open.scope.source;
        drop(state);
        let (state, moved) = (self.state.clone(), self.moved.clone());
        Ok(Publisher { id, source, node, sender, state, moved })
    }
}

impl Open {
    fn concerns(&self, view: &View, node: Id<Node>) -> bool {
        match self.nodes.get(&node) {
            Some(Progress::Expected) => true,
            Some(Progress::Publishing) => false,
            Some(Progress::Absent | Progress::Done) => self.asks_again(),
            None => {
                self.request.follow && self.scope.allows(node) && self.wanted.includes(view, node)
            }
        }
    }
}

pub(super) fn ids<T>(what: &str, texts: &[String]) -> Result<BTreeSet<Id<T>>> {
    let parsed = texts.iter().map(|text| text.parse());
    parsed
        .collect::<std::result::Result<_, _>>()
        .map_err(|e| Error::invalid(format!("{what}: {e}")))
}
