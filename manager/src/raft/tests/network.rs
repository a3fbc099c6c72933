//! Links between managers in one process. Bytes on a link that is cut wait, as TCP's do.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use parking_lot::{Mutex, MutexGuard};
use skep_api::{Caller, Cluster, Id, Node, NodeRole, Peer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, split};
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint, Uri};

use super::addr;
use crate::Dial;

/// The number of a user at a manager's socket.
pub(super) const USER: u8 = 0;

/// All links. Cheap to copy.
#[derive(Clone, Default)]
pub(super) struct Switchboard(Arc<Mutex<Switches>>);

#[derive(Default)]
struct Switches {
    cluster: Option<Id<Cluster>>,
    /// How many channels the managers have created.
    dialled: u32,
    ports: BTreeMap<String, Port>,
    /// The state of each link, by sender and receiver.
    lines: BTreeMap<(u8, u8), watch::Sender<Line>>,
}

/// A manager that can be reached.
struct Port {
    n: u8,
    router: Router,
    nodes: Id<Node>,
    /// Dropped when it is unplugged: its connections break.
    plugged: watch::Sender<()>,
}

/// One direction of a link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Line {
    cut: bool,
    delay: Duration,
}

/// One manager's dialler.
pub(super) struct From(Switchboard, u8);

impl Dial for From {
    fn channel(&self, addr: &str) -> Channel {
        self.0.switches().dialled += 1;
        self.0.channel(self.1, addr)
    }
}

impl Switchboard {
    fn switches(&self) -> MutexGuard<'_, Switches> {
        self.0.lock()
    }

    pub(super) fn set_cluster(&self, cluster: Id<Cluster>) {
        self.switches().cluster = Some(cluster);
    }

    pub(super) fn dialled(&self) -> u32 {
        self.switches().dialled
    }

    pub(super) fn dial(&self, from: u8) -> From {
        From(self.clone(), from)
    }

    pub(super) fn plug(&self, n: u8, node: Id<Node>, router: Router) {
        let port = Port { n, router, nodes: node, plugged: watch::Sender::new(()) };
        self.switches().ports.insert(addr(n), port);
    }

    pub(super) fn unplug(&self, n: u8) {
        self.switches().ports.remove(&addr(n));
    }

    /// Cuts what `from` sends to `to`, or heals it.
    pub(super) fn cut(&self, from: u8, to: u8, cut: bool) {
        self.line(from, to).send_modify(|line| line.cut = cut);
    }

    /// Partitions a manager from the rest of `all`, or heals that.
    pub(super) fn cut_off(&self, n: u8, all: &[u8], cut: bool) {
        for other in all.iter().filter(|other| **other != n) {
            self.cut(n, *other, cut);
            self.cut(*other, n, cut);
        }
    }

    /// Delays all links between these managers, in both directions.
    pub(super) fn slow(&self, all: &[u8], delay: Duration) {
        for (from, to) in all.iter().flat_map(|from| all.iter().map(move |to| (*from, *to))) {
            self.line(from, to).send_modify(|line| line.delay = delay);
        }
    }

    fn line(&self, from: u8, to: u8) -> watch::Sender<Line> {
        self.switches().lines.entry((from, to)).or_default().clone()
    }

    pub(super) fn channel(&self, from: u8, addr: &str) -> Channel {
        let (board, addr) = (self.clone(), addr.to_owned());
        Endpoint::from_static("http://manager").connect_with_connector_lazy(tower::service_fn(
            move |_: Uri| {
                let (board, addr) = (board.clone(), addr.clone());
                async move { board.connect(from, &addr).await.map(TokioIo::new) }
            },
        ))
    }

    async fn connect(&self, from: u8, addr: &str) -> io::Result<DuplexStream> {
        let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
        let n = self.switches().ports.get(addr).map(|port| port.n).ok_or_else(refused)?;
        for line in [self.line(from, n), self.line(n, from)] {
            // A connection is not made over a line that is cut.
            let _ = line.subscribe().wait_for(|line| !line.cut).await;
        }
        let (router, plugged, caller) = {
            let switches = self.switches();
            let port = switches.ports.get(addr).ok_or_else(refused)?;
            (port.router.clone(), port.plugged.subscribe(), switches.caller(from))
        };
        let (client, near) = tokio::io::duplex(64 * 1024);
        let (far, server) = tokio::io::duplex(64 * 1024);
        let lines = (self.line(from, n).subscribe(), self.line(n, from).subscribe());
        tokio::spawn(wire(near, far, lines, plugged.clone()));
        tokio::spawn(serve(router, caller, server, plugged));
        Ok(client)
    }
}

impl Switches {
    fn caller(&self, from: u8) -> Caller {
        let cluster = self.cluster.unwrap_or(Id::from_u128(0));
        match self.ports.get(&addr(from)) {
            Some(port) => Caller::Node(Peer { node: port.nodes, cluster, role: NodeRole::Manager }),
            None if from == USER => Caller::Local,
            // It is about to join, and plugged in only then.
            None => {
                Caller::Node(Peer { node: super::node(from), cluster, role: NodeRole::Manager })
            }
        }
    }
}

async fn serve(
    router: Router,
    caller: Caller,
    stream: DuplexStream,
    mut plugged: watch::Receiver<()>,
) {
    let router = router.layer(axum::Extension(caller));
    let service = TowerToHyperService::new(router);
    let server = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new()).http2_only();
    tokio::select! {
        _ = server.serve_connection(TokioIo::new(stream), service) => {}
        // The sender is dropped when the manager is unplugged.
        _ = plugged.changed() => {}
    }
}

/// Copies bytes in both directions, as the lines allow.
async fn wire(
    near: DuplexStream,
    far: DuplexStream,
    lines: (watch::Receiver<Line>, watch::Receiver<Line>),
    mut plugged: watch::Receiver<()>,
) {
    let (near_in, near_out) = split(near);
    let (far_in, far_out) = split(far);
    tokio::select! {
        () = one_way(near_in, far_out, lines.0) => {}
        () = one_way(far_in, near_out, lines.1) => {}
        _ = plugged.changed() => {}
    }
}

async fn one_way(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut line: watch::Receiver<Line>,
) {
    let mut bytes = vec![0; 16 * 1024];
    while let Ok(len @ 1..) = from.read(&mut bytes).await {
        let Ok(now) = line.wait_for(|line| !line.cut).await.map(|line| *line) else { return };
        if !now.delay.is_zero() {
            tokio::time::sleep(now.delay).await;
        }
        if to.write_all(&bytes[..len]).await.is_err() {
            return;
        }
    }
}
