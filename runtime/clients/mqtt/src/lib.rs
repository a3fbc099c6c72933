//! The MQTT client, for guests and the trigger.
//!
//! A broker may grant topics by client ID, and in MQTT 3.1.1 it acknowledges a message that it denies.
//! It also ends a connection when another one has its ID. So the instances of a task take turns on one
//! connection with the app's ID. A task adds a suffix if it has other replicas, or finds the ID shared.

mod address;
mod client_id;
mod connection;
mod publisher;

use std::sync::Arc;

use skep_outbound::{Dialer, Error, Lease, Pool};

pub use self::address::Address;
use self::client_id::ExactId;
pub use self::client_id::{ClientIds, Warn};
pub use self::connection::{Client, Connection, Incoming, Message, Refusal, Version};
use self::publisher::Login;
pub use self::publisher::Publisher;

/// A task's connections to one broker that are in use at a time. Further calls wait.
const CONNECTIONS_MAX: usize = 64;

/// Takes a publisher from the task's pool.
pub async fn lease(
    dialer: Dialer,
    pool: &Arc<Pool>,
    known: &Arc<ClientIds>,
    warn: Warn,
    address: &Address,
) -> Result<Lease<Publisher>, Error> {
    let mut limits = dialer.limits(&address.endpoint, CONNECTIONS_MAX);
    if address.has_exact_id() {
        (limits.size, limits.shared_by) = (1, None);
    }
    let exact = ExactId::of(known, warn, address);
    let open = Publisher::open(Login { dialer, address: address.clone(), exact });
    let mut publisher = pool.lease(address.pool_key(), limits, open).await?;
    publisher.switch_to(address).await?;
    Ok(publisher)
}
