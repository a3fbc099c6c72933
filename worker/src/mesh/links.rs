//! The links to all other nodes: who they are, where they are, and how one is made.
//!
//! | situation | outcome |
//! |---|---|
//! | a task calls one of a node that there is no link to | one is made; others wait for the same |
//! | the other node connects meanwhile | both links work; in the end the lower id's is used |
//! | it answers over TCP alone | UDP is blocked: its tasks are reached over TCP ([`fallback`]) |
//! | it accepts no connections | it connects back, or a manager relays ([`relay`]) |
//! | a node does not answer | calls to it fail at once for a moment, so that others are tried |
//! | a link was not used for a minute | it is closed |
//! | a node was removed | its links are closed, and it gets no other |

mod fallback;
mod load;
mod reachability;
mod relay;
mod serve;
mod stores;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use hyper::{Request, Response};
use parking_lot::{Mutex, MutexGuard};
use quinn::{Connection, Endpoint, Incoming};
use rustls::pki_types::CertificateDer;
use skep_api::{Id, Node, PeerNode, PeerPlace};
use skep_runtime::{HttpBody, NetworkError};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use self::load::Counted;
pub use self::load::PeerLoad;
use super::bulk::Bulk;
use super::copy::join;
use super::exchange::{self, Called};
use super::link::{CallError, Closed, Link, Path};
use super::message::{self, Asked, Purpose, REFUSED, TAKEN};
use super::tcp_fallback::{self, Lifeline};
use super::{Call, Mesh, MeshConfig, Packet, Passport, transport};
use crate::fabric::{Fabric, Refusal, Taken};
use crate::ingress::request::Silence;
use crate::stores::Home;
use crate::tasks::engine::Stream;

/// How long connecting to a node may take, with the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a call may take: a link may have to be made, and the other node may wait two seconds for a
/// table.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node that did not answer is not asked again. Others of a service's tasks are tried.
const REST: Duration = Duration::from_secs(2);
/// How long the caller may take to say what it wants.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Handshakes that are under way at once; each costs some ten KB and a signature.
const HANDSHAKES_MAX: usize = 128;
/// From how many on strangers have to prove that they are where they say.
const HANDSHAKES_TRUSTED: usize = HANDSHAKES_MAX / 4;
/// Links of one node at once: one, another if both sides connected, and those of a process before it
/// that is not known to be dead yet.
const LINKS_MAX: usize = 4;
/// Datagrams that wait for a link that is being made, of all nodes.
const WAITING_MAX: usize = 256;
/// How long to wait for the last bytes when the node stops.
const PARTING_MAX: Duration = Duration::from_secs(1);

/// The links of this node. Cheap to copy.
#[derive(Clone)]
pub(crate) struct Links(Arc<Inner>);

impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Links({})", self.0.node)
    }
}

struct Inner {
    node: Id<Node>,
    endpoint: Endpoint,
    passport: Arc<dyn Passport>,
    hear_of: Arc<dyn Fn(SocketAddr) + Send + Sync>,
    /// What takes the calls of others.
    fabric: OnceLock<Weak<Fabric>>,
    stores: OnceLock<Weak<Home>>,
    nodes: Mutex<BTreeMap<Id<Node>, Other>>,
    relay: OnceLock<relay::Relay>,
    bulk: Arc<Bulk>,
    /// Notified for each new link.
    linked: Notify,
    keep_alive_secs: AtomicU32,
    waiting: Arc<Semaphore>,
    /// Where others come who can't make a link.
    listener: Mutex<Option<TcpListener>>,
    stop: CancellationToken,
}

/// Another node.
#[derive(Default)]
struct Other {
    place: Option<PeerPlace>,
    links: Vec<Arc<Link>>,
    /// The path of the newest link.
    last_path: Option<Path>,
    /// Held by who connects.
    dialing: Arc<tokio::sync::Mutex<()>>,
    /// It did not answer.
    rests_until: Option<Instant>,
    /// Its tasks are reached over TCP.
    around_until: Option<Instant>,
    /// What goes over TCP hangs on it.
    line: Lifeline,
    carrier: Option<mpsc::Sender<Bytes>>,
    /// Calls that its tasks may not make.
    denied: u64,
    counted: Counted,
}

impl Links {
    /// Opens the port; nobody is let in yet. Must be called inside a tokio runtime.
    pub(crate) fn open(node: Id<Node>, config: MeshConfig) -> io::Result<Self> {
        let endpoint = transport::open(&config)?;
        Ok(Self(Arc::new(Inner {
            node,
            listener: Mutex::new(tcp_fallback::listen(endpoint.local_addr()?)),
            stop: CancellationToken::new(),
            endpoint,
            relay: OnceLock::new(),
            bulk: Bulk::new(config.passport.clone()),
            linked: Notify::new(),
            keep_alive_secs: AtomicU32::new(1),
            passport: config.passport,
            hear_of: config.hear_of,
            fabric: OnceLock::new(),
            stores: OnceLock::new(),
            nodes: Mutex::default(),
            waiting: Arc::new(Semaphore::new(WAITING_MAX)),
        })))
    }

    /// The port.
    pub(crate) fn port(&self) -> u16 {
        self.0.endpoint.local_addr().map_or(0, |addr| addr.port())
    }

    /// Leads what others want to `fabric` from now on.
    pub(crate) fn serve(&self, fabric: &Arc<Fabric>) {
        if self.0.fabric.set(Arc::downgrade(fabric)).is_ok() {
            tokio::spawn(skep_api::abort_on_panic(self.clone().accept()));
            let listener = self.0.listener.lock().take();
            if let Some(listener) = listener {
                tokio::spawn(skep_api::abort_on_panic(self.clone().accept_around(listener)));
            }
        }
    }

    /// Ends all links, when the last bytes of the tasks have arrived.
    pub(crate) async fn close(&self) {
        let parting = async {
            while self.0.nodes().values().any(Other::is_held) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let _ = tokio::time::timeout(PARTING_MAX, parting).await;
        self.0.stop.cancel();
        self.0.nodes().values().for_each(|other| other.line.cut());
        self.0.endpoint.close((Closed::Stops as u32).into(), b"");
        // The others are told, if they can be.
        let _ = tokio::time::timeout(PARTING_MAX, self.0.endpoint.wait_idle()).await;
    }

    /// Which connection calls to a node go over.
    #[cfg(test)]
    pub(crate) fn connection_to(&self, node: u128) -> Option<(SocketAddr, SocketAddr)> {
        let link = self.0.best(Id::from_u128(node)).ok()??;
        let own = SocketAddr::from(([127, 0, 0, 1], self.port()));
        let ends = [own, link.connection.remote_address()];
        let is_caller = link.connection.side() == quinn::Side::Client;
        Some(if is_caller { (ends[0], ends[1]) } else { (ends[1], ends[0]) })
    }

    /// How many streams have moved to TCP.
    #[cfg(test)]
    pub(crate) fn bulk_connections(&self) -> usize {
        self.0.bulk.connections()
    }

    async fn accept(self) {
        let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
        while let Some(incoming) = self.0.endpoint.accept().await {
            let under_way = HANDSHAKES_MAX - handshakes.available_permits();
            if under_way >= HANDSHAKES_TRUSTED && !incoming.remote_address_validated() {
                // It may be asked: nothing was answered yet.
                let _ = incoming.retry();
                continue;
            }
            let Ok(permit) = handshakes.clone().try_acquire_owned() else {
                incoming.ignore();
                continue;
            };
            let links = self.clone();
            tokio::spawn(async move {
                let peer = incoming.remote_address();
                let met = tokio::time::timeout(CONNECT_TIMEOUT, links.meet(incoming)).await;
                drop(permit);
                match met {
                    Ok(Ok(link)) => tracing::debug!(parent: &link.span, "a node connected"),
                    Ok(Err(error)) => tracing::debug!(%peer, %error, "rejected a mesh connection"),
                    Err(_) => tracing::debug!(%peer, "the mesh handshake timed out"),
                }
            });
        }
    }

    async fn meet(&self, incoming: Incoming) -> io::Result<Arc<Link>> {
        let config = transport::server(&*self.0.passport)?;
        let connection = incoming.accept_with(Arc::new(config))?.await?;
        let node = self.0.name(&connection)?;
        self.add(node, connection, Path::Direct)
    }

    /// A link to a node: the one there is, or another.
    async fn link(&self, node: Id<Node>) -> Result<Arc<Link>, NetworkError> {
        if let Some(link) = self.0.best(node)? {
            return Ok(link);
        }
        let dialing = self.0.nodes().get(&node).ok_or(NetworkError::Unreachable)?.dialing.clone();
        let _turn = dialing.lock().await;
        // Whoever held it may have made one, or found that there is no way.
        if let Some(link) = self.0.best(node)? {
            return Ok(link);
        }
        // Boxed, because few calls get here and all would carry its size.
        Box::pin(self.new_link(node)).await
    }

    async fn new_link(&self, node: Id<Node>) -> Result<Arc<Link>, NetworkError> {
        let (addr, was_relayed) = (self.0.address(node)?, self.0.was_relayed(node));
        if was_relayed && let Some(link) = self.relayed_link(node).await {
            return Ok(link);
        }
        let error = match self.connect(node, addr).await {
            Ok(link) => return Ok(link),
            Err(error) => error,
        };
        if self.knock(node, addr).await {
            tracing::warn!(%node, "{addr}/udp is blocked, the node's tasks are reached over TCP");
        } else if !was_relayed && let Some(link) = self.relayed_link(node).await {
            return Ok(link);
        } else {
            self.0.rest(node);
            tracing::warn!(%node, %addr, %error, "no link to a node; its tasks are unreachable");
        }
        Err(NetworkError::Unreachable)
    }

    async fn dial(&self, node: Id<Node>, addr: SocketAddr) -> io::Result<Arc<Link>> {
        let config = transport::client(&*self.0.passport)?;
        let connecting = self.0.endpoint.connect_with(config, addr, &node.to_string());
        let connecting = connecting.map_err(io::Error::other)?;
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
        let connection = connected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        let link = self.add(node, connection, Path::Direct)?;
        tracing::debug!(parent: &link.span, "connected to a node");
        Ok(link)
    }

    /// Keeps a link, and serves what comes over it.
    fn add(&self, node: Id<Node>, connection: Connection, path: Path) -> io::Result<Arc<Link>> {
        let link = Link::new(node, connection, path, self.0.bulk.clone());
        let mut nodes = self.0.nodes();
        let other = nodes.entry(node).or_default();
        if other.place == Some(PeerPlace::Removed) {
            link.close(Closed::Removed);
            return Err(io::Error::other(format!("node {node} was removed from the swarm")));
        }
        if other.links.len() >= LINKS_MAX {
            other.links.remove(0).close(Closed::TooMany);
        }
        other.links.push(link.clone());
        other.rests_until = None;
        other.last_path = Some(path);
        drop(nodes);
        self.0.linked.notify_waiters();
        tokio::spawn(self.clone().attend(link.clone()).instrument(link.span.clone()));
        Ok(link)
    }

    /// Opens a connection to a task of a node.
    async fn call(
        &self,
        node: Id<Node>,
        call: &Call,
        purpose: Purpose,
    ) -> Result<Box<dyn Stream>, NetworkError> {
        let opening = async {
            if let Some(addr) = self.way_around(node) {
                return self.call_around((node, addr), (call, purpose)).await;
            }
            let first = match self.link(node).await {
                Ok(link) => link.call(call, purpose).await,
                Err(error) => {
                    let addr = self.way_around(node).ok_or(error)?;
                    return self.call_around((node, addr), (call, purpose)).await;
                }
            };
            // The link may have been closed in this very moment, as an idle one. Another is made once.
            let opened = match first {
                Err(CallError::Lost) => self.link(node).await?.call(call, purpose).await,
                answered => answered,
            };
            Ok::<Box<dyn Stream>, NetworkError>(Box::new(opened?))
        };
        tokio::time::timeout(ANSWER_TIMEOUT, opening).await.unwrap_or_else(|_| {
            self.0.rest(node);
            Err(NetworkError::Unreachable)
        })
    }

    /// A connection that a task of another node wants.
    async fn answer(self, node: Id<Node>, mut stream: impl Called) {
        let read = message::read_asked(&mut stream);
        let Ok(Ok(asked)) = tokio::time::timeout(CALL_TIMEOUT, read).await else { return };
        let (call, purpose) = match asked {
            Asked::Task(call, purpose) => (call, purpose),
            Asked::Store(store) => {
                let Some(home) = self.0.stores.get().and_then(Weak::upgrade) else { return };
                return Box::pin(home.serve(node, store, stream)).await;
            }
            Asked::Continues(key) => {
                let Some(tcp) = stream.into_tcp() else { return };
                return Box::pin(self.0.bulk.accept(node, key, tcp)).await;
            }
            Asked::Packets => {
                let ended = tcp_fallback::receive(stream, |packet| self.0.take(node, packet)).await;
                return tracing::debug!(%node, ?ended, "a datagram connection closed");
            }
            Asked::Manager(manager) => {
                tracing::debug!(%node, %manager, "another node reported a manager's address");
                (self.0.hear_of)(manager);
                // The caller may be gone.
                let _ = stream.write_u8(TAKEN).await;
                let _ = stream.shutdown().await;
                return;
            }
        };
        let Some(fabric) = self.0.fabric() else { return };
        match fabric.take_call(node, &call).await {
            Ok(taken) if purpose != Purpose::Connection => {
                if let Err(error) = exchange::answer(taken, purpose, stream).await {
                    tracing::debug!(%node, %error, "a request from another node got no response");
                }
            }
            Ok(taken) => {
                if stream.write_u8(TAKEN).await.is_err() || stream.flush().await.is_err() {
                    tracing::debug!(%node, "the caller disconnected");
                }
                // The task has it to do until it is over.
                let _turn = match taken {
                    Taken::Http { visit, peer, turn } => {
                        visit.serve(Box::new(stream), peer).await;
                        turn
                    }
                    Taken::Listener { pipe, turn } => {
                        join(pipe, Box::new(stream)).await;
                        turn
                    }
                };
            }
            Err(refusal) => {
                if refusal == Refusal::NotAllowed {
                    self.0.deny(node, &call);
                }
                // The caller may be gone.
                let _ = stream.write_u8(REFUSED).await;
                let _ = stream.shutdown().await;
            }
        }
    }
}

#[async_trait]
impl Mesh for Links {
    async fn open(&self, node: Id<Node>, call: Call) -> Result<Box<dyn Stream>, NetworkError> {
        let began = Instant::now();
        let opened = self.call(node, &call, Purpose::Connection).await;
        self.0.count_call(node, opened.is_ok().then(|| began.elapsed()));
        opened
    }

    async fn ask(
        &self,
        node: Id<Node>,
        call: Call,
        request: Request<HttpBody>,
    ) -> Result<Response<HttpBody>, Silence> {
        let began = Instant::now();
        let answered = match self.call(node, &call, exchange::purpose(&request)).await {
            Ok(stream) => exchange::ask(stream, request).await,
            Err(_) => Err(Silence::Refused(Box::new(request))),
        };
        self.0.count_call(node, answered.is_ok().then(|| began.elapsed()));
        answered
    }

    fn send(&self, node: Id<Node>, packet: Packet) -> Result<(), NetworkError> {
        let packet = message::packet_bytes(&packet);
        match self.0.best(node) {
            Ok(Some(link)) => {
                link.send(packet);
                return Ok(());
            }
            Ok(None) => {
                self.0.address(node)?;
            }
            // It does not answer at the moment: lost.
            Err(_) => return Ok(()),
        }
        if let Some(addr) = self.way_around(node) {
            self.send_around((node, addr), packet);
            return Ok(());
        }
        if let Ok(room) = self.0.waiting.clone().try_acquire_owned() {
            let links = self.clone();
            tokio::spawn(async move {
                if let Ok(link) = links.link(node).await {
                    link.send(packet);
                } else if let Some(addr) = links.way_around(node) {
                    links.send_around((node, addr), packet);
                }
                drop(room);
            });
        }
        Ok(())
    }

    fn set_peers(&self, peers: Vec<PeerNode>) {
        let mut nodes = self.0.nodes();
        nodes.values_mut().for_each(|other| other.place = None);
        for peer in peers {
            let other = nodes.entry(peer.node).or_default();
            if peer.place == PeerPlace::Removed {
                other.links.drain(..).for_each(|link| link.close(Closed::Removed));
                std::mem::take(&mut other.line).cut();
            }
            other.place = Some(peer.place);
        }
        // A node that is not listed may still call a published port's tasks.
        nodes.retain(|_, other| other.is_known());
    }
}

impl Other {
    /// Whether some connection of a task is open to it.
    fn is_held(&self) -> bool {
        self.line.is_held() || self.links.iter().any(|link| link.is_held())
    }

    /// Whether there is anything to know of it.
    fn is_known(&self) -> bool {
        self.place.is_some() || !self.links.is_empty() || self.line.is_held()
    }
}

impl Inner {
    fn nodes(&self) -> MutexGuard<'_, BTreeMap<Id<Node>, Other>> {
        self.nodes.lock()
    }

    fn fabric(&self) -> Option<Arc<Fabric>> {
        self.fabric.get()?.upgrade()
    }

    /// Who the other side of a new connection is.
    fn name(&self, connection: &Connection) -> io::Result<Id<Node>> {
        let shown = connection.peer_identity();
        let shown = shown.and_then(|shown| shown.downcast::<Vec<CertificateDer<'static>>>().ok());
        let leaf = shown.as_ref().and_then(|chain| chain.first());
        let node = leaf.and_then(|leaf| self.passport.node_of(leaf));
        node.filter(|node| *node != self.node).ok_or_else(|| {
            io::Error::other("its certificate does not belong to another node of this swarm")
        })
    }

    /// The link that calls to a node go over, if there is one. An error if the node did not answer a
    /// moment ago.
    fn best(&self, node: Id<Node>) -> Result<Option<Arc<Link>>, NetworkError> {
        let nodes = self.nodes();
        let Some(other) = nodes.get(&node) else { return Ok(None) };
        if other.rests_until.is_some_and(|until| Instant::now() < until) {
            return Err(NetworkError::Unreachable);
        }
        let open = other.links.iter().filter(|link| link.is_open());
        // Of several of one kind the last: one before it may be of a process that is no more.
        Ok(open.max_by_key(|link| (link.path, link.is_first(self.node))).cloned())
    }

    fn was_relayed(&self, node: Id<Node>) -> bool {
        self.nodes().get(&node).is_some_and(|other| other.last_path == Some(Path::Relayed))
    }

    /// Where a node is.
    fn address(&self, node: Id<Node>) -> Result<SocketAddr, NetworkError> {
        match self.nodes().get(&node).and_then(|other| other.place) {
            Some(PeerPlace::At(addr)) => Ok(addr),
            Some(PeerPlace::Removed) | None => Err(NetworkError::Unreachable),
        }
    }

    fn rest(&self, node: Id<Node>) {
        if let Some(other) = self.nodes().get_mut(&node) {
            other.rests_until = Some(Instant::now() + REST);
        }
    }

    fn forget(&self, link: &Arc<Link>) {
        let mut nodes = self.nodes();
        if let Some(other) = nodes.get_mut(&link.node) {
            other.links.retain(|known| !Arc::ptr_eq(known, link));
            other.counted.add(link);
            if !other.is_known() {
                nodes.remove(&link.node);
            }
        }
    }

    /// A node called where its task may not.
    fn deny(&self, node: Id<Node>, call: &Call) {
        let mut nodes = self.nodes();
        let other = nodes.entry(node).or_default();
        other.denied += 1;
        // Whoever tries once tries again: the log has the first.
        if other.denied == 1 {
            tracing::warn!(%node, ?call, "denied a call that the node's tasks are not allowed to make");
        }
    }

    /// A datagram of another node.
    fn take(&self, node: Id<Node>, packet: &[u8]) {
        let (Some(fabric), Ok(packet)) = (self.fabric(), message::read_packet(packet)) else {
            return;
        };
        fabric.take_packet(node, packet);
    }
}
