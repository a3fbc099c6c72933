//! All stores as one node sees them, wherever their data is.
//!
//! | module | job |
//! |---|---|
//! | `task` | what a sandbox calls: checks its grant and routes each request |
//! | `server` | routes other nodes' streams |
//! | `job`, `runner`, `commands` | the leader's jobs, and users' SQL and key-value commands among them |
//! | `full` | remembers the stores that refuse writes |
//! | `report` | tells the leader about this node's store directories |

pub(crate) mod commands;
mod full;
mod report;
mod runner;
mod server;
mod task;

use std::sync::Arc;

use parking_lot::Mutex;
use skep_api::{BackupPlan, Id, Node, StoreRecord, StoreTable, Tombstone};
use skep_wire::pb::broker_client::BrokerClient;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::Channel;

pub use self::server::StoreServer;
use crate::backup::client::BackupClient;
use crate::backup::{self, Reporter};
use crate::home::Home;
use crate::home::catalog::Catalog;
use crate::host::{Host, Mesh, Volumes};
use crate::replicated::Replicas;

/// A node's access to stores.
pub struct NodeStores {
    node: Id<Node>,
    home: Arc<Home>,
    mesh: Option<Arc<dyn Mesh>>,
    managers: BrokerClient<Channel>,
    catalog: Arc<Catalog>,
    replicas: Arc<Replicas>,
    reports: tokio::sync::Mutex<BrokerClient<Channel>>,
    volumes: Arc<dyn Volumes>,
    backups: BackupClient,
    backup_reporter: Reporter,
    _uploaders: AbortOnDropHandle<Option<()>>,
    full: full::FullStores,
    /// The table that was applied last.
    assigned: Mutex<Option<Arc<StoreTable>>>,
}

impl NodeStores {
    /// Starts the stores. `listen` receives their server before the disk is read. Blocks.
    pub fn start(host: Host, listen: impl FnOnce(StoreServer)) -> Arc<Self> {
        let replicas = Replicas::start(&host);
        let home = Home::new(host.root.join("stores"), host.disk_reserve, host.tenants);
        for home in [&home, &replicas.home] {
            home.conditions.get_or_init(|| host.conditions.clone());
        }
        listen(StoreServer { home: Arc::downgrade(&home), replicas: Arc::downgrade(&replicas) });
        let client = BackupClient::new(&host.managers);
        Arc::new(Self {
            node: host.node,
            mesh: host.mesh,
            catalog: Catalog::open(host.node, &home, &host.volumes),
            reports: BrokerClient::new(host.managers.clone()).into(),
            managers: BrokerClient::new(host.managers),
            volumes: host.volumes,
            _uploaders: backup::start(&home, &replicas, &client),
            backup_reporter: Reporter::new(client.clone()),
            backups: client,
            full: Default::default(),
            assigned: Mutex::default(),
            home,
            replicas,
        })
    }

    /// The node that has these stores.
    pub fn node(&self) -> Id<Node> {
        self.node
    }

    /// Follows the managers' plan for backups. `None` disables them.
    pub fn set_backup_plan(&self, plan: Option<BackupPlan>) {
        self.backup_reporter.update(plan, &self.volumes);
    }

    /// Follows the managers' table of stores.
    pub fn assign(&self, table: Option<&Arc<StoreTable>>) {
        let mut assigned = self.assigned.lock();
        if table != assigned.as_ref() {
            *assigned = table.cloned();
            let table = assigned.clone().unwrap_or_default();
            self.replicas.assign(&table, || self.catalog.assign(table.clone()));
        }
    }

    /// Deletes the files of a removed tenant's stores.
    pub fn purge(&self, tombstone: &Tombstone) {
        self.catalog.purge(tombstone);
        self.replicas.purge(tombstone);
    }

    /// Hands replicated stores over to another node, and closes their copies.
    pub async fn stop(&self) {
        self.replicas.stop().await;
    }

    /// Prepares for leaving the swarm. Fails if the replicated stores would stop without this node.
    pub async fn hand_over(&self) -> skep_api::Result<()> {
        Box::pin(self.replicas.hand_over()).await
    }

    /// The stores that refuse the writes of this node's tasks for lack of space.
    pub fn full(&self) -> Vec<Id<StoreRecord>> {
        let table = self.home.table.borrow().clone();
        self.full.list(|store| {
            let mut used = table.locations.values().flat_map(|stores| stores.values());
            used.any(|it| it.record.id == store).then(|| full::size_limit(&table, store))
        })
    }

    /// The IDs of the stores on this node that a task may open.
    pub fn in_use(&self) -> Vec<String> {
        let table = self.home.table.borrow();
        let used = table.hosted.iter().filter(|(_, hosted)| !hosted.clients.is_empty());
        used.map(|(id, _)| id.to_string()).collect()
    }
}
