//! Binds the swarm's port, which only managers serve.

use std::io;
use std::net::SocketAddr;

use skep_api::{Error, ErrorKind, Result};
use tokio::net::{TcpListener, TcpSocket};

/// Connections that wait in the kernel to be accepted.
const BACKLOG: u32 = 1024;

/// The port, bound but not served yet.
pub struct Bound {
    /// Its socket.
    pub listener: TcpListener,
    addr: SocketAddr,
}

impl Bound {
    /// Binds the port; 0 picks a free one.
    pub fn new(addr: SocketAddr) -> Result<Self> {
        let listener = listen(addr).map_err(|error| not_opened(addr, &error))?;
        let addr = listener.local_addr().map_err(|error| not_opened(addr, &error))?;
        Ok(Self { listener, addr })
    }

    /// Where it listens.
    pub(crate) fn addr(&self) -> SocketAddr {
        self.addr
    }
}

fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

fn not_opened(addr: SocketAddr, error: &io::Error) -> Error {
    let message = format!("can't listen on {addr} for the swarm's nodes: {error}");
    Error::new(ErrorKind::Unavailable, message)
        .hint("free the port, or choose another with --listen-addr IP:PORT")
}
