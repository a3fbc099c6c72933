//! The threads that serve a connection and its short requests together.

use std::sync::Arc;

use tokio::runtime::Handle;

use super::Sandbox;
use crate::host::engine::Engines;

/// Threads on which a handler's short requests run without a hand-over to the guests' threads. A
/// guest can hold one for a time slice, so they must run nothing but connections. They keep running
/// while this exists.
#[non_exhaustive]
pub struct ConnectionThreads {
    handle: Handle,
    _engines: Arc<Engines>,
}

impl ConnectionThreads {
    /// Their tokio runtime.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Sandbox {
    /// The threads that should serve this task's connections, if it gains from them. The first call
    /// starts them.
    pub fn connection_threads(&self) -> Option<ConnectionThreads> {
        // A build without the compiler is for small devices, where memory counts more than speed.
        if !cfg!(feature = "compiler") || !self.handler.as_ref()?.has_a_job_per_request() {
            return None;
        }
        let handle = self.engines.executor().ok()?.connection_threads()?.clone();
        Some(ConnectionThreads { handle, _engines: self.engines.clone() })
    }
}
