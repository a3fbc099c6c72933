//! Additions to a task's grant.
//!
//! [`Grant`](crate::Grant) is a released type that programs build field by field, and released
//! workers reject assignment items that they do not know. Additions therefore travel as JSON in a
//! config item with the task's own id, which those workers accept and never read.

use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{AssignmentItem, Config, Error, Id, Result, Task};

/// The part of a task's grant that [`Grant`](crate::Grant) has no field for.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct GrantExtension {
    /// The memory that is guaranteed to the task.
    pub reserved_memory_bytes: u64,
    /// Host names that resolve to fixed addresses (`extra_hosts`), in lower case.
    pub hosts: Vec<(String, IpAddr)>,
    /// Whether a component is refused if it has an import that the host does not provide.
    pub strict_imports: bool,
    /// Whether a component is refused if it uses WASI 0.3.
    pub deny_wasi_0_3: bool,
}

impl GrantExtension {
    /// The id of the config item that carries the extension of `task`.
    pub fn id(task: Id<Task>) -> Id<Config> {
        Id::from_u128(task.as_u128())
    }

    /// The item that carries this extension. The default extension needs none.
    pub fn to_item(&self, task: Id<Task>) -> Option<AssignmentItem> {
        (*self != Self::default()).then(|| {
            let json = serde_json::to_vec(self).expect("all map keys are strings");
            AssignmentItem::Config(Self::id(task), Arc::new(json))
        })
    }

    /// Decodes the content of an item made by [`Self::to_item`].
    pub fn decode(content: &[u8]) -> Result<Self> {
        serde_json::from_slice(content)
            .map_err(|error| Error::internal(format!("invalid grant extension: {error}")))
    }
}
