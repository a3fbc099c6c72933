//! Key-value and SQLite stores.
//!
//! | module | job |
//! |---|---|
//! | `task` | what a sandbox calls: checks its grant and routes each request |
//! | `remote` | requests over the mesh, on both sides |
//! | `home` | the stores whose data is on this node, and the nodes that may use them |
//! | `store`, `connections` | admits calls to one store, holds them back, and closes its connections |
//! | `capture`, `checkpoints` | streams a store's pages while it is in use |
//! | `conditions` | names a faulty disk in the errors that it causes |
//! | `backup` | uploads each store's changes |
//! | `time_limit` | the time limit of a call |
//! | `key_value`, `sql` | the two databases of a store |
//! | `tenant` | a tenant's stores, which run in a confined process |
//! | `confine` | what a guest's SQL may do |
//! | `database` | SQLite files and the threads that wait for them |
//! | `descriptors` | a database's share of the node's file descriptors |
//! | `jobs`, `archive` | create, import and delete, at the leader's request; the export format |
//! | `commands`, `script` | users' SQL and key-value commands; the statements of a script |
//! | `transfer` | a store's pages on their way to an export or to another node |
//! | `directory`, `inventory`, `catalog` | which store each directory holds, and which are served |
//! | `replicated` | the stores that a Raft group keeps on several nodes |
//! | `report` | tells the leader about those directories |
//!
//! Only a job or the first use of a per-node store creates a store's files, and only the leader or
//! a tenant's removal deletes them. A store whose files are missing is an error, and one that
//! managers no longer list is closed but kept. A node whose tasks open no store has no file, thread
//! or connection for them.

mod archive;
mod backup;
mod capture;
mod catalog;
#[cfg(test)]
mod catalog_tests;
mod checkpoints;
mod commands;
mod conditions;
mod confine;
mod connections;
mod database;
mod descriptors;
mod directory;
mod home;
mod inventory;
mod jobs;
mod key_value;
mod quota;
mod read_cache;
mod remote;
mod replicated;
mod report;
mod script;
mod sql;
mod store;
mod task;
mod tenant;
#[cfg(test)]
mod tests;
mod time_limit;
mod transfer;

use std::fmt::Display;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{Bytes, Id, Node, StoreSpec, StoreTable, Tombstone};
use skep_runtime::{StoreError, StoreResult, Tenants};
use skep_wire::pb;
use skep_wire::pb::store_broker_client::StoreBrokerClient;
use skep_wire::pb::store_reports_client::StoreReportsClient;
use skep_worker_core::WantedSet;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::Channel;

pub use self::archive::{check_store_export, pack_store};
use self::catalog::Catalog;
pub use self::directory::stores_on_disk;
pub(crate) use self::home::Home;
pub(crate) use self::jobs::JobStreams;
pub(crate) use self::replicated::Replicas;
pub use self::replicated::holds_replicated_stores;
pub(crate) use self::tenant::serve as serve_confined;
use self::time_limit::in_time;
use crate::WorkerConfig;
use crate::backup::{BackupClient, Reporter};
use crate::mesh::Links;

const KEY_BYTES_MAX: usize = StoreSpec::KEY_BYTES_MAX;
const VALUE_BYTES_MAX: usize = StoreSpec::VALUE_BYTES_MAX;
const MESSAGE_BYTES_MAX: usize = StoreSpec::MESSAGE_BYTES_MAX;
const BATCH_KEYS_MAX: usize = StoreSpec::BATCH_KEYS_MAX;
const PAGE_KEYS_MAX: usize = StoreSpec::PAGE_KEYS_MAX;
const CALL_TIME_MAX: Duration = StoreSpec::CALL_TIME_MAX;

const _: () = assert!(PAGE_KEYS_MAX * KEY_BYTES_MAX < MESSAGE_BYTES_MAX);

type Request = pb::store_request::Request;
type Response = pb::StoreResponse;

/// A node's access to stores.
pub(crate) struct NodeStores {
    node: Id<Node>,
    home: Arc<Home>,
    links: Option<Links>,
    managers: StoreBrokerClient<Channel>,
    catalog: Arc<Catalog>,
    replicas: Arc<Replicas>,
    reports: tokio::sync::Mutex<StoreReportsClient<Channel>>,
    volumes: crate::Volumes,
    backup: BackupClient,
    backup_reporter: Reporter,
    uploaders: OnceLock<AbortOnDropHandle<Option<()>>>,
    /// The table that was applied last.
    assigned: Mutex<Option<Arc<StoreTable>>>,
}

impl NodeStores {
    pub(crate) fn new(
        config: &WorkerConfig,
        links: Option<&Links>,
        managers: &Channel,
        volumes: &crate::Volumes,
        tenants: Option<Tenants>,
    ) -> Arc<Self> {
        let replicas = Replicas::start(config, (links, managers), volumes, tenants.clone());
        let home = Home::new(config.root.join("stores"), config.disk_reserve, tenants);
        if let Some(links) = links {
            links.serve_stores(&home);
        }
        let backup = BackupClient::new(managers);
        let backup_reporter = Reporter::new(backup.clone());
        let catalog = Catalog::open(config.node_id, &home, volumes);
        let reports = StoreReportsClient::new(managers.clone()).into();
        let (links, managers) = (links.cloned(), StoreBrokerClient::new(managers.clone()));
        let stores = Arc::new(Self {
            node: config.node_id,
            home,
            links,
            managers,
            catalog,
            replicas,
            reports,
            volumes: volumes.clone(),
            backup,
            backup_reporter,
            uploaders: OnceLock::new(),
            assigned: Mutex::default(),
        });
        stores.uploaders.get_or_init(|| self::backup::start(&stores));
        stores
    }

    /// Follows the node's assignments.
    pub(crate) fn update(&self, wanted: &WantedSet, volumes: &crate::Volumes) {
        if let Ok(extension) = wanted.node_extension() {
            self.backup_reporter.update(extension.backup, volumes);
        }
        let mut assigned = self.assigned.lock();
        if wanted.stores() != assigned.as_ref() {
            *assigned = wanted.stores().cloned();
            let table = assigned.clone().unwrap_or_default();
            self.replicas.assign(&table, || self.catalog.assign(table.clone()));
        }
    }

    /// Deletes the files of a removed tenant's stores.
    pub(crate) fn purge(&self, tombstone: &Tombstone) {
        self.catalog.purge(tombstone);
        self.replicas.purge(tombstone);
    }

    /// Hands replicated stores over to another node, and closes their copies.
    pub(crate) async fn stop(&self) {
        self.replicas.stop().await;
    }

    /// The IDs of the stores on this node that a task may open.
    pub(crate) fn in_use(&self) -> Vec<String> {
        let table = self.home.table.borrow();
        let used = table.hosted.iter().filter(|(_, hosted)| !hosted.clients.is_empty());
        used.map(|(id, _)| id.to_string()).collect()
    }
}

/// Refuses a request that exceeds a limit.
fn check_limits(request: &Request) -> StoreResult<()> {
    let key = |key: &String| check_size("key", key.len(), KEY_BYTES_MAX);
    let value = |value: &Vec<u8>| check_size("value", value.len(), VALUE_BYTES_MAX);
    let batch = |len: usize| match len {
        ..=BATCH_KEYS_MAX => Ok(()),
        _ => Err(failed(format!("a batch has at most {BATCH_KEYS_MAX} keys, got {len}"))),
    };
    match request {
        Request::Get(get) => batch(get.keys.len()).and(get.keys.iter().try_for_each(key)),
        Request::Put(pb::StoreEntries { entries }) => batch(entries.len())
            .and(entries.iter().try_for_each(|entry| key(&entry.key)))
            .and(entries.iter().flat_map(|entry| &entry.value).try_for_each(value)),
        Request::Exists(name) => key(name),
        Request::Increment(increment) => key(&increment.key),
        Request::Swap(swap) => key(&swap.key).and(value(&swap.value)),
        Request::Sql(sql) => check_size("statement", sql.text.len(), confine::SQL_BYTES_MAX),
        Request::List(_) => Ok(()),
    }?;
    check_size("request", request.encoded_len(), MESSAGE_BYTES_MAX)
}

fn check_size(what: &str, len: usize, max: usize) -> StoreResult<()> {
    match len <= max {
        true => Ok(()),
        false => Err(failed(format!("the {what} exceeds the limit of {}", Bytes(max as u64)))),
    }
}

fn number(number: impl Into<i64>) -> Response {
    Response { number: number.into(), ..Response::default() }
}

fn blob(value: Option<Vec<u8>>) -> pb::SqlValue {
    pb::SqlValue { value: value.map(pb::sql_value::Value::Blob) }
}

fn failed(why: impl Display) -> StoreError {
    StoreError::Other(why.to_string())
}
