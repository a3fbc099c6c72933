//! The order of saving snapshots and purging the log.

use super::*;
use crate::storage::log_id_to_pb;

fn meta(index: u64) -> pb::SnapshotMeta {
    pb::SnapshotMeta { last_log_id: Some(log_id_to_pb(&log_id(index))), ..Default::default() }
}

#[tokio::test]
async fn the_log_is_kept_if_the_leaders_snapshot_is_never_saved() {
    let dir = tempfile::tempdir().expect("a directory");
    let db = create(dir.path());
    let mut log = LogStore::open(db.clone()).expect("a log").purging_after_snapshot();
    log.blocking_append(history()).await.expect("appended");
    let (purged, ()) = tokio::join!(log.purge(log_id(100)), async { drop(machine(&db)) });
    assert!(purged.is_err());
    assert_eq!(db.entries(..).expect("read").len(), history().len());
    assert!(!db.has_gap().expect("read"));
}

#[tokio::test]
async fn the_leaders_snapshot_replaces_the_log_and_no_older_one_replaces_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let db = create(dir.path());
    let mut log = LogStore::open(db.clone()).expect("a log");
    log.blocking_append(history()).await.expect("appended");
    db.install_snapshot(&meta(100), b"new").expect("installed");
    db.save_snapshot(&meta(5), b"old").expect("ignored");
    assert_eq!(db.snapshot().expect("read").expect("a snapshot").1.as_slice(), b"new");
    assert_eq!(log.get_log_state().await.expect("read").last_log_id, Some(log_id(100)));
    assert!(!db.has_gap().expect("read"));
    log.purge(log_id(200)).await.expect("purged as the first release did");
    assert!(db.has_gap().expect("read"));
}
