//! The stores whose data is on this node.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use skep_api::{Id, StoreRecord, StoreTable, TenantGrant};
use skep_runtime::{DiskReserve, StoreError, StoreResult, TenantRuntime, Tenants};
use tokio::sync::{OnceCell, watch};

use super::database::{Database, blocking, close};
use super::descriptors::Descriptors;
use super::key_value::KeyValue;
use super::sql::{Session, Sql};
use super::tenant::TenantStore;
use super::{Request, Response, failed};

pub(super) const KEY_VALUE_FILE: &str = "key-value.db";
pub(super) const SQL_FILE: &str = "sqlite.db";

/// The stores of this node, each in a directory named by its id.
pub(crate) struct Home {
    pub(super) root: PathBuf,
    pub(super) reserve: DiskReserve,
    pub(super) table: watch::Sender<StoreTable>,
    /// Created, and emptied, by the first job that needs it.
    pub(super) scratch: OnceCell<PathBuf>,
    tenants: Option<Tenants>,
    pub(super) quotas: Mutex<super::quota::Quotas>,
    stores: Mutex<BTreeMap<Id<StoreRecord>, Arc<Store>>>,
}

/// The databases of a store, each opened on first use.
#[derive(Default)]
pub(super) struct Store {
    size_bytes: Arc<AtomicU64>,
    /// If set, only this tenant's process opens the databases.
    tenant: Option<StoreResult<TenantRuntime>>,
    pub(super) key_value: OnceCell<Arc<KeyValue>>,
    sql: OnceCell<Arc<Sql>>,
}

impl Home {
    pub(super) fn new(root: PathBuf, reserve: DiskReserve, tenants: Option<Tenants>) -> Arc<Self> {
        let (table, scratch, quotas, stores) = Default::default();
        Arc::new(Self { root, reserve, table, scratch, tenants, quotas, stores })
    }

    /// Applies new size limits, and closes the stores that no task can use any more.
    pub(super) fn set_table(&self, table: StoreTable) {
        let mut stores = self.stores.lock();
        let mut unused = std::mem::take(&mut *stores);
        for (id, hosted) in table.hosted.iter().filter(|(_, hosted)| !hosted.clients.is_empty()) {
            let store = match hosted.tenant.as_ref().map(|grant| self.tenant(grant)) {
                None => {
                    unused.remove(id).filter(|store| store.tenant.is_none()).unwrap_or_default()
                }
                tenant => Arc::new(Store { tenant, ..Store::default() }),
            };
            store.size_bytes.store(hosted.size_bytes, Ordering::Relaxed);
            stores.insert(*id, store);
        }
        drop(stores);
        unused.into_values().for_each(close);
        self.table.send_replace(table);
    }

    pub(super) fn tenant(&self, grant: &TenantGrant) -> StoreResult<TenantRuntime> {
        let tenants = self.tenants.as_ref().ok_or_else(|| failed("this node cannot run tenants"));
        Ok(tenants?.get(grant))
    }

    pub(super) fn store(&self, id: Id<StoreRecord>) -> Option<Arc<Store>> {
        self.stores.lock().get(&id).cloned()
    }

    pub(super) fn directory(&self, id: Id<StoreRecord>) -> PathBuf {
        self.root.join(id.to_string())
    }

    /// Serves a request of an authorised caller.
    pub(super) async fn call(
        &self,
        id: Id<StoreRecord>,
        session: &mut Session,
        request: Request,
    ) -> StoreResult<Response> {
        let store = self.store(id).ok_or(StoreError::AccessDenied)?;
        if let Some(tenant) = &store.tenant.clone().transpose()? {
            let charge = Box::pin(self.charge(id, &request)).await;
            let allowed = charge.as_ref().map_or(u64::MAX, |charge| charge.size_max);
            let limits = (store.size_bytes.load(Ordering::Relaxed).min(allowed), self.reserve);
            let store = TenantStore { tenant, directory: &self.directory(id) };
            return Box::pin(store.call(session.confined(), limits, request)).await;
        }
        match request {
            Request::Sql(statement) => {
                let open = || self.open(id, &store, SQL_FILE, Sql::open);
                session.execute(store.sql.get_or_try_init(open).await?, statement).await
            }
            request => {
                let open = || self.open(id, &store, KEY_VALUE_FILE, KeyValue::open);
                store.key_value.get_or_try_init(open).await?.call(request).await
            }
        }
    }

    async fn open<T: Send + 'static>(
        &self,
        id: Id<StoreRecord>,
        store: &Store,
        file: &'static str,
        open: fn(Database) -> StoreResult<T>,
    ) -> StoreResult<T> {
        let (directory, size_bytes) = (self.directory(id), store.size_bytes.clone());
        let (reserve, descriptors) = (self.reserve, Descriptors::default());
        blocking(move || {
            open(Database { path: existing(&directory, file)?, size_bytes, reserve, descriptors })
        })
        .await
    }
}

/// The path of a store's file. SQLite would take a file of length zero for a new database.
pub(super) fn existing(directory: &Path, file: &str) -> StoreResult<PathBuf> {
    let path = Some(directory.join(file));
    path.filter(|path| path.metadata().is_ok_and(|file| file.len() > 0)).ok_or_else(|| {
        failed(format!(
            "the store's file {file} is missing on its home node; \
             restore it with `skep store import --force`"
        ))
    })
}
