//! A plain store whose files change behind its back.

use std::os::unix::fs::FileExt;
use std::path::Path;

use skep_api::Time;
use skep_backup::lineage::{Origin, Point};
use skep_sqlite_limits::PageSums;

use super::*;
use crate::backup::lineage::StoreReceipt;
use crate::capture::Follower;
use crate::sqlite::checksums;
use crate::sqlite::database::connect;

const ROW: &str = "INSERT INTO t VALUES (zeroblob(40000));";
const COUNT: &str = "SELECT count(*) FROM t WHERE v = zeroblob(40000)";
const LOG: &str = "sqlite.db-wal";
const SUMS: &str = "sqlite.db-checksums";

fn point() -> Point {
    Point::new(7, Time::from_nanos(5), 0)
}

fn run(directory: &Path, script: &str) {
    connect(&directory.join(SQL_FILE)).unwrap().execute_batch(script).unwrap();
}

/// A store with a receipt, one row in its file and two in its log.
fn filled() -> (Arc<Home>, TempDir, StoreReceipt) {
    let (home, root) = home();
    let directory = home.directory(STORE);
    checksums::create(&directory, 0);
    run(&directory, &format!("CREATE TABLE t (v); {ROW} PRAGMA wal_checkpoint; {ROW} {ROW}"));
    let receipt = StoreReceipt::new(directory);
    assert_eq!(receipt.read().unwrap(), (Origin::New, 0));
    receipt.record_snapshot(point(), 0).unwrap();
    (home, root, receipt)
}

/// Changes a file as a failing disk does: without a new date.
fn rot(path: &Path, change: impl FnOnce(&fs::File) -> std::io::Result<()>) {
    let file = fs::File::options().write(true).open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    change(&file).and_then(|()| file.set_modified(modified)).unwrap();
}

async fn damage(mut follower: Follower) -> String {
    loop {
        match follower.poll().await {
            Ok(Some(_)) => {}
            Ok(None) => return String::new(),
            Err(_) => return follower.damage().unwrap().to_owned(),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_page_is_neither_served_nor_captured_except_for_an_export() {
    for is_cut in [false, true] {
        let (home, _root, receipt) = filled();
        run(&home.directory(STORE), "PRAGMA wal_checkpoint(TRUNCATE)");
        rot(&home.directory(STORE).join(SQL_FILE), |file| match is_cut {
            true => file.set_len(4 * 4096),
            false => file.write_all_at(&[1], 4 * 4096 + 99),
        });
        assert_eq!(
            damage(home.follow(STORE).await.unwrap()).await,
            "page 5 of sqlite.db is damaged"
        );
        assert_eq!(damage(home.follow(STORE).await.unwrap().unchecked()).await, "");
        assert!(Client::new(&home, NODE).sql(COUNT).await.contains("malformed"));
        assert_eq!(receipt.read().unwrap().0, Origin::After(point()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_is_not_a_database_counts_as_damage() {
    for (bytes, reason) in [(0, "missing"), (10, "not a database")] {
        let (home, _root, _) = filled();
        assert_eq!(home.unreadable(STORE).await, None);
        rot(&home.directory(STORE).join(SQL_FILE), |file| file.set_len(bytes));
        let found = home.unreadable(STORE).await.unwrap();
        assert!(found.contains(reason), "{found}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_date_of_a_partial_checkpoint_does_not_excuse_a_damaged_page() {
    let (home, _root, receipt) = filled();
    let file = fs::File::options().write(true).open(home.directory(STORE).join(SQL_FILE)).unwrap();
    file.write_all_at(&[1], 4 * 4096 + 99).unwrap();
    file.set_modified(std::time::UNIX_EPOCH).unwrap();
    assert!(Client::new(&home, NODE).sql(COUNT).await.contains("malformed"));
    assert_eq!(receipt.read().unwrap(), (Origin::After(point()), 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_lost_commits_serves_the_rest_and_declares_the_loss() {
    type Change = fn(&Path);
    let changes: [(Change, u8); 5] = [
        (
            |log| {
                run(log.parent().unwrap(), "PRAGMA wal_checkpoint");
                rot(log, |file| file.write_all_at(&[1], 70_000));
            },
            3,
        ),
        (|log| rot(log, |file| file.write_all_at(&[1], 70_000)), 2),
        (|log| rot(log, |file| file.set_len(70_000)), 2),
        (|log| rot(log, |file| file.write_all_at(&[0; 32], 0)), 1),
        (|log| fs::remove_file(log).unwrap(), 1),
    ];
    for (change, rows) in changes {
        let (home, _root, receipt) = filled();
        change(&home.directory(STORE).join(LOG));
        assert!(damage(home.follow(STORE).await.unwrap()).await.contains("lost committed writes"));
        assert_eq!(Client::new(&home, NODE).sql(COUNT).await, format!("[Integer({rows})]"));
        assert_eq!(receipt.read().unwrap(), (Origin::Altered, 1));
        assert!(receipt.record_snapshot(point(), 0).is_err());
        receipt.record_snapshot(point(), 1).unwrap();
        assert_eq!(receipt.read().unwrap().0, Origin::After(point()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_is_not_damage_and_another_program_s_change_is_served() {
    // The file is put back after the script, as if its writes had not reached the disk.
    for (synced, script, stale, rows, resets) in [
        ("", ROW, SUMS, 4, 0),
        ("", "PRAGMA wal_checkpoint", SUMS, 3, 0),
        ("", "PRAGMA wal_checkpoint", SQL_FILE, 3, 0),
        ("PRAGMA wal_checkpoint", "PRAGMA wal_checkpoint(TRUNCATE)", SUMS, 3, 0),
        // This is what a program without the checksums leaves.
        ("PRAGMA wal_checkpoint", "DELETE FROM t; PRAGMA wal_checkpoint(TRUNCATE)", SUMS, 0, 1),
    ] {
        let (home, _root, receipt) = filled();
        let directory = home.directory(STORE);
        run(&directory, synced);
        let before = fs::read(directory.join(stale)).unwrap();
        run(&directory, script);
        fs::write(directory.join(stale), before).unwrap();
        let database = fs::File::open(directory.join(SQL_FILE)).unwrap();
        database.set_modified(std::time::UNIX_EPOCH).unwrap();
        let found = Client::new(&home, NODE).sql(COUNT).await;
        assert_eq!(found, format!("[Integer({rows})]"), "{script}");
        assert_eq!(receipt.read().unwrap().1, resets, "{script}");
        assert_eq!(damage(home.follow(STORE).await.unwrap()).await, "", "{script}");
    }
}

#[test]
fn the_checksums_keep_their_format() {
    let root = tempfile::tempdir().unwrap();
    let golden = include_bytes!("../../../../tests/golden/level-8.checksums");
    for name in [SUMS, "key-value.db-checksums"] {
        fs::write(root.path().join(name), golden).unwrap();
    }
    let receipt = StoreReceipt::new(root.path().to_owned());
    assert_eq!(receipt.read().unwrap(), (Origin::After(point()), 2));
    let database = root.path().join(SQL_FILE);
    let sums = PageSums::durable(&database).unwrap().unwrap();
    assert!(!sums.has_lost_commits(&database).unwrap());
    assert_eq!(sums.first_damaged(&[(1, b""), (2, b"")]).unwrap(), Some(2));
}
