//! UDP egress.
//!
//! A task's socket gets a host socket on its first external send, and keeps it until it is idle. As
//! with NAT, only recent destinations can reply.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::net::{SendFlags, sendto};
use skep_runtime::{DATAGRAM_MAX, Datagram, NetworkError};
use tokio::net::UdpSocket;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::Permits;
use crate::fabric::{CLIENT_IDLE, Member, Table};

/// The most peers that may reply to a socket; the least recent is evicted.
const PEERS_MAX: usize = 4096;

/// The host socket of a task's socket; closed on drop.
pub(super) struct Socket {
    /// Owned by the receiving task, which exits when idle.
    shared: Weak<Shared>,
    _receiving: AbortOnDropHandle<()>,
}

struct Shared {
    io: UdpSocket,
    state: Mutex<State>,
    _permits: Permits,
}

struct State {
    peers: Table<SocketAddr, ()>,
    used: Instant,
}

impl Socket {
    /// A socket for what `member` sends from `at`.
    pub(super) fn open(
        at: SocketAddr,
        member: &Arc<Member>,
        permits: Permits,
    ) -> Result<Self, NetworkError> {
        let any: IpAddr = match at {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let bind = || -> io::Result<UdpSocket> {
            let socket = std::net::UdpSocket::bind((any, 0))?;
            socket.set_nonblocking(true)?;
            UdpSocket::from_std(socket)
        };
        let io = bind().map_err(|error| super::error(&error))?;
        let state = State { peers: Table::new(PEERS_MAX), used: Instant::now() };
        let shared = Arc::new(Shared { io, state: Mutex::new(state), _permits: permits });
        let weak = Arc::downgrade(&shared);
        let receiving = tokio::spawn(skep_api::boxed(receive(shared, Arc::downgrade(member), at)));
        Ok(Self { shared: weak, _receiving: AbortOnDropHandle::new(receiving) })
    }

    /// Whether it was used recently.
    pub(super) fn is_open(&self) -> bool {
        self.shared.strong_count() > 0
    }

    /// Stops passing on the datagrams of the peers that `is_allowed` refuses.
    pub(super) fn retain_peers(&self, is_allowed: impl Fn(SocketAddr) -> bool) {
        if let Some(shared) = self.shared.upgrade() {
            shared.state.lock().peers.retain(|peer| is_allowed(*peer));
        }
    }

    /// Sends a datagram; false once it was idle for too long, and another socket is needed.
    pub(super) fn send(&self, to: SocketAddr, data: &Bytes) -> Result<bool, NetworkError> {
        let Some(shared) = self.shared.upgrade() else { return Ok(false) };
        {
            let mut state = shared.state.lock();
            state.used = Instant::now();
            state.peers.set(to, ());
        }
        // Call the kernel directly: tokio treats a new socket as not writable.
        match sendto(&shared.io, data, SendFlags::empty(), &to) {
            // Dropped if the kernel's buffer is full.
            Ok(_) | Err(Errno::AGAIN | Errno::NOBUFS) => Ok(true),
            Err(error) => Err(super::error(&error.into())),
        }
    }
}

/// Forwards replies until the task's socket closes or both sides are idle.
async fn receive(shared: Arc<Shared>, member: Weak<Member>, at: SocketAddr) {
    loop {
        match timeout(CLIENT_IDLE, shared.io.readable()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return,
            Err(_) if shared.state.lock().used.elapsed() >= CLIENT_IDLE => return,
            Err(_) => continue,
        }
        // Allocated only while there is data to read.
        let mut buffer = BytesMut::with_capacity(DATAGRAM_MAX);
        while let Ok((_, peer)) = shared.io.try_recv_buf_from(&mut buffer) {
            let data = Bytes::copy_from_slice(&buffer);
            buffer.clear();
            {
                let mut state = shared.state.lock();
                if state.peers.recent(&peer, CLIENT_IDLE).is_none() {
                    continue;
                }
                state.used = Instant::now();
            }
            let Some(member) = member.upgrade() else { return };
            if !member.hear(at, Datagram { data, peer }) {
                return;
            }
        }
    }
}
