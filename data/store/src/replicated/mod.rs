//! Replicated stores. One Raft group holds them all, and its leader is their home node.
//!
//! | module | job |
//! |---|---|
//! | `client` | a task's calls: finds the leader and waits for a new one |
//! | `server`, `wire` | other nodes' streams, and a call behind its barrier |
//! | `mount` | a store that the leader has open: proposes its pages, and holds responses |
//! | `member` | this node in the group |
//! | `leader`, `status` | the leader's duties, and what managers are told |
//! | `inspect`, `survey` | read and check a member's directory, for an import or a recovery |
//! | `jobs` | moves stores into and out of the group |
//! | `directory` | starts and stops the membership, as the node's table says |
//! | `machine`, `entry`, `snapshot`, `delta` | the state machine |
//! | `copy`, `index`, `checksums`, `patch` | its files |
//! | `set_aside` | old copies that may hold the only intact data |
//! | `purge` | deletes removed tenants' data from directories that do not run |
//! | `verify`, `compare`, `repair` | find damaged pages, and replace them |
//!
//! A non-member has no file, thread, timer or connection for them.

mod checksums;
mod client;
mod compare;
mod copy;
mod delta;
mod directory;
mod entry;
mod index;
mod inspect;
mod jobs;
mod leader;
mod machine;
mod member;
mod mount;
mod patch;
mod purge;
mod repair;
mod server;
mod set_aside;
mod snapshot;
mod status;
mod survey;
#[cfg(test)]
mod tests;
mod verify;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use parking_lot::Mutex;
use skep_api::{
    Id, Node, StoreGroup, StoreGroupTable, StoreRecord, StoreTable, Tombstone, essential_task,
};
use skep_data_core::member::Disk;
use skep_replication::Term;
use skep_storage::StoreResult;
use skep_wire::pb::broker_client::BrokerClient;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::Channel;

pub(crate) use self::client::GroupSession;
use self::client::LeaderCache;
pub use self::directory::holds_replicated_stores;
use self::entry::Description;
pub use self::inspect::complete_store;
use self::member::{Member, not_serving};
pub(crate) use self::server::ServedSession;
use self::wire::Hello;
use crate::call::failed;
use crate::capture::Follower;
use crate::home::Home;
use crate::host::{Host, Mesh, Stream, Volumes};
use crate::sqlite::database::blocking;

type StoreId = Id<StoreRecord>;

/// A node's part in replicated stores, as a client and as a member.
pub(crate) struct Replicas {
    node: Id<Node>,
    root: PathBuf,
    mesh: Option<Arc<dyn Mesh>>,
    managers: BrokerClient<Channel>,
    volumes: Arc<dyn Volumes>,
    /// Serves the mounted stores.
    pub(crate) home: Arc<Home>,
    table: watch::Sender<Option<Arc<StoreGroupTable>>>,
    /// Held while the table is passed on, so that an older one never follows a newer one.
    applying: Mutex<()>,
    /// The replicated stores of the node's tasks.
    used: watch::Sender<BTreeSet<StoreId>>,
    tombstoned: watch::Sender<Tombstoned>,
    /// How many of those tenants the closed directories are rid of. Finding out reads their logs.
    purged_tenants: AtomicUsize,
    leaders: LeaderCache,
    running: watch::Sender<Option<Arc<Member>>>,
    disk: watch::Sender<Disk>,
    /// Held while the member's directory is opened, closed or changed.
    directory_turn: tokio::sync::Mutex<()>,
    /// The group whose leader has tried to reach this node while it ran no member of that group.
    caller: Mutex<Option<Id<StoreGroup>>>,
    called: Notify,
    /// The stores that this node serves, for backups.
    pub(crate) served: watch::Sender<BTreeSet<StoreId>>,
    stopping: CancellationToken,
    tasks: TaskTracker,
}

/// The data of removed tenants.
#[derive(Debug, Clone, Default)]
struct Tombstoned {
    tenants: BTreeSet<String>,
    stores: BTreeSet<StoreId>,
}

impl Replicas {
    pub(crate) fn start(host: &Host) -> Arc<Self> {
        let root = host.root.join("replicas");
        let replicas = Arc::new(Self {
            node: host.node,
            mesh: host.mesh.clone(),
            managers: BrokerClient::new(host.managers.clone()),
            volumes: host.volumes.clone(),
            home: Home::disposable(root.join("serving"), host.disk_reserve, host.tenants.clone()),
            root,
            table: watch::Sender::default(),
            applying: Mutex::default(),
            used: watch::Sender::default(),
            tombstoned: watch::Sender::default(),
            purged_tenants: AtomicUsize::new(0),
            leaders: LeaderCache::default(),
            running: watch::Sender::default(),
            disk: watch::Sender::default(),
            directory_turn: tokio::sync::Mutex::default(),
            caller: Mutex::default(),
            called: Notify::new(),
            served: watch::Sender::default(),
            stopping: CancellationToken::new(),
            tasks: TaskTracker::new(),
        });
        replicas.tasks.spawn(essential_task(replicas.clone().keep_directory()));
        replicas.tasks.spawn(essential_task(replicas.clone().keep_managers_informed()));
        replicas.tasks.close();
        replicas
    }

    /// Follows the node's table. `publish` shows its locations to the node's tasks, each of which
    /// must be known here for as long as they may find it.
    pub(crate) fn assign(&self, table: &StoreTable, publish: impl FnOnce()) {
        let group = table.group.as_deref();
        let has_changed = self.table.send_if_modified(|known| {
            let has_changed = known.as_deref() != group;
            if has_changed {
                *known = group.cloned().map(Arc::new);
            }
            has_changed
        });
        if has_changed {
            self.apply_table();
        }
        let records = table.locations.values().flat_map(BTreeMap::values).map(|it| it.record);
        let used: BTreeSet<_> =
            records.filter(StoreRecord::is_replicated).map(|it| it.id).collect();
        self.used.send_modify(|known| known.extend(&used));
        publish();
        self.used.send_replace(used);
    }

    /// Deletes a removed tenant's stores: through the log if this node is a member, else by itself.
    pub(crate) fn purge(&self, tombstone: &Tombstone) {
        self.tombstoned.send_if_modified(|tombstoned| {
            tombstoned.stores.extend(&tombstone.stores);
            tombstoned.tenants.insert(tombstone.tenant.clone())
        });
    }

    /// Whether this node has a copy of the store.
    pub(crate) fn holds(&self, id: StoreId) -> bool {
        self.member().is_some_and(|member| member.machine.0.get(id).is_some())
    }

    /// Whether the node's table lists the store as one of the group's.
    pub(crate) fn lists(&self, id: StoreId) -> bool {
        self.table.borrow().as_ref().is_some_and(|table| table.stores.hosted.contains_key(&id))
    }

    /// A follower of the store's committed pages, for as long as this node leads.
    pub(crate) async fn follow(&self, id: StoreId) -> StoreResult<Follower> {
        self.member().ok_or_else(not_serving)?.follow(id).await
    }

    /// Follows a store in the group if that lists it, or else in `home`.
    pub(crate) async fn follow_or(&self, home: &Home, id: StoreId) -> StoreResult<Follower> {
        match self.lists(id) {
            true => Box::pin(self.follow(id)).await,
            false => home.follow(id).await,
        }
    }

    /// Fails if this node has a copy of the store, and any page of it is damaged.
    pub(crate) async fn check_intact(&self, id: StoreId) -> StoreResult<()> {
        let member = self.member().filter(|member| member.term().is_some() && self.holds(id));
        let Some(member) = member else { return Ok(()) };
        let is_intact = Box::pin(member.machine.verify(id)).await.map_err(failed)?;
        is_intact.then_some(()).ok_or_else(|| failed(verify::damaged()))
    }

    /// Hands over the leadership and closes the copies.
    pub(crate) async fn stop(&self) {
        self.stopping.cancel();
        self.tasks.wait().await;
    }

    fn member(&self) -> Option<Arc<Member>> {
        self.running.borrow().clone()
    }

    /// The term in which this node leads `group`.
    fn serving_term(&self, group: Id<StoreGroup>) -> Option<Term> {
        self.member().filter(|member| member.owner.group == group)?.term()
    }

    /// Passes the stores' limits and quotas on to the member.
    fn apply_table(&self) {
        let _turn = self.applying.lock();
        let table = self.table.borrow().as_ref().map(|table| table.stores.clone());
        let table = table.unwrap_or_default();
        let member = self.member_directory();
        let mut tenants = BTreeMap::<_, (_, Vec<_>)>::new();
        for (id, tenant) in &table.quotas {
            tenants.entry(&tenant.id).or_insert((tenant, Vec::new())).1.push(*id);
        }
        let mut quotas = BTreeMap::new();
        for (tenant, stores) in tenants.into_values() {
            let copies = stores.iter().map(|id| index::store_directory(&member, *id)).collect();
            match self.volumes.quota_with_copies(tenant, copies) {
                Ok(quota) => quotas.extend(stores.into_iter().map(|id| (id, quota.clone()))),
                Err(error) => tracing::error!(%error, "the disk quota is not applied"),
            }
        }
        *self.home.quotas.lock() = quotas;
        match self.member() {
            Some(member) => member.set_table(table),
            None => self.home.set_table(StoreTable::default()),
        }
    }

    async fn dial(
        &self,
        node: Id<Node>,
        group: Id<StoreGroup>,
        hello: Hello,
    ) -> Option<Box<dyn Stream>> {
        self.mesh.as_ref()?.open_replicas(node, &hello.encode(group)).await
    }
}

impl Tombstoned {
    fn covers(&self, id: StoreId, description: Option<&Description>) -> bool {
        let tenant = description.map(|it| &it.identity.tenant).filter(|id| !id.is_empty());
        self.stores.contains(&id) || tenant.is_some_and(|tenant| self.tenants.contains(tenant))
    }
}

/// Starts `work` on a store thread.
fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> impl Future<Output = io::Result<T>> {
    let started = blocking(move || Ok(work()));
    async { started.await.map_err(io::Error::other)? }
}
