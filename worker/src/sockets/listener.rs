//! TCP and UDP sockets that take part in a handover.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

use rustix::net::SocketType;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};

use super::{Address, claim, is_draining};

/// How many connections wait in the kernel, above all during a restart: Linux's default maximum.
const BACKLOG: u32 = 4096;

/// A TCP listener that stays open across a restart.
#[derive(Debug)]
pub struct Listener {
    /// systemd may pass several sockets for one port, such as one per address family.
    sockets: Vec<Arc<TcpListener>>,
    turn: AtomicUsize,
}

impl Listener {
    /// Listens on `at`, with an inherited socket if there is one.
    pub fn bind(at: SocketAddr) -> io::Result<Self> {
        let bind = || {
            let socket = if at.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
            // The port may still have connections in TIME_WAIT.
            socket.set_reuseaddr(true)?;
            socket.bind(at)?;
            Ok(socket.listen(BACKLOG)?.into_std()?.into())
        };
        let convert = |fd: OwnedFd| TcpListener::from_std(fd.into());
        let sockets = claim(&Address::Ip(SocketType::STREAM, at), bind, convert)?;
        Ok(Self { sockets, turn: AtomicUsize::new(0) })
    }

    /// Listens on the first usable address of `HOST:PORT`.
    pub async fn bind_host(address: &str) -> io::Result<Self> {
        let mut bound = Err(io::ErrorKind::AddrNotAvailable.into());
        for at in tokio::net::lookup_host(address).await? {
            bound = bound.or_else(|_: io::Error| Self::bind(at));
        }
        bound
    }

    /// The bound address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.sockets[0].local_addr()
    }

    /// The next connection. Once a handover has begun, connections are left for the next binary.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let count = self.sockets.len();
        let first = self.turn.fetch_add(1, Ordering::Relaxed) % count;
        poll_fn(|context| {
            if is_draining() {
                return Poll::Pending;
            }
            let sockets = self.sockets.iter().cycle().skip(first).take(count);
            let ready = sockets.map(|socket| socket.poll_accept(context)).find(Poll::is_ready);
            ready.unwrap_or(Poll::Pending)
        })
        .await
    }
}

/// Binds a UDP socket that stays open across a restart.
pub(crate) fn bind_udp(at: SocketAddr) -> io::Result<Arc<UdpSocket>> {
    let bind = || Ok(std::net::UdpSocket::bind(at)?.into());
    let convert = |fd: OwnedFd| UdpSocket::from_std(fd.into());
    Ok(claim(&Address::Ip(SocketType::DGRAM, at), bind, convert)?.swap_remove(0))
}
