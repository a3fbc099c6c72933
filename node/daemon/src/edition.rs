//! The difference between a full and a worker-only node.

use skep_api::{Error, ErrorKind, Result};
use tokio_util::sync::CancellationToken;

use crate::config::NodeConfig;
use crate::plugin::{Install, Plugin};
use crate::routes::{Routes, no_swarm};
use crate::worker_only;

/// The roles that a node can have.
#[derive(Debug, Clone, Copy)]
pub enum Edition {
    /// Only a worker.
    WorkerOnly,
    /// Also a manager, with Docker's API and the web UI: `skep_node::EDITION`.
    Full(Install),
}

impl Edition {
    /// Refuses the settings and the data that this edition cannot use.
    pub fn check(self, config: &NodeConfig) -> Result<()> {
        match self {
            Self::WorkerOnly => worker_only::check(config),
            Self::Full(_) => Ok(()),
        }
    }

    /// Docker's refusal outside a swarm, with only the advice that this edition can follow.
    pub(crate) fn no_swarm(self) -> Error {
        let message = "This node is not a swarm manager. Use \"skep swarm join\" to connect this \
                       node to swarm and try again.";
        if self.is_worker_only() { Error::new(ErrorKind::Unavailable, message) } else { no_swarm() }
    }

    /// Likewise, its refusal on a worker.
    pub(crate) fn no_manager(self) -> Error {
        let promote =
            if self.is_worker_only() { "" } else { " or promote the current node to a manager" };
        let message = format!(
            "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster \
             state. Please run this command on a manager node{promote}."
        );
        Error::new(ErrorKind::Unavailable, message)
    }

    pub(crate) fn install(
        self,
        config: &NodeConfig,
        routes: &Routes,
        stop: &CancellationToken,
    ) -> Result<Option<Box<dyn Plugin>>> {
        let Self::Full(install) = self else { return Ok(None) };
        install(config, routes, stop).map(Some)
    }

    /// The output of `daemon --print-engine`, which other releases read.
    pub fn engine(self) -> String {
        let compiler = if self.compiles() { "compiler" } else { "no-compiler" };
        format!("{} {compiler}", skep_runtime::engine_name())
    }

    /// A worker-only node never does, even if it was built along with a package that has the compiler.
    pub(crate) fn compiles(self) -> bool {
        !self.is_worker_only() && !skep_runtime::compiler_architectures().is_empty()
    }

    pub(crate) fn is_worker_only(self) -> bool {
        matches!(self, Self::WorkerOnly)
    }
}
