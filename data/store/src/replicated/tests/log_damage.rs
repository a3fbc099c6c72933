//! Damage to the write-ahead log of a mounted store.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rusqlite::Connection;
use skep_sqlite_limits::PageSums;
use skep_wal::{Capture, Start, StoreFile, StoreFiles};
use tempfile::TempDir;

use super::STORE;
use super::group::{Client, Swarm};
use crate::sqlite::checkpoints::checkpoint;
use crate::sqlite::database::connect;
use crate::store::archive;

/// The row is not in the last transaction, which each scan reads again.
const WRITE: &str = "CREATE TABLE t (a); INSERT INTO t VALUES ('precious'); CREATE TABLE u (a)";
const READ: &str = "SELECT a FROM t";
/// Flips the row, zeroes the log, cuts it after a frame, or removes it.
const DAMAGES: [fn(&Path); 4] = [
    flip,
    |log| fs::write(log, vec![0; fs::read(log).unwrap().len()]).unwrap(),
    |log| fs::write(log, &fs::read(log).unwrap()[..32 + 2 * 4120]).unwrap(),
    |log| fs::remove_file(log).unwrap(),
];

struct Mounted {
    files: StoreFiles,
    capture: Capture,
    database: PathBuf,
    log: PathBuf,
    _directory: TempDir,
}

fn flip(log: &Path) {
    let offset = fs::read(log).unwrap().windows(8).rposition(|it| it == b"precious");
    super::damage::spoil(log.to_owned(), offset.unwrap() as u64);
}

impl Mounted {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        archive::create(directory.path()).unwrap();
        let database = directory.path().join(StoreFile::Sql.name());
        let log = directory.path().join(StoreFile::Sql.log_name());
        PageSums::create(&database, 4096, &[]).unwrap();
        let files = StoreFiles::new(directory.path());
        let capture = Capture::open(&files).unwrap();
        Self { files, capture, database, log, _directory: directory }
    }

    fn run(&self, sql: &str) -> Option<Connection> {
        connect(&self.database).ok().filter(|connection| connection.execute_batch(sql).is_ok())
    }

    fn scans(&mut self) -> bool {
        self.capture.scan(&self.files, StoreFile::Sql).is_ok()
    }
}

#[test]
fn a_damaged_frame_is_not_taken_for_the_end_of_the_log() {
    for damage in DAMAGES {
        let mut store = Mounted::new();
        store.run(WRITE).unwrap();
        // Closing the last connection forgets as much as the end of a process does.
        store.run(READ).unwrap();
        damage(&store.log);
        assert!(!store.scans());
        assert!(store.run(READ).is_none());
    }
}

#[test]
fn a_frame_that_is_damaged_after_its_scan_is_not_sent_read_or_checkpointed() {
    let uses: [fn(&mut Mounted, &Connection) -> bool; 3] = [
        |store, _| {
            let id = store.capture.follow(&store.files, Start::Empty).unwrap().unwrap();
            (0..3).all(|_| store.capture.read(&store.files, id).is_ok())
        },
        |store, _| store.run(READ).is_some() || store.scans(),
        |store, writer| checkpoint(writer, "PASSIVE").is_ok() || store.scans(),
    ];
    for (works, is_damaged) in uses.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut store = Mounted::new();
        let writer = store.run(WRITE).unwrap();
        assert!(store.scans());
        if is_damaged {
            flip(&store.log);
        }
        assert_eq!(works(&mut store, &writer), !is_damaged);
    }
}

#[test]
fn a_large_transaction_gives_no_damaged_frame_a_new_checksum() {
    let spill = "CREATE TABLE t (a); CREATE TABLE u (a); BEGIN; \
        INSERT INTO u VALUES (zeroblob(1e6)); INSERT INTO t VALUES ('precious'); \
        UPDATE u SET a = randomblob(1e6)";
    for is_damaged in [false, true] {
        let mut store = Mounted::new();
        let writer = store.run(spill).unwrap();
        if is_damaged {
            flip(&store.log);
        }
        assert_eq!(writer.execute_batch("COMMIT").is_err(), is_damaged);
        drop(writer);
        assert_eq!([store.scans(), store.run(READ).is_some()], [!is_damaged; 2]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_damaged_log_loses_no_acknowledged_write() {
    let swarm = Box::pin(Swarm::start()).await;
    let leader = swarm.leader_except(None).await;
    for damage in DAMAGES {
        let lease = leader.lease(STORE).await.unwrap().unwrap();
        assert_eq!(Client::new(&leader).sql(WRITE).await, "");
        drop(leader.home.freeze(STORE, Duration::ZERO).await);
        damage(&leader.home.directory(STORE).join(StoreFile::Sql.log_name()));
        let mut client = Client::new(&leader);
        // It fails, unless a scan has found the damage first.
        client.sql("UPDATE t SET a = a || ''").await;
        assert!(lease.0.end.is_cancelled());
        assert_eq!(client.sql(READ).await, r#"Text("precious")"#);
        assert_eq!(client.sql("DROP TABLE t; DROP TABLE u").await, "");
    }
    Box::pin(swarm.finish()).await;
}
