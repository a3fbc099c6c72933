//! Additions to a task's grant and to a node's assignments.
//!
//! [`Grant`](crate::Grant) is a released type that programs build field by field, and released
//! workers reject assignment items that they do not know. Additions therefore travel as JSON in a
//! config item with the task's own id, which those workers accept and never read.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{AssignmentItem, Config, Error, HealthRequest, Id, Protocol, Result, StoreSpec, Task};

/// The part of a task's grant that [`Grant`](crate::Grant) has no field for.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct GrantExtension {
    /// The memory that is guaranteed to the task.
    pub reserved_memory_bytes: u64,
    /// The labels of the named volumes that the task mounts, by volume.
    pub volume_labels: BTreeMap<String, BTreeMap<String, String>>,
    /// Host names that resolve to fixed addresses (`extra_hosts`), in lower case.
    pub hosts: Vec<(String, IpAddr)>,
    /// The task's templated configs and secrets, if it has any.
    pub templates: Option<Box<FileTemplates>>,
    /// Whether a component is refused if it has an import that the host does not provide.
    pub strict_imports: bool,
    /// Whether a component is refused if it uses WASI 0.3.
    pub deny_wasi_0_3: bool,
    /// The stores that the task's service declares, by label.
    pub stores: BTreeMap<String, StoreSpec>,
    /// The method, headers and body of the task's HTTP health check.
    pub health_request: Box<HealthRequest>,
    /// The owners of the task's image and volumes, and the service's earlier images.
    pub storage: Box<crate::StorageGrant>,
    /// The tenant that owns the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Box<crate::TenantGrant>>,
    /// If the service autoscales on CPU, its target per task in billionths of a CPU.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscale_nano_cpus: Option<u64>,
    /// The secrets and configs that the service exposes to components of its Spin app.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exposed_files: Vec<crate::FileExposure>,
}

impl GrantExtension {
    /// The id of the config item that carries the extension of `task`.
    pub fn id(task: Id<Task>) -> Id<Config> {
        Id::from_u128(task.as_u128())
    }

    /// The item that carries this extension. The default extension needs none.
    pub fn to_item(&self, task: Id<Task>) -> Option<AssignmentItem> {
        encode(Self::id(task), self)
    }

    /// Decodes the content of an item made by [`Self::to_item`].
    pub fn decode(content: &[u8]) -> Result<Self> {
        serde_json::from_slice(content)
            .map_err(|error| Error::internal(format!("invalid grant extension: {error}")))
    }
}

/// The files of a task that its node renders as Go templates.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FileTemplates {
    /// Their absolute paths in the task.
    pub paths: Vec<String>,
    /// The data that they refer to: `.Service`, `.Node` and `.Task`.
    pub context: serde_json::Value,
}

impl FileTemplates {
    /// The functions that a templated file can call besides the built-in ones.
    pub const FUNCTIONS: [&str; 3] = ["env", "secret", "config"];
}

/// Assignments that concern a node as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NodeExtension {
    /// The published ports that listen on one address only.
    pub port_addresses: Vec<PortAddress>,
    /// The proxies whose forwarding headers the node believes.
    pub trusted_proxies: crate::TrustedProxies,
}

/// The host address of a published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortAddress {
    /// TCP or UDP.
    pub protocol: Protocol,
    /// The address and the published port.
    pub at: SocketAddr,
}

impl NodeExtension {
    /// The id of the config item that carries it.
    pub const ID: Id<Config> = Id::from_u128(u128::from_be_bytes(*b"\0\0node extension"));

    /// The item that carries this extension. The default extension needs none.
    pub fn to_item(&self) -> Option<AssignmentItem> {
        encode(Self::ID, self)
    }

    /// Decodes the content of an item made by [`Self::to_item`].
    pub fn decode(content: &[u8]) -> Result<Self> {
        serde_json::from_slice(content)
            .map_err(|error| Error::internal(format!("invalid node extension: {error}")))
    }
}

fn encode<T: Serialize + Default + PartialEq>(id: Id<Config>, value: &T) -> Option<AssignmentItem> {
    (*value != T::default()).then(|| {
        let json = serde_json::to_vec(value).expect("all map keys are strings");
        AssignmentItem::Config(id, Arc::new(json))
    })
}
