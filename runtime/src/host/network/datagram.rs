//! The queue through which a network delivers datagrams to a guest.
//!
//! The network holds the [`InboxHandle`], and the guest's socket the [`Inbox`]. As with UDP, a
//! datagram arrives whole, or is dropped if it does not fit. Either side can close the queue.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;

/// The longest datagram that UDP over IPv4 carries.
pub const DATAGRAM_MAX: usize = 65_507;
/// The capacity of an inbox in bytes, counting [`DATAGRAM_COST`] per datagram. Linux has the same
/// default.
pub const INBOX_MAX: usize = 212_992;
/// What a datagram is charged besides its bytes: about the host's overhead.
pub const DATAGRAM_COST: usize = 128;

const _: () = assert!(INBOX_MAX > DATAGRAM_MAX + DATAGRAM_COST, "the longest must fit");

/// A received datagram.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Datagram {
    /// Its bytes.
    pub data: Bytes,
    /// Its sender.
    pub peer: SocketAddr,
}

/// Creates an inbox for datagrams to `addr`.
pub fn inbox(addr: SocketAddr) -> (InboxHandle, Inbox) {
    let queue = Arc::new(Queue { addr, state: Mutex::default() });
    (InboxHandle(queue.clone()), Inbox(queue))
}

/// The network's side. Dropping it closes the inbox to new datagrams.
#[derive(Debug)]
pub struct InboxHandle(Arc<Queue>);

impl InboxHandle {
    /// The address.
    pub fn addr(&self) -> SocketAddr {
        self.0.addr
    }

    /// Delivers a datagram, and returns whether it was accepted.
    pub fn offer(&self, datagram: Datagram) -> bool {
        let mut state = self.0.state.lock();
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
        self.0.state.lock().end == End::Guest
    }
}

impl Drop for InboxHandle {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        if state.end == End::Open {
            state.end = End::Network;
        }
        state.wake();
    }
}

/// The guest's side. Dropping it closes the inbox.
#[derive(Debug)]
pub struct Inbox(Arc<Queue>);

impl Inbox {
    /// The address.
    pub fn addr(&self) -> SocketAddr {
        self.0.addr
    }

    /// Keeps `value` until the guest's side ends.
    pub(crate) fn keep(&self, value: impl Send + 'static) {
        self.0.state.lock().guard = Some(Box::new(value));
    }

    /// The next datagram. `None` once the network has closed the inbox and it is empty.
    pub fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<Option<Datagram>> {
        let mut state = self.0.state.lock();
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
        let mut state = self.0.state.lock();
        if state.end == End::Network || !state.waiting.is_empty() {
            return Poll::Ready(());
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.end = End::Guest;
        state.guard = None;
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
    guard: Option<Box<dyn std::any::Any + Send>>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum End {
    #[default]
    Open,
    Network,
    Guest,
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
    async fn datagrams_arrive_whole_and_in_order_or_are_dropped() {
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
    async fn a_close_on_either_side_is_seen_on_the_other() {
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
