//! Records that only the manager's shell uses. They are declared here so that the store checks them.

use serde::{Deserialize, Serialize};
use skep_api::Record;

/// An administrator's approval to readmit a node, stored under the node's ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadmissionApproval {
    /// When it expires, in nanoseconds since 1970.
    pub until_ns: u64,
    /// The digest of the public key that it was used for.
    pub used_for: Option<String>,
}

/// A service that a deploy pruned, stored under the service's ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrunedService {
    /// The stack in the service's label.
    pub stack: String,
    /// The service as protobuf, in Base64.
    pub service: String,
}

impl ReadmissionApproval {
    /// An approval with these fields.
    pub const fn new(until_ns: u64, used_for: Option<String>) -> Self {
        Self { until_ns, used_for }
    }
}

impl PrunedService {
    /// A record with these fields.
    pub const fn new(stack: String, service: String) -> Self {
        Self { stack, service }
    }
}

impl Record for ReadmissionApproval {
    const KIND: &'static str = "readmission";
}

impl Record for PrunedService {
    const KIND: &'static str = "pruned-service";
}
