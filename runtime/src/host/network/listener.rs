//! The queue through which a network delivers connections to a listening guest.
//!
//! The network holds the [`ListenerHandle`], and the guest's socket the [`Listener`]. Either side
//! can close it, after which offers are refused. If the network closes it, the guest can still
//! accept the queued connections, so a stopping server loses no client; the next `accept` after
//! those fails with connection-aborted. If the guest closes it, the queued connections are reset.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use crate::Connection;

/// The largest backlog, whatever a guest requests. Linux has the same.
pub const BACKLOG_MAX: usize = 4096;

/// Creates a listener at `addr` that queues up to `backlog` connections.
pub fn listener(addr: SocketAddr, backlog: usize) -> (ListenerHandle, Listener) {
    let backlog = backlog.clamp(1, BACKLOG_MAX);
    let queue = Arc::new(Queue { addr, state: Mutex::new(State { backlog, ..State::default() }) });
    (ListenerHandle(queue.clone()), Listener(queue))
}

/// The network's side. Dropping it closes the listener; queued connections can still be accepted.
#[derive(Debug)]
pub struct ListenerHandle(Arc<Queue>);

impl ListenerHandle {
    /// The address.
    pub fn addr(&self) -> SocketAddr {
        self.0.addr
    }

    /// Queues a connection, or returns it if the listener is closed or its backlog is full.
    pub fn offer(&self, connection: Connection) -> Result<(), Connection> {
        self.offer_and_note(connection, None)
    }

    /// Like [`Self::offer`], and sets `accepted` once the guest has accepted the connection.
    pub fn offer_and_note(
        &self,
        connection: Connection,
        accepted: Option<Arc<AtomicBool>>,
    ) -> Result<(), Connection> {
        let mut state = self.0.state.lock();
        if state.closed || state.waiting.len() >= state.backlog {
            return Err(connection);
        }
        state.waiting.push_back((connection, accepted));
        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
        Ok(())
    }

    /// Whether the guest has stopped listening: the address is free again.
    pub fn is_closed(&self) -> bool {
        self.0.state.lock().closed
    }
}

impl Drop for ListenerHandle {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// The guest's side. Dropping it closes the listener.
#[derive(Debug)]
pub struct Listener(Arc<Queue>);

impl Listener {
    /// The address.
    pub fn addr(&self) -> SocketAddr {
        self.0.addr
    }

    /// The next connection. `None` once the listener is closed.
    pub fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<Option<Connection>> {
        let mut state = self.0.state.lock();
        if let Some((connection, accepted)) = state.waiting.pop_front() {
            if let Some(accepted) = accepted {
                accepted.store(true, Ordering::Relaxed);
            }
            return Poll::Ready(Some(connection));
        }
        if state.closed {
            return Poll::Ready(None);
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Waits until `poll_accept` would be ready.
    pub fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.0.state.lock();
        if state.closed || !state.waiting.is_empty() {
            return Poll::Ready(());
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Changes the backlog.
    pub fn set_backlog(&mut self, backlog: usize) {
        self.0.state.lock().backlog = backlog.clamp(1, BACKLOG_MAX);
    }

    /// Keeps `value` until the guest's side ends.
    pub(crate) fn keep(&self, value: impl Send + 'static) {
        self.0.state.lock().guard = Some(Box::new(value));
    }

    /// A handle that can close this listener.
    pub(crate) fn closer(&self) -> ListenerCloser {
        ListenerCloser(Arc::downgrade(&self.0))
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Closes a listener, if it still exists.
#[derive(Debug)]
pub(crate) struct ListenerCloser(std::sync::Weak<Queue>);

impl ListenerCloser {
    /// Closes the listener; queued connections can still be accepted.
    pub(crate) fn close(&self) {
        if let Some(queue) = self.0.upgrade() {
            queue.end();
        }
    }

    /// The listener's address, unless it is closed.
    pub(crate) fn addr(&self) -> Option<SocketAddr> {
        self.0.upgrade().filter(|queue| !queue.state.lock().closed).map(|queue| queue.addr)
    }

    /// Whether it is closed.
    pub(crate) fn is_closed(&self) -> bool {
        self.0.upgrade().is_none_or(|queue| queue.state.lock().closed)
    }
}

#[derive(Debug)]
struct Queue {
    addr: SocketAddr,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    waiting: VecDeque<(Connection, Option<Arc<AtomicBool>>)>,
    backlog: usize,
    closed: bool,
    waker: Option<Waker>,
    guard: Option<Box<dyn std::any::Any + Send>>,
}

impl Queue {
    /// Refuses further connections.
    fn end(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.guard = None;
        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }

    /// Refuses further connections, and resets the queued ones.
    fn close(&self) {
        self.end();
        let waiting = std::mem::take(&mut self.state.lock().waiting);
        for (connection, _) in waiting {
            connection.pipe.reset();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use skep_runtime_base::Pipe;

    use super::*;

    fn connection() -> (Connection, Pipe) {
        let (near, far) = Pipe::pair();
        let addr = SocketAddr::from(([10, 0, 0, 1], 80));
        (Connection { pipe: near, local: addr, peer: addr }, far)
    }

    #[tokio::test]
    async fn connections_are_accepted_in_order_until_the_backlog_is_full() {
        let (handle, mut listener) = listener(SocketAddr::from(([10, 0, 0, 1], 80)), 2);
        for _ in 0..2 {
            assert!(handle.offer(connection().0).is_ok());
        }
        assert!(handle.offer(connection().0).is_err());
        assert!(poll_fn(|cx| listener.poll_accept(cx)).await.is_some());
        assert!(handle.offer(connection().0).is_ok());
    }

    #[tokio::test]
    async fn a_close_on_either_side_is_seen_on_the_other() {
        let addr = SocketAddr::from(([10, 0, 0, 1], 80));
        let (handle, mut ending) = listener(addr, 1);
        handle.offer(connection().0).unwrap();
        drop(handle);
        assert!(poll_fn(|cx| ending.poll_accept(cx)).await.is_some(), "it came in time");
        assert!(poll_fn(|cx| ending.poll_accept(cx)).await.is_none());

        let (handle, gone) = listener(addr, 1);
        let (waiting, mut far) = connection();
        handle.offer(waiting).unwrap();
        drop(gone);
        let error = tokio::io::AsyncReadExt::read_u8(&mut far).await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
        assert!(handle.is_closed());
        assert!(handle.offer(connection().0).is_err());
    }
}
