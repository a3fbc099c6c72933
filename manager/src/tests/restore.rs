//! Restoring a backup, and managers that are too old for their swarm.

use prost::Message;
use skep_manager_core::{Change, FEATURE_LEVEL};
use skep_wire::from_status;

use super::*;
use crate::Backup;

/// A backup, and the key that came with it.
async fn backup(world: &World, key: &str) -> (Vec<u8>, String) {
    let request = pb::BackupRequest { key: key.to_owned() };
    let mut pieces = world.control().backup(request).await.expect("begun").into_inner();
    let first = pieces.message().await.expect("sent").expect("a first piece");
    let mut file = Vec::new();
    while let Some(piece) = pieces.message().await.expect("sent") {
        file.extend(piece.data);
    }
    (file, first.key)
}

/// Stops `world`, and restores its backup as if a release of that feature level had written it.
async fn restore_at_level(world: World, level: u32, dir: &Path) -> Manager {
    let (file, key) = backup(&world, "").await;
    world.manager.shutdown().await;
    let mut opened = Backup::open(std::io::Cursor::new(file), &key).await.expect("opens");
    let state = pb::Snapshot::decode(opened.snapshot.as_slice()).expect("a snapshot");
    *opened.snapshot = pb::Snapshot { level, ..state }.encode_to_vec();
    Manager::restore(config(dir), opened, Genesis::default()).await.expect("restored")
}

#[tokio::test]
async fn a_backup_is_a_swarm_again_with_its_authority_and_continues_from_there() {
    let world = World::new().await;
    create(&world, &spec("web", 1)).await;
    let (file, key) = backup(&world, "").await;
    let (again, revealed) = backup(&world, &key).await;
    assert_eq!(revealed, "", "a key that is given is not told");
    let bad = world.control().backup(pb::BackupRequest { key: "x".to_owned() }).await;
    assert_eq!(from_status(&bad.expect_err("refused")).message, "invalid backup key");
    let before = world.manager.view();
    let raft_id = world.manager.raft_id();
    world.manager.shutdown().await;

    let dir = tempfile::tempdir().expect("a directory");
    let open = |file| Backup::open(std::io::Cursor::new(file), &key);
    let opened = open(file).await.expect("opens");
    assert!(open(again).await.is_ok());
    let genesis = Genesis { advertise_addr: "192.0.2.9:2377".to_owned(), ..Genesis::default() };
    let manager = Manager::restore(config(dir.path()), opened, genesis).await.expect("restored");
    let world = World { channel: serve(&manager, node()), manager, dir };
    let after = world.manager.view();
    assert_ne!(world.manager.raft_id(), raft_id, "ids are never used again");
    assert_eq!(after.authority().map(|a| &a.root), before.authority().map(|a| &a.root));
    assert_eq!(after.cluster(), before.cluster());
    assert!(after.version() > before.version());
    let seat = after.node(node()).and_then(|node| node.seat.clone()).expect("a seat");
    assert_eq!((seat.raft_id, seat.addr.as_str()), (world.manager.raft_id(), "192.0.2.9:2377"));
    assert!(after.service_named("web").is_some());

    create(&world, &spec("more", 1)).await;
    let world = world.again().await;
    let view = world.manager.view();
    assert!(view.service_named("web").is_some() && view.service_named("more").is_some());
    world.manager.shutdown().await;
}

#[tokio::test]
async fn the_backup_of_an_earlier_release_makes_new_stores_wait_for_absent_nodes() {
    let world = World::new().await;
    let own = world.manager.view().node(node()).expect("its node").clone();
    let mut absent = Node { id: Id::from_u128(8), seat: None, ..own };
    absent.role = NodeRole::Worker;
    absent.spec.role = NodeRole::Worker;
    absent.description.hostname = "absent".to_owned();
    let joined = Change::Create(skep_manager_core::Object::Node(absent));
    world.manager.group.propose(vec![joined]).await.expect("written");

    let dir = tempfile::tempdir().expect("a directory");
    let manager = restore_at_level(world, 4, dir.path()).await;
    let store = skep_manager_core::StoreName::parse("shop/default").expect("a name");
    let error = store.admit_first_use(&manager.view()).expect_err("a node is absent");
    assert!(error.message.contains("absent"), "{error}");
    manager.shutdown().await;
}

#[tokio::test]
async fn a_manager_refuses_the_data_and_the_peers_of_a_later_feature_level() {
    let (dir, later) = (tempfile::tempdir().expect("a directory"), FEATURE_LEVEL + 1);
    let manager = restore_at_level(World::new().await, later, dir.path()).await;
    let join = pb::JoinRequest { raft_id: 2, addr: "192.0.2.9:2377".into(), level: FEATURE_LEVEL };
    let joining = manager.group.add_member(node(), join).await.expect_err("refused");
    let following = manager.group.member.check_level(later).expect_err("refused");
    manager.shutdown().await;
    let opening = Manager::open(config(dir.path())).await.err().expect("refused");
    for refused in [joining, following, opening] {
        assert_eq!(refused.kind, ErrorKind::FailedPrecondition);
        let needs = format!("feature level {later}, and this version");
        assert!(refused.message.contains(&needs), "{refused}");
    }
}
