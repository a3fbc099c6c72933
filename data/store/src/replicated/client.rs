//! A task's calls to a replicated store: finding the group's leader, and waiting for a new one.
//!
//! | a call | outcome |
//! |---|---|
//! | was not sent, or was refused | it is sent to the next leader, unless it continues a transaction |
//! | only reads keys, and got no response | it is sent again |
//! | is any other, and got no response | it fails, because it may have taken effect |
//!
//! A call is sent only to a leader that has just responded, so few calls meet a dead one.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use skep_api::{Id, Node, StoreGroup};
use skep_storage::{StoreError, StoreResult};
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::server::{Outcome, ServedSession, is_read};
use super::wire::Hello;
use super::{Replicas, StoreId};
use crate::call::{CALL_TIME_MAX, Request, Response, failed};
use crate::store::remote::RemoteSession;
use crate::store::sql::{INTERRUPTED, SessionState, is_rollback};

/// How long a call waits for a leader. The rest of its time limit is left for running it.
const SEARCH_TIME_MAX: Duration = CALL_TIME_MAX.saturating_sub(Duration::from_secs(2));
/// A leader that responded this recently is called without asking it first.
const FRESH_FOR: Duration = Duration::from_millis(100);
/// How often a member is asked whether it leads, while a call waits.
const POLL_PERIOD: Duration = Duration::from_millis(100);
/// The time for one such question: two round trips on a poor link.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// A call without a response starts to look for another leader after this time.
const SUSPECT_AFTER: Duration = Duration::from_millis(300);
/// The pause after a refusal. The leader may be waiting for its assignments or ending a move.
const RETRY_AFTER: Duration = Duration::from_millis(25);

/// What a node knows about the group's leader.
#[derive(Default)]
pub(super) struct LeaderCache {
    /// The leader, and when it last responded.
    known: watch::Sender<Option<(Leader, Instant)>>,
    /// Held by the one waiting call that polls the members for all.
    searching: tokio::sync::Mutex<()>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Leader {
    group: Id<StoreGroup>,
    node: Id<Node>,
    term: u64,
}

/// One guest connection to a replicated store.
#[derive(Default)]
pub(crate) struct GroupSession {
    connection: Option<(Leader, Connection)>,
    in_transaction: bool,
}

enum Connection {
    Local(Box<ServedSession>),
    Remote(RemoteSession),
}

/// Why a call got no response from the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// No leader served the call, so it had no effect.
    NoLeader,
    /// The store has another record by now, and the call had no effect.
    Moved,
    /// The open transaction ended with its leader.
    Interrupted,
    /// The call may have taken effect.
    Unknown,
}

impl Failure {
    /// The outcome of a call to the store `label`, in the form that [`Replicas::send`] has.
    pub(crate) fn into_outcome(self, label: &str) -> StoreResult<(StoreResult<Response>, bool)> {
        Err(failed(match self {
            Self::Moved => return Ok((Err(StoreError::Moving), false)),
            Self::Interrupted => INTERRUPTED.to_owned(),
            Self::NoLeader => format!(
                "store `{label}` is unavailable: no node with a majority of its copies serves it; \
                 the call had no effect"
            ),
            Self::Unknown => format!(
                "store `{label}` lost the node that served it; the call may have taken effect"
            ),
        }))
    }
}

impl Replicas {
    /// Returns the store's outcome, and whether a transaction is open.
    pub(crate) async fn send(
        &self,
        id: StoreId,
        session: &mut GroupSession,
        request: Request,
        state: &mut SessionState,
    ) -> Result<(StoreResult<Response>, bool), Failure> {
        let deadline = Instant::now() + SEARCH_TIME_MAX;
        let is_read = is_read(&request);
        loop {
            if !session.in_transaction {
                let connected = timeout_at(deadline, self.connect(id, session)).await;
                connected.map_err(|_| Failure::NoLeader)??;
            }
            let (leader, mut connection) = session.connection.take().ok_or(Failure::Interrupted)?;
            let mut next = *state;
            let outcome = tokio::select! {
                biased;
                outcome = self.attempt(id, &mut connection, request.clone(), &mut next) => outcome,
                () = self.superseded(leader) => Outcome::Lost,
            };
            match outcome {
                Outcome::Served(outcome, in_transaction) => {
                    self.leaders.confirm(leader);
                    *state = next;
                    *session =
                        GroupSession { connection: Some((leader, connection)), in_transaction };
                    return Ok((outcome, in_transaction));
                }
                _ if matches!(&request, Request::Sql(sql) if is_rollback(&sql.text)) => {
                    *session = GroupSession::default();
                    return Ok((Ok(Response::default()), false));
                }
                Outcome::Refused if session.in_transaction => return Err(Failure::Interrupted),
                Outcome::Lost if !is_read => {
                    self.leaders.doubt(leader);
                    return Err(Failure::Unknown);
                }
                Outcome::Refused | Outcome::Lost => self.leaders.doubt(leader),
            }
            sleep(RETRY_AFTER).await;
            if Instant::now() >= deadline {
                return Err(Failure::NoLeader);
            }
        }
    }

    /// Connects `session` to the current leader.
    async fn connect(&self, id: StoreId, session: &mut GroupSession) -> Result<(), Failure> {
        loop {
            let leader = tokio::select! {
                biased;
                () = self.unlisted(id) => return Err(Failure::Moved),
                leader = self.leader() => leader,
            };
            if session.connection.as_ref().is_some_and(|(to, _)| *to == leader) {
                return Ok(());
            }
            let connection = match leader.node == self.node {
                true => Some(Connection::Local(Box::default())),
                false => tokio::select! {
                    stream = self.dial(leader.node, leader.group, Hello::Store(id)) => {
                        stream.map(RemoteSession::new).map(Connection::Remote)
                    }
                    () = self.superseded(leader) => None,
                },
            };
            session.connection = connection.map(|connection| (leader, connection));
            if session.connection.is_some() {
                return Ok(());
            }
            self.leaders.doubt(leader);
            sleep(RETRY_AFTER).await;
        }
    }

    async fn attempt(
        &self,
        id: StoreId,
        connection: &mut Connection,
        request: Request,
        state: &mut SessionState,
    ) -> Outcome {
        match connection {
            Connection::Local(served) => {
                served.session.state = *state;
                let outcome = Box::pin(self.call(id, served, request)).await;
                *state = served.session.state;
                outcome
            }
            Connection::Remote(session) => {
                session.call(request, state).await.map_or(Outcome::Lost, Outcome::from_wire)
            }
        }
    }

    /// Returns once no service on this node has a store with this ID.
    async fn unlisted(&self, id: StoreId) {
        let _ = self.used.subscribe().wait_for(|used| !used.contains(&id)).await;
    }

    /// A leader that has just responded.
    async fn leader(&self) -> Leader {
        let began = Instant::now();
        let is_fresh = move |known: &Option<(Leader, Instant)>| {
            known.is_some_and(|(_, responded)| responded + FRESH_FOR >= began)
        };
        self.search_until(is_fresh).await
    }

    /// Returns once a later leader than `leader` is known.
    async fn superseded(&self, leader: Leader) {
        sleep(SUSPECT_AFTER).await;
        self.search_until(move |known| known.is_some_and(|(other, _)| other.follows(leader))).await;
    }

    async fn search_until(
        &self,
        mut is_found: impl FnMut(&Option<(Leader, Instant)>) -> bool,
    ) -> Leader {
        let mut known = self.leaders.known.subscribe();
        let found = async { known.wait_for(&mut is_found).await.ok().and_then(|known| *known) };
        tokio::select! {
            biased;
            Some((leader, _)) = found => leader,
            never = Box::pin(self.search()) => match never {},
        }
    }

    /// Polls the members for as long as it runs.
    async fn search(&self) -> Infallible {
        let _turn = self.leaders.searching.lock().await;
        let mut table = self.table.subscribe();
        loop {
            let current = table.borrow_and_update().clone();
            let polls = current.iter().flat_map(|table| {
                table.group.members.iter().map(|node| self.poll(table.group.id, *node))
            });
            let polls = join_all(polls.collect::<Vec<_>>());
            tokio::select! {
                _ = async { (polls.await, pending::<()>().await) } => {}
                _ = table.changed() => {}
            }
        }
    }

    async fn poll(&self, group: Id<StoreGroup>, node: Id<Node>) -> Infallible {
        let is_another = self.leaders.known.borrow().is_some_and(|(known, _)| known.node != node);
        if is_another {
            sleep(POLL_PERIOD).await;
        }
        loop {
            let request = async {
                if node == self.node {
                    return self.serving_term(group).map(|term| term.number);
                }
                self.dial(node, group, Hello::Locate).await?.read_u64().await.ok()
            };
            if let Ok(Some(term @ 1..)) = timeout(POLL_TIMEOUT, request).await {
                self.leaders.announce(Leader { group, node, term });
            }
            sleep(POLL_PERIOD).await;
        }
    }
}

impl Leader {
    fn follows(self, other: Self) -> bool {
        self.group != other.group || self.term > other.term
    }
}

impl LeaderCache {
    /// Notes a node's claim to lead, unless a later leader is known.
    fn announce(&self, leader: Leader) {
        self.known.send_if_modified(|known| {
            let is_current = known.is_none_or(|(old, _)| old == leader || leader.follows(old));
            if is_current {
                *known = Some((leader, Instant::now()));
            }
            is_current
        });
    }

    /// Notes a response, without waking anyone: a waiting call polls the leader itself.
    fn confirm(&self, leader: Leader) {
        self.known.send_if_modified(|known| {
            if let Some((_, responded)) = known.as_mut().filter(|(known, _)| *known == leader) {
                *responded = Instant::now();
            }
            false
        });
    }

    fn doubt(&self, leader: Leader) {
        self.known.send_if_modified(|known| known.take_if(|(known, _)| *known == leader).is_some());
    }
}
