//! The links to other nodes, and how they are created.
//!
//! | situation | outcome |
//! |---|---|
//! | a task calls a node without a link | a path is looked for in the background ([`search`]) |
//! | the peer connects meanwhile | both links work, and the lower ID's is preferred |
//! | it responds only over TCP | UDP is blocked, so its tasks are reached over TCP ([`fallback`]) |
//! | it accepts no connections | it connects back, or a manager relays ([`relay`]) |
//! | a link stops responding ([`watch`]) | calls avoid it, and another path is looked for |
//! | no path is found | calls fail at once, and the search repeats |
//! | a link is unused for a minute | it is closed |
//! | a node was removed | its links are closed, and new ones are rejected |

mod fallback;
mod load;
mod reachability;
mod relay;
mod search;
mod serve;
mod stores;
mod watch;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::{Request, Response};
use parking_lot::Mutex;
use quinn::{Connection, Endpoint, Incoming};
use rustls::pki_types::CertificateDer;
use skep_api::{CollectMap, Id, Node, PeerNode, PeerPlace};
use skep_runtime::{HttpBody, NetworkError};
use skep_store::StoreServer;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use self::fallback::TcpPath;
use self::load::PeerCounters;
pub use self::load::PeerLoad;
use self::search::{PeerPath, Search};
use super::bulk::Bulk;
use super::copy::join;
use super::exchange::{self, IncomingStream};
use super::link::{CallError, Closed, Link, Path};
use super::message::{self, Opening, Purpose, REFUSED, TAKEN};
use super::path_check::Health;
use super::tcp_fallback::{self, Lifeline};
use super::{Call, Doubts, Mesh, MeshConfig, Packet, Passport, Reach, transport};
use crate::fabric::{Fabric, Refusal, Taken};
use crate::ingress::request::{NoResponse, Repeated};
use crate::tasks::engine::Stream;

/// How long a handshake may take: several retransmissions on a slow link.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for probes and announcements, which go to many nodes that may be off.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a call. It may need a new link, and the peer may wait two seconds for a table.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a caller may take to send its call.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The concurrent handshakes. Each costs about ten KB and a signature.
const HANDSHAKES_MAX: usize = 128;
/// Above this many handshakes, a client must first validate its address.
const HANDSHAKES_TRUSTED: usize = HANDSHAKES_MAX / 4;
/// The links to one node: one, a second if both sides connected, and those of a previous process
/// whose death is not yet detected.
const LINKS_MAX: usize = 4;
/// The datagrams that may wait for new links, across all nodes.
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
    /// Receives the calls of other nodes.
    fabric: OnceLock<Weak<Fabric>>,
    stores: OnceLock<StoreServer>,
    nodes: Mutex<BTreeMap<Id<Node>, Other>>,
    relay: OnceLock<relay::Relay>,
    bulk: Arc<Bulk>,
    doubts: Arc<Doubts>,
    keep_alive_secs: AtomicU32,
    waiting: Arc<Semaphore>,
    /// The TCP listener for nodes that cannot use UDP.
    listener: Mutex<Option<TcpListener>>,
    /// Runs the searches for paths and their links, so that none depends on a thread that guests use.
    runtime: tokio::runtime::Handle,
    stop: CancellationToken,
}

/// Another node.
#[derive(Default)]
struct Other {
    place: Option<PeerPlace>,
    links: Vec<Arc<Link>>,
    /// The path of the preferred link when the newest one was added.
    last_path: Option<Path>,
    search: Option<Search>,
    /// Set while its tasks are reached over TCP.
    tcp: Option<TcpPath>,
    /// Whether a whole round of the search found only TCP.
    is_udp_blocked: bool,
    /// Breaks its TCP connections when it is cut.
    line: Lifeline,
    carrier: Option<mpsc::Sender<Bytes>>,
    /// How many of its calls were denied.
    denied: u64,
    counted: PeerCounters,
}

impl Links {
    /// Opens the port without accepting yet. Must be called inside a tokio runtime.
    pub(crate) fn open(node: Id<Node>, config: MeshConfig) -> io::Result<Self> {
        let (endpoint, listener) = transport::open(&config)?;
        Ok(Self(Arc::new(Inner {
            node,
            listener: Mutex::new(listener),
            runtime: tokio::runtime::Handle::current(),
            stop: CancellationToken::new(),
            endpoint,
            relay: OnceLock::new(),
            bulk: Bulk::new(config.passport.clone()),
            doubts: Arc::default(),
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

    /// Starts accepting calls and passing them to `fabric`.
    pub(crate) fn serve(&self, fabric: &Arc<Fabric>) {
        if self.0.fabric.set(Arc::downgrade(fabric)).is_ok() {
            tokio::spawn(skep_api::essential_task(self.clone().accept()));
            let listener = self.0.listener.lock().take();
            if let Some(listener) = listener {
                tokio::spawn(skep_api::essential_task(self.clone().accept_over_tcp(listener)));
            }
        }
    }

    /// Closes all links once the tasks' last bytes are delivered.
    pub(crate) async fn close(&self) {
        let parting = async {
            while self.0.nodes.lock().values().any(Other::is_held) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let _ = tokio::time::timeout(PARTING_MAX, parting).await;
        self.0.stop.cancel();
        self.0.nodes.lock().values().for_each(|other| other.line.cut());
        self.0.endpoint.close((Closed::Stops as u32).into(), b"");
        // Gives the close frames time to reach the peers.
        let _ = tokio::time::timeout(PARTING_MAX, self.0.endpoint.wait_idle()).await;
    }

    /// Which connection calls to a node go over.
    #[cfg(test)]
    pub(crate) fn connection_to(&self, node: u128) -> Option<(SocketAddr, SocketAddr)> {
        let link = self.0.nodes.lock().get(&Id::from_u128(node))?.best_link()?.clone();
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
                // A retry is allowed, because nothing has been sent yet.
                let _ = incoming.retry();
                continue;
            }
            let Ok(permit) = handshakes.clone().try_acquire_owned() else {
                incoming.ignore();
                continue;
            };
            let links = self.clone();
            tokio::spawn(skep_api::boxed(async move {
                let peer = incoming.remote_address();
                let met = tokio::time::timeout(HANDSHAKE_TIMEOUT, links.meet(incoming)).await;
                drop(permit);
                match met {
                    Ok(Ok(link)) => tracing::debug!(parent: &link.span, "a node connected"),
                    Ok(Err(error)) => tracing::debug!(%peer, %error, "rejected a mesh connection"),
                    Err(_) => tracing::debug!(%peer, "the mesh handshake timed out"),
                }
            }));
        }
    }

    async fn meet(&self, incoming: Incoming) -> io::Result<Arc<Link>> {
        let config = transport::server(&*self.0.passport)?;
        let connection = incoming.accept_with(Arc::new(config))?.await?;
        let node = self.0.name(&connection)?;
        self.add(node, connection, Path::Direct)
    }

    async fn dial(
        &self,
        node: Id<Node>,
        addr: SocketAddr,
        limit: Duration,
    ) -> io::Result<Arc<Link>> {
        let config = transport::client(&*self.0.passport)?;
        let connecting = self.0.endpoint.connect_with(config, addr, &node.to_string());
        let connecting = connecting.map_err(io::Error::other)?;
        let connected = tokio::time::timeout(limit, connecting).await;
        let connection = connected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        let link = self.add(node, connection, Path::Direct)?;
        tracing::debug!(parent: &link.span, "connected to a node");
        Ok(link)
    }

    /// Registers a link and serves it.
    fn add(&self, node: Id<Node>, connection: Connection, path: Path) -> io::Result<Arc<Link>> {
        let link = Link::new(self.0.node, node, connection, path, self.0.bulk.clone());
        let mut nodes = self.0.nodes.lock();
        let other = nodes.entry(node).or_default();
        if other.place == Some(PeerPlace::Removed) {
            link.close(Closed::Removed);
            return Err(io::Error::other(format!("node {node} was removed from the swarm")));
        }
        if other.links.len() >= LINKS_MAX {
            let unused = other.links.iter().position(|link| !link.is_held());
            other.links.remove(unused.unwrap_or(0)).close(Closed::TooMany);
        }
        other.links.push(link.clone());
        other.last_path = other.best_link().map(|best| best.path).or(Some(path));
        if path == Path::Relayed {
            // One end has found that TCP fails, which the other may not notice by itself.
            other.tcp = None;
        }
        self.0.publish(node, other);
        drop(nodes);
        tokio::spawn(skep_api::boxed(
            self.clone().serve_link(link.clone()).instrument(link.span.clone()),
        ));
        Ok(link)
    }

    /// Opens a connection to a task of a node. Also returns its link, unless it uses TCP.
    async fn call(
        &self,
        node: Id<Node>,
        call: &Call,
        purpose: Purpose,
    ) -> Result<(Box<dyn Stream>, Option<Arc<Link>>), NetworkError> {
        let call_over = |way: PeerPath| async move {
            match way {
                PeerPath::Link(link) => {
                    let stream: Box<dyn Stream> = Box::new(link.call(call, purpose).await?);
                    Ok::<_, CallError>((stream, Some(link)))
                }
                // Boxed, because few calls get here and all would carry its size.
                PeerPath::Tcp(addr) => {
                    Ok((Box::pin(self.call_over_tcp((node, addr), call, purpose)).await?, None))
                }
            }
        };
        let opening = async {
            let mut way = self.way(node).await.ok_or(CallError::Lost)?;
            let mut is_last = false;
            loop {
                match call_over(way).await {
                    // The caller decides whether to wait for a path that does not exist yet.
                    Err(CallError::Lost) if !std::mem::replace(&mut is_last, true) => {
                        way = self.current_way(node).ok_or(CallError::Lost)?;
                    }
                    opened => return opened,
                }
            }
        };
        let opened = tokio::time::timeout(RESPONSE_TIMEOUT, opening).await;
        Ok(opened.unwrap_or(Err(CallError::Lost))?)
    }

    fn send_over(&self, node: Id<Node>, way: PeerPath, packet: Bytes) {
        match way {
            PeerPath::Link(link) => link.send(packet),
            PeerPath::Tcp(addr) => self.send_over_tcp((node, addr), packet),
        }
    }

    /// Serves one stream from another node.
    async fn answer(self, node: Id<Node>, mut stream: impl IncomingStream) {
        let read = message::read_opening(&mut stream);
        let Ok(Ok(asked)) = tokio::time::timeout(CALL_TIMEOUT, read).await else { return };
        let (call, purpose) = match asked {
            Opening::Task(call, purpose) => (call, purpose),
            Opening::Store(store) => {
                let Some(stores) = self.0.stores.get() else { return };
                let path = stream.path();
                return Box::pin(stores.serve_store(node, store, &path, Box::new(stream))).await;
            }
            Opening::Replicas => {
                let Some(stores) = self.0.stores.get() else { return };
                return Box::pin(stores.serve_replicas(node, &stream.path(), Box::new(stream)))
                    .await;
            }
            Opening::Continues(key) => {
                self.close_if_broken(node, key);
                let Some(tcp) = stream.into_tcp() else { return };
                return Box::pin(self.0.bulk.accept(node, key, tcp)).await;
            }
            Opening::Packets => {
                let ended = tcp_fallback::receive(stream, |packet| self.0.take(node, packet)).await;
                return tracing::debug!(%node, ?ended, "a datagram connection closed");
            }
            Opening::Manager(manager) => {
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
                // The connection counts as the task's load until it ends.
                let _turn = match taken {
                    Taken::Http { visit, peer, turn } if call.origin.is_routed() => {
                        visit.serve_forwarded(Box::new(stream), peer).await;
                        turn
                    }
                    Taken::Http { visit, peer, turn } => {
                        visit.serve(Box::new(stream), peer).await;
                        turn
                    }
                    Taken::Listener { pipe, turn } => {
                        join(pipe, Box::new(stream) as Box<dyn Stream>).await;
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

#[skep_async_impl::async_impl]
impl Mesh for Links {
    async fn open(&self, node: Id<Node>, call: Call) -> Result<Box<dyn Stream>, NetworkError> {
        let began = Instant::now();
        let opened = self.call(node, &call, Purpose::Connection).await;
        self.0.count_call(node, opened.is_ok().then(|| began.elapsed()));
        opened.map(|(stream, _)| stream)
    }

    async fn ask(
        &self,
        node: Id<Node>,
        call: Call,
        request: Request<HttpBody>,
    ) -> Result<Response<HttpBody>, NoResponse> {
        let began = Instant::now();
        let answered = match self.call(node, &call, exchange::purpose(&request)).await {
            Ok((stream, link)) => {
                // A request is repeated only once, so the second time it waits for its link.
                let link = link.filter(|_| request.extensions().get::<Repeated>().is_none());
                let give_up = async {
                    match &link {
                        Some(link) => link.until(Health::Lost).await,
                        None => std::future::pending().await,
                    }
                };
                exchange::ask(stream, request, give_up).await
            }
            Err(_) => Err(NoResponse::Refused(Box::new(request))),
        };
        self.0.count_call(node, answered.is_ok().then(|| began.elapsed()));
        answered
    }

    fn send(&self, node: Id<Node>, packet: Packet) -> Result<(), NetworkError> {
        let packet = message::packet_bytes(&packet);
        if let Some(way) = self.current_way(node) {
            self.send_over(node, way, packet);
            return Ok(());
        }
        self.0.address(node)?;
        if let Ok(room) = self.0.waiting.clone().try_acquire_owned() {
            let links = self.clone();
            tokio::spawn(skep_api::boxed(async move {
                if let Ok(Some(way)) = tokio::time::timeout(RESPONSE_TIMEOUT, links.way(node)).await
                {
                    links.send_over(node, way, packet);
                }
                drop(room);
            }));
        }
        Ok(())
    }

    fn set_peers(&self, peers: Vec<PeerNode>) {
        let places = peers.iter().map(|peer| (peer.node, peer.place)).collect_map();
        let mut nodes = self.0.nodes.lock();
        for node in places.keys() {
            nodes.entry(*node).or_default();
        }
        for (node, other) in nodes.iter_mut() {
            let place = places.get(node).copied();
            if std::mem::replace(&mut other.place, place) == place {
                continue;
            }
            if place == Some(PeerPlace::Removed) {
                other.links.drain(..).for_each(|link| link.close(Closed::Removed));
                std::mem::take(&mut other.line).cut();
            }
            // They concerned the old address.
            other.search = None;
            other.tcp = None;
            other.is_udp_blocked = false;
            self.0.publish(*node, other);
        }
        // A node that is not listed may still call a published port's tasks.
        nodes.retain(|_, other| other.is_known());
    }

    fn reach(&self, node: Id<Node>) -> Reach {
        self.0.nodes.lock().get(&node).map_or(Reach::Unknown, Other::reach)
    }

    fn seek(&self, node: Id<Node>) {
        self.seek_path(node);
    }

    fn doubts(&self) -> Arc<Doubts> {
        self.0.doubts.clone()
    }
}

impl Other {
    /// Whether some connection of a task is open to it.
    fn is_held(&self) -> bool {
        self.line.is_held() || self.links.iter().any(|link| link.is_held())
    }

    /// Whether the entry is still needed.
    fn is_known(&self) -> bool {
        self.place.is_some() || !self.links.is_empty() || self.line.is_held()
    }
}

impl Inner {
    fn fabric(&self) -> Option<Arc<Fabric>> {
        self.fabric.get()?.upgrade()
    }

    /// The node that a new connection's certificate names.
    fn name(&self, connection: &Connection) -> io::Result<Id<Node>> {
        let shown = connection.peer_identity();
        let shown = shown.and_then(|shown| shown.downcast::<Vec<CertificateDer<'static>>>().ok());
        let leaf = shown.as_ref().and_then(|chain| chain.first());
        let node = leaf.and_then(|leaf| self.passport.node_of(leaf));
        node.filter(|node| *node != self.node).ok_or_else(|| {
            io::Error::other("its certificate does not belong to another node of this swarm")
        })
    }

    fn was_relayed(&self, node: Id<Node>) -> bool {
        self.nodes.lock().get(&node).is_some_and(|other| other.last_path == Some(Path::Relayed))
    }

    /// A node's address.
    fn address(&self, node: Id<Node>) -> Result<SocketAddr, NetworkError> {
        self.nodes.lock().get(&node).and_then(Other::address).ok_or(NetworkError::Unreachable)
    }

    fn forget(&self, link: &Arc<Link>) {
        let mut nodes = self.nodes.lock();
        if let Some(other) = nodes.get_mut(&link.node) {
            other.links.retain(|known| !Arc::ptr_eq(known, link));
            other.counted.add(link);
            self.publish(link.node, other);
            if !other.is_known() {
                nodes.remove(&link.node);
            }
        }
    }

    /// Counts a call that the node's tasks are not allowed to make.
    fn deny(&self, node: Id<Node>, call: &Call) {
        let mut nodes = self.nodes.lock();
        let other = nodes.entry(node).or_default();
        other.denied += 1;
        // Such calls tend to repeat, so only the first is logged.
        if other.denied == 1 {
            tracing::warn!(%node, ?call, "denied a call that the node's tasks are not allowed to make");
        }
    }

    /// Delivers a datagram from another node.
    fn take(&self, node: Id<Node>, packet: &[u8]) {
        let (Some(fabric), Ok(packet)) = (self.fabric(), message::read_packet(packet)) else {
            return;
        };
        fabric.take_packet(node, packet);
    }
}
