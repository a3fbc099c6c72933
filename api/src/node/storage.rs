//! What nodes are told about the owners of the images, volumes and stores on their disks.

use serde::{Deserialize, Serialize};

use crate::{Id, Quota, Record, StoreRecord, Tenant};

/// How a node stores the image and the volumes of a task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StorageGrant {
    /// The stack that owns the volumes which the task creates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
    /// The digests of the service's earlier images, most recent first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub previous_images: Vec<String>,
    /// The tenant that owns the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<TenantStorage>,
    /// Whether the image is shared with all tenants, so that this one is not charged for it, and its
    /// compiled code serves them all.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_image_shared: bool,
    /// The digests of the interpreters in shared images. Their code serves all tenants, also in an
    /// image of a tenant's own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shared_interpreters: Vec<String>,
    /// Whether the task is a visitor's, or a tenant's save in the editor. A shared interpreter then
    /// starts on baseline code rather than wait.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_for_editor: bool,
    /// For the restore of a volume: whether its present files are deleted first.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replaces_files: bool,
    /// For that restore: whether those files must be backed up before.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub saves_files: bool,
    /// Whether a stack-scoped credential chose the task's volumes, so that none may belong to a stack
    /// with an overlapping name.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_scoped_volumes: bool,
    /// Whether the node's default registry must confirm the task's access to a cached image. A
    /// stack-scoped credential chose its name, which has neither a host nor a digest.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_image_proof: bool,
    /// Whether that name is not the stack's own, so that no loaded image may supply it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_foreign_image_name: bool,
    /// Those of the task's volumes that have existed on its node. If one is missing, the task waits.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recorded_volumes: Vec<String>,
}

impl StorageGrant {
    /// Whether the task may open a volume that belongs to this stack and to the tenant with this ID.
    pub fn may_open(&self, stack: Option<&str>, tenant: Option<&str>) -> bool {
        let is_same_stack = self.stack.is_some() && stack == self.stack.as_deref();
        match (tenant, &self.tenant) {
            (Some(owner), Some(tenant)) => owner == tenant.id,
            (Some(_), None) => is_same_stack || self.stack.is_none(),
            (None, Some(_)) => is_same_stack,
            (None, None) => true,
        }
    }
}

/// Volumes outlive their services, so a tenant may keep more than its quota lets it mount.
const KEPT_PER_MOUNTED_VOLUME: u64 = 10;

/// A tenant as the owner of data on a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TenantStorage {
    /// The tenant's id. A later tenant of the same name has another.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its disk quota; `u64::MAX` if it has none.
    pub disk_bytes: u64,
    /// How many named volumes it may keep on one node, mounted or not.
    pub volumes_kept_max: Option<u64>,
    /// The registries that it may use. If empty, those in the daemon's configuration.
    pub registries: Vec<String>,
}

impl Tenant {
    /// The tenant as the owner of data on nodes.
    pub fn storage(&self) -> TenantStorage {
        TenantStorage {
            id: self.id.clone(),
            name: self.name.clone(),
            disk_bytes: self.quotas.limit(Quota::Disk).unwrap_or(u64::MAX),
            volumes_kept_max: (self.quotas.limit(Quota::Volumes))
                .map(|mounted| mounted.saturating_mul(KEPT_PER_MOUNTED_VOLUME)),
            registries: self.policy.registries.clone(),
        }
    }
}

/// The removed tenants whose data may still be on some node, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Tombstones(pub Vec<Tombstone>);

/// Tells nodes to delete the data of a removed tenant.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Tombstone {
    /// The tenant's id.
    pub tenant: String,
    /// The stores of its stacks.
    pub stores: Vec<Id<StoreRecord>>,
    /// The time of its removal, in seconds since 1970.
    pub removed_secs: u64,
}

impl Tombstones {
    /// The key of the swarm's one record.
    pub const KEY: &'static str = "tenants";
}

impl Record for Tombstones {
    const KIND: &'static str = "tombstones";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_of_tombstones_is_stable() {
        let stored = r#"[{"tenant":"t1","stores":[],"removed_secs":7}]"#;
        let parsed: Tombstones = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&parsed).unwrap(), stored);
    }
}
