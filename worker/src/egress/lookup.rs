//! Names that no network of the swarm knows, asked of the node's own resolver.
//!
//! That is the system's, so that a task is told what any program on the node is told: hosts files,
//! search domains, whatever stands in `nsswitch.conf`. It has no way to be asked without a thread that
//! waits, so few may ask at once.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use skep_runtime::NetworkError;
use tokio::sync::Semaphore;

/// How many names all tasks of a node look up at once: each takes one of the process's 512 threads for
/// blocking work, for ten seconds and more where no server answers.
pub(super) const LOOKUPS_MAX: usize = 64;
/// How many of them one task may have, so that others can ask too.
pub(super) const TASK_LOOKUPS_MAX: usize = 8;
/// How many addresses of a name are passed on.
const ADDRS_MAX: usize = 32;

/// Asks for a name; waits while the task, or the node, has too many questions open.
pub(super) async fn resolve(
    name: &str,
    task: &Arc<Semaphore>,
    node: &Arc<Semaphore>,
) -> Result<Vec<IpAddr>, NetworkError> {
    let own = task.clone().acquire_owned().await;
    let shared = node.clone().acquire_owned().await;
    let name = name.to_owned();
    // A question can't be taken back: it counts until it is answered, though nobody waits any more.
    let asked = tokio::spawn(async move {
        let found = tokio::net::lookup_host((name.as_str(), 0)).await;
        drop((own, shared));
        found.map(|addrs| addrs.map(|addr| addr.ip()).take(ADDRS_MAX).collect::<Vec<_>>())
    });
    match asked.await {
        Ok(Ok(addrs)) => Ok(addrs),
        Ok(Err(error)) => Err(kind(&error)),
        Err(_) => Err(NetworkError::NameUnavailable),
    }
}

/// The system's library tells "there is no such name" and "nobody answers" apart in words alone.
fn kind(error: &io::Error) -> NetworkError {
    match error.to_string().contains("Temporary failure") {
        true => NetworkError::NameUnavailable,
        false => NetworkError::NameUnknown,
    }
}
