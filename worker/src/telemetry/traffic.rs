//! Connections and requests to services, counted by service: those that come through published ports, and
//! those of this node's tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::ops::AddAssign;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use skep_api::{DurationCounts, Durations, Id, Service};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// This node's traffic to a service's tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Traffic {
    /// Connections that were opened.
    pub connections: u64,
    /// HTTP requests, if balanced individually.
    pub requests: u64,
    /// Connections and requests that no task accepted, or that broke before a response.
    pub failures: u64,
    /// Bytes received from clients of published ports.
    pub received: u64,
    /// Bytes sent to them.
    pub sent: u64,
    /// The time until a response began, or until a task accepted the connection.
    pub took: DurationCounts,
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, other: Self) {
        self.connections += other.connections;
        self.requests += other.requests;
        self.failures += other.failures;
        self.received += other.received;
        self.sent += other.sent;
        self.took += other.took;
    }
}

/// The meters of services. Cheap to copy.
#[derive(Debug, Clone, Default)]
pub(crate) struct Meters(Arc<Mutex<BTreeMap<Id<Service>, Arc<Meter>>>>);

/// The most callers tracked per service; the least active are evicted.
const CALLERS_MAX: usize = 100;

/// Counts for one service.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    name: String,
    /// The connections by the services whose tasks opened them.
    callers: Mutex<BTreeMap<Id<Service>, u64>>,
    connections: AtomicU64,
    requests: AtomicU64,
    failures: AtomicU64,
    received: AtomicU64,
    sent: AtomicU64,
    took: Durations,
}

impl Meters {
    /// Traffic by service name.
    pub(crate) fn read(&self) -> BTreeMap<String, Traffic> {
        let mut all: BTreeMap<String, Traffic> = BTreeMap::new();
        for meter in self.lock().values() {
            // A recreated service has the same name but another meter.
            *all.entry(meter.name.clone()).or_default() += meter.read();
        }
        all
    }

    /// Call counts by calling and called service.
    pub(crate) fn callers(&self) -> BTreeMap<(Id<Service>, Id<Service>), u64> {
        let mut all = BTreeMap::new();
        for (to, meter) in &*self.lock() {
            all.extend(meter.callers.lock().iter().map(|(from, count)| ((*from, *to), *count)));
        }
        all
    }

    pub(crate) fn of(&self, service: Id<Service>, name: &str) -> Arc<Meter> {
        let new = || Arc::new(Meter { name: name.to_owned(), ..Meter::default() });
        self.lock().entry(service).or_insert_with(new).clone()
    }

    /// Forgets all other services: there are never more meters than published ports.
    pub(crate) fn retain(&self, services: &BTreeSet<Id<Service>>) {
        self.lock().retain(|service, _| services.contains(service));
    }

    /// Drops meters that are no longer referenced.
    pub(crate) fn retain_used(&self) {
        self.lock().retain(|_, meter| Arc::strong_count(meter) > 1);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Id<Service>, Arc<Meter>>> {
        self.0.lock()
    }
}

impl Meter {
    /// The name of the service.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn connection(&self) {
        self.connections.fetch_add(1, Ordering::Relaxed);
    }

    /// A connection from a task of that service.
    pub(crate) fn connection_from(&self, caller: Id<Service>) {
        self.connection();
        let mut callers = self.callers.lock();
        if callers.len() >= CALLERS_MAX
            && !callers.contains_key(&caller)
            && let Some(least) = callers.iter().min_by_key(|(_, count)| **count).map(|(id, _)| *id)
        {
            callers.remove(&least);
        }
        *callers.entry(caller).or_default() += 1;
    }

    pub(crate) fn request(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn failure(&self) {
        self.failures.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn success(&self, took: Duration) {
        self.took.add(took);
    }

    fn read(&self) -> Traffic {
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        Traffic {
            connections: read(&self.connections),
            requests: read(&self.requests),
            failures: read(&self.failures),
            received: read(&self.received),
            sent: read(&self.sent),
            took: self.took.read(),
        }
    }
}

/// A client's connection whose bytes are counted.
#[derive(Debug)]
pub(crate) struct Metered<S> {
    socket: S,
    meter: Arc<Meter>,
}

impl<S> Metered<S> {
    pub(crate) const fn new(socket: S, meter: Arc<Meter>) -> Self {
        Self { socket, meter }
    }

    fn sent(&self, written: &Poll<io::Result<usize>>) {
        if let Poll::Ready(Ok(length)) = written {
            self.meter.sent.fetch_add(*length as u64, Ordering::Relaxed);
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Metered<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        let length = buffer.filled().len() - before;
        self.meter.received.fetch_add(length as u64, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.sent(&written);
        written
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(cx, bytes);
        self.sent(&written);
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_many_callers_those_that_called_least_are_forgotten() {
        let meter = Meter::default();
        let id = |n: usize| Id::from_u128(n as u128);
        meter.connection_from(id(0));
        (0..10 * CALLERS_MAX).for_each(|n| meter.connection_from(id(n)));
        assert_eq!(meter.callers.lock().len(), CALLERS_MAX);
        assert_eq!(meter.callers.lock().get(&id(0)), Some(&2));
        assert_eq!(meter.read().connections, 1 + 10 * CALLERS_MAX as u64);
    }
}
