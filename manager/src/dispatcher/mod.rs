//! The dispatcher: what nodes' agents talk to.
//!
//! A node opens a session and keeps it alive with beats; on it, it is told what to run and reports
//! what became of it. Everything sent follows the store, level-triggered: a stream that was slow
//! gets the difference to what it was sent last, and nothing is queued for it.

mod assign;
mod clocks;
mod reachability;
mod reports;
mod session;
mod sessions;
mod uses;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use skep_api::{
    Caller, ClusterSpec, Error, ErrorKind, Id, IdGen, Node, NodeDescription, NodeState, NodeStatus,
    Peer, Result, Skew, TaskReport, Time,
};
use skep_manager_core::{Change, Object, demand};
use skep_wire::{SecretSealer, pb, to_status};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status};

use self::reports::{REPORTS_MAX, Reports};
use self::sessions::{Goodbye, Lost, Session, SessionError, Sessions};
use self::uses::Uses;
use crate::clock;
use crate::raft::{Group, ProposeError};
use crate::response::{Answer, Messages, answer};

/// How often a node's object is written again because another writer was first. More than a few
/// times in a row does not happen.
const NODE_WRITES_MAX: usize = 10;

/// How late this manager may wake to look at who missed its beats, and still believe that it would have
/// heard them.
const LATE_MAX: Duration = Duration::from_secs(1);

/// The dispatcher service. Cheap to copy.
#[derive(Clone)]
pub struct Dispatcher(Arc<Inner>);

struct Inner {
    group: Arc<Group>,
    sessions: Mutex<Sessions>,
    ids: Mutex<IdGen>,
    /// A session was opened or ended: the next deadline may be another.
    moved: Notify,
    reports: Reports,
    uses: Mutex<Uses>,
    /// The manager stops: streams end.
    stop: CancellationToken,
}

impl Dispatcher {
    pub(crate) fn new(group: Arc<Group>, ids: IdGen, stop: CancellationToken) -> Self {
        Self(Arc::new(Inner {
            reports: Reports::new(group.clone()),
            uses: Mutex::default(),
            group,
            sessions: Mutex::default(),
            ids: Mutex::new(ids),
            moved: Notify::new(),
            stop,
        }))
    }

    /// How many nodes have a session.
    pub(crate) fn sessions_open(&self) -> usize {
        self.0.sessions().count()
    }

    /// A manager begins to lead: nodes that were up have to come back, and get nothing new until
    /// they did (semantics part 8).
    pub(crate) async fn begin(&self) -> Result<()> {
        for _ in 0..NODE_WRITES_MAX {
            match self.await_nodes().await {
                // A user wrote a node meanwhile.
                Err(ProposeError::Refused(_)) => {}
                // Nodes still need their assignments. Their deadlines are kept in memory.
                Err(ProposeError::NoSpace { .. }) => return Ok(()),
                done => return done.map_err(Error::from),
            }
        }
        Err(Error::internal("nodes are written too often to be written"))
    }

    /// This manager does not lead any more: its sessions end, and nodes open others elsewhere.
    pub(crate) fn end(&self) {
        self.0.sessions().clear();
    }

    /// Writes a node's loss, as if it had been decided before the node's present session.
    #[cfg(test)]
    pub(crate) async fn lose_late(&self, node: Id<Node>) {
        self.0.lose(node, Lost::Beats).await;
    }

    async fn await_nodes(&self) -> std::result::Result<(), ProposeError> {
        let view = self.0.group.board().view();
        let (now, period) = (self.0.now(), self.0.period());
        let mut changes = Vec::new();
        for node in view.nodes().filter(|node| node.status.state != NodeState::Down) {
            self.0.sessions().await_return(node.id, now, period);
            // Of a swarm that was made in this moment all is written.
            if node.status.state == NodeState::Unknown && node.meta.updated_at == view.time() {
                continue;
            }
            // Those too that another leader waited for: the store is to know since when this one does.
            let mut node = node.clone();
            node.status.state = NodeState::Unknown;
            node.status.message =
                "Node moved to \"unknown\" state due to leadership change in cluster".to_owned();
            changes.push(Change::Update(Object::Node(node)));
        }
        if !changes.is_empty() {
            self.0.group.propose(changes).await?;
        }
        Ok(())
    }

    /// Marks nodes down that miss their beats, until `end`.
    pub(crate) async fn watch_beats(self, end: CancellationToken) {
        let inner = &self.0;
        loop {
            let (deadline, before) = (inner.sessions().next_deadline(), inner.now());
            tokio::select! {
                () = end.cancelled() => return,
                () = inner.moved.notified() => {}
                () = inner.sleep_until(deadline) => {}
            }
            let (now, period) = (inner.now(), inner.period());
            if deadline.is_some_and(|deadline| now.since(deadline.max(before)) > LATE_MAX) {
                tracing::warn!(
                    "this manager stood still: nodes that it did not hear are waited for"
                );
                inner.sessions().excuse(now, period);
            }
            let lost = inner.sessions().expire(now);
            for (node, why) in lost {
                inner.lose(node, why).await;
            }
        }
    }
}

impl Inner {
    fn sessions(&self) -> MutexGuard<'_, Sessions> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> skep_api::Time {
        self.group.board().clock.now()
    }

    fn period(&self) -> Duration {
        let view = self.group.board().view();
        let period = view.cluster().map(|cluster| cluster.spec.heartbeat_period);
        period.unwrap_or_else(|| ClusterSpec::default().heartbeat_period)
    }

    async fn sleep_until(&self, deadline: Option<skep_api::Time>) {
        match deadline {
            Some(at) => tokio::time::sleep(self.group.board().clock.until(at)).await,
            None => std::future::pending().await,
        }
    }

    /// A node is down as far as managers know.
    async fn lose(&self, node: Id<Node>, why: Lost) {
        tracing::warn!(%node, reason = why.message(), "node is down");
        let down = |status: &mut NodeStatus| {
            status.state = NodeState::Down;
            status.message = why.message().to_owned();
        };
        match self.update_node(node, |node| down(&mut node.status)).await {
            // A session that was opened while this was under way found the node ready, and wrote nothing:
            // the node is to open another.
            Ok(()) if self.sessions().is_open(node) => self.sessions().forget(node),
            Ok(()) => {}
            Err(error) if error.kind == ErrorKind::NotFound => {
                self.sessions().forget(node);
            }
            Err(error) => {
                tracing::error!(%node, %error, "the node's loss was not written, trying again");
                let (now, period) = (self.now(), self.period());
                self.sessions().await_return(node, now, period);
            }
        }
    }

    /// Writes what `edit` makes of the node, if that is anything new.
    async fn update_node(&self, id: Id<Node>, edit: impl Fn(&mut Node)) -> Result<()> {
        for _ in 0..NODE_WRITES_MAX {
            let view = self.group.board().view();
            let stored = view.node(id).ok_or_else(removed)?;
            let mut node = stored.clone();
            edit(&mut node);
            if node == *stored {
                return Ok(());
            }
            match self.group.propose(vec![Change::Update(Object::Node(node))]).await {
                Ok(_) => return Ok(()),
                Err(ProposeError::Refused(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(Error::internal(format!("node {id} is written too often to be written")))
    }

    /// The node says what it is, and is ready.
    async fn register(
        &self,
        node: Id<Node>,
        description: NodeDescription,
        (addr, mesh_port): (String, u16),
    ) -> Result<()> {
        let ready = |node: &mut Node| {
            node.description = description.clone();
            node.status.state = NodeState::Ready;
            node.status.message.clear();
            node.status.addr.clone_from(&addr);
            node.status.mesh_port = mesh_port;
        };
        self.update_node(node, ready).await
    }

    async fn open(&self, request: Request<pb::SessionRequest>) -> Result<Talk> {
        let peer = peer(&request)?;
        let request = request.into_inner();
        let node: Id<Node> = request.node_id.parse().map_err(|_| removed())?;
        if node != peer.node {
            return Err(Error::new(
                ErrorKind::PermissionDenied,
                format!("invalid NodeID: expected={};received={node}", peer.node),
            ));
        }
        let description = request.description.ok_or_else(|| {
            Error::invalid("SessionRequest.description is missing: a node says what it is")
        })?;
        let description = NodeDescription::try_from(description)?;
        if self.group.board().view().node(node).is_none() {
            return Err(removed());
        }
        let id = self.ids.lock().unwrap_or_else(PoisonError::into_inner).next::<Session>();
        let (now, period) = (self.now(), self.period());
        let ended = self.sessions().open(node, id, now, period)?;
        self.moved.notify_one();
        // No port above these exists.
        let mesh_port = u16::try_from(request.mesh_port).unwrap_or_default();
        match self.register(node, description, (request.addr, mesh_port)).await {
            Err(_) if self.group.is_disk_full() => self.sessions().defer_registration(node),
            registered => registered?,
        }
        Ok(Talk { id, node, ended })
    }

    /// Whose session a request is about: nobody's but the caller's own.
    fn talk<T>(&self, request: &Request<T>, session: &str) -> Result<Talk> {
        let peer = peer(request)?;
        let talk = self.find(session)?;
        if talk.node == peer.node { Ok(talk) } else { Err(SessionError::Invalid.into()) }
    }

    /// Whose session it is. A node that was removed has none any more.
    fn find(&self, session: &str) -> Result<Talk> {
        let id = session.parse().map_err(|_| SessionError::Invalid)?;
        let (node, ended) = self.sessions().find(id)?;
        if self.group.board().view().node(node).is_none() {
            self.sessions().forget(node);
            return Err(removed());
        }
        Ok(Talk { id, node, ended })
    }

    fn heartbeat(self: &Arc<Self>, request: &Request<pb::HeartbeatRequest>) -> Result<Duration> {
        let talk = self.talk(request, &request.get_ref().session_id)?;
        let view = self.group.board().view();
        let is_stale = self.sessions().is_registration_deferred(talk.node)
            || view.node(talk.node).is_some_and(|node| node.status.state != NodeState::Ready);
        if is_stale && !self.group.is_disk_full() {
            // Its loss was written after it had come back, perhaps by a write that nobody knew the end
            // of, or its registration met a full disk: it has to register again.
            self.sessions().forget(talk.node);
            return Err(SessionError::Invalid.into());
        }
        self.compare_clock(talk.node, request.get_ref().clock);
        self.note_ways(talk.node, &request.get_ref().around);
        let (now, period) = (self.now(), self.period());
        self.sessions().beat(talk.id, now, period)?;
        let random = self.ids.lock().unwrap_or_else(PoisonError::into_inner).below(256);
        Ok(sessions::next_beat(period, random as u8))
    }

    /// Notes how wrong a node's clock is, if that is news. Older nodes don't say what theirs shows.
    fn compare_clock(self: &Arc<Self>, node: Id<Node>, shown: u64) {
        if shown == 0 {
            return;
        }
        let seen = Skew::between(Time::from_nanos(shown), clock::wall());
        let judged = self.sessions().judge_clock(node, seen);
        let view = self.group.board().view();
        let stored = view.node(node).map(|node| node.status.clock);
        if !stored.is_some_and(|stored| clocks::is_news(stored, judged)) {
            return;
        }
        self.note(node, move |status| status.clock = judged);
    }

    /// Notes where a node's tasks reach others over TCP alone, for who looks at the node.
    fn note_ways(self: &Arc<Self>, node: Id<Node>, around: &[String]) {
        let view = self.group.board().view();
        let message = reachability::message(&view, around);
        if view.node(node).is_some_and(|node| node.status.message != message) {
            self.note(node, move |status| status.message.clone_from(&message));
        }
    }

    /// Writes what a beat told of a node that is there. The beat is answered at once: a write may take its
    /// time.
    fn note(
        self: &Arc<Self>,
        node: Id<Node>,
        edit: impl Fn(&mut NodeStatus) + Send + Sync + 'static,
    ) {
        let inner = self.clone();
        let edit = move |node: &mut Node| {
            if node.status.state == NodeState::Ready {
                edit(&mut node.status);
            }
        };
        tokio::spawn(async move {
            if let Err(error) = inner.update_node(node, edit).await {
                tracing::debug!(%node, %error, "what a node's beat told was not written");
            }
        });
    }

    /// The node stops, and says so before its tasks end.
    fn part(&self, request: &Request<pb::GoodbyeRequest>) -> Result<()> {
        let pb::GoodbyeRequest { session_id, returns } = request.get_ref();
        let how = if *returns { Goodbye::Returns } else { Goodbye::Stops };
        let talk = self.talk(request, session_id)?;
        let now = self.now();
        self.sessions().goodbye(talk.id, how, now)?;
        self.moved.notify_one();
        Ok(())
    }

    /// Notes which services that sleep otherwise are used through a node.
    async fn note_use(&self, request: &Request<pb::TellUseRequest>) -> Result<()> {
        let node = self.talk(request, &request.get_ref().session_id)?.node;
        let (view, now) = (self.group.board().view(), self.now());
        let mut changes = Vec::new();
        for told in &request.get_ref().services {
            // It may be gone by now.
            let service = told.service.parse().ok().and_then(|id| view.service(id));
            let Some(service) = service.filter(|service| service.scale_to_zero().is_some()) else {
                continue;
            };
            let mut uses = self.uses.lock().unwrap_or_else(PoisonError::into_inner);
            let open = uses.add((service.id, node), told.open, now);
            changes.extend(demand(&view, service.id, open, now));
        }
        self.reports.write(changes).await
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
        let view = self.group.board().view();
        self.reports.write(reports::changes(&view, talk.node, &reports)?).await
    }
}

/// A session that a call belongs to.
#[derive(Clone)]
struct Talk {
    id: Id<Session>,
    node: Id<Node>,
    ended: CancellationToken,
}

/// Who calls: only nodes have anything to say here, and each for itself.
fn peer<T>(request: &Request<T>) -> Result<Peer> {
    match request.extensions().get::<Caller>() {
        Some(Caller::Node(peer)) => Ok(*peer),
        _ => Err(Error::new(
            ErrorKind::PermissionDenied,
            "Permission denied: unauthorized peer: no node certificate",
        )),
    }
}

/// The node is not in the store: it was removed, or never there.
fn removed() -> Error {
    Error::not_found("node not found")
}

/// What ends a stream.
async fn ended(talk: &Talk, stop: &CancellationToken) -> Status {
    tokio::select! {
        () = talk.ended.cancelled() => to_status(&SessionError::Invalid.into()),
        () = stop.cancelled() => Status::unavailable("the manager stops"),
    }
}

#[tonic::async_trait]
impl pb::dispatcher_server::Dispatcher for Dispatcher {
    type SessionStream = Messages<pb::SessionMessage>;
    type AssignStream = Messages<pb::AssignmentsMessage>;

    async fn session(&self, request: Request<pb::SessionRequest>) -> Answer<Self::SessionStream> {
        let talk = self.0.open(request).await;
        answer(talk.map(|talk| session::messages(self.0.clone(), talk).boxed()))
    }

    async fn heartbeat(
        &self,
        request: Request<pb::HeartbeatRequest>,
    ) -> Answer<pb::HeartbeatResponse> {
        let period = self.0.heartbeat(&request);
        answer(period.map(|period| pb::HeartbeatResponse {
            period_ns: u64::try_from(period.as_nanos()).unwrap_or(u64::MAX),
        }))
    }

    async fn assign(&self, request: Request<pb::AssignRequest>) -> Answer<Self::AssignStream> {
        let stream = || -> Result<_> {
            let talk = self.0.talk(&request, &request.get_ref().session_id)?;
            let secrets = SecretSealer::new(&request.get_ref().secrets_key)?;
            Ok(assign::messages(self.0.clone(), talk, secrets).boxed())
        };
        answer(stream())
    }

    async fn goodbye(&self, request: Request<pb::GoodbyeRequest>) -> Answer<pb::GoodbyeResponse> {
        answer(self.0.part(&request).map(|()| pb::GoodbyeResponse {}))
    }

    async fn tell_use(&self, request: Request<pb::TellUseRequest>) -> Answer<pb::TellUseResponse> {
        answer(self.0.note_use(&request).await.map(|()| pb::TellUseResponse {}))
    }

    async fn update_task_status(
        &self,
        request: Request<pb::UpdateTaskStatusRequest>,
    ) -> Answer<pb::UpdateTaskStatusResponse> {
        match self.0.report(request).await {
            // This code tells the agent to keep its session and report again later.
            Err(error) if error.kind == ErrorKind::Unavailable && self.0.group.is_disk_full() => {
                Err(Status::resource_exhausted(error.message))
            }
            written => answer(written.map(|()| pb::UpdateTaskStatusResponse {})),
        }
    }
}
