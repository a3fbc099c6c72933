//! The published ports: where the world outside reaches tasks.
//!
//! The node listens on a port exactly as long as managers say that it is published. What comes in goes
//! to the task that [`balance`](crate::ingress::balance) chooses, on whichever node that runs: each request by
//! itself where the service answers http ([`http`]), else each connection whole ([`stream`]), else a
//! client's datagrams as long as they keep coming ([`udp`]).
//!
//! | what is led to a task | outcome |
//! |---|---|
//! | the task refuses, or its node is not reached | another one is tried: nothing was sent yet |
//! | none takes it | the client waits for one, as long as its service says |
//! | the task stops | it has its grace period to finish what it took |
//! | the node stops | its tasks end; what is under way through it to others has some seconds |
//!
//! A port that can't be opened is a trouble of the tasks behind it, told in their status, and is
//! tried again; it never keeps a task from running.

pub(crate) mod balance;
mod clients;
mod http;
mod proxy;
pub(crate) mod request;
pub(crate) mod response;
mod route;
pub(crate) mod scale_to_zero;
mod stream;
mod udp;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use skep_api::{DescriptorShares, PortAddress, PortConfig, PortRoute, Protocol, WorkloadKind};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use self::http::Requests;
use self::route::Route;
use crate::fabric::Fabric;
use crate::telemetry::otlp::Tracer;
use crate::telemetry::traffic::{Metered, Meters};

/// How many connections one port has at once; more wait in the kernel, unless one that asks nothing
/// makes room ([`clients`]). Each costs some 20 KB with its buffers, and a file descriptor.
const CONNECTIONS_MAX: usize = if cfg!(test) { 64 } else { 4096 };
/// How many failed ports a task's status names: a whole range can fail for one reason.
const TROUBLES_SHOWN_MAX: usize = 4;
/// How soon it is looked again for one that makes room.
const ROOM_PAUSE: Duration = Duration::from_millis(100);
/// How many connections wait in the kernel to be accepted.
const BACKLOG: u32 = 1024;
/// How long to pause when the machine can't give another descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long a node that stops waits for answers to requests that it passed on: tasks have as long to end
/// by default.
const REQUESTS_END_MAX: Duration = Duration::from_secs(10);
/// How long it waits for other connections: nobody knows what is under way on them.
const STREAMS_END_MAX: Duration = Duration::from_secs(1);

/// The published ports of a node.
pub(crate) struct Publisher {
    addr: IpAddr,
    /// The ports that listen on an address of their own.
    addresses: BTreeMap<PortKey, IpAddr>,
    /// TCP ports that the node needs when it becomes a manager.
    reserved: BTreeSet<u16>,
    entrance: Entrance,
    routes: BTreeMap<PortKey, Arc<PortRoute>>,
    open: BTreeMap<PortKey, (IpAddr, OpenPort)>,
    troubles: BTreeMap<PortKey, String>,
}

/// A published port.
type PortKey = (Protocol, u16);

/// Whether what is wrong with ports is another thing than before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Troubles {
    /// It is.
    Changed,
    /// It is not.
    Same,
}

/// Where connections come in.
#[derive(Clone)]
struct Entrance {
    fabric: Arc<Fabric>,
    meters: Meters,
    descriptors: DescriptorShares,
    /// The connections of all ports together.
    connections: Arc<Semaphore>,
    tracer: Option<Tracer>,
    /// Connections whose requests are led one by one, and all others.
    requests: TaskTracker,
    streams: TaskTracker,
    /// Nothing is led any more.
    cut: CancellationToken,
}

struct OpenPort {
    route: watch::Sender<Arc<Route>>,
    accepting: AbortOnDropHandle<()>,
    /// Connections that are kept alive end with the port.
    _closed: DropGuard,
}

impl Publisher {
    /// No port yet; those to come are opened on `addr`.
    pub(crate) fn new(addr: IpAddr, fabric: Arc<Fabric>, tracer: Option<Tracer>) -> Self {
        let descriptors = DescriptorShares::of(getrlimit(Resource::Nofile).current);
        let entrance = Entrance {
            descriptors,
            connections: Arc::new(Semaphore::new(descriptors.ingress)),
            fabric,
            meters: Meters::default(),
            tracer,
            requests: TaskTracker::new(),
            streams: TaskTracker::new(),
            cut: CancellationToken::new(),
        };
        let (addresses, reserved, routes, open, troubles) = Default::default();
        Self { addr, addresses, reserved, entrance, routes, open, troubles }
    }

    /// Never publishes these TCP ports.
    pub(crate) fn reserving(self, reserved: BTreeSet<u16>) -> Self {
        Self { reserved, ..self }
    }

    /// Sets the host addresses of ports. They apply from the next [`Self::set`].
    pub(crate) fn set_addresses(&mut self, ports: &[PortAddress]) {
        let ports = ports.iter().filter(|port| !port.at.ip().is_unspecified());
        self.addresses =
            ports.map(|port| ((port.protocol, port.at.port()), port.at.ip())).collect();
    }

    /// What came through the ports of each service.
    pub(crate) fn meters(&self) -> Meters {
        self.entrance.meters.clone()
    }

    /// These are the published ports now. Says whether their troubles are others than before.
    pub(crate) async fn set(&mut self, routes: impl Iterator<Item = PortRoute>) -> Troubles {
        let keyed = routes.map(|route| ((route.protocol, route.published), Arc::new(route)));
        self.routes = keyed.collect();
        let services: BTreeSet<_> = self.routes.values().map(|route| route.service).collect();
        self.entrance.meters.retain(&services);
        self.retry().await
    }

    /// Closes what is published no more, and opens what is not open yet.
    pub(crate) async fn retry(&mut self) -> Troubles {
        self.close_unpublished().await;
        let before = std::mem::take(&mut self.troubles);
        self.open_published();
        self.tell_tasks();
        if before == self.troubles { Troubles::Same } else { Troubles::Changed }
    }

    /// The node's tasks have ended and its ports are closed: waits for what is still under way to tasks
    /// elsewhere, and cuts off what does not end.
    pub(crate) async fn finish(self) {
        let Entrance { requests, streams, cut, .. } = self.entrance;
        let ends = [(requests, REQUESTS_END_MAX), (streams, STREAMS_END_MAX)];
        let ends = ends.map(|(connections, limit)| async move {
            connections.close();
            // What has not ended by then is cut off.
            let _ = timeout(limit, connections.wait()).await;
        });
        futures_util::future::join_all(ends).await;
        cut.cancel();
    }

    /// What is wrong with a task's ports; empty if nothing.
    pub(crate) fn trouble_of(&self, ports: &[PortConfig]) -> String {
        let troubles = ports.iter().filter_map(|p| self.troubles.get(&(p.protocol, p.published)));
        troubles.take(TROUBLES_SHOWN_MAX).map(String::as_str).collect::<Vec<_>>().join("; ")
    }

    /// Whether a port may be opened later that can't be now.
    pub(crate) fn wants_retry(&self) -> bool {
        !self.troubles.is_empty()
    }

    async fn close_unpublished(&mut self) {
        let gone = self.open.extract_if(.., |port, (addr, _)| {
            !self.routes.contains_key(port)
                || addr != self.addresses.get(port).unwrap_or(&self.addr)
        });
        let gone: Vec<_> = gone.collect();
        // Before they are closed: another program may have them next.
        self.tell_tasks();
        for (_, (_, port)) in gone {
            port.accepting.abort();
            // Once that has ended, the port is closed: the next to open it must find it free.
            let _ = port.accepting.await;
        }
    }

    /// Tasks reach the node itself at its published ports and nowhere else.
    fn tell_tasks(&self) {
        let open = self.open.iter().map(|(port, (addr, _))| (*port, *addr));
        self.entrance.fabric.outside().set_published(open.collect());
    }

    fn open_published(&mut self) {
        for (key, route) in &self.routes {
            let led = || Arc::new(Route::new(route.clone(), &self.entrance));
            if let Some((_, open)) = self.open.get(key) {
                // Whoever waits for a task looks again when it is told of a change.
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
                Err(error) => drop(self.troubles.insert(*key, words(*key, &error))),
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
        let accepting = AbortOnDropHandle::new(tokio::spawn(accepting));
        Self { route, accepting, _closed: closed.drop_guard() }
    }
}

impl Entrance {
    fn open(&self, addr: IpAddr, route: Arc<Route>) -> io::Result<OpenPort> {
        let at = SocketAddr::new(addr, route.port.published);
        let socket = if at.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        // A port that was ours a moment ago may have connections in TIME_WAIT.
        socket.set_reuseaddr(true)?;
        socket.bind(at)?;
        let listener = socket.listen(BACKLOG)?;
        let (route, changes) = watch::channel(route);
        let closed = CancellationToken::new();
        let port = Port {
            entrance: self.clone(),
            requests: Arc::new(Requests::new(self, changes.clone())),
            route: changes,
            closed: closed.clone(),
        };
        Ok(OpenPort::new(route, closed, port.accept(listener)))
    }

    /// Leads a connection until it ends, or nothing is led any more. What leads it comes in a box: a task
    /// would hold it twice, and thousands wait.
    fn lead(
        &self,
        mut led: Pin<Box<impl Future<Output = ()> + Send + 'static>>,
        permit: impl Send + 'static,
    ) -> impl Future<Output = ()> + Send + 'static {
        let cut = self.cut.clone().cancelled_owned();
        async move {
            tokio::select! { () = led.as_mut() => {}, () = cut => {} }
            drop(permit);
        }
    }
}

/// An open TCP port.
struct Port {
    entrance: Entrance,
    route: watch::Receiver<Arc<Route>>,
    requests: Arc<Requests>,
    closed: CancellationToken,
}

impl Port {
    async fn accept(self, listener: TcpListener) {
        let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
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

    /// Waits for room for one more connection, and makes some if there is none.
    async fn room(&self, connections: &Arc<Semaphore>) -> impl Send + 'static + use<> {
        loop {
            // A port takes at most five sixths of the connections that other ports left free, so a
            // busy port never locks them out.
            let held = CONNECTIONS_MAX - connections.available_permits();
            let shared = &self.entrance.connections;
            if held / 5 < shared.available_permits()
                && let Ok(own) = connections.clone().try_acquire_owned()
                && let Ok(shared) = shared.clone().try_acquire_owned()
            {
                return (own, shared);
            }
            // One permit more than are free arrives as soon as one of this port's connections ends.
            let one_ended = connections.acquire_many((CONNECTIONS_MAX - held + 1) as u32);
            self.requests.clients.dismiss_one();
            drop(timeout(ROOM_PAUSE, one_ended).await);
        }
    }

    /// Leads a connection, which outlives the listener: what is under way when a port closes is the
    /// task's to end.
    fn take(&self, socket: TcpStream, peer: SocketAddr, permit: impl Send + 'static) {
        // Small answers must not wait for more to come.
        let _ = socket.set_nodelay(true);
        let route = self.route.borrow().clone();
        let any = SocketAddr::from(([0, 0, 0, 0], route.port.published));
        // An entrance for both families has IPv4 addresses written as IPv6 ones.
        let plain = |addr: SocketAddr| SocketAddr::new(addr.ip().to_canonical(), addr.port());
        let (peer, at) = (plain(peer), plain(socket.local_addr().unwrap_or(any)));
        let socket = Metered::new(socket, route.targets.meter.clone());
        if route.port.kind == Some(WorkloadKind::Http) {
            let led = self.requests.clone().serve(socket, peer, self.closed.clone());
            self.entrance.requests.spawn(self.entrance.lead(Box::pin(led), permit));
        } else {
            let fabric = self.entrance.fabric.clone();
            let led = stream::lead(fabric, self.route.clone(), socket, (peer, at));
            self.entrance.streams.spawn(self.entrance.lead(Box::pin(led), permit));
        }
    }
}

/// A port that can't be opened, for `service ps`.
fn words((protocol, number): PortKey, error: &io::Error) -> String {
    let port = match protocol {
        Protocol::Tcp => number.to_string(),
        Protocol::Udp => format!("{number}/udp"),
    };
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!("port {port} is in use by another program on this node")
        }
        io::ErrorKind::AddrNotAvailable => {
            format!("port {port} is not open on this node, which does not have its host address")
        }
        io::ErrorKind::PermissionDenied => {
            let remedy = format!("sysctl -w net.ipv4.ip_unprivileged_port_start={number}");
            format!("this node's user may not open port {port}: `{remedy}` there allows it")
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
