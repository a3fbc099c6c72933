//! What managers and joining nodes agree on. A worker-only build has this, and no manager crate.

mod token;

use std::time::Duration;

pub use self::token::JoinToken;
use crate::{Error, ErrorKind, NodeRole, Protocol, Time};

/// The feature level that this version writes, and the latest that it reads. It rises with every
/// release whose data the previous release would reject or drop.
pub const FEATURE_LEVEL: u32 = 12;

/// The level of release 0.8.0, the first with today's protocol.
pub const PROTOCOL_LEVEL: u32 = 11;

/// The default ports of the control plane and the mesh.
pub const SWARM_PORTS: [(Protocol, u16); 3] =
    [(Protocol::Tcp, 2377), (Protocol::Tcp, 7946), (Protocol::Udp, 7946)];

/// The request header with which a joining node says that it cannot be a manager.
pub const WORKER_ONLY_HEADER: &str = "skep-worker-only";

/// The request header with a joining node's host name. Its sender repeats a join with the same key.
pub const JOINING_HOST_HEADER: &str = "skep-joining-host-bin";

/// Begins the warning in the info of a node that returned to its previous settings. The reason
/// follows. Clients of other releases look for this text.
pub const RELOAD_FAILED: &str =
    "WARNING: the reload failed, and the daemon runs with its previous settings: ";

/// The smallest step of a clock that counts. Anything less may be the delay of a message.
pub const CLOCK_STEP_MIN: Duration = Duration::from_secs(2);

/// The start of 2025, which is before the first release. Devices without a clock battery boot earlier.
const DATE_MIN: Time = Time::from_secs(1_735_689_600);

/// Whether a clock that shows `date` has been set at all.
pub fn is_clock_set(date: Time) -> bool {
    date >= DATE_MIN
}

/// A role's name in a certificate's OU and DNS names.
pub const fn role_name(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Manager => "swarm-manager",
        NodeRole::Worker => "swarm-worker",
    }
}

/// The bytes that a node signs with its old key to have the key in `csr` certified.
pub fn readmission_challenge(csr: &[u8]) -> Vec<u8> {
    [b"skep readmission\0", csr].concat()
}

/// The error for a worker-only node that presents the managers' join token.
pub fn manager_token_refused() -> Error {
    let message = "this is a manager's join token, and the worker-only build cannot be a manager";
    Error::new(ErrorKind::FailedPrecondition, message)
        .hint("run `skep swarm join-token worker` on a manager, or install the `skep` package")
}
