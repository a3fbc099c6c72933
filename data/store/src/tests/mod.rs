//! A home node with real files, called as another node calls it.

mod archives;
mod batches;
mod capture;
mod catalog;
mod checksums;
mod commands;
mod large;
mod math;
mod reuse;
mod sessions;

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use skep_api::{Bytes, HostedStore, Id, Node, StoreRecord, StoreTable};
use skep_storage::{DiskReserve, StoreError, StoreResult};
use skep_wire::pb;
use tempfile::TempDir;
use tokio::io::DuplexStream;

use crate::call::{Request, Response, failed};
use crate::home::Home;
use crate::sqlite::SQL_FILE;
use crate::store::{archive, remote, sql};

const STORE: Id<StoreRecord> = Id::from_u128(1);
const NODE: Id<Node> = Id::from_u128(2);
const ENDLESS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)";

struct Client(DuplexStream, sql::SessionState);

/// A home whose store of 1 MiB has no files yet.
fn bare_home() -> (Arc<Home>, TempDir) {
    let root = tempfile::tempdir().unwrap();
    let home = Home::new(root.path().to_owned(), DiskReserve::Bytes(Bytes(0)), None);
    let mut table = StoreTable::default();
    table
        .hosted
        .insert(STORE, HostedStore { size_bytes: 1 << 20, clients: [NODE].into(), tenant: None });
    home.set_table(table);
    fs::create_dir(home.directory(STORE)).unwrap();
    (home, root)
}

fn home() -> (Arc<Home>, TempDir) {
    let (home, root) = bare_home();
    archive::create(&home.directory(STORE)).unwrap();
    (home, root)
}

fn home_of_size(size_bytes: u64) -> (Arc<Home>, TempDir) {
    let (home, root) = home();
    let mut table = home.table.borrow().clone();
    table.hosted.values_mut().for_each(|hosted| hosted.size_bytes = size_bytes);
    home.set_table(table);
    (home, root)
}

fn file_bytes(home: &Home, name: &str) -> u64 {
    home.directory(STORE).join(name).metadata().map_or(0, |file| file.len())
}

impl Client {
    fn new(home: &Arc<Home>, node: Id<Node>) -> Self {
        let (home, (near, far)) = (home.clone(), tokio::io::duplex(1 << 16));
        tokio::spawn(async move { home.serve(node, STORE, far).await });
        Self(near, sql::SessionState::default())
    }

    async fn call(&mut self, request: Request) -> StoreResult<Response> {
        let response = remote::exchange(&mut self.0, request, &mut self.1).await.map_err(failed)?;
        remote::from_wire(response)
    }

    async fn put(&mut self, keys: std::ops::Range<u32>, value: Option<&[u8]>) -> StoreResult<()> {
        let entry = |key: u32| pb::StoreEntry { key: key.to_string(), value: value.map(Vec::from) };
        let entries = keys.map(entry).collect();
        self.call(Request::Put(pb::StoreEntries { entries })).await.map(drop)
    }

    async fn increment(&mut self, key: &str) -> StoreResult<i64> {
        let request = pb::StoreIncrement { key: key.to_owned(), delta: 1 };
        Ok(self.call(Request::Increment(request)).await?.number)
    }

    /// The values of the result, or the error.
    async fn sql(&mut self, text: &str) -> String {
        show(self.call(statement(text)).await)
    }
}

/// A session of a task on the home node.
struct Local<'a>(&'a Home, sql::Session);

impl<'a> Local<'a> {
    fn new(home: &'a Home) -> Self {
        Self(home, sql::Session::with_inline_reads())
    }

    /// As [`Client::sql`].
    async fn sql(&mut self, text: &str) -> String {
        show(self.0.call(STORE, &mut self.1, statement(text)).await)
    }
}

fn statement(text: &str) -> Request {
    Request::Sql(pb::SqlStatement { text: text.to_owned(), ..Default::default() })
}

fn show(outcome: StoreResult<Response>) -> String {
    match outcome {
        Ok(rows) => format!("{:?}", Vec::from_iter(rows.values.iter().flat_map(|it| &it.value))),
        Err(error) => error.to_string(),
    }
}

#[tokio::test]
async fn a_failed_write_does_not_affect_the_writes_committed_with_it() {
    let (home, _root) = home();
    Client::new(&home, NODE).put(0..1, Some(b"text")).await.unwrap();
    let calls = ["n", "0"].repeat(10).into_iter();
    let sums = join_all(calls.map(async |key| Client::new(&home, NODE).increment(key).await)).await;
    let mut sums: Vec<_> = sums.into_iter().flatten().collect();
    sums.sort_unstable();
    assert_eq!(sums, Vec::from_iter(1..=10));
}

#[tokio::test]
async fn a_cursor_lists_each_key_once_while_keys_change() {
    let (home, _root) = home();
    let mut client = Client::new(&home, NODE);
    client.put(0..1500, Some(b"")).await.unwrap();
    let first = client.call(Request::List(0)).await.unwrap();
    client.put(0..1500, Some(b"new")).await.unwrap();
    client.put(0..10, None).await.unwrap();
    let last = client.call(Request::List(first.number as u64)).await.unwrap();
    assert_eq!(last.number, 0);
    assert_eq!(
        [first.names, last.names].concat(),
        Vec::from_iter((0..1500).map(|n| n.to_string()))
    );
}

#[tokio::test]
async fn a_full_store_refuses_whole_writes_until_data_is_deleted() {
    let (home, _root) = home();
    let (mut client, value) = (Client::new(&home, NODE), vec![0; 300_000]);
    client.put(0..2, Some(&value)).await.unwrap();
    assert!(matches!(client.put(2..4, Some(&value)).await, Err(StoreError::Full(_))));
    assert_eq!(client.call(Request::Exists("2".into())).await.unwrap().number, 0);
    client.put(0..2, None).await.unwrap();
    client.put(2..4, Some(&value)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_home_node_checks_the_grant_and_never_recreates_missing_files() {
    let (home, _root) = bare_home();
    let denied = Client::new(&home, Id::from_u128(3)).increment("n").await;
    assert_eq!(denied, Err(StoreError::AccessDenied));
    let mut client = Client::new(&home, NODE);
    assert!(client.increment("n").await.unwrap_err().to_string().contains("is missing"));
    assert!(client.sql("SELECT 1").await.contains("is missing"));
    archive::create(&home.directory(STORE)).unwrap();
    assert_eq!(client.increment("n").await, Ok(1));
    home.set_table(StoreTable::default());
    assert!(client.increment("n").await.is_err());
}

#[tokio::test]
async fn sql_stays_within_its_database_and_limits() {
    let (home, root) = home();
    let (mut client, other) = (Client::new(&home, NODE), root.path().join("other.db"));
    let path = other.display();
    let nested = (1..5000).map(|n| format!(", t{n} AS (SELECT * FROM t{})", n - 1));
    let nested = format!("WITH t0 AS (SELECT 1){} SELECT * FROM t4999", String::from_iter(nested));
    for (sql, expected) in [
        (format!("ATTACH '{path}' AS other").as_str(), "not authorized"),
        (&format!("ATTACH '' || '{path}' AS other"), "not authorized"),
        (&format!("VACUUM INTO '{path}'"), "authoriz"),
        (&format!("SELECT load_extension('{path}')"), "not authorized"),
        ("SELECT * FROM pragma_database_list", "authoriz"),
        ("PRAGMA Max_Page_Count = 99999", "not authorized"),
        ("PRAGMA hard_heap_limit = 1", "`PRAGMA hard_heap_limit`"),
        ("PRAGMA writable_schema = ON", "`PRAGMA writable_schema`"),
        ("pragma main.Journal_Mode = DELETE", r#"[Text("wal")]"#),
        ("PRAGMA wal_checkpoint(TRUNCATE)", "[Integer(0), Integer(-1), Integer(-1)]"),
        ("PRAGMA database_list", r#"[Integer(0), Text("main"), Text("")"#),
        ("PRAGMA trusted_schema = OFF; PRAGMA secure_delete", "[Integer(0)]"),
        ("SELECT floor(1.5), pow(2, 3), sqrt(-1) IS NULL", "[Real(1.0), Real(8.0), Integer(1)]"),
        ("CREATE TABLE skep_key_value (a)", "not authorized"),
        ("CREATE TABLE k (a); ALTER TABLE k RENAME TO 'Skep_Key_Value'", "is reserved"),
        ("PRAGMA synchronous = OFF; PRAGMA synchronous", "[Integer(2)]"),
        ("PRAGMA journal_mode = OFF; PRAGMA journal_mode", "wal"),
        ("CREATE TABLE big AS SELECT zeroblob(2000000)", "size limit"),
        ("SELECT randomblob(900000000)", "too big"),
        (&format!("{ENDLESS} SELECT zeroblob(99999) FROM n"), "result exceeds"),
        (&format!("{ENDLESS} SELECT zeroblob(99999) || i FROM n ORDER BY 1"), "temporary files"),
        (&format!("SELECT {}", ["randomblob(8000000)"; 5].join(", ")), "memory limit"),
        (&nested, "nested too deep"),
        ("SELECT trim(hex(zeroblob(99999)), hex(zeroblob(99999)))", "time limit"),
        ("SELECT 1;\0", "NUL"),
        ("SELECT instr('añb', 'b'), replace(121, 1, 'x')", r#"[Integer(3), Text("x2x")]"#),
        ("CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES ('a b'); VACUUM", "[]"),
        ("SELECT count(*) FROM f('b')", "[Integer(1)]"),
        ("CREATE TABLE t (a, b); ALTER TABLE t RENAME TO u; ALTER TABLE u DROP b; ANALYZE", "[]"),
    ] {
        let outcome = client.sql(sql).await;
        assert!(outcome.contains(expected), "{sql:.100}: {outcome}");
    }
    assert!(!other.exists());
}

#[tokio::test]
async fn transactions_are_isolated_and_a_lost_caller_is_interrupted_and_rolled_back() {
    let (home, _root) = home();
    let (mut lost, mut other) = (Client::new(&home, NODE), Client::new(&home, NODE));
    for sql in ["CREATE TABLE t AS SELECT 0 AS n", "BEGIN", "UPDATE t SET n = 100"] {
        assert_eq!(lost.sql(sql).await, "[]");
    }
    let endless = format!("{ENDLESS} SELECT count(*) FROM n");
    tokio::select! {
        biased;
        outcome = lost.sql(&endless) => panic!("{outcome}"),
        outcome = other.sql("SELECT n FROM t") => assert_eq!(outcome, "[Integer(0)]"),
    }
    drop(lost);
    join_all((0..12).map(async |_| {
        let mut client = Client::new(&home, NODE);
        for sql in ["BEGIN IMMEDIATE", "UPDATE t SET n = n + 1", "COMMIT"] {
            assert_eq!(client.sql(sql).await, "[]");
        }
    }))
    .await;
    assert_eq!(other.sql("SELECT n FROM t").await, "[Integer(12)]");
}

#[tokio::test]
async fn an_export_is_imported_whole_and_a_damaged_one_is_refused() {
    let (home, root) = home();
    let (mut client, file) = (Client::new(&home, NODE), root.path().join("export.db"));
    client.increment("n").await.unwrap();
    assert_eq!(client.sql("CREATE TABLE t AS SELECT 7; BEGIN; DELETE FROM t").await, "[]");
    archive::export(&home.directory(STORE), &file).unwrap();
    let import = |bytes: &[u8]| {
        let (home, root) = bare_home();
        fs::write(home.directory(STORE).join(SQL_FILE), bytes).unwrap();
        archive::import(&home.directory(STORE), &Arc::default()).map(|()| (home, root))
    };
    let bytes = fs::read(file).unwrap();
    for damaged in [&b""[..], b"x", b"not a database", &bytes[..4096], &bytes[..bytes.len() - 1]] {
        assert!(import(damaged).is_err(), "{} bytes", damaged.len());
    }
    let (copy, _root) = import(&bytes).unwrap();
    let mut client = Client::new(&copy, NODE);
    assert_eq!(client.increment("n").await, Ok(2));
    assert_eq!(
        client.sql("SELECT name, t.* FROM sqlite_schema, t").await,
        r#"[Text("t"), Integer(7)]"#
    );
}
