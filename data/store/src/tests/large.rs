//! Statements that need more than a task's memory, or more than the usual time.

use std::sync::atomic::Ordering;

use skep_sqlite_limits::SqlDisk;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::call::{CALL_TIME_MAX, time_limit};

/// Adds 44 MB, which is more than the smallest memory budget.
const FILL: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 44000) \
                    INSERT INTO t SELECT randomblob(980) FROM n";

#[tokio::test(flavor = "multi_thread")]
async fn large_statements_use_temporary_files_within_the_quota() {
    let (home, _root) = home_of_size(256 << 20);
    let mut client = Client::new(&home, NODE);
    let rewrite = "UPDATE t SET v = randomblob(980)";
    for sql in [
        "CREATE TABLE t (v)",
        FILL,
        "VACUUM",
        "CREATE INDEX i ON t (v); DROP INDEX i",
        &format!("BEGIN; {rewrite}; SAVEPOINT s; {rewrite}; COMMIT"),
        &format!("BEGIN; {rewrite}; ROLLBACK"),
        "VACUUM",
    ] {
        assert_eq!(client.sql(sql).await, "[]", "{sql}");
        assert_eq!(SqlDisk::temporary_bytes(&home.directory(STORE)), 0, "{sql}");
        assert!(file_bytes(&home, "sqlite.db-wal") <= 8 << 20, "{sql}");
    }
    assert!(file_bytes(&home, "sqlite.db") < 50 << 20);

    home.store(STORE).context.quota_bytes.store(4 << 20, Ordering::Relaxed);
    for sql in ["VACUUM", "CREATE INDEX i ON t (v)", rewrite] {
        let outcome = client.sql(sql).await;
        assert!(outcome.contains("disk quota"), "{sql}: {outcome}");
        assert!(file_bytes(&home, "sqlite.db-wal") <= 8 << 20, "{sql}");
    }
    home.store(STORE).context.quota_bytes.store(0, Ordering::Relaxed);
    let sort = "SELECT count(*) FROM (SELECT DISTINCT substr(v, 1, 300) FROM t)";
    assert_eq!(client.sql(sort).await, "[Integer(44000)]");
    assert_eq!(client.sql("DELETE FROM t WHERE rowid % 2 = 0").await, "[]");
    assert_eq!(client.sql("PRAGMA integrity_check").await, r#"[Text("ok")]"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn temporary_files_leave_the_disk_reserve_free_and_do_not_outlast_a_crash() {
    let (other, root) = home();
    let home = Home::new(root.path().to_owned(), DiskReserve::Bytes(Bytes(u64::MAX)), None);
    home.set_table(other.table.borrow().clone());
    let left = home.directory(STORE).join("temporary-7");
    fs::write(&left, "left by a crash").unwrap();
    let sort = format!("{ENDLESS} SELECT zeroblob(99999) || i FROM n ORDER BY 1");
    let outcome = Client::new(&home, NODE).sql(&sort).await;
    assert!(outcome.contains("disk reserve") || outcome.contains("memory limit"), "{outcome}");
    assert!(!left.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_write_to_a_large_database_extends_the_time_limit_of_a_caller_that_accepts_it() {
    let (home, _root) = home_of_size(256 << 20);
    let mut client = Client::new(&home, NODE);
    assert_eq!(client.sql(&format!("CREATE TABLE t (v); {FILL}")).await, "[]");
    let text = format!("{ENDLESS} INSERT INTO t SELECT i FROM n WHERE i < 0");
    let request = Request::Sql(pb::SqlStatement { text, ..Default::default() });

    // A released caller would take an extension for a broken response.
    let mut released = Client::new(&home, NODE);
    remote::write(
        &mut released.0,
        pb::StoreRequest { request: Some(request.clone()), ..Default::default() },
    )
    .await
    .unwrap();
    assert!(tokio::time::timeout(Duration::from_secs(2), released.0.read_u8()).await.is_err());
    released.0.shutdown().await.unwrap();

    let extended = tokio::sync::Notify::new();
    tokio::select! {
        outcome = time_limit::limit(client.call(request), CALL_TIME_MAX, || extended.notify_one()) => {
            panic!("{outcome:?}");
        }
        () = extended.notified() => {}
    }
}
