//! The stores whose data is on this node.
//!
//! | module | job |
//! |---|---|
//! | `server`, `confined` | serve other nodes' calls, and the daemon's in a tenant's process |
//! | `directory`, `catalog` | which store each directory holds, and which are served |
//! | `scratch` | directories that are being built or deleted |
//! | `quota` | tenants' disk quotas |

pub(crate) mod catalog;
pub(crate) mod confined;
pub(crate) mod directory;
mod quota;
pub(crate) mod scratch;
mod server;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{HostedStore, Id, NodeConditions, StoreRecord, StoreTable, TenantGrant};
use skep_storage::{DiskReserve, StoreError, StoreResult};
use tokio::sync::{OnceCell, Semaphore, watch};
use tokio::time::timeout;

use crate::call::conditions::explain;
use crate::call::{Request, Response, failed};
use crate::host::{TenantRuntime, Tenants};
use crate::sqlite::Durability;
use crate::store::sql::Session;
use crate::store::tenant::{self, CallLimits};
use crate::store::{Entry, Frozen, Owner, Store};

/// How long a request or job waits for a table that allows it. Managers may have told the caller
/// first, and a node that restarts without managers reads its cached table after two seconds.
pub(crate) const TABLE_WAIT: Duration = Duration::from_secs(3);
/// Users' commands that run in one store at once; more wait. Each can hold the largest result.
const COMMANDS_MAX: usize = 4;

/// The stores of this node, each in a directory named by its id.
pub(crate) struct Home {
    pub(crate) root: PathBuf,
    pub(crate) reserve: DiskReserve,
    pub(crate) table: watch::Sender<StoreTable>,
    /// Created, and emptied, by the first job that needs it.
    pub(crate) scratch: OnceCell<PathBuf>,
    tenants: Option<Tenants>,
    durability: Durability,
    /// Whether a store is served only while it is pinned, so that the others cost no memory here.
    is_on_demand: bool,
    pub(crate) quotas: Mutex<quota::Quotas>,
    stores: Mutex<Stores>,
    /// The node's conditions, which explain the errors that they cause.
    pub(crate) conditions: OnceLock<NodeConditions>,
}

#[derive(Default)]
struct Stores {
    /// Those that a task may use.
    served: BTreeMap<Id<StoreRecord>, Arc<Store>>,
    /// Also those that are captured, frozen or closing.
    all: BTreeMap<Id<StoreRecord>, Weak<Store>>,
    /// Those with a [`StorePin`], each of which holds a copy of the semaphore.
    pinned: BTreeMap<Id<StoreRecord>, Arc<Semaphore>>,
}

/// Keeps a store served for a mount, or for a user's command even if no task may use the store.
pub(crate) struct StorePin {
    home: Arc<Home>,
    id: Id<StoreRecord>,
    /// Limits the store's concurrent commands.
    pub(crate) turns: Arc<Semaphore>,
}

impl Home {
    pub(crate) fn new(root: PathBuf, reserve: DiskReserve, tenants: Option<Tenants>) -> Arc<Self> {
        Self::with_durability(root, reserve, tenants, Durability::Durable)
    }

    /// A home for the working copies of replicated stores, which serves those that are mounted.
    pub(crate) fn disposable(
        root: PathBuf,
        reserve: DiskReserve,
        tenants: Option<Tenants>,
    ) -> Arc<Self> {
        let home = Self::empty(root, reserve, tenants, Durability::Disposable);
        Arc::new(Self { is_on_demand: true, ..home })
    }

    pub(crate) fn with_durability(
        root: PathBuf,
        reserve: DiskReserve,
        tenants: Option<Tenants>,
        durability: Durability,
    ) -> Arc<Self> {
        Arc::new(Self::empty(root, reserve, tenants, durability))
    }

    fn empty(
        root: PathBuf,
        reserve: DiskReserve,
        tenants: Option<Tenants>,
        durability: Durability,
    ) -> Self {
        let (table, scratch, quotas, stores, conditions) = Default::default();
        Self {
            is_on_demand: false,
            root,
            reserve,
            table,
            scratch,
            tenants,
            durability,
            quotas,
            stores,
            conditions,
        }
    }

    /// Applies new size limits, and closes the stores that no task can use any more.
    pub(crate) fn set_table(&self, table: StoreTable) {
        let mut stores = self.stores.lock();
        let mut unused = std::mem::take(&mut stores.served);
        for (id, hosted) in &table.hosted {
            if self.serves_unpinned(hosted) || stores.pinned.contains_key(id) {
                self.start_serving(&mut stores, *id, hosted);
                unused.remove(id);
            }
        }
        unused.into_values().for_each(|store| store.stop_serving());
        stores.all.retain(|_, store| store.strong_count() > 0);
        // Under the lock, so that a pin sees the table that is in force.
        self.table.send_replace(table);
    }

    /// Serves a store whenever the table lists it, until the result is dropped.
    pub(crate) fn pin(self: &Arc<Self>, id: Id<StoreRecord>) -> StorePin {
        let mut stores = self.stores.lock();
        let new = || Arc::new(Semaphore::new(COMMANDS_MAX));
        let turns = stores.pinned.entry(id).or_insert_with(new).clone();
        let hosted = self.table.borrow().hosted.get(&id).cloned();
        if let Some(hosted) = hosted {
            self.start_serving(&mut stores, id, &hosted);
        }
        StorePin { home: self.clone(), id, turns }
    }

    fn serves_unpinned(&self, hosted: &HostedStore) -> bool {
        !self.is_on_demand && !hosted.clients.is_empty()
    }

    fn start_serving(&self, stores: &mut Stores, id: Id<StoreRecord>, hosted: &HostedStore) {
        let owner = self.owner(hosted);
        let store = self.find_or_add(stores, id, owner.clone());
        store.serve(hosted.size_bytes, owner);
        stores.served.insert(id, store);
    }

    pub(crate) fn tenant(&self, grant: &TenantGrant) -> StoreResult<TenantRuntime> {
        let tenants = self.tenants.as_ref().ok_or_else(|| failed("this node cannot run tenants"));
        Ok(tenants?(grant))
    }

    /// Waits briefly until the table lists a store. Using an unlisted one fails with its own error.
    pub(crate) async fn await_listing(&self, id: Id<StoreRecord>) {
        let mut table = self.table.subscribe();
        let _ = timeout(TABLE_WAIT, table.wait_for(|it| it.hosted.contains_key(&id))).await.is_ok();
    }

    /// A store, whether or not a task may use it.
    pub(crate) fn store(&self, id: Id<StoreRecord>) -> Arc<Store> {
        let existing = self.stores.lock().all.get(&id).and_then(Weak::upgrade);
        existing.unwrap_or_else(|| {
            let hosted = self.table.borrow().hosted.get(&id).cloned();
            let owner = hosted.and_then(|hosted| self.owner(&hosted));
            self.find_or_add(&mut self.stores.lock(), id, owner)
        })
    }

    pub(crate) fn directory(&self, id: Id<StoreRecord>) -> PathBuf {
        self.root.join(id.to_string())
    }

    /// Holds back new calls, and gives running calls and open transactions `grace` to end. Then it
    /// closes the store's connections or process, and waits for that. Followers continue.
    pub(crate) async fn freeze(&self, id: Id<StoreRecord>, grace: Duration) -> Frozen {
        self.store(id).freeze(grace).await
    }

    /// Like [`Self::freeze`] without a grace period. It also ends the store's followers and refuses
    /// new ones, so that the caller can change or delete the files.
    pub(crate) async fn close(&self, id: Id<StoreRecord>) -> Frozen {
        self.store(id).close().await
    }

    /// Reads one key on the calling thread, if that is possible without waiting.
    pub(crate) fn try_get(
        &self,
        id: Id<StoreRecord>,
        key: &str,
    ) -> Option<StoreResult<Option<Vec<u8>>>> {
        let key_value = self.stores.lock().served.get(&id)?.readable_key_value()?;
        key_value.try_get(key)
    }

    /// Serves a request of an authorised caller. A denied request has not run.
    pub(crate) async fn call(
        &self,
        id: Id<StoreRecord>,
        session: &mut Session,
        request: Request,
    ) -> StoreResult<Response> {
        let entry = match session.resume() {
            Some(entry) => entry,
            None if session.in_transaction() => return session.interrupted(&request),
            None => {
                let store = self.stores.lock().served.get(&id).cloned();
                store.ok_or(StoreError::AccessDenied)?.enter().await?
            }
        };
        session.attach(&entry);
        let running = entry.store.captured.begin_call(&request);
        let outcome = self.run(id, &entry, session, request).await;
        running.end();
        session.suspend(entry);
        outcome
    }

    /// Like [`Self::call`], but fails with [`StoreError::Moving`] if the store is withheld.
    pub(crate) async fn call_unless_moving(
        &self,
        id: Id<StoreRecord>,
        session: &mut Session,
        request: Request,
    ) -> StoreResult<Response> {
        let is_withheld = || self.table.borrow().withheld.contains(&id);
        if is_withheld() {
            return Err(StoreError::Moving);
        }
        let call = pin!(self.call(id, session, request));
        match explain(self.conditions.get(), call).await {
            Err(StoreError::AccessDenied) if is_withheld() => Err(StoreError::Moving),
            outcome => outcome,
        }
    }

    async fn run(
        &self,
        id: Id<StoreRecord>,
        entry: &Entry,
        session: &mut Session,
        request: Request,
    ) -> StoreResult<Response> {
        let Some((_, tenant)) = &entry.databases.owner else {
            return match request {
                Request::Sql(statement) => session.execute(entry.sql().await?, statement).await,
                request => entry.key_value().await?.call(request).await,
            };
        };
        let tenant = tenant.as_ref().map_err(Clone::clone)?;
        let charge = Box::pin(self.charge(id, &request)).await;
        let size_bytes = entry.store.context.size_bytes.load(Ordering::Relaxed);
        let limits = CallLimits {
            size_bytes: charge.as_ref().map_or(size_bytes, |it| it.size_max.min(size_bytes)),
            quota_bytes: charge.as_ref().map_or(u64::MAX, |charge| charge.available),
        };
        Box::pin(tenant::call(tenant, entry, session, limits, request)).await
    }

    fn owner(&self, hosted: &HostedStore) -> Option<Owner> {
        hosted.tenant.as_ref().map(|grant| (grant.id.clone(), self.tenant(grant)))
    }

    fn find_or_add(
        &self,
        stores: &mut Stores,
        id: Id<StoreRecord>,
        owner: Option<Owner>,
    ) -> Arc<Store> {
        stores.all.get(&id).and_then(Weak::upgrade).unwrap_or_else(|| {
            let store = Store::new(self.directory(id), self.reserve, self.durability, owner);
            stores.all.insert(id, Arc::downgrade(&store));
            store
        })
    }
}

impl Drop for StorePin {
    fn drop(&mut self) {
        let mut stores = self.home.stores.lock();
        // Given up under the lock, so that exactly one pin finds that it was the last.
        self.turns = Arc::new(Semaphore::new(0));
        if stores.pinned.get(&self.id).is_some_and(|turns| Arc::strong_count(turns) > 1) {
            return;
        }
        stores.pinned.remove(&self.id);
        stores.all.retain(|_, store| store.strong_count() > 0);
        let table = self.home.table.borrow();
        if !table.hosted.get(&self.id).is_some_and(|hosted| self.home.serves_unpinned(hosted))
            && let Some(store) = stores.served.remove(&self.id)
        {
            store.stop_serving();
        }
    }
}
