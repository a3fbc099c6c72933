//! Serves calls to replicated stores, and the other streams of the group.
//!
//! A node trusts only the caller's certificate and its own table: members may exchange Raft
//! messages, and the nodes that run a store's tasks may call it.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use skep_api::{Id, Node, StoreGroup, StoreGroupTable};
use skep_storage::{StoreError, StoreResult};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::member::{Lease, Member, not_serving};
use super::mount::Unconfirmed;
use super::wire::Hello;
use super::{Replicas, StoreId, repair};
use crate::call::conditions::explain_error;
use crate::call::{Request, Response, failed};
use crate::host::{PathWatch, Stream};
use crate::store::remote::{
    LOST, REFUSED, from_wire, read_request, run_for_caller, to_wire, write_response,
};
use crate::store::sql::Session;

/// How long a caller may take to say what it wants.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a stream may be without a grant. Managers may have told the caller first.
const REVOCATION_TIME: Duration = Duration::from_secs(5);
/// The duration from which a call may be waiting for a stalled disk.
const PROBE_DISK_AFTER: Duration = Duration::from_millis(200);

/// The leader's end of one guest connection.
#[derive(Default)]
pub(crate) struct ServedSession {
    /// Dropped first, so that its connection does not outlive the lease.
    pub(super) session: Session,
    lease: Option<Lease>,
}

impl ServedSession {
    pub(crate) fn in_transaction(&self) -> bool {
        self.session.in_transaction()
    }
}

/// What became of a call.
pub(super) enum Outcome {
    /// The store's outcome, and whether a transaction is open.
    Served(StoreResult<Response>, bool),
    /// It did not run.
    Refused,
    /// It ran, but the node stopped serving the store before its outcome was certain.
    Lost,
}

impl Member {
    /// Has the group time a write while `call` is slow. A stalled disk holds a call up in SQLite,
    /// before anything reaches the log, whose writes alone make a leader step down.
    pub(super) async fn watch_disk<T>(&self, call: impl Future<Output = T>) -> T {
        let mut call = pin!(call);
        loop {
            match timeout(PROBE_DISK_AFTER, &mut call).await {
                Ok(outcome) => return outcome,
                Err(_) => self.group.probe_disk(),
            }
        }
    }

    /// Runs a call of an authorised caller, and holds its response until it is certain.
    pub(super) async fn call(
        self: &Arc<Self>,
        id: StoreId,
        served: &mut ServedSession,
        request: Request,
    ) -> Outcome {
        let state = served.session.state;
        if served.lease.as_ref().is_none_or(|lease| lease.0.end.is_cancelled()) {
            if served.session.in_transaction() {
                return Outcome::Refused;
            }
            match Box::pin(self.lease(id)).await {
                Ok(lease) => *served = ServedSession { session: Session::successor(state), lease },
                Err(error) => return Outcome::Served(Err(error), false),
            }
        }
        let Some(Lease(mount)) = &served.lease else { return Outcome::Refused };
        let is_read = is_read(&request);
        let was_in_transaction = served.session.in_transaction();
        let began = mount.begin();
        let outcome = tokio::select! {
            biased;
            // First, so that a call never goes on in the directory of the next mount.
            () = mount.end.cancelled() => None,
            outcome = Box::pin(self.home.call(id, &mut served.session, request)) => Some(outcome),
        };
        let confirmed = match outcome {
            Some(Err(StoreError::AccessDenied)) => return Outcome::Refused,
            Some(outcome) => mount.confirm(began).await.map(|()| outcome),
            None => Err(mount.fate(began).await),
        };
        if matches!(&confirmed, Ok(Err(error)) if suggests_damage(error)) {
            mount.suspect();
        }
        match confirmed {
            Ok(outcome) => Outcome::Served(outcome, served.session.in_transaction()),
            // Within a transaction, the caller must learn that it has ended.
            Err(Unconfirmed::Discarded(error)) if !is_read && !was_in_transaction => {
                *served = ServedSession { session: Session::successor(state), lease: None };
                Outcome::Served(Err(error), false)
            }
            Err(_) => Outcome::Lost,
        }
    }
}

impl Replicas {
    pub(super) async fn call(
        &self,
        id: StoreId,
        served: &mut ServedSession,
        request: Request,
    ) -> Outcome {
        let Some(member) = self.member() else { return Outcome::Refused };
        match member.watch_disk(Box::pin(member.call(id, served, request))).await {
            Outcome::Served(Err(error), in_transaction) => {
                if matches!(error, StoreError::Full(_)) {
                    member.group.yield_if_low_on_space().await;
                }
                let error = explain_error(self.home.conditions.get(), error);
                Outcome::Served(Err(error), in_transaction)
            }
            outcome => outcome,
        }
    }

    /// Runs a call on this node, and fails if another has become the leader.
    pub(crate) async fn call_here(
        &self,
        id: StoreId,
        served: &mut ServedSession,
        request: Request,
    ) -> StoreResult<Response> {
        match self.call(id, served, request).await {
            Outcome::Served(outcome, _) => outcome,
            Outcome::Refused => Err(not_serving()),
            Outcome::Lost => {
                Err(failed("the replicated store lost its leader; the call may have taken effect"))
            }
        }
    }

    /// Serves one stream of `node`.
    pub(crate) async fn serve(
        self: Arc<Self>,
        node: Id<Node>,
        path: &dyn PathWatch,
        mut stream: Box<dyn Stream>,
    ) {
        let Ok(Ok((group, hello))) = timeout(HELLO_TIMEOUT, Hello::read(&mut stream)).await else {
            return;
        };
        match hello {
            Hello::Peer | Hello::Leader | Hello::Repair => {
                self.serve_peer(node, (group, hello), stream).await
            }
            Hello::Locate => {
                let term = self.serving_term(group).map_or(0, |term| term.number);
                // The caller may be gone.
                let _ = stream.write_u64(term).await;
                let _ = stream.shutdown().await;
            }
            Hello::Store(id) => self.serve_store(node, Some(group), id, path, stream).await,
        }
    }

    /// Serves the calls of `node` until it closes the stream. An older node names no `group`.
    pub(crate) async fn serve_store(
        &self,
        node: Id<Node>,
        group: Option<Id<StoreGroup>>,
        id: StoreId,
        path: &dyn PathWatch,
        mut stream: Box<dyn Stream>,
    ) {
        let is_granted = |table: &Option<Arc<StoreGroupTable>>| {
            let table = table.as_ref().filter(|it| group.is_none_or(|id| id == it.group.id));
            let hosted = table.and_then(|table| table.stores.hosted.get(&id));
            hosted.is_some_and(|hosted| hosted.clients.contains(&node))
        };
        let mut table = self.table.subscribe();
        let mut session = ServedSession::default();
        let respond = async {
            loop {
                let was_in_transaction = session.in_transaction();
                let next = tokio::select! {
                    biased;
                    next = read_request(&mut stream, &mut session.session) => next,
                    // The transaction of a partitioned node holds up all other writers.
                    () = async { path.until_lost().await }, if was_in_transaction => return,
                };
                let Ok((request, accepts_extensions)) = next else { return };
                let is_granted = is_granted(&self.table.borrow());
                let call = async {
                    match request {
                        _ if !is_granted => Outcome::Refused,
                        Ok(request) => self.call(id, &mut session, request).await,
                        Err(error) => Outcome::Served(Err(error), was_in_transaction),
                    }
                };
                let outcome = Box::pin(run_for_caller(call, &mut stream, accepts_extensions)).await;
                let Ok(outcome) = outcome else { return };
                let is_served = matches!(outcome, Outcome::Served(..));
                let response = outcome.into_wire(was_in_transaction);
                let state = session.session.state;
                let written = write_response(&mut stream, response, state).await;
                if written.is_err() || !is_served {
                    // An older node would go on, and commit the rest of its transaction piecemeal.
                    let _ = stream.shutdown().await;
                    return;
                }
            }
        };
        // The next call is refused at once. This ends a transaction whose node makes none.
        let revoked = async {
            while table.wait_for(|table| !is_granted(table)).await.is_ok() {
                if timeout(REVOCATION_TIME, table.wait_for(is_granted)).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            () = respond => {}
            () = revoked => {}
        }
    }

    async fn serve_peer(
        &self,
        node: Id<Node>,
        (group, hello): (Id<StoreGroup>, Hello),
        mut stream: Box<dyn Stream>,
    ) {
        let is_listed = |table: &Option<Arc<StoreGroupTable>>| {
            table
                .as_ref()
                .is_some_and(|it| it.group.id == group && it.group.members.contains(&node))
        };
        let mut table = self.table.subscribe();
        if !is_listed(&table.borrow()) {
            return;
        }
        let Some(member) = self.member().filter(|member| member.owner.group == group) else {
            if hello == Hello::Leader {
                *self.caller.lock() = Some(group);
                self.called.notify_one();
            }
            return;
        };
        let addr = node.to_string();
        let serve = async move {
            if hello != Hello::Repair {
                member.group.accept(&addr, Box::new(stream)).await;
            } else {
                let requests = Box::pin(repair::serve(&member.machine, &mut stream));
                drop(member.stopping.run_until_cancelled(requests).await);
            }
        };
        tokio::select! {
            () = serve => {}
            _ = table.wait_for(|table| !is_listed(table)) => {}
        }
    }
}

impl Outcome {
    fn into_wire(self, was_in_transaction: bool) -> Response {
        let (number, why) = match self {
            Self::Served(outcome, in_transaction) => {
                return Response { in_transaction, ..to_wire(outcome) };
            }
            Self::Refused => (REFUSED, "has another leader; the call had no effect"),
            Self::Lost => (LOST, "lost its leader; the call may have taken effect"),
        };
        let error = failed(format!("the replicated store {why}"));
        Response { number, in_transaction: was_in_transaction, ..to_wire(Err(error)) }
    }

    pub(super) fn from_wire(response: Response) -> Self {
        match (response.error.is_some(), response.number, response.in_transaction) {
            (true, REFUSED, _) => Self::Refused,
            (true, LOST, _) => Self::Lost,
            (_, _, in_transaction) => Self::Served(from_wire(response), in_transaction),
        }
    }
}

/// Only SQLite's text arrives from a tenant's process. The checksums decide whether it is true.
fn suggests_damage(error: &StoreError) -> bool {
    let texts = ["image is malformed", "malformed database", "not a database", "disk I/O error"];
    matches!(error, StoreError::Other(message) if texts.iter().any(|text| message.contains(text)))
}

/// Whether a request can be repeated.
pub(super) fn is_read(request: &Request) -> bool {
    matches!(request, Request::Get(_) | Request::Exists(_) | Request::List(_))
}
