//! Virtual sockets: `wasi:sockets` on the task's network.
//!
//! A socket here is no socket of the host: it is a [`Listener`](crate::Listener) or one end of a
//! [`Pipe`](crate::Pipe) that the plan's [`Network`](crate::Network) gave, or an
//! [`Inbox`](crate::Inbox) for datagrams. Both behave as a program written for the real ones
//! expects, down to the errors; but nobody is told that a datagram found no receiver.
//!
//! The bindings type a guest's handles as wasmtime-wasi's sockets; ours lie in the same table and are
//! found by their index.

mod host;
mod lookup;
#[cfg(feature = "wasi-0-3")]
mod p3;
#[cfg(test)]
mod state_tests;
mod streams;
mod tcp;
mod udp;
mod udp_host;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use wasmtime::component::{HasData, ResourceTable};
use wasmtime_wasi::p2::bindings::sockets::network::ErrorCode;

use crate::host::task::Task;
use crate::limits::memory::{Charge, MemoryBudget};
use crate::{NetworkError, PIPE_BUFFER_MAX};

/// Everything a call on sockets works on.
pub(crate) struct SocketsView<'a> {
    pub(crate) table: &'a mut ResourceTable,
    pub(crate) task: &'a Arc<Task>,
}

/// The type that stands for [`SocketsView`] in the linker.
pub(crate) struct HasSockets;

impl HasData for HasSockets {
    type Data<'a> = SocketsView<'a>;
}

/// How soon an accept that waits for a socket tries again: nothing reports freed memory.
#[cfg(feature = "wasi-0-3")]
const RETRY_PERIOD: std::time::Duration = std::time::Duration::from_secs(1);

/// Counts the sockets of a task, and charges one buffer for each against the node's memory.
pub(crate) struct SocketQuota {
    max: u32,
    memory: Arc<MemoryBudget>,
    held: AtomicU32,
    #[cfg(feature = "wasi-0-3")]
    freed: tokio::sync::Notify,
}

/// The right to hold one socket.
pub(crate) struct SocketPermit {
    quota: Arc<SocketQuota>,
    _buffer: Charge,
}

impl SocketQuota {
    pub(crate) fn new(max: u32, memory: Arc<MemoryBudget>) -> Arc<Self> {
        Arc::new(Self {
            max,
            memory,
            held: AtomicU32::new(0),
            #[cfg(feature = "wasi-0-3")]
            freed: tokio::sync::Notify::new(),
        })
    }

    /// One more socket, if the task may have it.
    pub(crate) fn acquire(self: &Arc<Self>) -> Result<SocketPermit, NetworkError> {
        let buffer = self.memory.charge_node(PIPE_BUFFER_MAX as u64);
        let _buffer = buffer.map_err(|_| NetworkError::LimitReached)?;
        let held_before = self.held.fetch_add(1, Ordering::Relaxed);
        let permit = SocketPermit { quota: self.clone(), _buffer };
        if held_before < self.max { Ok(permit) } else { Err(NetworkError::LimitReached) }
    }

    /// One more socket, once the task may have it.
    #[cfg(feature = "wasi-0-3")]
    pub(crate) async fn acquire_in_turn(self: &Arc<Self>) -> SocketPermit {
        loop {
            // In this order: a socket that is let go of meanwhile is heard of.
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
        // One too many is let go of by who was refused it, and frees nothing.
        #[cfg(feature = "wasi-0-3")]
        if _held <= self.quota.max {
            self.quota.freed.notify_one();
        }
    }
}

/// What a guest is told.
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
