//! Captures stores that the real SQLite writes.

mod capture;
mod formats;

use std::fs;
use std::path::Path;

use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags};
use tempfile::TempDir;

use crate::*;

/// The rows of both databases.
type Content = [Vec<(i64, Vec<u8>)>; 2];

/// A store whose checkpoints follow the rules of [`Capture`].
struct Store {
    /// Declared first, so that they close before `files` does.
    connections: [Connection; 2],
    files: StoreFiles,
    capture: Capture,
    directory: TempDir,
}

/// A follower with its copy.
struct Replica {
    id: FollowerId,
    writer: Writer,
    directory: TempDir,
}

fn connect(directory: &Path, file: StoreFile) -> Connection {
    let path = directory.join(file.name());
    let connection =
        Connection::open_with_flags_and_vfs(path, OpenFlags::default(), "unix-excl").unwrap();
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true).unwrap();
    // A small cache makes open transactions write frames, and overwrite them.
    let settings = "PRAGMA wal_autocheckpoint = 0; PRAGMA synchronous = OFF; \
                    PRAGMA cache_size = 10; PRAGMA busy_timeout = 0";
    connection.execute_batch(settings).unwrap();
    connection
}

fn insert(rows: u32, bytes: u32) -> String {
    format!(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows}) \
         INSERT INTO t (v) SELECT randomblob({bytes}) FROM n"
    )
}

fn rows(connection: &Connection) -> Vec<(i64, Vec<u8>)> {
    let mut query = connection.prepare("SELECT id, v FROM t ORDER BY id").unwrap();
    let rows = query.query_map([], |row| Ok((row.get(0)?, row.get(1)?))).unwrap();
    rows.map(Result::unwrap).collect()
}

impl Store {
    fn new(page_size: u32) -> Self {
        let directory = tempfile::tempdir().unwrap();
        for file in StoreFile::ALL {
            let schema = format!(
                "PRAGMA page_size = {page_size}; PRAGMA journal_mode = WAL; \
                 CREATE TABLE t (id INTEGER PRIMARY KEY, v BLOB); CREATE INDEX i ON t (substr(v, 1, 8))"
            );
            let connection = Connection::open(directory.path().join(file.name())).unwrap();
            connection.execute_batch("PRAGMA synchronous = OFF").unwrap();
            connection.execute_batch(&schema).unwrap();
        }
        let files = StoreFiles::new(directory.path());
        let capture = Capture::open(&files).unwrap();
        let connections = StoreFile::ALL.map(|file| connect(directory.path(), file));
        Self { connections, files, capture, directory }
    }

    fn run(&self, file: StoreFile, sql: &str) {
        self.connections[file.index()].execute_batch(sql).unwrap();
    }

    fn scan(&mut self, file: StoreFile) {
        self.capture.scan(&self.files, file).unwrap();
    }

    fn checkpoint(&mut self, file: StoreFile, mode: &str) {
        let connection = &self.connections[file.index()];
        let pragma = |mode: &str, column: usize| {
            let query = format!("PRAGMA wal_checkpoint({mode})");
            connection.query_row(&query, [], |row| row.get::<_, u32>(column)).unwrap()
        };
        self.capture.scan(&self.files, file).unwrap();
        self.capture.confirm(file, pragma("NOOP", 1)).unwrap();
        self.capture.begin_checkpoint(&self.files, file).unwrap();
        self.capture.end_checkpoint(&self.files, file, pragma(mode, 2)).unwrap();
    }

    /// Closes the connections, so that SQLite recovers the logs.
    fn reconnect(&mut self) {
        self.connections = [(); 2].map(|()| Connection::open_in_memory().unwrap());
        self.connections = StoreFile::ALL.map(|file| connect(self.directory.path(), file));
    }

    /// The committed rows of both databases.
    fn content(&self) -> Content {
        StoreFile::ALL.map(|file| rows(&connect(self.directory.path(), file)))
    }

    fn follow(&mut self) -> Replica {
        let id = self.capture.follow(&self.files, Start::Empty).unwrap().unwrap();
        let directory = tempfile::tempdir().unwrap();
        Replica { id, writer: Writer::new(directory.path()), directory }
    }

    /// Transfers one segment, if there is one.
    fn send(&mut self, replica: &mut Replica) -> Option<Segment> {
        let segment = self.capture.read(&self.files, replica.id).unwrap()?;
        let received = Segment::read_from(&mut segment.as_bytes()).unwrap().unwrap();
        replica.writer.apply(&received).unwrap();
        Some(segment)
    }

    /// Transfers everything, and returns the number of pages.
    fn drain(&mut self, replica: &mut Replica) -> usize {
        std::iter::from_fn(|| self.send(replica)).map(|segment| segment.pages().count()).sum()
    }
}

impl Replica {
    /// The rows of both databases, which must be intact.
    fn content(&self) -> Content {
        assert!(self.writer.is_consistent());
        let scratch = tempfile::tempdir().unwrap();
        StoreFile::ALL.map(|file| {
            let path = scratch.path().join(file.name());
            fs::copy(self.directory.path().join(file.name()), &path).unwrap();
            let connection = Connection::open(path).unwrap();
            let check = connection.query_row("PRAGMA integrity_check", [], |row| row.get(0));
            assert_eq!(check, Ok("ok".to_owned()));
            rows(&connection)
        })
    }
}
