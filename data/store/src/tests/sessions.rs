//! A guest's connection whose session is replaced.

use prost::Message;

use super::remote::RemoteSession;
use super::sql::{STATE_LOST, SessionState};
use super::*;

const SCHEMA: &str = "CREATE TABLE t (a INTEGER PRIMARY KEY)";
const FOREIGN_KEYS: &str = "PRAGMA foreign_keys";

fn current(home: &Arc<Home>) -> RemoteSession {
    RemoteSession::new(Box::new(Client::new(home, NODE).0))
}

async fn run(session: &mut RemoteSession, state: &mut SessionState, text: &str) -> String {
    show(remote::from_wire(session.call(statement(text), state).await.unwrap()))
}

#[tokio::test]
async fn a_new_session_restores_a_connections_state_or_fails_every_call() {
    let (home, _root) = home();
    assert_eq!(Local::new(&home).sql(SCHEMA).await, "[]");
    let (off, on) = ("[Integer(0)]", "[Integer(1)]");
    let counters = "SELECT last_insert_rowid() = 8 AND changes() = 2 AND total_changes() = 3";
    for (earlier, query, expected) in [
        ("REPLACE INTO t VALUES (1); REPLACE INTO t VALUES (7), (8)", counters, on),
        ("PRAGMA foreign_keys = OFF", FOREIGN_KEYS, off),
        ("PRAGMA foreign_keys = OFF; nonsense; PRAGMA foreign_keys = ON", FOREIGN_KEYS, off),
        ("BEGIN; PRAGMA foreign_keys = OFF; COMMIT", FOREIGN_KEYS, on),
        ("PRAGMA case_sensitive_like = ON", "SELECT 'a' LIKE 'A'", off),
        ("PRAGMA query_only = ON; PRAGMA foreign_keys = OFF", "DELETE FROM t", "readonly"),
        ("PRAGMA recursive_triggers = ON", "PRAGMA recursive_triggers", on),
        (
            "PRAGMA temp.user_version; PRAGMA defer_foreign_keys = 1",
            "PRAGMA defer_foreign_keys",
            on,
        ),
        ("ALTER TABLE t RENAME TO u; ALTER TABLE u RENAME TO t; VACUUM", FOREIGN_KEYS, on),
        ("CREATE TEMP TABLE x (a); DROP TABLE x; ATTACH '' AS y; DETACH y", FOREIGN_KEYS, on),
        ("CREATE TEMP TABLE t (a)", "DELETE FROM t", STATE_LOST),
        ("CREATE TABLE IF NOT EXISTS temp.t (a)", "DELETE FROM t", STATE_LOST),
        ("ATTACH '' AS other", "SELECT 1", STATE_LOST),
        ("PRAGMA main.data_version", "PRAGMA data_version", STATE_LOST),
        ("SELECT * FROM pragma_data_version", "PRAGMA data_version", STATE_LOST),
    ] {
        let (mut local, mut state) = (Local::new(&home), SessionState::default());
        local.sql(earlier).await;
        run(&mut current(&home), &mut state, earlier).await;
        drop(home.freeze(STORE, Duration::ZERO).await);
        for _ in 0..2 {
            let moved = run(&mut current(&home), &mut state, query).await;
            assert!(moved.contains(expected), "{earlier}: {moved}");
            assert_eq!(local.sql(query).await, moved, "{earlier}");
        }
    }
}

#[tokio::test]
async fn rolling_back_an_interrupted_transaction_does_not_forget_the_state() {
    let (home, _root) = home();
    for (before, within, expected) in [
        ("PRAGMA foreign_keys = OFF", "BEGIN", "[Integer(0)]"),
        ("CREATE TEMP TABLE x (a)", "BEGIN; DROP TABLE x", STATE_LOST),
    ] {
        let mut client = Client::new(&home, NODE);
        assert_eq!([client.sql(before).await, client.sql(within).await], ["[]"; 2]);
        drop(home.freeze(STORE, Duration::ZERO).await);
        assert_eq!(client.sql("COMMIT").await, sql::INTERRUPTED);
        assert_eq!(client.sql("ROLLBACK").await, "[]");
        assert_eq!(client.sql(FOREIGN_KEYS).await, expected);
    }
}

#[tokio::test]
async fn the_state_keeps_its_format() {
    let (home, _root) = home();
    let mut client = Client::new(&home, NODE);
    client.sql("PRAGMA foreign_keys = 0; CREATE TEMP TABLE x (a); INSERT INTO x VALUES (0)").await;
    let expected = [0xc0, 0x3e, 1, 0xca, 0x3e, 12, 10, 6, 8, 2, 16, 1, 24, 1, 16, 4, 24, 1];
    let state = Some(client.1.into());
    let request = pb::StoreRequest { accepts_extensions: true, state, ..Default::default() };
    assert_eq!(request.encode_to_vec(), expected);
}

#[tokio::test]
async fn a_write_with_rows_reports_its_commit_and_an_oversized_result() {
    let (home, _root) = home();
    let mut client = Client::new(&home, NODE);
    client
        .sql("CREATE TABLE t (a PRIMARY KEY, b REFERENCES t DEFERRABLE INITIALLY DEFERRED)")
        .await;
    assert!(client.sql("INSERT INTO t VALUES (1, 2) RETURNING a").await.contains("FOREIGN KEY"));
    let large =
        format!("{ENDLESS} INSERT INTO t SELECT i, i FROM n LIMIT 200 RETURNING zeroblob(99999)");
    let error = client.sql(&large).await;
    assert!(error.contains("may have taken effect"), "{error:.200}");
}

#[tokio::test]
async fn a_move_is_recognised_by_its_code_and_not_by_its_text() {
    let (home, _root) = home();
    let text = StoreError::Moving.to_string();
    let trigger = format!("CREATE TRIGGER x INSERT ON t BEGIN SELECT RAISE(ABORT, '{text}'); END");
    assert_eq!(Local::new(&home).sql(&format!("{SCHEMA}; {trigger}")).await, "[]");
    let insert = async |session: &mut RemoteSession| {
        let request = statement("INSERT INTO t VALUES (1)");
        remote::from_wire(session.call(request, &mut SessionState::default()).await.unwrap())
    };
    let mut open = current(&home);
    assert_eq!(insert(&mut open).await, Err(failed(text)));

    let mut table = StoreTable::default();
    table.withheld.insert(STORE);
    home.set_table(table);
    for mut session in [open, current(&home)] {
        assert_eq!(insert(&mut session).await, Err(StoreError::Moving));
    }
}
