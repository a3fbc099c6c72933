//! The states of a UDP socket.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;
use wasmtime_wasi::p2::Pollable;
use wasmtime_wasi::p2::bindings::sockets::network::ErrorCode;

use super::tcp::Family;
use super::{SocketPermit, error_code};
use crate::host::task::Task;
use crate::{DATAGRAM_MAX, Datagram, INBOX_MAX, Inbox, NetworkError};

/// How many datagrams one call moves, as wasmtime-wasi's own sockets do.
pub(super) const DATAGRAMS_MAX: usize = 16;
/// How many bytes one call receives before it stops taking more.
pub(super) const RECEIVE_MAX: usize = 64 * 1024;

/// A guest's socket.
pub(super) struct UdpSocket {
    pub(super) state: State,
    pub(super) family: Family,
    pub(super) hop_limit: u8,
    pub(super) receive_buffer: u64,
    pub(super) send_buffer: u64,
    /// Counts the streams that the guest holds. It gets new ones only after dropping these.
    streams: Arc<()>,
    _permit: SocketPermit,
}

pub(super) enum State {
    New,
    /// The address is bound, and the guest has not finished the call.
    Binding(Shared),
    Bound(Shared, Option<SocketAddr>),
}

/// The inbox, shared by the socket and its streams. Dropping the last of them frees the address.
#[derive(Clone)]
pub(super) struct Shared {
    inbox: Arc<Mutex<Inbox>>,
    addr: SocketAddr,
}

/// A guest's incoming stream: all datagrams, or those of one peer.
pub(super) struct Incoming {
    shared: Shared,
    peer: Option<SocketAddr>,
    /// A datagram that a readiness check has already taken from the inbox.
    next: Option<Datagram>,
    _alive: Arc<()>,
}

/// A guest's outgoing stream: to any address, or to one peer.
pub(super) struct Outgoing {
    shared: Shared,
    family: Family,
    peer: Option<SocketAddr>,
    /// How many datagrams the next `send` may pass.
    pub(super) permitted: usize,
    _alive: Arc<()>,
}

impl UdpSocket {
    pub(super) fn new(family: Family, permit: SocketPermit) -> Self {
        Self {
            state: State::New,
            family,
            hop_limit: 64,
            receive_buffer: INBOX_MAX as u64,
            send_buffer: INBOX_MAX as u64,
            streams: Arc::default(),
            _permit: permit,
        }
    }

    pub(super) fn start_bind(&mut self, task: &Task, addr: SocketAddr) -> Result<(), ErrorCode> {
        match self.state {
            State::New if addr.ip().is_multicast() => Err(ErrorCode::InvalidArgument),
            State::New => {
                self.family.check(addr)?;
                let inbox = task.network.receive_at(addr).map_err(error_code)?;
                let addr = inbox.addr();
                let shared = Shared { inbox: Arc::new(Mutex::new(inbox)), addr };
                self.state = State::Binding(shared);
                Ok(())
            }
            State::Binding(_) => Err(ErrorCode::ConcurrencyConflict),
            State::Bound(..) => Err(ErrorCode::InvalidState),
        }
    }

    pub(super) fn finish_bind(&mut self) -> Result<(), ErrorCode> {
        match std::mem::replace(&mut self.state, State::New) {
            State::Binding(shared) => {
                self.state = State::Bound(shared, None);
                Ok(())
            }
            state => {
                self.state = state;
                Err(ErrorCode::NotInProgress)
            }
        }
    }

    /// New streams, optionally connected to a peer. `None` if the guest still holds the previous
    /// ones, which is an error of the guest.
    pub(super) fn stream(
        &mut self,
        peer: Option<SocketAddr>,
    ) -> Result<Option<(Incoming, Outgoing)>, ErrorCode> {
        let State::Bound(shared, connected) = &mut self.state else {
            return Err(ErrorCode::InvalidState);
        };
        if Arc::strong_count(&self.streams) > 1 {
            return Ok(None);
        }
        let peer = peer.map(|peer| self.family.peer(peer)).transpose()?;
        *connected = peer;
        let (shared, family) = (shared.clone(), self.family);
        let alive = || self.streams.clone();
        let incoming = Incoming { shared: shared.clone(), peer, next: None, _alive: alive() };
        Ok(Some((incoming, Outgoing { shared, family, peer, permitted: 0, _alive: alive() })))
    }

    pub(super) fn local(&self) -> Option<SocketAddr> {
        match &self.state {
            // The address from which that peer receives its datagrams.
            State::Bound(shared, Some(peer))
                if shared.addr.ip().is_unspecified() && peer.ip().is_loopback() =>
            {
                Some(SocketAddr::new(peer.ip(), shared.addr.port()))
            }
            State::Bound(shared, _) => Some(shared.addr),
            _ => None,
        }
    }

    pub(super) fn peer(&self) -> Option<SocketAddr> {
        match &self.state {
            State::Bound(_, peer) => *peer,
            _ => None,
        }
    }
}

impl Incoming {
    /// Up to `max` queued datagrams. Fails once the inbox is closed and empty.
    pub(super) fn receive(&mut self, max: usize) -> Result<Vec<Datagram>, ErrorCode> {
        let mut got = VecDeque::new();
        let mut bytes = 0;
        while got.len() < max.min(DATAGRAMS_MAX) && bytes < RECEIVE_MAX {
            match self.poll_next(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(true) => {}
                Poll::Ready(false) if got.is_empty() => return Err(ErrorCode::ConnectionAborted),
                Poll::Ready(false) | Poll::Pending => break,
            }
            if let Some(datagram) = self.next.take() {
                bytes += datagram.data.len() + 1;
                got.push_back(datagram);
            }
        }
        Ok(got.into())
    }

    /// The next datagram. Fails once the inbox is closed and empty.
    #[cfg(feature = "wasi-0-3")]
    pub(super) fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Datagram, ErrorCode>> {
        self.poll_next(cx).map(|_| self.next.take().ok_or(ErrorCode::ConnectionAborted))
    }

    /// Waits for a datagram for this stream (`true`), or until the inbox is closed.
    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        let mut inbox = self.shared.inbox.lock();
        while self.next.is_none() {
            match inbox.poll_receive(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(None) => return Poll::Ready(false),
                // A connected socket drops the datagrams of other senders.
                Poll::Ready(Some(other)) if self.peer.is_some_and(|peer| peer != other.peer) => {}
                Poll::Ready(Some(datagram)) => self.next = Some(datagram),
            }
        }
        Poll::Ready(true)
    }
}

#[async_trait::async_trait]
impl Pollable for Incoming {
    async fn ready(&mut self) {
        poll_fn(|cx| self.poll_next(cx).map(drop)).await;
    }
}

impl Outgoing {
    /// Sends one datagram. Only a connected socket may omit the destination.
    pub(super) fn send(
        &self,
        task: &Task,
        data: Vec<u8>,
        to: Option<SocketAddr>,
    ) -> Result<(), ErrorCode> {
        let to = match (self.peer, to.map(|to| self.family.peer(to)).transpose()?) {
            (Some(peer), Some(to)) if peer != to => return Err(ErrorCode::InvalidArgument),
            (Some(peer), _) => peer,
            (None, Some(to)) => to,
            (None, None) => return Err(ErrorCode::InvalidArgument),
        };
        if data.len() > DATAGRAM_MAX {
            return Err(ErrorCode::DatagramTooLarge);
        }
        match task.network.send(self.shared.addr, to, Bytes::from(data)) {
            // The sender of a datagram is not told that there is no receiver.
            Err(NetworkError::ConnectionRefused) => Ok(()),
            result => result.map_err(error_code),
        }
    }
}
