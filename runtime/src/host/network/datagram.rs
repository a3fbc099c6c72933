//! The place where a network hands datagrams to a guest.
//!
//! The network keeps the [`InboxHandle`], the guest's socket the [`Inbox`]. Datagrams arrive whole or
//! not at all: what does not fit is lost, as it is with UDP. Either side ends it.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

/// The longest datagram: what UDP over IPv4 carries.
pub const DATAGRAM_MAX: usize = 65_507;
/// How many bytes wait in an inbox at most, each datagram with [`DATAGRAM_COST`]. Linux has the same.
pub const INBOX_MAX: usize = 212_992;
/// What a datagram takes of its inbox besides its bytes: about what the host spends.
pub const DATAGRAM_COST: usize = 128;

const _: () = assert!(INBOX_MAX > DATAGRAM_MAX + DATAGRAM_COST, "the longest must fit");

/// A datagram that arrived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Datagram {
    /// Its bytes.
    pub data: Bytes,
    /// Who sent it.
    pub peer: SocketAddr,
}

/// A place for datagrams to `addr`.
pub fn inbox(addr: SocketAddr) -> (InboxHandle, Inbox) {
    let queue = Arc::new(Queue { addr, state: Mutex::default() });
    (InboxHandle(queue.clone()), Inbox(queue))
}

/// The network's side. Dropping it ends the inbox: nothing arrives any more.
#[derive(Debug)]
pub struct InboxHandle(Arc<Queue>);

impl InboxHandle {
    /// The address.
    pub fn addr(&self) -> SocketAddr {
        self.0.addr
    }

    /// Hands a datagram over; says whether it was taken.
    pub fn offer(&self, datagram: Datagram) -> bool {
        let mut state = self.0.lock();
        let cost = datagram.data.len() + DATAGRAM_COST;
        if state.end != End::Open
            || datagram.data.len() > DATAGRAM_MAX
            || state.bytes + cost > INBOX_MAX
        {
            return false;
        }
        state.bytes += cost;
        state.waiting.push_back(datagram);
        state.wake();
        true
    }

    /// Whether the guest has closed its socket: the address is free again.
    pub fn is_closed(&self) -> bool {
        self.0.lock().end == End::Guest
    }
}

impl Drop for InboxHandle {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        if state.end == End::Open {
            state.end = End::Network;
        }
        state.wake();
    }
}

/// The guest's side. Dropping it ends the inbox.
#[derive(Debug)]
pub struct Inbox(Arc<Queue>);

impl Inbox {
    /// The address.
    pub fn addr(&self) -> SocketAddr {
        self.0.addr
    }

    /// Keeps `value` until the guest's side ends.
    pub(crate) fn keep(&self, value: impl Send + 'static) {
        self.0.lock().kept = Some(Box::new(value));
    }

    /// The next datagram, if one waits; `None` once the network has ended it and all were taken.
    pub fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<Option<Datagram>> {
        let mut state = self.0.lock();
        if let Some(datagram) = state.waiting.pop_front() {
            state.bytes -= datagram.data.len() + DATAGRAM_COST;
            return Poll::Ready(Some(datagram));
        }
        if state.end == End::Network {
            return Poll::Ready(None);
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Waits until `poll_receive` would be ready.
    pub fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.0.lock();
        if state.end == End::Network || !state.waiting.is_empty() {
            return Poll::Ready(());
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.end = End::Guest;
        state.kept = None;
        state.bytes = 0;
        state.waiting = VecDeque::new();
    }
}

#[derive(Debug)]
struct Queue {
    addr: SocketAddr,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    waiting: VecDeque<Datagram>,
    bytes: usize,
    end: End,
    waker: Option<Waker>,
    kept: Option<Box<dyn std::any::Any + Send>>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum End {
    #[default]
    Open,
    Network,
    Guest,
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, State> {
        // Nothing above can panic half-way through a change.
        self.state.lock()
    }
}

impl State {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    fn datagram(len: usize) -> Datagram {
        Datagram { data: vec![1; len].into(), peer: SocketAddr::from(([10, 0, 0, 9], 9)) }
    }

    #[tokio::test]
    async fn datagrams_arrive_whole_in_order_and_what_does_not_fit_is_lost() {
        let (handle, mut inbox) = inbox(SocketAddr::from(([10, 0, 0, 1], 53)));
        assert!(handle.offer(datagram(3)));
        assert!(handle.offer(datagram(0)), "an empty one is one");
        assert!(!handle.offer(datagram(DATAGRAM_MAX + 1)));
        let taken = (0..10).filter(|_| handle.offer(datagram(DATAGRAM_MAX))).count();
        assert_eq!(taken, 3);
        let empty = (0..10_000).filter(|_| handle.offer(datagram(0))).count();
        assert!(empty < INBOX_MAX / DATAGRAM_COST, "empty ones take room too");
        for len in [3, 0, DATAGRAM_MAX] {
            let got = poll_fn(|cx| inbox.poll_receive(cx)).await.unwrap();
            assert_eq!(got.data.len(), len);
        }
        assert!(handle.offer(datagram(1000)));
    }

    #[tokio::test]
    async fn an_end_on_either_side_is_seen_on_the_other() {
        let addr = SocketAddr::from(([10, 0, 0, 1], 53));
        let (handle, mut ended) = inbox(addr);
        assert!(handle.offer(datagram(1)));
        drop(handle);
        assert!(poll_fn(|cx| ended.poll_receive(cx)).await.is_some());
        assert!(poll_fn(|cx| ended.poll_receive(cx)).await.is_none());
        let (handle, ended) = inbox(addr);
        drop(ended);
        assert!(handle.is_closed() && !handle.offer(datagram(1)));
    }
}
