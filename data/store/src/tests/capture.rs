//! Following, freezing and closing a store that is in use.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use async_trait::async_trait;
use futures_util::FutureExt;
use skep_wal::{Segment, StoreFile, Writer};

use super::*;
use crate::backup::snapshot::Snapshot;
use crate::capture::{CheckpointGate, Follower};

const FILL: &str = "INSERT INTO t VALUES (randomblob(300000))";

/// A second home, with a copy of the store.
struct Mirror {
    writer: Writer,
    home: Arc<Home>,
    _root: TempDir,
}

#[derive(Default)]
struct Gate {
    is_open: AtomicBool,
    asked: AtomicUsize,
    completed: AtomicUsize,
}

impl Mirror {
    fn new() -> Self {
        let (home, root) = bare_home();
        Self { writer: Writer::new(home.directory(STORE)), home, _root: root }
    }

    async fn drain(&mut self, follower: &mut Follower) {
        while let Some(segment) = follower.poll().await.unwrap() {
            self.writer.apply(&segment).unwrap();
        }
        assert!(self.writer.is_consistent());
    }
}

#[async_trait]
impl CheckpointGate for Gate {
    async fn before(&self, _: StoreFile, _: u64) -> bool {
        self.asked.fetch_add(1, Ordering::SeqCst);
        self.is_open.load(Ordering::SeqCst)
    }

    async fn after(&self, _: StoreFile) {
        self.completed.fetch_add(1, Ordering::SeqCst);
    }
}

async fn eventually(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_reads_nothing_delays_no_checkpoint_and_then_catches_up() {
    let (home, _root) = home_of_size(64 << 20);
    let mut client = Client::new(&home, NODE);
    assert_eq!(client.sql("CREATE TABLE t (v)").await, "[]");
    let mut follower = home.follow(STORE).await.unwrap();
    let mut mirror = Mirror::new();
    mirror.writer.apply(&follower.next().await.unwrap()).unwrap();
    let counters = join_all((0..4).map(async |_| {
        let mut client = Client::new(&home, NODE);
        for _ in 0..20 {
            client.increment("n").await.unwrap();
            assert_eq!(client.sql(FILL).await, "[]");
        }
    }));
    counters.await;
    eventually(|| file_bytes(&home, "sqlite.db") > 16 << 20).await;
    eventually(|| file_bytes(&home, "sqlite.db-wal") <= 8 << 20).await;
    mirror.drain(&mut follower).await;

    assert_eq!(client.sql("DELETE FROM t WHERE rowid > 2; VACUUM").await, "[]");
    eventually(|| file_bytes(&home, "sqlite.db") < 1 << 20).await;
    mirror.writer.apply(&follower.next().await.unwrap()).unwrap();
    mirror.drain(&mut follower).await;
    let mut copy = Client::new(&mirror.home, NODE);
    assert_eq!(copy.increment("n").await, Ok(81));
    assert_eq!(copy.sql("PRAGMA integrity_check").await, r#"[Text("ok")]"#);
    let query = "SELECT hex(substr(v, 299990)) FROM t";
    assert_eq!(copy.sql(query).await, client.sql(query).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_resumes_after_the_store_was_closed_and_measured() {
    let (home, _root) = home();
    let mut follower = home.follow(STORE).await.unwrap();
    let mut mirror = Mirror::new();
    let mut client = Client::new(&home, NODE);
    client.increment("n").await.unwrap();
    mirror.drain(&mut follower).await;
    let mark = follower.mark().unwrap();
    client.increment("n").await.unwrap();

    let closed = home.close(STORE).await;
    assert!(follower.poll().await.is_err());
    assert!(home.follow(STORE).await.is_err());
    archive::measure(&home.directory(STORE)).unwrap();
    drop(closed);
    mirror.drain(&mut home.resume(STORE, mark).await.unwrap().unwrap()).await;
    assert_eq!(Client::new(&mirror.home, NODE).increment("n").await, Ok(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn freezing_lets_a_transaction_end_or_interrupts_it_and_holds_new_calls() {
    let (home, _root) = home();
    let mut client = Client::new(&home, NODE);
    let mut idle = Client::new(&home, NODE);
    assert_eq!(idle.sql("CREATE TABLE t AS SELECT 0 AS n").await, "[]");
    assert_eq!(client.sql("BEGIN; UPDATE t SET n = 1").await, "[]");
    let mut freezing = Box::pin(home.freeze(STORE, Duration::from_secs(60)));
    assert!(freezing.as_mut().now_or_never().is_none());
    assert_eq!(client.sql("COMMIT").await, "[]");
    drop(freezing.await);
    assert_eq!(idle.sql("SELECT n FROM t").await, "[Integer(1)]");

    assert_eq!(client.sql("BEGIN; UPDATE t SET n = 2").await, "[]");
    drop(home.freeze(STORE, Duration::from_millis(10)).await);
    assert_eq!(client.sql("COMMIT").await, sql::INTERRUPTED);
    assert_eq!(client.sql("ROLLBACK").await, "[]");
    assert_eq!(client.sql("SELECT n FROM t").await, "[Integer(1)]");

    let get = || Request::Get(pb::StoreKeys { keys: vec!["n".to_owned()] });
    idle.call(get()).await.unwrap();
    assert_eq!(home.try_get(STORE, "n"), Some(Ok(None)));
    let frozen = home.freeze(STORE, Duration::ZERO).await;
    assert_eq!(home.try_get(STORE, "n"), None);
    let mut session = sql::Session::default();
    let mut held = Box::pin(home.call(STORE, &mut session, get()));
    assert!(held.as_mut().now_or_never().is_none());
    home.set_table(StoreTable::default());
    drop(frozen);
    assert_eq!(held.await, Err(StoreError::AccessDenied));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_working_copy_is_checkpointed_only_through_its_gate() {
    let (durable, root) = home_of_size(64 << 20);
    let home = Home::disposable(root.path().to_owned(), durable.reserve, None);
    home.set_table(durable.table.borrow().clone());
    let _mounted = home.pin(STORE);
    let empty = file_bytes(&home, "sqlite.db");
    let gate = Arc::new(Gate::default());
    let mut tail = home.tail(STORE, gate.clone()).await.unwrap();
    assert!(tail.poll().await.unwrap().is_none());
    let mut client = Client::new(&home, NODE);
    assert_eq!(client.sql("CREATE TABLE t AS SELECT randomblob(5000000)").await, "[]");
    while !tail.next().await.unwrap().is_commit() {}
    assert_eq!(tail.position(), 1);
    eventually(|| gate.asked.load(Ordering::SeqCst) > 0).await;
    drop(home.freeze(STORE, Duration::ZERO).await);
    assert_eq!(file_bytes(&home, "sqlite.db"), empty);

    gate.is_open.store(true, Ordering::SeqCst);
    assert_eq!(client.sql("INSERT INTO t VALUES (1)").await, "[]");
    eventually(|| gate.completed.load(Ordering::SeqCst) > 0).await;
    assert!(file_bytes(&home, "sqlite.db") > 5_000_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_can_include_the_writes_during_its_upload_and_still_ends() {
    for catches_up in [false, true] {
        let (home, _root) = home_of_size(64 << 20);
        let mut client = Client::new(&home, NODE);
        assert_eq!(client.sql(&format!("CREATE TABLE t (v); {FILL}; {FILL}")).await, "[]");
        let mut follower = home.follow(STORE).await.unwrap();
        let mut snapshot = match catches_up {
            true => Snapshot::as_of_end(&mut follower),
            false => Snapshot::as_of_start(&mut follower),
        };
        let mut mirror = Mirror::new();
        let mut count = 0;
        while !mirror.writer.is_consistent() {
            count = client.increment("n").await.unwrap();
            let uploaded = snapshot.next().await.unwrap().into_bytes();
            mirror.writer.apply(&Segment::from_bytes(uploaded).unwrap()).unwrap();
        }
        assert!(count > 3);
        let mut copy = Client::new(&mirror.home, NODE);
        // The last round was read one segment ahead.
        let restored = if catches_up { count - 1 } else { 1 };
        assert_eq!(copy.increment("n").await, Ok(restored + 1));
        assert_eq!(copy.sql("PRAGMA integrity_check").await, r#"[Text("ok")]"#);
    }
}
