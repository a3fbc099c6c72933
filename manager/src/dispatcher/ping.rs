//! Pings the mesh ports of nodes whose heartbeats are overdue. Sockets are open only meanwhile.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use skep_api::{Id, Node};
use skep_wire::mesh_ping;
use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::{Dispatcher, Inner};

/// The shortest interval between two rounds, each of which looks at all nodes.
const ROUND_MIN: Duration = Duration::from_millis(50);
/// The pings of one round: 3 MB/s when thousands of nodes fall silent together.
const PINGS_MAX: usize = 128;
/// How long a socket stays open for late responses.
const RESPONSE_WAIT: Duration = Duration::from_secs(3);

/// A socket, and the task that reads its responses.
struct Pinger {
    socket: Arc<UdpSocket>,
    nonce: u128,
    used_at: Instant,
    _reader: AbortOnDropHandle<()>,
}

impl Dispatcher {
    /// Runs for as long as it is polled. Only a leader has nodes to ping.
    pub(crate) async fn ping_overdue(self) {
        let inner = &self.0;
        // By unspecified address, so one for each family.
        let mut pingers = BTreeMap::<IpAddr, Pinger>::new();
        loop {
            let next = inner.sessions.lock().next_ping();
            tokio::select! {
                () = inner.ping_moved.notified() => {}
                () = inner.sleep_until(next) => {}
                () = sleep(RESPONSE_WAIT), if !pingers.is_empty() => {}
            }
            pingers.retain(|_, pinger| pinger.used_at.elapsed() < RESPONSE_WAIT);
            let due = inner.sessions.lock().take_due_pings(inner.now(), PINGS_MAX);
            for node in &due {
                if let Err(error) = ping(inner, &mut pingers, *node).await {
                    tracing::debug!(%node, %error, "cannot ping a node");
                }
            }
            // In a small swarm a scan costs less than the extra wake-up.
            let is_large = inner.sessions.lock().knows_more_than(PINGS_MAX);
            if is_large || !due.is_empty() {
                sleep(ROUND_MIN).await;
            }
        }
    }
}

async fn ping(
    inner: &Arc<Inner>,
    pingers: &mut BTreeMap<IpAddr, Pinger>,
    node: Id<Node>,
) -> io::Result<()> {
    let Some(addr) = mesh_address(inner, node) else { return Ok(()) };
    let any: IpAddr = match addr {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let pinger = match pingers.remove(&any) {
        Some(pinger) => Pinger { used_at: Instant::now(), ..pinger },
        None => Pinger::open(inner, any).await?,
    };
    let pinger = pingers.entry(any).or_insert(pinger);
    let request = mesh_ping::request([pinger.nonce, node.as_u128()]);
    pinger.socket.send_to(&request, addr).await.map(drop)
}

fn mesh_address(inner: &Inner, node: Id<Node>) -> Option<SocketAddr> {
    let view = inner.group.reader().view();
    let status = &view.node(node)?.status;
    let port = Some(status.mesh_port).filter(|port| *port != 0)?;
    Some(SocketAddr::new(status.addr.parse().ok()?, port))
}

impl Pinger {
    async fn open(inner: &Arc<Inner>, ip: IpAddr) -> io::Result<Self> {
        let socket = Arc::new(UdpSocket::bind((ip, 0)).await?);
        let mut nonce = [0; 16];
        getrandom::fill(&mut nonce).map_err(io::Error::other)?;
        let nonce = u128::from_ne_bytes(nonce);
        let reader =
            tokio::spawn(skep_api::boxed(read_responses(inner.clone(), socket.clone(), nonce)));
        Ok(Self { socket, nonce, used_at: Instant::now(), _reader: AbortOnDropHandle::new(reader) })
    }
}

async fn read_responses(inner: Arc<Inner>, socket: Arc<UdpSocket>, nonce: u128) {
    let mut datagram = [0; 256];
    while let Ok(len) = socket.recv(&mut datagram).await {
        if let Some([echoed, node]) = mesh_ping::read_response(&datagram[..len])
            && echoed == nonce
        {
            inner.sessions.lock().responded_to_ping(Id::from_u128(node), inner.now());
        }
    }
}
