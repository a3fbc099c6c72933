//! Connects a task to the node's Docker API, which is on the task's own loopback.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use skep_api::{DockerApi, Grant, Id, Task};
use skep_runtime_base::Pipe;
use tokio::sync::Semaphore;

use super::{Fabric, TaskNetwork};

/// The open connections of one task. Each uses the daemon's memory, and a log viewer holds one for
/// each task that it follows.
const CONNECTIONS_MAX: usize = 256;

/// Serves a connection to the Docker API with the rights of a task.
#[derive(Clone)]
pub struct DockerApiServer(Arc<dyn Fn(Id<Task>, Pipe) + Send + Sync>);

impl DockerApiServer {
    /// `serve` must not block.
    pub fn new(serve: impl Fn(Id<Task>, Pipe) + Send + Sync + 'static) -> Self {
        Self(Arc::new(serve))
    }
}

impl fmt::Debug for DockerApiServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DockerApiServer")
    }
}

impl Fabric {
    pub(crate) fn set_docker_api(&self, server: Option<DockerApiServer>) {
        self.state.write().docker_api = server;
    }
}

impl TaskNetwork {
    /// Adds the Docker API, if the task is granted it.
    pub(crate) fn with_docker_api(self, grant: &Grant) -> Self {
        if grant.docker_api && grant.tenant.is_none() {
            self.member.docker_api.get_or_init(|| Arc::new(Semaphore::new(CONNECTIONS_MAX)));
        }
        self
    }

    /// A connection from the task to one of its own addresses.
    pub(super) fn accept_own(&self, to: SocketAddr, local: SocketAddr) -> Option<Pipe> {
        let permits = self.member.docker_api.get().filter(|_| to == DockerApi::ADDRESS);
        let Some(permits) = permits else { return self.member.accept(to, local) };
        let Ok(permit) = permits.clone().try_acquire_owned() else {
            self.member.diagnostics.write(format!("cannot connect to {to}"), || {
                format!("a task can have {CONNECTIONS_MAX} open connections to the Docker API")
            });
            return None;
        };
        let DockerApiServer(serve) = self.fabric.state.read().docker_api.clone()?;
        let (near, far) = Pipe::pair();
        far.keep(permit);
        serve(self.member.task, far);
        Some(near)
    }
}
