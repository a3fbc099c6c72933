//! Sessions that share SQLite's connections, and reads on the caller's thread.

use futures_util::FutureExt;

use super::*;
use crate::sqlite::database;

const COUNTERS: &str = "SELECT last_insert_rowid(), changes(), total_changes()";

/// The outcome of a statement, unless it needs a store thread.
async fn inline(home: &Home, text: &str) -> Option<String> {
    let entry = home.store(STORE).enter().await.unwrap();
    let _turns = entry.sql().await.unwrap().take_all_turns().await;
    // Enough to outlast the skips after reads that were preempted.
    (0..500).find_map(|_| tokio::task::unconstrained(Local::new(home).sql(text)).now_or_never())
}

#[tokio::test]
async fn a_session_finds_nothing_of_the_one_before_it() {
    let (home, _root) = home();
    assert_eq!(Local::new(&home).sql("CREATE TABLE t (a CHECK (a > 0))").await, "[]");
    let temporary = "SELECT count(*) FROM sqlite_temp_schema";
    let flag = |name: &str| format!("SELECT * FROM pragma_{name}");
    for (earlier, query) in [
        ("CREATE TEMP TABLE x (a)", temporary),
        ("CREATE TABLE IF NOT EXISTS temp.x (a)", temporary),
        ("CREATE TEMP VIEW x AS SELECT 1", temporary),
        ("CREATE TEMP TRIGGER x AFTER INSERT ON t BEGIN SELECT 1; END", temporary),
        ("CREATE TRIGGER temp.x AFTER INSERT ON t BEGIN SELECT 1; END", temporary),
        ("CREATE VIRTUAL TABLE temp.x USING fts5(a)", temporary),
        ("PRAGMA temp.user_version = 7", "PRAGMA temp.user_version"),
        ("ATTACH '' AS other", "SELECT * FROM other.sqlite_schema"),
        ("PRAGMA case_sensitive_like = ON", "SELECT 'a' LIKE 'A'"),
        ("PRAGMA foreign_keys = OFF", &flag("foreign_keys")),
        ("EXPLAIN PRAGMA query_only = ON", &flag("query_only")),
        ("PRAGMA ignore_check_constraints = ON", &flag("ignore_check_constraints")),
        ("PRAGMA recursive_triggers = ON", &flag("recursive_triggers")),
        ("BEGIN; INSERT INTO t VALUES (1)", "SELECT count(*) FROM t"),
        ("SAVEPOINT s", "RELEASE s"),
        ("INSERT INTO t VALUES (1), (2)", COUNTERS),
    ] {
        let fresh = Local::new(&home).sql(query).await;
        let mut session = Local::new(&home);
        session.sql(earlier).await;
        assert_eq!(Local::new(&home).sql(query).await, fresh, "beside {earlier}");
        assert_ne!(session.sql(query).await, fresh, "{earlier}");
        drop(session);
        assert_eq!(Local::new(&home).sql(query).await, fresh, "after {earlier}");
    }
}

#[tokio::test]
async fn counters_equal_those_of_a_private_connection() {
    let (home, root) = home();
    let path = root.path().join("private.db");
    fs::write(&path, "").unwrap();
    let private = database::connect(&path).unwrap();
    let mut session = Local::new(&home);
    let schema = "CREATE TABLE t (a UNIQUE); CREATE TABLE log (n); CREATE TABLE other (a);
                  CREATE TABLE u (a); CREATE TRIGGER x AFTER INSERT ON u BEGIN
                    UPDATE t SET a = a WHERE a = new.a; INSERT INTO log VALUES (changes());
                  END";
    let disturbances = ["INSERT INTO other VALUES (1)", "DELETE FROM other WHERE 0"];
    let steps = [
        schema,
        "INSERT INTO t VALUES (1), (2), (3)",
        "INSERT INTO log VALUES (changes() * 100 + last_insert_rowid())",
        "CREATE TABLE IF NOT EXISTS t (a)",
        "INSERT INTO u VALUES (9)",
        "INSERT INTO u VALUES (9)",
        "INSERT INTO u VALUES (1)",
        "UPDATE t SET a = 0 WHERE 0",
        "INSERT OR FAIL INTO t VALUES (4), (5), (1)",
        "INSERT INTO t VALUES (6), (1)",
        "DELETE FROM t WHERE a > 3; CREATE TABLE v (a)",
        "DROP TABLE v; WITH n AS (SELECT 0) DELETE FROM t WHERE a IN n",
    ];
    let query = format!("{COUNTERS}, (SELECT group_concat(n) FROM log)");
    for (step, disturbance) in steps.into_iter().zip(disturbances.into_iter().cycle()) {
        let outcome = session.sql(step).await;
        assert_eq!(outcome == "[]", private.execute_batch(step).is_ok(), "{step}: {outcome}");
        assert_eq!(Local::new(&home).sql(disturbance).await, "[]");
        let expected = private.query_row(&query, [], |row| {
            let values = (0..4).map(|index| row.get::<_, rusqlite::types::Value>(index).unwrap());
            let values = values.filter(|value| *value != rusqlite::types::Value::Null);
            Ok(format!("{:?}", Vec::from_iter(values)))
        });
        assert_eq!(session.sql(&query).await, expected.unwrap(), "{step}");
    }
}

#[tokio::test]
async fn a_reused_connection_follows_changes_of_the_schema() {
    let (home, _root) = home();
    let mut migration = Local::new(&home);
    assert_eq!(migration.sql("PRAGMA foreign_keys = OFF; CREATE TABLE t (a)").await, "[]");
    let mut session = Local::new(&home);
    assert_eq!(session.sql("INSERT INTO t VALUES (1)").await, "[]");
    assert_eq!(session.sql("SELECT * FROM t").await, "[Integer(1)]");
    assert_eq!(migration.sql("ALTER TABLE t ADD b DEFAULT 2").await, "[]");
    assert_eq!(session.sql("INSERT INTO t VALUES (3, 4)").await, "[]");
    assert_eq!(migration.sql("ALTER TABLE t DROP a").await, "[]");
    assert_eq!(session.sql("SELECT * FROM t").await, "[Integer(2), Integer(4)]");
}

#[tokio::test]
async fn full_text_search_leaves_its_connection_reusable() {
    let (home, _root) = home();
    assert_eq!(Local::new(&home).sql("CREATE VIRTUAL TABLE f USING fts5(a)").await, "[]");
    for (text, expected, is_reusable) in [
        ("INSERT INTO f VALUES ('red fox')", "[]", true),
        ("SELECT rowid FROM f WHERE f MATCH 'fox' ORDER BY rank", "[Integer(1)]", true),
        ("SELECT count(data_version) FROM main.pragma_data_version", "[Integer(1)]", false),
        ("PRAGMA main.data_version; SELECT 1", "[Integer(1)]", false),
    ] {
        let mut session = Local::new(&home);
        assert_eq!(session.sql(text).await, expected, "{text}");
        assert_eq!(session.1.holds_nothing(), is_reusable, "{text}");
    }
}

#[tokio::test]
async fn only_a_short_prepared_read_runs_on_the_callers_thread() {
    let (home, _root) = home();
    let setup = "CREATE TABLE t (a); INSERT INTO t VALUES ('short'), (hex(zeroblob(9000)))";
    assert_eq!(Local::new(&home).sql(setup).await, "[]");
    for (query, is_short) in [
        ("SELECT a FROM t WHERE rowid = 1", true),
        ("SELECT length(a || '') FROM t WHERE rowid = 2", false),
        ("SELECT a LIKE '%o%' FROM t WHERE rowid = 1", false),
        ("SELECT length(trim(hex(zeroblob(200)), hex(zeroblob(200))))", false),
        ("WITH n AS (SELECT 1) DELETE FROM t WHERE 0", false),
        (&format!("{ENDLESS} SELECT count(*) FROM (SELECT 1 FROM n LIMIT 300000)"), false),
    ] {
        assert_eq!(inline(&home, query).await, None, "{query}");
        let expected = Local::new(&home).sql(query).await;
        assert!(expected.starts_with('['), "{query}: {expected}");
        assert_eq!(inline(&home, query).await, is_short.then(|| expected.clone()), "{query}");
        assert_eq!(Local::new(&home).sql(query).await, expected, "{query}");
    }
    drop(home.freeze(STORE, Duration::ZERO).await);
    assert_eq!(inline(&home, "SELECT a FROM t WHERE rowid = 1").await, None);
}
