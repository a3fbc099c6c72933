//! Every manager accepts calls: the leader serves them, and followers forward them to the leader.
//!
//! A call is forwarded unparsed and streams both ways. A header identifies the original caller, and is
//! trusted only from a manager. A call is forwarded at most once: a receiver that is not the leader
//! returns an error. Nothing is queued; HTTP/2's windows bound the data in flight.

mod bodies;
mod revocation;
mod throttle;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use http::{HeaderName, HeaderValue};
use skep_api::{Caller, Danger, Error, ErrorKind, Id, Node, NodeRole, Peer, Remote};
use skep_wire::to_status;
use tokio::sync::watch;
use tokio::time::Instant;
use tower::ServiceExt;

use self::bodies::{AbortableBody, Unread};
pub(crate) use self::throttle::Throttle;
use crate::access::{authorize, expect_manager, is_managers, tenant_of};
use crate::dispatcher::Heartbeats;
use crate::raft::{Group, Leader, Leadership, ProposeError};

/// The original caller of a forwarded call.
const CALLER: HeaderName = HeaderName::from_static("skep-caller");
/// The original caller's address.
const REMOTE: HeaderName = HeaderName::from_static("skep-remote");
/// How long a call waits for a leader. Users get a response within three seconds, unless the links
/// between managers are slow.
const LEADER_LIMIT: Duration = Duration::from_millis(2500);
/// Raft's heartbeat intervals from a leader's end to its successor's first commit.
const ELECTION_INTERVALS: u32 = 6;
/// The delay between two attempts to forward a call to an unreachable leader.
const TRY_AGAIN: Duration = Duration::from_millis(50);
/// How long a forwarded call waits for its receiver to become the leader: the receiver was elected, and
/// is still applying its log.
const PASSED_ON_LIMIT: Duration = Duration::from_millis(1000);

/// The state that the middleware layers share.
#[derive(Clone)]
pub(crate) struct Forward {
    pub(crate) group: Arc<Group>,
    /// The term for which this manager has started its leader tasks.
    pub(crate) begun: watch::Receiver<Option<u64>>,
    pub(crate) throttle: Throttle,
}

/// Marks a call that another manager forwarded.
#[derive(Debug, Clone, Copy)]
struct PassedOn(Peer);

/// The keys of the dangers that the caller accepts, from its header.
#[derive(Debug, Clone)]
pub(crate) struct Accepted(pub(crate) String);

/// Identifies the caller, and refuses unauthorized calls.
pub(crate) async fn admit(
    State(state): State<Forward>,
    mut request: Request,
    next: Next,
) -> Response {
    if let Err(error) = identify(&mut request) {
        return refuse(&error);
    }
    let caller = request.extensions().get::<Caller>().copied().unwrap_or(Caller::Stranger);
    if let Some(keys) = request.headers().get(Danger::HEADER).and_then(|it| it.to_str().ok()) {
        let accepted = Accepted(keys.to_owned());
        request.extensions_mut().insert(accepted);
    }
    let path = request.uri().path().to_owned();
    let reader = state.group.reader().clone();
    if let Err(error) = authorize(&reader.view(), reader.expiry_time(), caller, &path) {
        return refuse(&error);
    }
    let is_direct = passed_on_by(request.extensions()).is_none();
    let admit = |tenant: &_| state.throttle.admit(tenant, Instant::now());
    let permit =
        match tenant_of(&reader.view(), caller).filter(|_| is_direct).map(admit).transpose() {
            Ok(permit) => permit,
            Err(error) => return refuse(&error),
        };
    if let Some(permit) = permit.as_ref().filter(|permit| !permit.delay.is_zero()) {
        tokio::time::sleep(permit.delay).await;
    }
    if matches!(caller, Caller::User(_)) {
        let check = move || authorize(&reader.view(), reader.expiry_time(), caller, &path);
        return revocation::serve(request, permit, check, |request| next.run(request)).await;
    }
    let mut response = next.run(request).await;
    if let Caller::Node(peer) = caller
        && is_direct
        && path.starts_with("/skep.v2.Dispatcher/")
    {
        response.extensions_mut().insert(Heartbeats { reader, node: peer.node });
    }
    response
}

/// Serves the call if this manager is the leader, and otherwise forwards it to the leader.
pub(crate) async fn forward(
    State(mut state): State<Forward>,
    mut request: Request,
    next: Next,
) -> Response {
    let passed_on = request.extensions().get::<PassedOn>().is_some();
    let limit = if passed_on { PASSED_ON_LIMIT } else { LEADER_LIMIT };
    let mut deadline = Instant::now() + limit.max(state.group.request_timeout());
    let mut may_retry = true;
    loop {
        let path = request.uri().path();
        let leader = tokio::time::timeout_at(deadline, state.leader(path, passed_on)).await;
        if let Some(fatal_error) = &*state.group.fatal_error().borrow() {
            return refuse(fatal_error);
        }
        match leader {
            Ok(None) => match state.confirm_leadership(path).await {
                Ok(()) => return state.serve(request, next).await,
                // It has just stepped down, and the call is still unread. Its successor can serve it.
                Err(ProposeError::NoLeader) if std::mem::take(&mut may_retry) => {
                    let election = state.group.heartbeat_interval() * ELECTION_INTERVALS;
                    deadline = deadline.max(Instant::now() + election);
                }
                Err(ProposeError::NoLeader) => return refuse(&state.group.no_leader()),
                Err(error) => return refuse(&error.into()),
            },
            Ok(Some(leader)) => match state.pass_on(&leader, request).await {
                Passed::Answered(response) => return response,
                // The leader is unreachable and the call is still unread. A new leader may be elected soon.
                Passed::NotTaken(again) => request = again,
            },
            Err(_) => return refuse(&state.group.no_leader()),
        }
        tokio::time::sleep(TRY_AGAIN).await;
    }
}

/// The outcome of forwarding a call.
enum Passed {
    Answered(Response),
    NotTaken(Request),
}

impl Forward {
    async fn serve(&self, request: Request, next: Next) -> Response {
        let caller = request.extensions().get::<Caller>().copied();
        if let Some(Caller::Node(peer)) = caller
            && let Err(error) = crate::ca::join::resume(&self.group, peer.node).await
        {
            return refuse(&error);
        }
        if let Some(peer) = speaks_as_manager(&request)
            && let Err(error) = expect_manager(&self.group.reader().view(), peer)
        {
            return refuse(&error);
        }
        next.run(request).await
    }

    /// Makes sure that a call reads the current state. Writes also read it first.
    async fn confirm_leadership(&self, path: &str) -> Result<(), ProposeError> {
        let reads = [
            "/skep.v2.Control/",
            "/skep.v2.Stacks/",
            "/skep.v2.Broker/CheckVolumeRemoval",
            "/skep.v2.Broker/ListVolumeDependents",
            "/skep.v2.Broker/ListOwnCopies",
        ];
        if reads.iter().any(|it| path.starts_with(it)) { self.group.read().await } else { Ok(()) }
    }

    /// Waits for a leader and returns it, or `None` if this manager must respond itself.
    async fn leader(&mut self, path: &str, passed_on: bool) -> Option<Leader> {
        // No session may open before a new leader has written the status of all nodes.
        let wants_duties = path.starts_with("/skep.v2.Dispatcher/");
        let mut leadership = self.group.watch_leadership();
        loop {
            let now = leadership.borrow_and_update().clone();
            let begun = *self.begun.borrow_and_update();
            let leads = now.own_term.is_some() && !self.group.is_transferring_leadership();
            if leads && (!wants_duties || begun == now.own_term) {
                return None;
            }
            if let Some(leader) = now.leader.filter(|leader| leader.id != self.group.member.id)
                && !passed_on
            {
                return Some(leader);
            }
            tokio::select! {
                _ = leadership.changed() => {}
                changed = self.begun.changed() => if changed.is_err() {
                    return std::future::pending().await;
                },
            }
        }
    }

    async fn pass_on(&self, leader: &Leader, request: Request) -> Passed {
        let caller = request.extensions().get::<Caller>().copied().unwrap_or(Caller::Stranger);
        let Ok(header) = HeaderValue::from_str(&written(caller)) else {
            return Passed::Answered(refuse(&Error::internal(
                "cannot encode the caller's identity",
            )));
        };
        let (parts, body) = request.into_parts();
        let (mut passed, unread) = (http::Request::new(()), Unread::new(body));
        (*passed.method_mut(), *passed.uri_mut()) = (parts.method.clone(), parts.uri.clone());
        (*passed.headers_mut(), *passed.version_mut()) =
            (parts.headers.clone(), http::Version::HTTP_2);
        passed.headers_mut().insert(CALLER, header);
        if let Some(Remote(from)) = parts.extensions.get()
            && let Ok(from) = HeaderValue::from_bytes(from.as_bytes())
        {
            passed.headers_mut().insert(REMOTE, from);
        }
        let passed = passed.map(|()| tonic::body::Body::new(unread.reader()));
        let channel = self.group.member.links.to(&leader.addr);
        let patience = LEADER_LIMIT.max(self.group.request_timeout());
        let answer = tokio::select! {
            answer = channel.oneshot(passed) => answer.map_err(|error| error.to_string()),
            () = leads_no_more(self.group.watch_leadership(), leader.clone(), patience) => {
                Err("it is no longer the leader".to_owned())
            }
        };
        let error = match answer {
            Ok(answer) => {
                // A stream that follows the leader's store would stall after a change of leader.
                let end = leads_no_more(self.group.watch_leadership(), leader.clone(), patience);
                let end = end.map(|()| lost());
                let answer = answer.map(|body| Body::new(AbortableBody::new(body, end)));
                return Passed::Answered(answer);
            }
            Err(error) => error,
        };
        tracing::debug!(error, leader = leader.addr, "a forwarded request got no response");
        match unread.take_back() {
            Some(body) => Passed::NotTaken(Request::from_parts(parts, body)),
            None => Passed::Answered(refuse(&lost())),
        }
    }
}

/// The node that forwarded a call, if any.
pub(crate) fn passed_on_by(extensions: &http::Extensions) -> Option<Id<Node>> {
    extensions.get().map(|PassedOn(peer)| peer.node)
}

/// The node that acts as a manager in a call: it forwarded the call, or calls a manager-only method.
fn speaks_as_manager(request: &Request) -> Option<Peer> {
    if let Some(PassedOn(peer)) = request.extensions().get() {
        return Some(*peer);
    }
    match request.extensions().get() {
        Some(Caller::Node(peer)) if is_managers(request.uri().path()) => Some(*peer),
        _ => None,
    }
}

/// Returns when the leader changes, or when there is none for longer than `patience`.
async fn leads_no_more(
    mut leadership: watch::Receiver<Leadership>,
    leader: Leader,
    patience: Duration,
) {
    loop {
        let other = |leadership: &Leadership| leadership.leader.as_ref() != Some(&leader);
        if leadership.wait_for(other).await.is_err() {
            return;
        }
        let same = |leadership: &Leadership| leadership.leader.as_ref() == Some(&leader);
        let back = tokio::time::timeout(patience, leadership.wait_for(|now| now.leader.is_some()));
        match back.await {
            Ok(Ok(now)) if same(&now) => {}
            _ => return,
        }
    }
}

/// The error for a call that was in flight when the leader was lost.
fn lost() -> Error {
    Error::new(
        ErrorKind::Unavailable,
        "the connection to the leader was lost: the outcome of the request is unknown",
    )
    .hint("check whether it took effect before you retry")
}

/// Stores the original caller of a forwarded call in the request's extensions.
fn identify(request: &mut Request) -> skep_api::Result<()> {
    let remote = request.headers_mut().remove(REMOTE);
    let Some(header) = request.headers_mut().remove(CALLER) else { return Ok(()) };
    let Some(Caller::Node(by @ Peer { role: NodeRole::Manager, .. })) =
        request.extensions().get::<Caller>().copied()
    else {
        // Only managers may call on behalf of others.
        return Ok(());
    };
    let caller = header.to_str().ok().and_then(read).ok_or_else(|| {
        Error::invalid("the header `skep-caller` is invalid: the managers' versions differ")
    })?;
    request.extensions_mut().insert(caller);
    request.extensions_mut().insert(PassedOn(by));
    if let Some(remote) = remote {
        let from = String::from_utf8_lossy(remote.as_bytes());
        request.extensions_mut().insert(Remote(from.into()));
    }
    Ok(())
}

fn written(caller: Caller) -> String {
    match caller {
        Caller::Local => "local".to_owned(),
        Caller::Stranger => "stranger".to_owned(),
        Caller::User(proof) => format!("user {proof}"),
        Caller::Node(Peer { node, cluster, role: NodeRole::Manager }) => {
            format!("manager {node} {cluster}")
        }
        Caller::Node(Peer { node, cluster, role: NodeRole::Worker }) => {
            format!("worker {node} {cluster}")
        }
    }
}

fn read(text: &str) -> Option<Caller> {
    let mut words = text.split(' ');
    let role = match words.next()? {
        "local" => return Some(Caller::Local),
        "stranger" => return Some(Caller::Stranger),
        "user" => return words.next()?.parse().ok().map(Caller::User),
        "manager" => NodeRole::Manager,
        "worker" => NodeRole::Worker,
        _ => return None,
    };
    let (node, cluster) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    Some(Caller::Node(Peer { node, cluster, role }))
}

fn refuse(error: &Error) -> Response {
    to_status(error).into_http::<Body>().into_response()
}

#[cfg(test)]
mod tests {
    use skep_api::Digest;

    use super::*;

    #[test]
    fn callers_are_read_as_they_were_written() {
        let peer = |role| Peer { node: Id::from_u128(7), cluster: Id::from_u128(8), role };
        for caller in [
            Caller::Local,
            Caller::Stranger,
            Caller::User(Digest([7; 32])),
            Caller::Node(peer(NodeRole::Manager)),
            Caller::Node(peer(NodeRole::Worker)),
        ] {
            assert_eq!(read(&written(caller)), Some(caller));
        }
        for bad in ["", "manager", "manager x y", "root", "worker 1", "user", "user ann"] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }

    fn request(caller: Caller, header: Option<&str>) -> Request {
        let mut request = Request::new(Body::empty());
        request.extensions_mut().insert(caller);
        if let Some(header) = header {
            request.headers_mut().insert(CALLER, header.parse().expect("a header"));
        }
        request
    }

    #[test]
    fn a_call_that_is_made_or_passed_on_as_a_manager_is_one_of_that_node() {
        let peer = |role| Peer { node: Id::from_u128(7), cluster: Id::from_u128(8), role };
        let manager = Caller::Node(peer(NodeRole::Manager));
        for (path, header, asked) in [
            ("/skep.v2.Control/ListNodes", None, true),
            ("/skep.v2.Dispatcher/Session", None, false),
            ("/skep.v2.Dispatcher/Session", Some(peer(NodeRole::Worker)), true),
        ] {
            let header = header.map(|peer| written(Caller::Node(peer)));
            let mut request = request(manager, header.as_deref());
            *request.uri_mut() = path.parse().expect("a path");
            identify(&mut request).expect("known");
            let asks = speaks_as_manager(&request);
            assert_eq!(asks, asked.then(|| peer(NodeRole::Manager)), "{path} {header:?}");
        }
    }

    #[test]
    fn only_a_manager_speaks_for_others() {
        let peer = |role| Peer { node: Id::from_u128(7), cluster: Id::from_u128(8), role };
        let manager = Caller::Node(peer(NodeRole::Manager));
        let worker = Caller::Node(peer(NodeRole::Worker));
        for (by, header, as_whom) in [
            (manager, Some("local"), Some(Caller::Local)),
            (manager, None, Some(manager)),
            (manager, Some("nobody"), None),
            (worker, Some("local"), Some(worker)),
            (Caller::Stranger, Some("local"), Some(Caller::Stranger)),
            (Caller::Local, Some("stranger"), Some(Caller::Local)),
            (Caller::User(Digest([7; 32])), Some("local"), Some(Caller::User(Digest([7; 32])))),
        ] {
            let mut request = request(by, header);
            let known = identify(&mut request).ok();
            let caller = known.and_then(|()| request.extensions().get::<Caller>().copied());
            assert_eq!(caller, as_whom, "{by:?} with {header:?}");
            assert!(request.headers().get(CALLER).is_none(), "it is not passed on as it came");
        }
    }
}
