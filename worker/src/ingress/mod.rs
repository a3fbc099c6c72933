//! Published ports, through which external clients reach tasks.
//!
//! The node listens on a port exactly while managers publish it. Traffic goes to the task that
//! [`balance`](crate::ingress::balance) chooses, on any node: per request for HTTP services
//! ([`http`]), otherwise per connection ([`stream`]) or per active client for datagrams ([`udp`]).
//! The HTTP and HTTPS ports choose the service by host name ([`routes`]).
//!
//! | situation | outcome |
//! |---|---|
//! | the task refuses, or its node is unreachable | another one is tried: nothing was sent yet |
//! | no task accepts | the client waits, up to its service's limit |
//! | the task stops | it has its grace period to finish accepted work |
//! | the node stops | its tasks stop; traffic through it to other nodes gets a few seconds |
//!
//! A port that cannot be opened is reported in its tasks' status and retried; it never keeps a task
//! from running.

mod access_log;
pub(crate) mod attempts;
pub(crate) mod balance;
pub(crate) mod clients;
mod connection;
mod forwarded;
pub(crate) mod head;
mod http;
mod http2;
mod proxy;
pub(crate) mod request;
pub(crate) mod response;
mod route;
pub(crate) mod routes;
pub(crate) mod scale_to_zero;
mod socket;
mod stream;
mod threads;
mod udp;
mod websocket;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use skep_api::{
    Assignment, CollectMap, DescriptorShares, NodeDescription, PortAddress, PortConfig, PortRoute,
    Protocol, RoutePorts, TaskError, TrustedProxies, WorkloadKind,
};
use skep_worker_core::WantedSet;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use self::connection::{Destination, Server, when_woken};
use self::http::Requests;
use self::route::Route;
use self::routes::{AccessLog, Router, Routes};
use self::threads::HttpThreads;
use crate::fabric::Fabric;
use crate::sockets::Listener;
use crate::telemetry::otlp::Tracer;
use crate::telemetry::traffic::{Metered, Meters};

/// The most connections per port; more wait in the kernel, unless an idle client is evicted
/// ([`clients`]). Each costs some 20 KB with its buffers, and a file descriptor.
const CONNECTIONS_MAX: usize = if cfg!(test) { 64 } else { 4096 };
/// How many failed ports a task's status names: a whole range can fail for one reason.
const ERRORS_SHOWN_MAX: usize = 4;
/// The interval between eviction attempts.
const EVICTION_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after running out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long a stopping node waits for forwarded requests: the default grace period of tasks.
const REQUESTS_END_MAX: Duration = Duration::from_secs(10);
/// How long it waits for other connections, whose activity is unknown.
const STREAMS_END_MAX: Duration = Duration::from_secs(1);

/// The published ports of a node.
pub(crate) struct Publisher {
    addr: IpAddr,
    /// The ports that listen on an address of their own.
    addresses: BTreeMap<PortKey, IpAddr>,
    /// TCP ports that the node needs when it becomes a manager.
    reserved: BTreeSet<u16>,
    entrance: Entrance,
    http_routes: Routes,
    routes: BTreeMap<PortKey, Arc<PortRoute>>,
    open: BTreeMap<PortKey, (IpAddr, OpenPort)>,
    troubles: BTreeMap<PortKey, String>,
}

/// A published port.
type PortKey = (Protocol, u16);

/// Whether the ports' errors changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Troubles {
    /// They did.
    Changed,
    /// They did not.
    Same,
}

/// State shared by listeners.
#[derive(Clone)]
struct Entrance {
    fabric: Arc<Fabric>,
    meters: Meters,
    descriptors: DescriptorShares,
    /// The connections of all ports together.
    connections: Arc<Semaphore>,
    tracer: Option<Tracer>,
    access_log: Option<AccessLog>,
    proxies: watch::Sender<TrustedProxies>,
    /// Connections balanced per request, and all others.
    requests: TaskTracker,
    streams: TaskTracker,
    /// Without them, HTTP connections stay on the threads that accept them.
    threads: Option<Arc<HttpThreads>>,
    /// Aborts all forwarding.
    cut: CancellationToken,
}

struct OpenPort {
    route: watch::Sender<Arc<Route>>,
    accepting: AbortOnDropHandle<()>,
    /// Connections that are kept alive end with the port.
    _closed: DropGuard,
}

impl Publisher {
    /// Starts without ports; later ones listen on `addr`.
    pub(crate) fn new(addr: IpAddr, fabric: Arc<Fabric>, tracer: Option<Tracer>) -> Self {
        let descriptors = DescriptorShares::of(getrlimit(Resource::Nofile).current);
        let entrance = Entrance {
            descriptors,
            connections: Arc::new(Semaphore::new(descriptors.ingress)),
            fabric,
            meters: Meters::default(),
            tracer,
            access_log: None,
            proxies: watch::Sender::default(),
            requests: TaskTracker::new(),
            streams: TaskTracker::new(),
            threads: None,
            cut: CancellationToken::new(),
        };
        let (addresses, reserved, routes, open, troubles) = Default::default();
        let http_routes = Routes::new(&entrance, RoutePorts::default(), None);
        Self { addr, addresses, reserved, entrance, http_routes, routes, open, troubles }
    }

    /// Serves HTTP connections on threads that guests may borrow. Call it before [`Self::routing`].
    pub(crate) fn with_http_threads(mut self) -> Self {
        self.entrance.threads = Some(Arc::default());
        self
    }

    /// Never publishes these TCP ports.
    pub(crate) fn reserving(self, reserved: BTreeSet<u16>) -> Self {
        Self { reserved, ..self }
    }

    /// Serves routes on these ports. The access log covers published ports too.
    pub(crate) fn routing(mut self, ports: RoutePorts, access_log: Option<AccessLog>) -> Self {
        self.entrance.access_log.clone_from(&access_log);
        Self { http_routes: Routes::new(&self.entrance, ports, access_log), ..self }
    }

    /// Passes requests for the web UI's host to `managers`.
    pub(crate) fn serving_web_ui(self, managers: Option<tonic::transport::Channel>) -> Self {
        if let Some(managers) = managers {
            self.http_routes.router.web_ui.connect(managers);
        }
        self
    }

    pub(crate) fn router(&self) -> Arc<Router> {
        self.http_routes.router.clone()
    }

    /// Adds the state of the route listeners to the node's description.
    pub(crate) fn describe(
        &self,
        node: watch::Receiver<NodeDescription>,
    ) -> watch::Receiver<NodeDescription> {
        self.http_routes.listeners.describe(node)
    }

    /// Applies the assigned routes and certificates. Returns whether a route changed, in which case
    /// the next [`Self::set`] opens or closes the listeners.
    pub(crate) fn update_routes(&mut self, wanted: &WantedSet) -> bool {
        self.http_routes.update(wanted)
    }

    /// Applies from the next request, on open connections too.
    pub(crate) fn trust(&self, proxies: TrustedProxies) {
        self.entrance.proxies.send_replace(proxies);
    }

    /// Closes all listeners.
    pub(crate) async fn close(&mut self) {
        self.http_routes.listeners.are_needed = false;
        self.http_routes.listeners.are_wanted = false;
        self.http_routes.router.web_ui.set_host("");
        self.set(std::iter::empty()).await;
    }

    /// Sets the host addresses of ports. They apply from the next [`Self::set`].
    pub(crate) fn set_addresses(&mut self, ports: &[PortAddress]) {
        let ports = ports.iter().filter(|port| !port.at.ip().is_unspecified());
        self.addresses =
            ports.map(|port| ((port.protocol, port.at.port()), port.at.ip())).collect_map();
    }

    /// Traffic on each service's ports.
    pub(crate) fn meters(&self) -> Meters {
        self.entrance.meters.clone()
    }

    /// Replaces the published ports. Returns whether their errors changed.
    pub(crate) async fn set(&mut self, routes: impl Iterator<Item = PortRoute>) -> Troubles {
        let keyed = routes.map(|route| ((route.protocol, route.published), Arc::new(route)));
        self.routes = keyed.collect_map();
        let services: BTreeSet<_> = self.routes.values().map(|route| route.service).collect();
        self.entrance.meters.retain(&services);
        self.retry().await
    }

    /// Closes unpublished ports and opens missing ones.
    pub(crate) async fn retry(&mut self) -> Troubles {
        self.close_unpublished().await;
        let (published, reserved) = (&self.routes, &self.reserved);
        let taken = |port| match published.contains_key(&(Protocol::Tcp, port)) {
            true => Some("published by a service"),
            false => reserved.contains(&port).then_some("reserved for traffic between nodes"),
        };
        let has_news = self.http_routes.listeners.reconcile(self.addr, taken).await;
        let before = std::mem::take(&mut self.troubles);
        self.open_published();
        self.update_egress();
        if before == self.troubles && !has_news { Troubles::Same } else { Troubles::Changed }
    }

    /// Drains traffic to remote tasks, then aborts the rest. Called after the node's tasks have
    /// stopped and its ports are closed.
    pub(crate) async fn finish(self) {
        let Entrance { requests, streams, cut, threads, .. } = self.entrance;
        let ends = [(requests, REQUESTS_END_MAX), (streams, STREAMS_END_MAX)];
        let ends = ends.map(|(connections, limit)| async move {
            connections.close();
            // Anything still open is aborted.
            let _ = timeout(limit, connections.wait()).await;
        });
        futures_util::future::join_all(ends).await;
        cut.cancel();
        drop(self.http_routes);
        // Their end blocks.
        let _ = tokio::task::spawn_blocking(move || drop(threads)).await;
    }

    /// Why clients cannot reach a task through this node; empty if they can.
    pub(crate) fn notice_for(&self, task: &Assignment) -> TaskError {
        let mut errors = self.port_errors(&task.ports);
        if self.http_routes.has(task.service) {
            errors.extend(self.http_routes.listeners.errors());
        }
        let (closed_ports, texts): (_, Vec<_>) = errors.into_iter().unzip();
        TaskError { closed_ports, ..TaskError::new(texts.join("; "), None) }
    }

    /// The first of a task's ports that are not open, each with the reason.
    pub(crate) fn port_errors(&self, ports: &[PortConfig]) -> Vec<(u16, String)> {
        let error = |it: &PortConfig| {
            Some((it.published, self.troubles.get(&(it.protocol, it.published))?.clone()))
        };
        ports.iter().filter_map(error).take(ERRORS_SHOWN_MAX).collect()
    }

    /// Whether a failed port should be retried.
    pub(crate) fn wants_retry(&self) -> bool {
        !self.troubles.is_empty() || !self.http_routes.listeners.errors().is_empty()
    }

    async fn close_unpublished(&mut self) {
        let gone = self.open.extract_if(.., |port, (addr, _)| {
            !self.routes.contains_key(port)
                || addr != self.addresses.get(port).unwrap_or(&self.addr)
        });
        let gone: Vec<_> = gone.collect();
        // Before they are closed: another process may bind them next.
        self.update_egress();
        for (_, (_, port)) in gone {
            port.accepting.abort();
            // Wait until the port is closed, so that the next bind finds it free.
            let _ = port.accepting.await;
        }
    }

    /// Tasks reach the node itself at its published ports and nowhere else.
    fn update_egress(&self) {
        let open = self.open.iter().map(|(port, (addr, _))| (*port, *addr));
        let routed =
            self.http_routes.listeners.ports().map(|port| ((Protocol::Tcp, port), self.addr));
        self.entrance.fabric.outside().set_published(open.chain(routed).collect_map());
    }

    fn open_published(&mut self) {
        let lowest = self.routes.keys().map(|(_, port)| *port).min().unwrap_or_default();
        for (key, route) in &self.routes {
            let led = || Arc::new(Route::new(route.clone(), &self.entrance));
            if let Some((_, open)) = self.open.get(key) {
                // Each notification makes waiting clients retry.
                if open.route.borrow().port != *route {
                    open.route.send_replace(led());
                }
                continue;
            }
            let addr = *self.addresses.get(key).unwrap_or(&self.addr);
            let ports_max = self.entrance.descriptors.published_ports;
            let opened = match key.0 {
                _ if self.open.len() >= ports_max => Err(io::Error::other(format!(
                    "its file descriptor limit allows {ports_max} published ports; raise `ulimit -n`"
                ))),
                Protocol::Tcp if self.reserved.contains(&key.1) => {
                    Err(io::Error::other("it is reserved for traffic between nodes"))
                }
                Protocol::Tcp => self.entrance.open(addr, led()),
                Protocol::Udp => self.entrance.open_udp(addr, led()),
            };
            match opened {
                Ok(open) => drop(self.open.insert(*key, (addr, open))),
                Err(error) => drop(self.troubles.insert(*key, words(*key, &error, lowest))),
            }
        }
    }
}

impl OpenPort {
    fn new(
        route: watch::Sender<Arc<Route>>,
        closed: CancellationToken,
        accepting: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let accepting = AbortOnDropHandle::new(tokio::spawn(skep_api::boxed(accepting)));
        Self { route, accepting, _closed: closed.drop_guard() }
    }
}

impl Entrance {
    fn open(&self, addr: IpAddr, route: Arc<Route>) -> io::Result<OpenPort> {
        let listener = Listener::bind(SocketAddr::new(addr, route.port.published))?;
        let (route, changes) = watch::channel(route);
        let port =
            Port::new(self, Destination::Service(Requests::new(self, changes)), CONNECTIONS_MAX);
        let closed = port.server.closed.clone();
        Ok(OpenPort::new(route, closed, port.accept(listener)))
    }

    /// Forwards a connection until it ends or is aborted. The future is boxed because the spawned
    /// task would hold it twice, and thousands may be waiting.
    fn lead(
        &self,
        mut led: Pin<Box<impl Future<Output = ()> + Send + 'static>>,
        permit: impl Send + 'static,
    ) -> impl Future<Output = ()> + Send + 'static {
        let cut = when_woken(self.cut.clone().cancelled_owned());
        async move {
            tokio::select! { biased; () = led.as_mut() => {}, () = cut => {} }
            drop(permit);
        }
    }
}

/// An open TCP port.
struct Port {
    entrance: Entrance,
    server: Arc<Server>,
    connections_max: usize,
}

impl Port {
    fn new(entrance: &Entrance, destination: Destination, connections_max: usize) -> Self {
        let (clients, closed) = Default::default();
        let server = Server { destination, clients, proxies: entrance.proxies.subscribe(), closed };
        Self { entrance: entrance.clone(), server: Arc::new(server), connections_max }
    }

    async fn accept(self, listener: Listener) {
        let connections = Arc::new(Semaphore::new(self.connections_max));
        loop {
            match listener.accept().await {
                Ok((socket, peer)) => self.take(socket, peer, self.room(&connections).await),
                Err(error) => {
                    tracing::warn!(%error, "a connection could not be accepted");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Waits for a connection permit, evicting a client if needed.
    async fn room(&self, connections: &Arc<Semaphore>) -> impl Send + 'static + use<> {
        loop {
            // A port takes at most five sixths of the connections that other ports left free, so a
            // busy port never locks them out.
            let held = self.connections_max - connections.available_permits();
            let shared = &self.entrance.connections;
            if held / 5 < shared.available_permits()
                && let Ok(own) = connections.clone().try_acquire_owned()
                && let Ok(shared) = shared.clone().try_acquire_owned()
            {
                return (own, shared);
            }
            // One permit more than are free arrives as soon as one of this port's connections ends.
            let one_ended = connections.acquire_many((self.connections_max - held + 1) as u32);
            self.server.clients.evict_one();
            drop(timeout(EVICTION_INTERVAL, one_ended).await);
        }
    }

    /// Forwards a connection. It outlives the listener: after a port closes, the task ends its open
    /// connections.
    fn take(&self, socket: TcpStream, peer: SocketAddr, permit: impl Send + 'static) {
        // Do not delay small responses.
        let _ = socket.set_nodelay(true);
        let Ok(at) = socket.local_addr() else { return };
        // A dual-stack listener reports IPv4-mapped addresses.
        let plain = |addr: SocketAddr| SocketAddr::new(addr.ip().to_canonical(), addr.port());
        let ends = (plain(peer), plain(at));
        match &self.server.destination {
            Destination::Service(service)
                if !service.route().port.kind.is_some_and(WorkloadKind::takes_requests) =>
            {
                let socket = self::socket::ClientSocket::new(socket);
                socket.reset_unless_shut_down();
                let socket = Metered::new(socket, service.route().targets.meter.clone());
                let fabric = self.entrance.fabric.clone();
                let log = self.entrance.access_log.clone();
                let led = stream::lead(fabric, service.route.clone(), socket, ends, log);
                self.entrance.streams.spawn(self.entrance.lead(Box::pin(led), permit));
            }
            destination => {
                // Requests for other nodes stay on the threads of the mesh.
                let threads = self.entrance.threads.as_ref().filter(|_| destination.may_be_local());
                let Ok((socket, runtime)) = threads::adopt(threads.map(|it| &**it), socket) else {
                    return;
                };
                let led = self.server.clone().serve(socket, ends);
                self.entrance
                    .requests
                    .spawn_on(self.entrance.lead(Box::pin(led), permit), &runtime);
            }
        }
    }
}

/// A port that can't be opened, for `service ps`. The kernel has one limit for all ports, so the
/// advice names the `lowest` that is needed.
fn words((protocol, number): PortKey, error: &io::Error, lowest: u16) -> String {
    let port = match protocol {
        Protocol::Tcp => number.to_string(),
        Protocol::Udp => format!("{number}/udp"),
    };
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!("port {port} is in use by another process on this node")
        }
        io::ErrorKind::AddrNotAvailable => {
            format!("port {port} is not open on this node, which does not have its host address")
        }
        io::ErrorKind::PermissionDenied => {
            let remedy = format!("sysctl -w net.ipv4.ip_unprivileged_port_start={lowest}");
            format!("this node's user may not open port {port}: run `{remedy}` on the node")
        }
        _ => format!("port {port} can't be opened on this node: {error}"),
    }
}

#[cfg(test)]
mod bench_tests;
#[cfg(test)]
mod http_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod timeout_tests;
