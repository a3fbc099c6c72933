//! The share of tenants' stores in their disk quota.
//!
//! SQLite enforces a size limit per file. Before each call, that limit is set to what
//! the quota leaves; afterwards the growth is charged. Temporary files and a long log must fit into
//! the same remainder.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skep_api::{Id, StoreRecord, StoreTable};
use skep_sqlite_limits::SqlDisk;
use skep_storage::Space;

use super::Home;
use crate::call::Request;
use crate::host::Volumes;
use crate::sqlite::{KEY_VALUE_FILE, SQL_FILE};

pub(crate) type Quotas = BTreeMap<Id<StoreRecord>, Arc<Space>>;

/// Charges the growth of a store during one call when it is dropped.
pub(crate) struct Charge {
    quota: Arc<Space>,
    file: PathBuf,
    before: u64,
    /// What the quota leaves.
    pub(super) available: u64,
    /// The size that the quota lets the database reach.
    pub(super) size_max: u64,
}

impl Home {
    pub(super) fn set_quotas(&self, table: &StoreTable, volumes: &dyn Volumes) {
        let mut quotas = Quotas::new();
        for (store, tenant) in &table.quotas {
            let siblings = table.quotas.iter().filter(|(_, owner)| owner.id == tenant.id);
            match volumes.quota(tenant, siblings.map(|(id, _)| self.directory(*id)).collect()) {
                Ok(quota) => drop(quotas.insert(*store, quota)),
                Err(error) => tracing::error!(%error, %store, "the disk quota is not applied"),
            }
        }
        *self.quotas.lock() = quotas;
    }

    /// Applies the quota to a request. Reads carry a limit too, which concurrent writes would see.
    pub(crate) async fn charge(&self, id: Id<StoreRecord>, request: &Request) -> Option<Charge> {
        let quota = self.quotas.lock().get(&id)?.clone();
        let available = quota.available().await;
        let name = if matches!(request, Request::Sql(_)) { SQL_FILE } else { KEY_VALUE_FILE };
        let file = self.directory(id).join(name);
        let database = database_bytes(&file);
        let before = database + temporary_bytes(&file);
        // At a limit of zero, SQLite still reuses free pages.
        let size_max = if available == 0 { 0 } else { database.saturating_add(available) };
        Some(Charge { quota, file, before, available, size_max })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.quota.resized(self.before, database_bytes(&self.file) + temporary_bytes(&self.file));
    }
}

/// The size of a database's temporary files. Only guests' SQL has any.
fn temporary_bytes(file: &Path) -> u64 {
    file.parent().filter(|_| file.ends_with(SQL_FILE)).map_or(0, SqlDisk::temporary_bytes)
}

/// The size of a database with its write-ahead log.
fn database_bytes(file: &Path) -> u64 {
    let length = |path: &Path| path.metadata().map_or(0, |file| file.len());
    length(file) + length(&file.with_extension("db-wal"))
}
