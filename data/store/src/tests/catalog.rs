//! A node's store directories on a real disk, across restarts.

use std::fs;
use std::path::{Path, PathBuf};

use skep_api::{
    HostedStore, NodeStoreGrant, Result, StorageGrant, StoreIdentity, StoreRecord, TenantStorage,
    Tombstone,
};
use skep_data_core::IdentityFile;
use skep_storage::{DiskReserve, Space};

use super::*;
use crate::home::catalog::Catalog;
use crate::home::directory::Root;
use crate::host::Volumes;
use crate::store::sql::Session;

/// A node without volumes or quotas.
struct NoVolumes;

impl Volumes for NoVolumes {
    fn quota(&self, tenant: &TenantStorage, _: Vec<PathBuf>) -> Result<Arc<Space>> {
        panic!("tenant {} has no quota", tenant.id)
    }

    fn quota_with_copies(
        &self,
        tenant: &TenantStorage,
        copies: Vec<PathBuf>,
    ) -> Result<Arc<Space>> {
        self.quota(tenant, copies)
    }

    fn named(&self) -> Vec<String> {
        Vec::new()
    }

    fn data_space(&self, name: &str) -> Result<Arc<Space>> {
        panic!("there is no volume {name}")
    }

    fn restore(&self, name: &str, _: &StorageGrant, _: &mut dyn std::io::Read) -> Result<()> {
        self.data_space(name).map(drop)
    }
}

fn start(root: &Path, node: Id<Node>) -> (Arc<Catalog>, Arc<Home>) {
    let reserve = DiskReserve::Bytes(Bytes(0));
    let home = Home::new(root.join("stores"), reserve, None);
    let volumes: Arc<dyn Volumes> = Arc::new(NoVolumes);
    (Catalog::open(node, &home, &volumes), home)
}

fn identity(name: &str, tenant: &str) -> StoreIdentity {
    StoreIdentity::new(name.to_owned(), "swarm".to_owned(), tenant.to_owned())
}

fn hosting() -> Arc<StoreTable> {
    let mut table = StoreTable::default();
    let hosted = HostedStore { size_bytes: 1 << 20, clients: [NODE].into(), tenant: None };
    table.hosted.insert(STORE, hosted);
    table.identities.insert(STORE, identity("shop/default", ""));
    Arc::new(table)
}

/// Grants a per-node store, and returns its ID once it exists.
async fn per_node(
    (catalog, home): &(Arc<Catalog>, Arc<Home>),
    identity: StoreIdentity,
) -> StoreResult<Id<StoreRecord>> {
    let grant = NodeStoreGrant { identity, size_bytes: 1 << 20, ..Default::default() };
    let mut table = StoreTable::default();
    table.per_node.insert(Id::from_u128(9), [("default".to_owned(), grant.clone())].into());
    catalog.assign(Arc::new(table));
    catalog.create_per_node(grant).await?;
    Ok(home.table.borrow().locations[&Id::from_u128(9)]["default"].record.id)
}

async fn increment(home: &Arc<Home>, id: Id<StoreRecord>) -> StoreResult<i64> {
    let request = Request::Increment(pb::StoreIncrement { key: "n".to_owned(), delta: 1 });
    Ok(home.call_unless_moving(id, &mut Session::default(), request).await?.number)
}

#[tokio::test]
async fn a_directory_learns_its_name_and_a_fence_outlasts_a_restart() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join(format!("stores/{STORE}"));
    fs::create_dir_all(&directory).unwrap();
    archive::create(&directory).unwrap();
    let (catalog, home) = start(root.path(), NODE);
    let mut changed = catalog.changed.subscribe();
    catalog.assign(hosting());
    changed.changed().await.unwrap();
    assert_eq!(increment(&home, STORE).await, Ok(1));

    let successor =
        StoreRecord { id: Id::from_u128(3), home: skep_api::StoreHome::Node(Id::from_u128(4)) };
    let sending = catalog.begin_sending(STORE).unwrap();
    sending.fence(successor).await.unwrap();
    assert_eq!(catalog.report().await.unwrap().unwrap().stores[0].fence, None);
    assert_eq!(
        fs::read_to_string(directory.join("store.json")).unwrap(),
        r#"{"name":"shop/default","swarm":"swarm","fence":{"id":"0000000000000000000000003","home":"0000000000000000000000004"}}"#
    );
    drop(home.close(STORE).await);

    let (catalog, home) = start(root.path(), NODE);
    catalog.assign(hosting());
    assert!(catalog.report().await.unwrap().unwrap().stores[0].fence.is_some());
    assert!(catalog.begin_sending(STORE).is_err());
    catalog.resume(Id::from_u128(5)).await.unwrap();
    assert_eq!(increment(&home, STORE).await, Err(StoreError::Moving));
    catalog.resume(successor.id).await.unwrap();
    assert_eq!(increment(&home, STORE).await, Ok(2));

    catalog.delete(STORE).await.unwrap();
    assert!(!directory.exists());
    assert_eq!(increment(&home, STORE).await, Err(StoreError::Moving));
}

#[tokio::test]
async fn a_per_node_store_survives_a_rejoin_and_goes_to_no_other_owner() {
    let root = tempfile::tempdir().unwrap();
    let node = start(root.path(), NODE);
    let first = per_node(&node, identity(&format!("shop/default@{NODE}"), "")).await.unwrap();
    assert_eq!(increment(&node.1, first).await, Ok(1));
    let key = node.0.report().await.unwrap().unwrap().disk_key;
    drop(node.1.close(first).await);

    let rejoined = Id::from_u128(3);
    let name = format!("shop/default@{rejoined}");
    let node = start(root.path(), rejoined);
    let second = per_node(&node, identity(&name, "")).await.unwrap();
    assert_eq!(increment(&node.1, second).await, Ok(2));
    let report = node.0.report().await.unwrap().unwrap();
    assert_eq!((key.len(), &report.disk_key[32..]), (32, &key[..]));
    let stored = fs::read(root.path().join("stores.key")).unwrap();
    assert_eq!(stored, [&3_u128.to_be_bytes()[..], &report.disk_key].concat());
    assert_eq!(report.stores[0].earlier_ids, [first.to_string()]);
    assert_ne!(second, first);

    let tenants = per_node(&node, identity(&name, "ann")).await.unwrap();
    assert_ne!(tenants, second);
    let mut changed = node.0.changed.subscribe();
    let tombstone = Tombstone { tenant: "ann".to_owned(), ..Default::default() };
    node.0.purge(&tombstone);
    changed.changed().await.unwrap();
    assert_eq!(Root(root.path().join("stores")).list().unwrap(), [second]);

    let twin = node.1.directory(STORE);
    fs::create_dir(&twin).unwrap();
    fs::copy(node.1.directory(second).join("store.json"), twin.join("store.json")).unwrap();
    let error = per_node(&node, identity(&name, "")).await.unwrap_err().to_string();
    assert!(error.contains(&second.to_string()) && error.contains(&STORE.to_string()), "{error}");
}

#[test]
fn a_tenants_process_cannot_change_what_its_directory_says() {
    let directory = tempfile::tempdir().unwrap();
    let root = Root(directory.path().to_owned());
    fs::create_dir(root.directory(STORE)).unwrap();
    let file = IdentityFile { identity: identity("ann/default", "ann"), ..Default::default() };
    root.write(STORE, &file).unwrap();
    let inner = root.directory(STORE).join("store.json");
    let stored = r#"{"name":"ann/default","swarm":"swarm","tenant":"ann"}"#;
    assert_eq!(fs::read_to_string(&inner).unwrap(), stored);
    fs::write(inner, r#"{"name":"bank/default","swarm":"swarm"}"#).unwrap();
    assert_eq!(root.read(STORE), file);
    assert!(root.describe(STORE, &file).incomplete);
}

#[tokio::test]
async fn a_start_deletes_the_files_of_an_interrupted_job() {
    let root = tempfile::tempdir().unwrap();
    let partial = root.path().join("stores/scratch/partial");
    fs::create_dir_all(&partial).unwrap();
    let _node = start(root.path(), NODE);
    assert!(!partial.exists());
}
