//! One store on its home node: which calls may enter, and how they are held back.
//!
//! | module | job |
//! |---|---|
//! | `key_value`, `read_cache`, `sql` | its two databases |
//! | `archive` | both as one file, for export and import |
//! | `remote`, `tenant` | calls to another node, and to a tenant's confined process |
//! | `captured`, `pause` | shows its writes to a capture, and holds them back for a checkpoint |

pub(crate) mod archive;
pub(crate) mod captured;
mod key_value;
pub(crate) mod pause;
mod read_cache;
pub(crate) mod remote;
pub(crate) mod sql;
pub(crate) mod tenant;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use skep_storage::{DiskReserve, StoreError, StoreResult};
use skep_wal::StoreFile;
use tokio::sync::{Notify, OnceCell};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use self::captured::Captured;
use self::key_value::KeyValue;
use self::sql::Sql;
use crate::host::TenantRuntime;
use crate::sqlite::connections::Connections;
use crate::sqlite::database::{Database, blocking};
use crate::sqlite::descriptors::Descriptors;
use crate::sqlite::{Durability, StoreContext, existing};

/// A store that tasks may use, or that is captured or frozen.
pub(crate) struct Store {
    pub(crate) context: Arc<StoreContext>,
    pub(crate) captured: Captured,
    state: Mutex<State>,
    thawed: Notify,
}

struct State {
    databases: Arc<Databases>,
    /// Whether a task may use the store.
    is_served: bool,
    freezes: usize,
}

/// The ID of the tenant that owns a store, and its runtime.
pub(crate) type Owner = (String, StoreResult<TenantRuntime>);

/// The databases of a store, each opened on first use. Once closed, they are replaced.
pub(crate) struct Databases {
    /// If set, only this tenant's process opens them.
    pub(crate) owner: Option<Owner>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) key_value: OnceCell<Arc<KeyValue>>,
    pub(crate) sql: OnceCell<Arc<Sql>>,
    /// Counts the running calls and the open transactions.
    entries: TaskTracker,
}

/// The admission of a call, or of a whole transaction.
pub(crate) struct Entry {
    pub(crate) store: Arc<Store>,
    pub(crate) databases: Arc<Databases>,
    _token: TaskTrackerToken,
}

/// Holds back the calls to a store until it is dropped.
pub(crate) struct Frozen {
    store: Arc<Store>,
    is_closed: bool,
}

impl Store {
    pub(crate) fn new(
        directory: PathBuf,
        reserve: DiskReserve,
        durability: Durability,
        owner: Option<Owner>,
    ) -> Arc<Self> {
        let context = StoreContext::new(directory, reserve, durability);
        let state = State { databases: Databases::new(owner), is_served: false, freezes: 0 };
        let state = Mutex::new(state);
        Arc::new(Self { context, captured: Captured::default(), state, thawed: Notify::new() })
    }

    /// Admits calls from now on. A change of the owner closes the databases.
    pub(crate) fn serve(self: &Arc<Self>, size_bytes: u64, owner: Option<Owner>) {
        self.context.size_bytes.store(size_bytes, Ordering::Relaxed);
        let mut state = self.state.lock();
        state.is_served = true;
        let tenant_id = |owner: &Option<Owner>| owner.as_ref().map(|(id, _)| id.clone());
        if tenant_id(&state.databases.owner) != tenant_id(&owner) {
            self.reopen(&mut state, owner);
        }
    }

    /// Denies calls from now on, and closes the databases.
    pub(crate) fn stop_serving(self: &Arc<Self>) {
        let mut state = self.state.lock();
        state.is_served = false;
        let owner = state.databases.owner.clone();
        self.reopen(&mut state, owner);
    }

    /// Admits a call, once the store is not frozen.
    pub(crate) async fn enter(self: &Arc<Self>) -> StoreResult<Entry> {
        loop {
            let thawed = self.thawed.notified();
            match self.try_enter() {
                Some(entry) => return entry,
                None => thawed.await,
            }
        }
    }

    /// Returns `None` while the store is frozen.
    pub(crate) fn try_enter(self: &Arc<Self>) -> Option<StoreResult<Entry>> {
        let state = self.state.lock();
        if state.freezes > 0 {
            return None;
        }
        let entry = || Entry {
            store: self.clone(),
            databases: state.databases.clone(),
            _token: state.databases.entries.token(),
        };
        Some(state.is_served.then(entry).ok_or(StoreError::AccessDenied))
    }

    /// The key-value data, if it is open in this process and may be read.
    pub(crate) fn readable_key_value(&self) -> Option<Arc<KeyValue>> {
        let state = self.state.lock();
        state.databases.key_value.get().filter(|_| state.is_served && state.freezes == 0).cloned()
    }

    /// The runtime of the tenant that owns the store.
    pub(crate) fn tenant(&self) -> Option<TenantRuntime> {
        self.state.lock().databases.owner.as_ref()?.1.clone().ok()
    }

    /// Holds back new calls, gives running calls and open transactions `grace` to end, and closes
    /// the databases. Nothing changes the files from then on.
    pub(crate) async fn freeze(self: &Arc<Self>, grace: Duration) -> Frozen {
        let (frozen, databases) = self.hold_calls();
        // Whatever is still running afterwards is interrupted.
        let _ = tokio::time::timeout(grace, databases.entries.wait()).await;
        self.close_and_wait(&databases).await;
        frozen
    }

    /// Like [`Self::freeze`] without a grace period. It also ends and refuses all followers.
    pub(crate) async fn close(self: &Arc<Self>) -> Frozen {
        let (mut frozen, databases) = self.hold_calls();
        self.captured.refuse_followers();
        frozen.is_closed = true;
        self.close_and_wait(&databases).await;
        frozen
    }

    fn hold_calls(self: &Arc<Self>) -> (Frozen, Arc<Databases>) {
        let mut state = self.state.lock();
        state.freezes += 1;
        state.databases.entries.close();
        (Frozen { store: self.clone(), is_closed: false }, state.databases.clone())
    }

    async fn close_and_wait(self: &Arc<Self>, databases: &Databases) {
        self.close_connections(databases);
        let Some((_, Ok(tenant))) = &databases.owner else {
            return self.context.users.wait().await;
        };
        // A checkpoint may wait for the process, and a call may be about to start a new one.
        tenant.stop(&self.context.directory).await;
        self.context.users.wait().await;
        tenant.stop(&self.context.directory).await;
    }

    fn reopen(self: &Arc<Self>, state: &mut State, owner: Option<Owner>) {
        self.close_connections(&state.databases);
        state.databases = Databases::new(owner);
    }

    fn close_connections(self: &Arc<Self>, databases: &Databases) {
        let connections = databases.connections.cancel();
        if connections.is_empty() {
            return;
        }
        // While the store exists, its next user finds these connections among its `users`.
        let store = self.clone();
        drop(blocking(move || {
            connections.iter().for_each(|connection| drop(connection.close()));
            drop(store);
            Ok(())
        }));
    }
}

impl Databases {
    fn new(owner: Option<Owner>) -> Arc<Self> {
        Arc::new(Self {
            owner,
            connections: Connections::new(),
            key_value: OnceCell::new(),
            sql: OnceCell::new(),
            entries: TaskTracker::new(),
        })
    }
}

impl Entry {
    pub(crate) async fn key_value(&self) -> StoreResult<&Arc<KeyValue>> {
        let open = || self.open(StoreFile::KeyValue, KeyValue::open);
        self.databases.key_value.get_or_try_init(open).await
    }

    pub(crate) async fn sql(&self) -> StoreResult<&Arc<Sql>> {
        self.databases.sql.get_or_try_init(|| self.open(StoreFile::Sql, Sql::open)).await
    }

    async fn open<T: Send + 'static>(
        &self,
        file: StoreFile,
        open: fn(Arc<Database>) -> StoreResult<T>,
    ) -> StoreResult<T> {
        let store = self.store.context.clone();
        let connections = self.databases.connections.clone();
        blocking(move || {
            let path = existing(&store.directory, file.name())?;
            let descriptors = Descriptors::default();
            open(Arc::new(Database { file, path, store, connections, descriptors }))
        })
        .await
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        if self.is_closed {
            self.store.captured.accept_followers();
        }
        let mut state = self.store.state.lock();
        state.freezes -= 1;
        if state.freezes == 0 {
            let owner = state.databases.owner.clone();
            self.store.reopen(&mut state, owner);
            self.store.thawed.notify_waiters();
        }
    }
}
