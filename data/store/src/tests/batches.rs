//! Concurrent SQL writes, which share a commit.

use futures_util::FutureExt;
use skep_wal::StoreFile;

use super::*;

const SCHEMA: &str = "CREATE TABLE t (id INTEGER PRIMARY KEY, v); INSERT INTO t VALUES (0, 0);
    CREATE TABLE child (t REFERENCES t DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE typed (n INTEGER) STRICT; CREATE VIRTUAL TABLE words USING fts5(a);
    CREATE TRIGGER x BEFORE INSERT ON t WHEN new.v = 'raise' BEGIN
      SELECT RAISE(ROLLBACK, 'raised');
    END";

/// Queues the statements behind the write lock, each in a session of its own, and then releases it.
/// Returns their outcomes, and what each session then sees as its last row ID.
async fn together(home: &Home, statements: &[String]) -> Vec<(String, String)> {
    let writing = home.store(STORE).context.writing[StoreFile::Sql.index()].clone();
    let writing = writing.lock_owned().await;
    let mut calls = Vec::new();
    for statement in statements {
        let mut call = Box::pin(async move {
            let mut session = Local::new(home);
            (session.sql(statement).await, session.sql("SELECT last_insert_rowid()").await)
        });
        assert!(tokio::task::unconstrained(call.as_mut()).now_or_never().is_none());
        calls.push(call);
    }
    drop(writing);
    join_all(calls).await
}

fn insert(id: usize) -> String {
    format!("INSERT INTO t VALUES ({id}, 'kept') RETURNING id")
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_share_a_commit_even_if_some_violate_constraints() {
    let (home, _root) = home();
    assert_eq!(Local::new(&home).sql(SCHEMA).await, "[]");
    let mut follower = home.follow(STORE).await.unwrap();
    while follower.poll().await.unwrap().is_some() {}
    let before = follower.position();
    // Every second one violates a constraint.
    let statements = Vec::from_iter((2..202).map(|n| insert(n / 2)));
    let outcomes = together(&home, &statements).await;
    for (pair, id) in outcomes.chunks(2).zip(1..) {
        let id = format!("[Integer({id})]");
        assert_eq!(pair.iter().filter(|it| it.0 == id && it.1 == id).count(), 1, "{pair:?}");
        assert_eq!(pair.iter().filter(|it| it.0.contains("UNIQUE")).count(), 1, "{pair:?}");
    }
    while follower.poll().await.unwrap().is_some() {}
    // One, unless the machine stalls.
    let commits = follower.position() - before;
    assert!((1..50).contains(&commits), "{commits}");
}

#[tokio::test]
async fn a_statement_in_a_batch_has_the_outcome_that_it_would_have_alone() {
    let (home, _root) = home();
    assert_eq!(Local::new(&home).sql(SCHEMA).await, "[]");
    let slow = format!("{ENDLESS} SELECT -count(*), 'slow' FROM (SELECT 1 FROM n LIMIT 500000)");
    let cases = [
        ("INSERT INTO t VALUES (-1, 0), (0, 0)", "UNIQUE"),
        ("INSERT OR FAIL INTO t VALUES (-2, 0), (0, 0)", "UNIQUE"),
        ("INSERT OR ROLLBACK INTO t VALUES (-3, 0), (0, 0)", "UNIQUE"),
        ("INSERT INTO t VALUES (-4, 'raise')", "raised"),
        ("INSERT OR IGNORE INTO t VALUES (-5, 0), ('text', 0)", "mismatch"),
        ("INSERT INTO t VALUES (-6, zeroblob(2000000))", "size limit"),
        ("INSERT INTO t VALUES (-7, randomblob(900000000))", "too big"),
        (
            &format!("INSERT INTO t VALUES (-8, max({}))", ["randomblob(7e6)"; 5].join(",")),
            "memory",
        ),
        ("INSERT INTO child VALUES (-9)", "FOREIGN KEY"),
        ("INSERT OR IGNORE INTO typed VALUES (1), ('text')", "cannot store"),
        ("INSERT INTO words (rowid, a) VALUES (1, 'kept')", "[]"),
        ("INSERT INTO words (rowid, a) VALUES (2, 'lost'), (2, 'lost')", "constraint"),
        ("INSERT INTO missing VALUES (1)", "no such table"),
        ("CREATE TABLE IF NOT EXISTS temp.t (id, v)", "[]"),
        (&format!("INSERT INTO t {slow}"), "[]"),
    ];
    let numbered = cases.iter().zip(1..);
    let statements =
        numbered.flat_map(|((text, _), n)| [insert(n), text.to_string(), insert(100 + n)]);
    let outcomes = together(&home, &Vec::from_iter(statements)).await;
    for (((text, expected), n), outcomes) in cases.iter().zip(1..).zip(outcomes.chunks(3)) {
        assert!(outcomes[1].0.contains(expected), "{text}: {outcomes:?}");
        for (outcome, id) in [(&outcomes[0], n), (&outcomes[2], 100 + n)] {
            let id = format!("[Integer({id})]");
            assert_eq!(*outcome, (id.clone(), id), "{text}");
        }
    }
    let rows = "SELECT id FROM t WHERE id < 0 UNION ALL SELECT count(*) FROM t WHERE v = 'kept'
                UNION ALL SELECT count(*) FROM child UNION ALL SELECT count(*) FROM typed
                UNION ALL SELECT rowid FROM words WHERE words MATCH 'kept OR lost'";
    let expected =
        "[Integer(-500000), Integer(-2), Integer(30), Integer(0), Integer(0), Integer(1)]";
    assert_eq!(Local::new(&home).sql(rows).await, expected);
}

#[tokio::test]
async fn a_cancelled_write_interrupts_no_other() {
    let (home, _root) = home();
    assert_eq!(Local::new(&home).sql(SCHEMA).await, "[]");
    let endless = format!("{ENDLESS} INSERT INTO t SELECT NULL, i FROM n WHERE i < 3");
    for round in 0..4 {
        let id = 1000 + 10 * round;
        let statements = Vec::from_iter((id..id + 5).map(insert));
        let mut lost = Local::new(&home);
        // It is cancelled in the queue, in a batch, or when it runs alone.
        let lost =
            tokio::time::timeout(Duration::from_millis(10 * round as u64), lost.sql(&endless));
        let (outcomes, lost) = tokio::join!(together(&home, &statements), lost);
        assert!(lost.is_err());
        assert!(outcomes.iter().all(|(outcome, id)| outcome == id), "{outcomes:?}");
    }
    assert_eq!(Local::new(&home).sql("SELECT count(*) FROM t").await, "[Integer(21)]");
}
