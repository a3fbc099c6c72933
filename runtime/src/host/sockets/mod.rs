//! Virtual sockets: `wasi:sockets` on the task's network.
//!
//! These are not sockets of the host. Each is a [`Listener`](crate::Listener), one end of a
//! [`Pipe`](skep_runtime_base::Pipe) or an [`Inbox`](crate::Inbox) for datagrams, provided by the plan's
//! [`Network`](crate::Network). They behave as a program expects of real sockets, including the
//! errors, except that a sender never learns that a datagram had no receiver.
//!
//! The bindings type a guest's handles as wasmtime-wasi's sockets. Ours are in the same table and
//! are looked up by index.

mod host;
mod lookup;
mod module;
#[cfg(feature = "wasi-0-3")]
mod p3;
#[cfg(test)]
pub(crate) mod state_tests;
mod streams;
mod tcp;
mod udp;
mod udp_host;
mod upstream;

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use skep_runtime_base::{Charge, MemoryBudget, PIPE_BUFFER_MAX};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wasmtime::component::{HasData, ResourceTable};
use wasmtime_wasi::p2::bindings::sockets::network::ErrorCode;

pub(crate) use self::module::Socket;
pub(crate) use self::upstream::UpstreamWaits;
pub use self::upstream::upstream_addresses;
use crate::NetworkError;
use crate::host::lifecycle::StopSignals;
use crate::host::task::Task;

/// The state that a socket call uses.
pub(crate) struct SocketsView<'a> {
    pub(crate) table: &'a mut ResourceTable,
    pub(crate) task: &'a Arc<Task>,
    pub(crate) owner: &'a OnceLock<StopSignals>,
    pub(crate) upstream_waits: &'a UpstreamWaits,
}

impl SocketsView<'_> {
    /// A socket whose connections are reset if this guest is cut short.
    fn tcp_socket(&self, family: tcp::Family, permit: SocketPermit) -> tcp::TcpSocket {
        let owner = self.owner.get_or_init(|| self.task.stops.of_guest());
        tcp::TcpSocket::new(family, permit).owned_by(owner)
    }
}

/// The type that stands for [`SocketsView`] in the linker.
pub(crate) struct HasSockets;

impl HasData for HasSockets {
    type Data<'a> = SocketsView<'a>;
}

/// How soon an accept that waits for a socket tries again: nothing reports freed memory.
#[cfg(feature = "wasi-0-3")]
const RETRY_PERIOD: std::time::Duration = std::time::Duration::from_secs(1);

/// The overflows of a task's sockets together hold at most its memory limit divided by this. They
/// are not charged against that limit, which slow peers would otherwise use up.
const OVERFLOW_DIVISOR: u64 = 4;

/// Counts the sockets of a task, and charges one buffer for each against the node's memory.
pub(crate) struct SocketQuota {
    max: u32,
    memory: Arc<MemoryBudget>,
    held: AtomicU32,
    /// One permit for each buffer that its sockets may move to their overflows.
    overflow: Arc<Semaphore>,
    overflow_max: u32,
    #[cfg(feature = "wasi-0-3")]
    freed: tokio::sync::Notify,
}

/// A permit for one socket.
pub(crate) struct SocketPermit {
    quota: Arc<SocketQuota>,
    _buffer: Charge,
}

impl SocketQuota {
    pub(crate) fn new(max: u32, memory: Arc<MemoryBudget>) -> Arc<Self> {
        let buffers = memory.limit().0 / OVERFLOW_DIVISOR / PIPE_BUFFER_MAX as u64;
        let overflow_max = u32::from(u16::try_from(buffers).unwrap_or(u16::MAX));
        Arc::new(Self {
            max,
            memory,
            held: AtomicU32::new(0),
            overflow: Arc::new(Semaphore::new(overflow_max as usize)),
            overflow_max,
            #[cfg(feature = "wasi-0-3")]
            freed: tokio::sync::Notify::new(),
        })
    }

    /// A permit for one more socket, unless the task is at its limit.
    pub(crate) fn acquire(self: &Arc<Self>) -> Result<SocketPermit, NetworkError> {
        let buffer = self.memory.charge_node(PIPE_BUFFER_MAX as u64);
        let _buffer = buffer.map_err(|_| NetworkError::LimitReached)?;
        let held_before = self.held.fetch_add(1, Ordering::Relaxed);
        let permit = SocketPermit { quota: self.clone(), _buffer };
        if held_before < self.max { Ok(permit) } else { Err(NetworkError::LimitReached) }
    }

    /// A permit for one more buffer in an overflow. It can outlive its socket and its task.
    fn acquire_overflow(&self) -> Option<(OwnedSemaphorePermit, Charge)> {
        let permit = self.overflow.clone().try_acquire_owned().ok()?;
        Some((permit, self.memory.charge_spare(PIPE_BUFFER_MAX as u64)?))
    }

    /// Waits until the peers have read all overflows, or those were discarded.
    pub(crate) async fn overflows_sent(&self) {
        drop(self.overflow.acquire_many(self.overflow_max).await);
    }

    /// Waits for a permit for one more socket.
    #[cfg(feature = "wasi-0-3")]
    pub(crate) async fn acquire_when_free(self: &Arc<Self>) -> SocketPermit {
        loop {
            // Registered before the attempt, so that a concurrent release is not missed.
            let mut freed = std::pin::pin!(self.freed.notified());
            freed.as_mut().enable();
            if let Ok(permit) = self.acquire() {
                return permit;
            }
            let _ = tokio::time::timeout(RETRY_PERIOD, freed).await;
        }
    }
}

impl Drop for SocketPermit {
    fn drop(&mut self) {
        let _held = self.quota.held.fetch_sub(1, Ordering::Relaxed);
        // A permit above the limit belongs to a refused attempt, and frees no socket.
        #[cfg(feature = "wasi-0-3")]
        if _held <= self.quota.max {
            self.quota.freed.notify_one();
        }
    }
}

/// The guest's error code for a network error.
fn error_code(error: NetworkError) -> ErrorCode {
    match error {
        NetworkError::NameUnknown => ErrorCode::NameUnresolvable,
        NetworkError::NameUnavailable => ErrorCode::TemporaryResolverFailure,
        NetworkError::AccessDenied => ErrorCode::AccessDenied,
        NetworkError::ConnectionRefused => ErrorCode::ConnectionRefused,
        NetworkError::ConnectionReset => ErrorCode::ConnectionReset,
        NetworkError::Unreachable => ErrorCode::RemoteUnreachable,
        NetworkError::TimedOut => ErrorCode::Timeout,
        NetworkError::AddressInUse => ErrorCode::AddressInUse,
        NetworkError::AddressNotBindable => ErrorCode::AddressNotBindable,
        NetworkError::LimitReached => ErrorCode::NewSocketLimit,
        NetworkError::NotSupported => ErrorCode::NotSupported,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_holds_no_more_sockets_than_it_may() {
        let quota = SocketQuota::new(2, MemoryBudget::standalone(skep_api::Bytes(0)));
        let first = quota.acquire().unwrap();
        let _second = quota.acquire().unwrap();
        assert_eq!(quota.acquire().err(), Some(NetworkError::LimitReached));
        drop(first);
        assert!(quota.acquire().is_ok());
    }
}
