//! The dispatcher: the service that nodes' agents connect to.
//!
//! A node opens a session and keeps it alive with heartbeats. Over it, the node receives assignments
//! and reports task status. Streams follow the store, level-triggered: a slow stream gets the
//! difference from its last message, and nothing is queued for it.

mod assign;
mod assign_route;
mod clocks;
mod feed;
mod node_reports;
mod node_writes;
mod ping;
mod presence;
mod reachability;
mod reports;
mod service_load;
mod session;
mod sessions;
mod timing;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use parking_lot::Mutex;
use prost::Message;
use skep_api::{
    Caller, Error, ErrorKind, Id, IdGen, Node, NodeDescription, NodeState, Peer, Result, Skew,
    TaskReport, Time,
};
use skep_manager_core::enrolment::Join;
use skep_manager_core::{Change, Object};
use skep_wire::{pb, to_status};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status};
use tracing::{Instrument, Span};

use self::feed::Feed;
use self::node_writes::NodeWrites;
use self::reports::{REPORTS_MAX, Reports};
use self::service_load::Uses;
use self::sessions::{Goodbye, Lost, Session, SessionError, Sessions};
pub use self::timing::Heartbeats;
use crate::raft::{Group, ProposeError};
use crate::relay::Relay;
use crate::response::{Messages, RpcResult, answer};

/// The most attempts to write a node's object when other writers conflict. More than a few conflicts in
/// a row do not occur in practice.
const NODE_WRITES_MAX: usize = 10;

/// How late the heartbeat check may wake. Beyond this, the manager assumes that it was paused and could
/// not have received heartbeats.
const LATE_MAX: Duration = Duration::from_secs(1);

/// The dispatcher service. Cheap to clone.
#[derive(Clone)]
pub struct Dispatcher(Arc<Inner>);

struct Inner {
    group: Arc<Group>,
    sessions: Mutex<Sessions>,
    presence: Mutex<BTreeMap<Id<Node>, presence::Presence>>,
    ids: Mutex<IdGen>,
    /// Notified when the next session deadline may have changed.
    moved: Notify,
    /// Notified when a ping may be due earlier.
    ping_moved: Notify,
    feed: Feed,
    nodes: Arc<NodeWrites>,
    reports: Arc<Reports>,
    relay: Relay,
    uses: Mutex<Uses>,
    busy: node_reports::BusyTasks,
    requests: Mutex<skep_manager_core::RequestTally>,
    /// A node with a long heartbeat period reported load.
    slow_load: Notify,
    /// Cancelled when the manager stops, which closes the streams.
    stop: CancellationToken,
}

impl Dispatcher {
    pub(crate) fn new(group: Arc<Group>, ids: IdGen, stop: CancellationToken) -> Self {
        Self(Arc::new(Inner {
            feed: Feed::default(),
            nodes: NodeWrites::new(group.clone()),
            reports: Reports::new(group.clone()),
            relay: Relay::new(group.clone()),
            uses: Mutex::default(),
            busy: node_reports::BusyTasks::default(),
            requests: Mutex::default(),
            slow_load: Notify::new(),
            group,
            sessions: Mutex::default(),
            presence: Mutex::default(),
            ids: Mutex::new(ids),
            moved: Notify::new(),
            ping_moved: Notify::new(),
            stop,
        }))
    }

    pub(crate) fn relay(&self) -> &Relay {
        &self.0.relay
    }

    /// How many nodes have a session.
    pub(crate) fn sessions_open(&self) -> usize {
        self.0.sessions.lock().count()
    }

    /// Starts a leadership term. Nodes that were up must register again, and get no new tasks until
    /// they do (semantics part 8).
    pub(crate) async fn begin(&self) -> Result<()> {
        for _ in 0..NODE_WRITES_MAX {
            match self.await_nodes().await {
                // A user updated a node concurrently.
                Err(ProposeError::Refused(_)) => {}
                // Nodes still need their assignments. Their deadlines are kept in memory.
                Err(ProposeError::NoSpace { .. }) => return Ok(()),
                done => return done.map_err(Error::from),
            }
        }
        Err(Error::internal("too many conflicting writes to nodes"))
    }

    /// Closes all sessions after a loss of leadership. Nodes then connect to the new leader.
    pub(crate) fn end(&self) {
        self.0.sessions.lock().clear();
        self.0.presence.lock().clear();
    }

    /// Marks a node down, as if that had been decided before its current session.
    #[cfg(test)]
    pub(crate) async fn lose_late(&self, node: Id<Node>) {
        self.0.lose(node, Lost::Beats).await;
    }

    async fn await_nodes(&self) -> std::result::Result<(), ProposeError> {
        let view = self.0.group.reader().view();
        let from = self.0.now().after(timing::jitter(&view));
        let mut changes = Vec::new();
        for node in view.nodes().filter(|node| node.status.state != NodeState::Down) {
            self.0.sessions.lock().await_failover(node, from, view.heartbeat_period(node.id));
            // A newly created swarm already has this status stored.
            if node.status.state == NodeState::Unknown && node.meta.updated_at == view.time() {
                continue;
            }
            // Includes nodes that an earlier leader waited for, to record when this leader began to wait.
            let mut node = node.clone();
            node.status.state = NodeState::Unknown;
            node.status.is_relayed = false;
            node.status.message =
                "Node moved to \"unknown\" state due to leadership change in cluster".to_owned();
            changes.push(Change::Update(Object::Node(node)));
        }
        self.0.ping_moved.notify_one();
        if !changes.is_empty() {
            self.0.group.propose(changes).await?;
        }
        Ok(())
    }

    /// Keeps the sessions' streams up to date, until `end`.
    pub(crate) async fn follow_store(self, end: CancellationToken) {
        end.run_until_cancelled(self.0.feed.run(self.0.group.reader())).await;
    }

    /// Repeats the load reports of nodes with a long heartbeat period, until `end`.
    pub(crate) async fn repeat_loads(self, end: CancellationToken) {
        end.run_until_cancelled(Box::pin(self.0.repeat_loads())).await;
    }

    /// Marks nodes down when they miss their heartbeats, until `end`.
    pub(crate) async fn watch_beats(self, end: CancellationToken) {
        let inner = &self.0;
        loop {
            let (deadline, before) = (inner.sessions.lock().next_deadline(), inner.now());
            tokio::select! {
                () = end.cancelled() => return,
                () = inner.moved.notified() => {}
                () = inner.sleep_until(deadline) => {}
            }
            let now = inner.now();
            if deadline.is_some_and(|deadline| now.since(deadline.max(before)) > LATE_MAX) {
                tracing::warn!("this manager was paused; extending the heartbeat deadlines");
                inner.sessions.lock().excuse(now, |node| inner.period(node));
            }
            let lost = inner.expire(now);
            let lose = |(node, why)| inner.lose(node, why).instrument(inner.span_of(node));
            join_all(lost.into_iter().map(lose)).await;
        }
    }
}

impl Inner {
    fn now(&self) -> skep_api::Time {
        self.group.reader().clock.now()
    }

    /// The span of the node's latest session, if it has had one with this leader.
    fn span_of(&self, node: Id<Node>) -> Span {
        let id = self.sessions.lock().latest(node);
        id.map_or_else(Span::none, |id| session::span(id, node))
    }

    fn period(&self, node: Id<Node>) -> Duration {
        self.group.reader().view().heartbeat_period(node)
    }

    async fn sleep_until(&self, deadline: Option<skep_api::Time>) {
        crate::clock::sleep(deadline.map(|at| self.group.reader().clock.until(at))).await;
    }

    /// Wakes the loops that wait for deadlines and pings.
    fn reschedule(&self) {
        self.moved.notify_one();
        self.ping_moved.notify_one();
    }

    /// The nodes that have run out of time.
    fn expire(&self, now: Time) -> Vec<(Id<Node>, Lost)> {
        let view = self.group.reader().view();
        let reachable = self.group.reachable();
        let is_silent = |manager| {
            let seat = view.node(manager).and_then(|node| node.seat.as_ref());
            !seat.is_some_and(|seat| reachable.contains(&seat.raft_id))
        };
        let mut sessions = self.sessions.lock();
        sessions.reprieve(now, is_silent);
        sessions.expire(now)
    }

    /// Marks a node down in the store.
    async fn lose(&self, node: Id<Node>, why: Lost) {
        tracing::warn!(%node, reason = why.message(), "node is down");
        if why == Lost::Restart {
            Box::pin(self.note_orderly_stop(node)).await;
        }
        let seen = self.last_seen(node);
        let down = move |node: &mut Node| {
            node.status.state = NodeState::Down;
            node.status.message = why.message().to_owned();
            node.status.is_relayed = false;
            node.description.last_seen = seen.or(node.description.last_seen);
        };
        match self.nodes.update(node, down).await {
            // A session opened during this write saw the node as ready and wrote nothing, so the node
            // must register again.
            Ok(()) if self.sessions.lock().is_open(node) => self.require_registration(node),
            Ok(()) => {}
            Err(_) if self.group.reader().view().node(node).is_none() => {
                self.sessions.lock().forget(node);
            }
            Err(error) => {
                tracing::error!(%node, %error, "cannot mark the node as down; retrying");
                let (now, period) = (self.now(), self.period(node));
                self.sessions.lock().await_return(node, now, period);
                self.reschedule();
            }
        }
    }

    /// Ends the node's session. It is marked down unless it opens another.
    fn require_registration(&self, node: Id<Node>) {
        let from = self.now().after(timing::jitter(&self.group.reader().view()));
        let period = self.period(node);
        self.sessions.lock().invalidate(node, from, period);
        self.reschedule();
    }

    /// Stores the node's description and marks the node ready.
    async fn register(
        &self,
        node: Id<Node>,
        description: NodeDescription,
        (addr, mesh_port): (String, u16),
    ) -> Result<()> {
        let ready = move |node: &mut Node| {
            node.description = description.clone();
            node.status.state = NodeState::Ready;
            node.status.message.clear();
            node.status.is_relayed = false;
            node.status.addr.clone_from(&addr);
            node.status.mesh_port = mesh_port;
        };
        self.nodes.update(node, ready).await
    }

    async fn open(&self, request: Request<pb::SessionRequest>) -> Result<SessionHandle> {
        let peer = peer(&request)?;
        let forwarder = crate::forward::passed_on_by(request.extensions());
        let request = request.into_inner();
        let node: Id<Node> = request.node_id.parse().map_err(|_| removed())?;
        if node != peer.node {
            return Err(Error::new(
                ErrorKind::PermissionDenied,
                format!("invalid NodeID: expected={};received={node}", peer.node),
            ));
        }
        let description = request
            .description
            .ok_or_else(|| Error::invalid("SessionRequest.description is missing"))?;
        let mut description = NodeDescription::try_from(description)?;
        // Such a node gets code without a task, so no other may pass for one.
        if description.has_earlier_protocol() {
            return Err(Error::invalid("the node's feature level is that of an earlier protocol"));
        }
        if self.group.reader().view().node(node).is_none() {
            return Err(absent(&self.group, node));
        }
        self.note_request(node, request.start_id, &mut description);
        self.busy.forget(node);
        let id = self.ids.lock().next::<Session>();
        let (now, period) = (self.now(), self.period(node));
        // The first heartbeat follows the registration, which is slow while all nodes reconnect.
        let from = now.after(timing::jitter(&self.group.reader().view()));
        let ended = self.sessions.lock().open(node, id, from, period)?;
        self.sessions.lock().set_forwarder(node, forwarder);
        self.sessions.lock().note_return(node, now);
        self.reschedule();
        // A value above 65535 is not a valid port.
        let mesh_port = u16::try_from(request.mesh_port).unwrap_or_default();
        match self.register(node, description, (request.addr, mesh_port)).await {
            Err(_) if self.group.is_disk_full() => self.sessions.lock().defer_registration(node),
            registered => registered?,
        }
        Ok(SessionHandle { id, node, ended })
    }

    /// The session that a request names. It must belong to the caller.
    fn talk<T>(&self, request: &Request<T>, session: &str) -> Result<SessionHandle> {
        let peer = peer(request)?;
        let talk = self.find(session)?;
        if talk.node == peer.node { Ok(talk) } else { Err(SessionError::Invalid.into()) }
    }

    /// Looks up a session. A removed node's session is dropped.
    fn find(&self, session: &str) -> Result<SessionHandle> {
        let id = session.parse().map_err(|_| SessionError::Invalid)?;
        let (node, ended) = self.sessions.lock().find(id)?;
        if self.group.reader().view().node(node).is_none() {
            self.sessions.lock().forget(node);
            return Err(absent(&self.group, node));
        }
        Ok(SessionHandle { id, node, ended })
    }

    fn heartbeat(self: &Arc<Self>, request: &Request<pb::HeartbeatRequest>) -> Result<Duration> {
        let caller = peer(request)?.node;
        let talk = self.talk(request, &request.get_ref().session_id);
        let talk =
            talk.inspect_err(|_| self.sessions.lock().heard_without_session(caller, self.now()))?;
        let view = self.group.reader().view();
        let is_stale = self.sessions.lock().is_registration_deferred(talk.node)
            || view.node(talk.node).is_some_and(|node| node.status.state != NodeState::Ready);
        if is_stale && !self.group.is_disk_full() {
            // The node must register again: it was marked down after it reconnected, perhaps by a write
            // with an unknown outcome, or its registration failed on a full disk.
            self.require_registration(talk.node);
            return Err(SessionError::Invalid.into());
        }
        self.note_beat(talk.node);
        self.compare_clock(talk.node, request.get_ref().clock);
        self.note_reachability(talk.node, &request.get_ref().around);
        let (now, period) = (self.now(), self.period(talk.node));
        self.sessions.lock().beat(talk.id, now, period)?;
        let is_shortened = self.sessions.lock().is_period_shortened(talk.node, period);
        let pause = sessions::next_beat(period, self.ids.lock().below(256) as u8);
        let is_earlier = self.sessions.lock().expect_beat(talk.node, now, pause);
        if is_shortened || is_earlier {
            self.reschedule();
        }
        Ok(pause)
    }

    /// Records a node's clock skew if it has changed. Zero stands for an unknown time.
    fn compare_clock(self: &Arc<Self>, node: Id<Node>, shown: u64) {
        if shown == 0 {
            return;
        }
        let seen = Skew::between(Time::from_nanos(shown), self.group.reader().date());
        let judged = self.sessions.lock().judge_clock(node, seen);
        let view = self.group.reader().view();
        let judged = clocks::of_manager(&view, node, judged);
        let stored = view.node(node).map(|node| node.status.clock);
        if !stored.is_some_and(|stored| clocks::is_news(stored, judged)) {
            return;
        }
        self.note(node, move |node| node.status.clock = judged);
    }

    /// Notes in a node's status that the mesh cannot reach it, or that it has fallen back to TCP.
    fn note_reachability(self: &Arc<Self>, node: Id<Node>, around: &[String]) {
        let view = self.group.reader().view();
        let unreachable = self.relay.status_message(node);
        let (message, is_relayed) =
            unreachable.unwrap_or_else(|| (reachability::message(&view, around), false));
        if view.node(node).is_some_and(|node| node.status.message != message) {
            self.note(node, move |node| {
                node.status.message.clone_from(&message);
                node.status.is_relayed = is_relayed;
            });
        }
    }

    /// Updates a ready node with heartbeat data. The write runs in the background, so that it
    /// does not delay the response.
    fn note(self: &Arc<Self>, node: Id<Node>, edit: impl Fn(&mut Node) + Send + Sync + 'static) {
        let inner = self.clone();
        let edit = move |node: &mut Node| {
            if node.status.state == NodeState::Ready {
                edit(node);
            }
        };
        tokio::spawn(skep_api::boxed(async move {
            if let Err(error) = inner.nodes.update(node, edit).await {
                tracing::debug!(parent: &inner.span_of(node), %node, %error, "cannot record a node's heartbeat data");
            }
        }));
    }

    /// Handles the goodbye that a stopping node sends before it stops its tasks.
    async fn part(&self, request: &Request<pb::GoodbyeRequest>) -> Result<()> {
        let pb::GoodbyeRequest { session_id, returns, leaves } = request.get_ref();
        let how = if *returns { Goodbye::Returns } else { Goodbye::Stops };
        let talk = self.talk(request, session_id)?;
        // This leader cannot note its own restart later, when that is overdue.
        let is_leader = self.group.node_of(self.group.own_raft_member().raft_id) == Some(talk.node);
        if !*leaves && (how == Goodbye::Stops || is_leader) {
            Box::pin(self.note_orderly_stop(talk.node)).await;
        }
        let now = self.now();
        self.sessions.lock().goodbye(talk.id, how, now)?;
        self.moved.notify_one();
        Ok(())
    }

    async fn note_orderly_stop(&self, node: Id<Node>) {
        let stop = skep_manager_core::note_orderly_stop(&self.group.reader().view(), node);
        let Some(stop) = stop else { return };
        if let Err(error) = self.group.propose(vec![stop]).await {
            tracing::warn!(%node, %error, "tasks will not wait for the node's restart");
        }
    }

    /// Records a node's load report for the services that scale to zero or autoscale.
    async fn note_use(&self, request: &Request<pb::TellUseRequest>) -> Result<()> {
        let node = self.talk(request, &request.get_ref().session_id)?.node;
        let (view, now) = (self.group.reader().view(), self.now());
        let changes = self.uses.lock().report(&view, node, request.get_ref(), now);
        if service_load::is_slow(view.heartbeat_period(node)) {
            self.slow_load.notify_one();
        }
        self.reports.write(changes).await
    }

    /// Runs for as long as it is polled.
    async fn repeat_loads(&self) {
        loop {
            let changes = self.uses.lock().repeat(&self.group.reader().view(), self.now());
            let Some(changes) = changes else {
                self.slow_load.notified().await;
                continue;
            };
            if let Err(error) = self.reports.write(changes).await {
                tracing::debug!(%error, "cannot record the load of services");
            }
            tokio::time::sleep(service_load::REPEAT_EVERY).await;
        }
    }

    async fn report(&self, request: Request<pb::UpdateTaskStatusRequest>) -> Result<()> {
        let talk = self.talk(&request, &request.get_ref().session_id)?;
        let request = request.into_inner();
        if request.reports.len() > REPORTS_MAX {
            let given = request.reports.len();
            return Err(Error::invalid(format!(
                "a request has at most {REPORTS_MAX} reports, got {given}"
            )));
        }
        let read = |report| TaskReport::try_from(report).map_err(Error::from);
        let reports: Vec<TaskReport> =
            request.reports.into_iter().map(read).collect::<Result<_>>()?;
        let view = self.group.reader().view();
        self.reports.write(reports::changes(&view, talk.node, &reports)?).await
    }
}

/// A session that a call belongs to.
#[derive(Clone)]
struct SessionHandle {
    id: Id<Session>,
    node: Id<Node>,
    ended: CancellationToken,
}

/// The calling node. Only nodes may call the dispatcher, each on its own behalf.
pub(crate) fn peer<T>(request: &Request<T>) -> Result<Peer> {
    match request.extensions().get::<Caller>() {
        Some(Caller::Node(peer)) => Ok(*peer),
        _ => Err(Error::new(
            ErrorKind::PermissionDenied,
            "Permission denied: unauthorized peer: no node certificate",
        )),
    }
}

/// The error for a node that is not in the store: it was removed, or never joined.
fn removed() -> Error {
    Error::not_found("node not found").with_code(skep_api::ErrorCode::NodeNotFound)
}

/// [`removed`], unless the node's join has just counted as interrupted. Its next call resumes that.
fn absent(group: &Group, node: Id<Node>) -> Error {
    let is_joining = group.reader().view().get::<Join>(&node.to_string()).is_some();
    if is_joining { SessionError::Invalid.into() } else { removed() }
}

/// Waits until a stream must close, and returns its final status.
async fn ended(talk: &SessionHandle, stop: &CancellationToken) -> Status {
    tokio::select! {
        () = talk.ended.cancelled() => to_status(&SessionError::Invalid.into()),
        () = stop.cancelled() => Status::unavailable("the manager is stopping"),
    }
}

#[skep_async_impl::async_impl]
impl pb::dispatcher_server::Dispatcher for Dispatcher {
    type SessionStream = Messages<pb::SessionMessage>;
    type AssignStream = Messages<pb::AssignmentsMessage>;

    async fn session(
        &self,
        request: Request<pb::SessionRequest>,
    ) -> RpcResult<Self::SessionStream> {
        let talk = self.0.open(request).await;
        answer(talk.map(|talk| session::messages(self.0.clone(), talk).boxed()))
    }

    async fn heartbeat(
        &self,
        request: Request<pb::HeartbeatRequest>,
    ) -> RpcResult<pb::HeartbeatResponse> {
        let period = self.0.heartbeat(&request);
        answer(period.map(|period| pb::HeartbeatResponse {
            period_ns: skep_wire::nanos(period),
            refuses_writes: self.0.group.is_disk_full(),
        }))
    }

    async fn assign(&self, request: Request<pb::AssignRequest>) -> RpcResult<Self::AssignStream> {
        let decode = |fragments: Vec<bytes::Bytes>| {
            let message = pb::AssignmentsMessage::decode(&fragments.concat()[..]);
            message.map_err(|error| Status::internal(error.to_string()))
        };
        let messages = assign::messages(&self.0, &request);
        answer(messages.map(|all| all.map(move |one| one.and_then(decode)).boxed()))
    }

    async fn goodbye(
        &self,
        request: Request<pb::GoodbyeRequest>,
    ) -> RpcResult<pb::GoodbyeResponse> {
        answer(self.0.part(&request).await.map(|()| pb::GoodbyeResponse {}))
    }

    async fn tell_use(
        &self,
        request: Request<pb::TellUseRequest>,
    ) -> RpcResult<pb::TellUseResponse> {
        answer(self.0.note_use(&request).await.map(|()| pb::TellUseResponse {}))
    }

    async fn update_task_status(
        &self,
        request: Request<pb::UpdateTaskStatusRequest>,
    ) -> RpcResult<pb::UpdateTaskStatusResponse> {
        match self.0.report(request).await {
            // This code tells the agent to keep its session and report again later.
            Err(error) if error.kind == ErrorKind::Unavailable && self.0.group.is_disk_full() => {
                Err(Status::resource_exhausted(error.message))
            }
            written => answer(written.map(|()| pb::UpdateTaskStatusResponse {})),
        }
    }
}
