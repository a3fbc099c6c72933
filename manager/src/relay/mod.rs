//! The leader's relay for nodes that cannot connect to each other directly.
//!
//! It passes invitations on, and joins two calls into a tunnel: each one's request stream is the other's
//! response stream. It queues no packets, and they are encrypted between the two nodes.

mod probes;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, future, stream};
use parking_lot::Mutex;
use skep_api::{Caller, Id, Node, NodeState, PeerNode};
use skep_manager_core::mesh_places;
use skep_wire::pb;
use skep_wire::pb::relay_frame::Content;
use skep_wire::pb::relay_invitation::Via;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tonic::{Request, Response, Status, Streaming};

use self::probes::Probes;
use crate::raft::Group;
use crate::response::{Messages, RpcResult};

/// Tunnels in all, and those opened by one node. Each holds two connections and their HTTP/2 windows.
const TUNNELS_MAX: usize = 1024;
const TUNNELS_PER_NODE_MAX: usize = 256;
/// Invitations that wait for a slow node.
const INVITATIONS_MAX: usize = 64;
/// Probes per round, which spreads their handshakes after a change of leader.
const PROBES_MAX: usize = 256;
/// A frame holds one QUIC packet.
const FRAME_BYTES_MAX: usize = 4096;
/// How long the invited node may take to connect, over a slow link.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(10);

type Frames = Messages<pb::RelayFrame>;
/// The accepting node's frames, and where it expects those of the inviting node.
type Acceptance = (Frames, oneshot::Sender<Frames>);

/// The relay service. Cheap to copy.
#[derive(Clone)]
pub(crate) struct Relay {
    group: Arc<Group>,
    nodes: Arc<Mutex<BTreeMap<Id<Node>, Peer>>>,
    tunnels: Arc<Semaphore>,
}

/// What the relay knows of one node.
#[derive(Default)]
struct Peer {
    listener: Option<mpsc::Sender<pb::RelayInvitation>>,
    /// The tunnels that it is invited to.
    pending: BTreeMap<u64, oneshot::Sender<Acceptance>>,
    last_tunnel: u64,
    /// Shared with each tunnel that it opened.
    opened: Arc<()>,
    probes: Probes,
}

impl Relay {
    pub(crate) fn new(group: Arc<Group>) -> Self {
        Self { group, nodes: Arc::default(), tunnels: Arc::new(Semaphore::new(TUNNELS_MAX)) }
    }

    pub(crate) fn server(&self) -> pb::relay_server::RelayServer<Self> {
        pb::relay_server::RelayServer::new(self.clone()).max_decoding_message_size(FRAME_BYTES_MAX)
    }

    /// The status message of a node that accepts no mesh connections, and whether it is relayed.
    pub(crate) fn status_message(&self, node: Id<Node>) -> Option<(String, bool)> {
        let nodes = self.nodes.lock();
        let peer = nodes.get(&node).filter(|peer| peer.probes.is_unreachable())?;
        let is_relayed = peer.listener.as_ref().is_some_and(|sender| !sender.is_closed());
        let consequence = match is_relayed {
            true => "the node connects outbound, or a manager relays its traffic",
            false => "other nodes cannot connect to its tasks",
        };
        let message =
            format!("mesh address {} is unreachable: {consequence}", self.mesh_addr(node)?);
        Some((message, is_relayed))
    }

    /// The nodes to probe now. Also forgets removed nodes.
    pub(crate) fn probes_due(&self) -> Vec<PeerNode> {
        let (view, now, mut nodes) =
            (self.group.reader().view(), Instant::now(), self.nodes.lock());
        nodes.retain(|id, _| view.node(*id).is_some());
        let is_due = |peer: &PeerNode| {
            peer.node != self.group.member.node
                && nodes.get(&peer.node).is_some_and(|known| known.probes.is_due(peer.place, now))
                && view.node(peer.node).is_some_and(|node| node.status.state == NodeState::Ready)
        };
        mesh_places(&view).filter(is_due).take(PROBES_MAX).collect()
    }

    pub(crate) fn record_probes(&self, results: &[(PeerNode, bool)]) {
        let (now, mut nodes) = (Instant::now(), self.nodes.lock());
        for (peer, accepted) in results {
            nodes.entry(peer.node).or_default().probes.record(peer.place, *accepted, now);
        }
    }

    async fn open(&self, from: Id<Node>, to: Id<Node>, frames: Frames) -> Result<Frames, Status> {
        let opened = self.nodes.lock().entry(from).or_default().opened.clone();
        let permit = self.tunnels.clone().try_acquire_owned().ok();
        let permit = permit.filter(|_| Arc::strong_count(&opened) - 1 <= TUNNELS_PER_NODE_MAX);
        let permit = permit.ok_or_else(|| Status::resource_exhausted("too many relayed links"))?;
        let accepted = self.nodes.lock().entry(to).or_default().invite_to_tunnel(from)?;
        let Ok(Ok((theirs, response))) = tokio::time::timeout(ACCEPT_TIMEOUT, accepted).await
        else {
            return Err(Status::unavailable(format!("node {to} did not connect to the relay")));
        };
        let held = Arc::new((permit, opened));
        let [ours, theirs] = [(from, frames), (to, theirs)].map(|(sender, frames)| {
            let (reader, held) = (self.group.reader().clone(), held.clone());
            let is_member = move |_: &Result<pb::RelayFrame, Status>| {
                let _counted_until_dropped = &held;
                future::ready(reader.view().node(sender).is_some())
            };
            frames.take_while(is_member).boxed()
        });
        // If the other node has gone, its stream ends.
        let _ = response.send(ours);
        Ok(theirs)
    }

    async fn accept(&self, node: Id<Node>, tunnel: u64, frames: Frames) -> Option<Frames> {
        let inviter = self.nodes.lock().get_mut(&node)?.pending.remove(&tunnel)?;
        let (response, theirs) = oneshot::channel();
        inviter.send((frames, response)).ok()?;
        theirs.await.ok()
    }

    fn find(&self, node: &str) -> Result<Id<Node>, Status> {
        let id = node.parse().ok().filter(|id| self.group.reader().view().node(*id).is_some());
        id.ok_or_else(|| Status::not_found("the invited node is not in the swarm"))
    }

    fn mesh_addr(&self, node: Id<Node>) -> Option<SocketAddr> {
        let view = self.group.reader().view();
        let status = &view.node(node)?.status;
        Some(SocketAddr::new(status.addr.parse().ok()?, status.mesh_port))
    }
}

impl Peer {
    fn invite(&mut self, from: Id<Node>, via: Via) -> Result<(), Status> {
        self.probes.is_suspect = true;
        let invitation = pb::RelayInvitation { node: from.to_string(), via: Some(via) };
        let sent = self.listener.as_ref().and_then(|sender| sender.try_send(invitation).ok());
        sent.ok_or_else(|| Status::unavailable("the invited node is not connected to the relay"))
    }

    fn invite_to_tunnel(
        &mut self,
        from: Id<Node>,
    ) -> Result<oneshot::Receiver<Acceptance>, Status> {
        self.last_tunnel += 1;
        self.invite(from, Via::Tunnel(self.last_tunnel))?;
        let (sender, accepted) = oneshot::channel();
        self.pending.retain(|_, inviter| !inviter.is_closed());
        self.pending.insert(self.last_tunnel, sender);
        Ok(accepted)
    }
}

#[skep_async_impl::async_impl]
impl pb::relay_server::Relay for Relay {
    type ListenStream = Messages<pb::RelayInvitation>;
    type TunnelStream = Frames;

    async fn listen(
        &self,
        request: Request<pb::RelayListenRequest>,
    ) -> RpcResult<Self::ListenStream> {
        let (sender, mut invitations) = mpsc::channel(INVITATIONS_MAX);
        self.nodes.lock().entry(caller(&request)?).or_default().listener = Some(sender);
        let mut leadership = self.group.watch_leadership();
        let deposed =
            async move { leadership.wait_for(|now| now.own_term.is_none()).await.is_ok() };
        let invitations = stream::poll_fn(move |cx| invitations.poll_recv(cx));
        Ok(Response::new(invitations.map(Ok).take_until(deposed).boxed()))
    }

    async fn call_back(
        &self,
        request: Request<pb::RelayCallBackRequest>,
    ) -> RpcResult<pb::RelayCallBackResponse> {
        let (from, to) = (caller(&request)?, self.find(&request.get_ref().node)?);
        let addr = self.mesh_addr(from);
        let addr =
            addr.ok_or_else(|| Status::failed_precondition("the caller has no mesh address"))?;
        self.nodes.lock().entry(to).or_default().invite(from, Via::Addr(addr.to_string()))?;
        Ok(Response::new(pb::RelayCallBackResponse {}))
    }

    async fn tunnel(&self, request: Request<Streaming<pb::RelayFrame>>) -> RpcResult<Frames> {
        let (node, mut frames) = (caller(&request)?, request.into_inner());
        let theirs = match frames.message().await?.and_then(|frame| frame.content) {
            Some(Content::Invite(to)) => self.open(node, self.find(&to)?, frames.boxed()).await,
            Some(Content::Accept(tunnel)) => {
                let theirs = self.accept(node, tunnel, frames.boxed()).await;
                theirs.ok_or_else(|| Status::not_found("the invitation has expired"))
            }
            _ => Err(Status::invalid_argument("a tunnel must start with `invite` or `accept`")),
        };
        theirs.map(Response::new)
    }
}

fn caller<T>(request: &Request<T>) -> Result<Id<Node>, Status> {
    match request.extensions().get() {
        Some(Caller::Node(peer)) => Ok(peer.node),
        _ => Err(Status::permission_denied("Permission denied: only nodes may use the relay")),
    }
}
