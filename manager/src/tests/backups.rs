//! What the leader accepts from a node that lies, and when it calls a requested backup complete.

use skep_api::{StoreRecord, Time};
use skep_backup::{Location, SecretKey, Target};
use skep_manager_core::backup::BackupSettings;
use skep_manager_core::{Change, Object};
use skep_wire::pb::broker_client::BrokerClient;

use super::*;

const SET: &str = "0000000000000000000000001";

/// Uploads a few bytes as `from`, and returns the generation.
async fn upload(
    world: &World,
    from: Id<Node>,
    header: pb::BackupUpload,
) -> std::result::Result<String, Code> {
    let message = pb::BackupUpload { set: SET.into(), data: b"data".to_vec(), ..header };
    let mut leader = BrokerClient::new(serve(&world.manager, from));
    let call = leader.upload_backup(tokio_stream::iter([message])).await;
    let mut responses = call.map_err(|status| status.code())?.into_inner();
    responses.message().await.map_err(|status| status.code())?;
    let stored = responses.message().await.map_err(|status| status.code())?;
    Ok(stored.expect("a second response").generation)
}

/// Creates a set in `root`, and returns the settings that use it.
async fn prepare(root: &tempfile::TempDir) -> (BackupSettings, Target) {
    let mut settings = BackupSettings::default();
    (settings.enabled, settings.set) = (true, SET.into());
    settings.target = root.path().display().to_string();
    settings.recipient = SecretKey::generate().public().to_string();
    let target = Target::open(&Location::parse(&settings.target, "", "").unwrap(), None).unwrap();
    target.create_set(SET).await.unwrap();
    (settings, target)
}

#[tokio::test]
async fn a_request_is_covered_only_by_a_later_snapshot_or_a_confirmed_commit() {
    let (world, root) = (World::new().await, tempfile::tempdir().unwrap());
    let (mut settings, _) = prepare(&root).await;
    let Manager { backups, group, .. } = &world.manager;
    let place = async |id| {
        let record = StoreRecord { id: Id::from_u128(id), home: node().into() };
        group
            .propose(vec![world.manager.view().put_record("a/default", "a", &record)])
            .await
            .unwrap();
        record.id.to_string()
    };
    let mut request = async |date| {
        settings.request(Time::from_secs(date));
        group.propose(vec![settings.admit_put(&world.manager.view()).unwrap()]).await.unwrap();
        settings.requested.as_nanos()
    };
    let covers = |request| backups.confirmed_status().items[1].as_of_ns >= Some(request);
    let store = place(1).await;
    let header = pb::BackupUpload { store: store.clone(), last: true, ..Default::default() };
    // Says that no write is pending, and returns whether the generation is void.
    let report = async |generation: &String, covered: u64| {
        let (store, generation) = (store.clone(), generation.clone());
        let stores = vec![pb::StoreBackupProgress { store, generation, ..Default::default() }];
        let report = Some(pb::BackupReport { stores, ..Default::default() });
        let report = pb::CoverageReport { report, covered_ns: vec![covered], ..Default::default() };
        !backups.report(node(), report).await.unwrap().orders.unwrap().void_generations.is_empty()
    };
    let mut earlier = request(1).await;
    let generation = upload(&world, node(), header).await.unwrap();
    assert!(backups.has_inherited_request());

    // The clock was far behind, far ahead, and behind again.
    for date in [2, 9_000_000_000, 3] {
        let first = request(date).await;
        assert!(!backups.has_inherited_request());
        for unconfirmed in [earlier, first + 1] {
            assert!(!report(&generation, unconfirmed).await && !covers(first));
        }
        assert!(!report(&generation, first).await && covers(first));
        earlier = first;
    }
    place(2).await;
    assert!(!covers(earlier), "the store was moved or replaced");
    world.manager.shutdown().await;
}

#[tokio::test]
async fn a_node_uploads_only_its_own_data() {
    let (world, root) = (World::new().await, tempfile::tempdir().unwrap());
    let (settings, target) = prepare(&root).await;

    let (view, thief) = (world.manager.view(), Id::from_u128(8));
    let mut stolen = Node { id: thief, seat: None, ..view.node(node()).unwrap().clone() };
    (stolen.role, stolen.spec.role) = (NodeRole::Worker, NodeRole::Worker);
    let own = StoreRecord { id: Id::from_u128(1), home: thief.into() };
    let other = StoreRecord { id: Id::from_u128(2), home: node().into() };
    let changes = vec![
        Change::Create(Object::Node(stolen)),
        settings.admit_put(&view).unwrap(),
        view.put_record("own/default", "own", &own),
        view.put_record("other/default", "other", &other),
    ];
    world.manager.group.propose(changes).await.unwrap();

    let object = |store: StoreRecord, generation: &str| pb::BackupUpload {
        store: store.id.to_string(),
        generation: generation.to_owned(),
        sequence: 1,
        last: true,
        ..Default::default()
    };
    let others = upload(&world, node(), object(other, "")).await.unwrap();
    let superseded = upload(&world, thief, object(own, "")).await.unwrap();
    let newest = upload(&world, thief, object(own, "")).await.unwrap();
    assert_eq!(upload(&world, thief, object(own, &newest)).await.as_ref(), Ok(&newest));
    let stored = async || {
        let mut names = target.list(&format!("{SET}/")).await.unwrap();
        names.retain(|name| name.contains("/store/") || name.contains("/logs/"));
        names
    };
    let before = stored().await;
    assert_eq!(before.len(), 4);

    let volume = pb::BackupUpload { volume: "data".into(), last: true, ..Default::default() };
    for (header, code) in [
        (object(other, ""), Code::PermissionDenied),
        (object(other, &others), Code::PermissionDenied),
        (object(own, &others), Code::NotFound),
        (object(own, &superseded), Code::NotFound),
        (object(own, "../snapshots/state"), Code::NotFound),
        (pb::BackupUpload { sequence: 3, ..object(own, &newest) }, Code::NotFound),
        (volume, Code::PermissionDenied),
        (pb::BackupUpload { last: false, ..object(own, "") }, Code::Unavailable),
    ] {
        assert_eq!(upload(&world, thief, header.clone()).await, Err(code), "{header:?}");
    }
    assert_eq!(stored().await, before);

    // A report about another node's store is ignored.
    let progress = |store: StoreRecord, generation: &str| pb::StoreBackupProgress {
        store: store.id.to_string(),
        generation: generation.to_owned(),
        ..Default::default()
    };
    let stores = vec![progress(other, "forged"), progress(own, &superseded)];
    let mut leader = BrokerClient::new(serve(&world.manager, thief));
    let report = Some(pb::BackupReport { stores, ..Default::default() });
    let orders = leader.report_coverage(pb::CoverageReport { report, ..Default::default() }).await;
    assert_eq!(orders.unwrap().into_inner().orders.unwrap().void_generations, [superseded]);
    world.manager.shutdown().await;
}
