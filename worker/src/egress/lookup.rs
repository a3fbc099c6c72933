//! Resolves names outside the swarm's networks with the node's resolver.
//!
//! Using the system resolver gives tasks the same results as any process on the node: hosts files,
//! search domains and `nsswitch.conf`. Each lookup blocks a thread, so concurrency is limited.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use skep_runtime::NetworkError;
use tokio::sync::Semaphore;

/// The most concurrent lookups per node: each holds one of the 512 blocking threads, for ten
/// seconds or more if no server responds.
pub(super) const LOOKUPS_MAX: usize = 64;
/// The limit per task, so that one cannot starve the others.
pub(super) const TASK_LOOKUPS_MAX: usize = 8;
/// The most addresses returned per name.
const ADDRS_MAX: usize = 32;

/// Resolves a name; waits while the task or node is at its lookup limit.
pub(super) async fn resolve(
    name: &str,
    task: &Arc<Semaphore>,
    node: &Arc<Semaphore>,
) -> Result<Vec<IpAddr>, NetworkError> {
    let own = task.clone().acquire_owned().await;
    let shared = node.clone().acquire_owned().await;
    let name = name.to_owned();
    // A lookup cannot be cancelled: it counts until it finishes, even if the caller is gone.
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

/// The system library distinguishes an unknown name from no response only in its message.
fn kind(error: &io::Error) -> NetworkError {
    match error.to_string().contains("Temporary failure") {
        true => NetworkError::NameUnavailable,
        false => NetworkError::NameUnknown,
    }
}
