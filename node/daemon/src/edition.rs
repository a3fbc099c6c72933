//! The difference between a full and a worker-only node.

use skep_api::{Error, Result};
use tokio_util::sync::CancellationToken;

use crate::config::NodeConfig;
use crate::plugin::{Install, Plugin};
use crate::routes::Routes;
use crate::worker_only;

/// The roles that a node can have.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Edition {
    /// Only a worker.
    WorkerOnly,
    /// Also a manager, with Docker's API and the web UI: `skep_node::EDITION`.
    #[doc(hidden)]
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

    /// Drops from Docker's refusals the advice that a worker-only node cannot follow.
    pub(crate) fn adapt(self, mut refusal: Error) -> Error {
        if self.is_worker_only() {
            for advice in ["\"skep swarm init\" or ", " or promote the current node to a manager"] {
                refusal.message = refusal.message.replace(advice, "");
            }
        }
        refusal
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

    pub(crate) fn is_worker_only(self) -> bool {
        matches!(self, Self::WorkerOnly)
    }
}
