//! A guest's connection whose session is replaced.

use prost::Message;

use super::remote::{Options, RemoteSession};
use super::sql::{STATE_LOST, SessionState};
use super::*;

const SCHEMA: &str = "CREATE TABLE t (a INTEGER PRIMARY KEY)";
/// Ends a call just before which a [`released`] node reopens its store.
const REOPEN: &str = "-- reopen";
const FOREIGN_KEYS: &str = "PRAGMA foreign_keys";

/// A session on a node of this release.
fn current(home: &Arc<Home>) -> RemoteSession {
    RemoteSession::new(Box::new(Client::new(home, NODE).0))
}

/// A session on a node that knows only the released messages.
fn released(home: &Arc<Home>) -> RemoteSession {
    let (mut client, (near, mut far)) = (Client::new(home, NODE), tokio::io::duplex(1 << 16));
    let (home, mut in_transaction) = (home.clone(), false);
    tokio::spawn(async move {
        while let Ok(pb::StoreRequest { request }) = remote::read(&mut far).await {
            if matches!(&request, Some(Request::Sql(sql)) if sql.text.ends_with(REOPEN)) {
                client = Client::new(&home, NODE);
            }
            let outcome = match request {
                Some(request) => client.call(request).await,
                None => Err(failed("the home node needs an upgrade")),
            };
            let outcome = outcome.map_err(|error| match error {
                StoreError::Moving => failed(error),
                error => error,
            });
            in_transaction = outcome.as_ref().map_or(in_transaction, |it| it.in_transaction);
            let response = Response { in_transaction, ..remote::to_wire(outcome) };
            remote::write(&mut far, response).await.unwrap();
        }
    });
    RemoteSession::new(Box::new(near))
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
async fn a_released_home_runs_no_call_that_needs_an_earlier_sessions_state() {
    let (home, _root) = home();
    assert_eq!(Local::new(&home).sql(SCHEMA).await, "[]");
    let (insert, row_id) = ("REPLACE INTO t VALUES (7)", "SELECT last_insert_rowid()");
    for (earlier, calls) in [
        ("pragma main.'foreign_keys'(0)", &[("SELECT 1", STATE_LOST); 2][..]),
        ("SELECT 1; CREATE TEMPORARY VIEW v AS SELECT 1", &[("SELECT 1", STATE_LOST)]),
        ("CREATE TABLE [temp].x (a)", &[("SELECT 1", STATE_LOST)]),
        ("PRAGMA foreign_keys = ON; CREATE TABLE IF NOT EXISTS u (temp)", &[(insert, "[]")]),
        (insert, &[("SELECT 1", "[Integer(1)]"), ("SELECT changes()", STATE_LOST)]),
        (insert, &[(row_id, STATE_LOST), (insert, "[]"), (row_id, "[Integer(7)]")]),
        (insert, &[("PRAGMA foreign_keys = 0", "[]"), (FOREIGN_KEYS, "[Integer(0)]")]),
    ] {
        for mut first in [current(&home), released(&home)] {
            let (mut second, mut state) = (released(&home), SessionState::default());
            assert_eq!(run(&mut first, &mut state, earlier).await, "[]");
            for (text, expected) in calls {
                assert_eq!(
                    run(&mut second, &mut state, text).await,
                    *expected,
                    "{earlier}: {text}"
                );
            }
        }
    }
    let mut state = SessionState::default();
    run(&mut released(&home), &mut state, insert).await;
    assert_eq!(run(&mut current(&home), &mut state, row_id).await, "[Integer(7)]");
}

#[tokio::test]
async fn a_released_home_that_reopens_its_store_runs_no_call_without_its_state() {
    let (home, _root) = home();
    let (mut local, insert) = (Local::new(&home), "REPLACE INTO t VALUES (7)");
    assert_eq!(local.sql(&format!("{SCHEMA}; {insert}")).await, "[]");
    assert_eq!(local.sql("CREATE TABLE w (a PRIMARY KEY) WITHOUT ROWID").await, "[]");
    for (earlier, later) in [
        (&["PRAGMA foreign_keys = OFF"][..], "DELETE FROM t"),
        (&["BEGIN", "CREATE TEMP TABLE t (a)", "COMMIT"], "DELETE FROM t"),
        (&[insert], "INSERT INTO t VALUES (last_insert_rowid())"),
        (&[insert], "REPLACE INTO w VALUES (1); INSERT INTO t VALUES (last_insert_rowid())"),
        (&[insert, "REPLACE INTO w VALUES (1) -- reopen"], "SELECT last_insert_rowid()"),
        (&[insert], "INSERT INTO t VALUES (changes())"),
        (&[insert], "INSERT INTO t VALUES (total_changes())"),
    ] {
        let (mut session, mut state) = (released(&home), SessionState::default());
        for text in earlier {
            assert_eq!(run(&mut session, &mut state, text).await, "[]");
        }
        for text in [format!("{later} {REOPEN}"), later.to_owned()] {
            assert_eq!(run(&mut session, &mut state, &text).await, STATE_LOST, "{text}");
        }
        assert_eq!(local.sql("SELECT a FROM t").await, "[Integer(7)]", "{later}");
    }
}

#[tokio::test]
async fn a_failed_write_on_a_released_home_is_no_loss_of_state() {
    let (home, _root) = home();
    let (mut session, mut state) = (released(&home), SessionState::default());
    let insert = "INSERT INTO t VALUES (7)";
    for (text, expected) in
        [(SCHEMA, "[]"), (insert, "[]"), (insert, "UNIQUE"), ("SELECT changes()", "[Integer(0)]")]
    {
        let outcome = run(&mut session, &mut state, text).await;
        assert!(outcome.contains(expected), "{text}: {outcome}");
    }
}

#[tokio::test]
async fn a_guard_keeps_parameters_and_deferred_foreign_keys() {
    let (home, _root) = home();
    let (mut session, mut state) = (released(&home), SessionState::default());
    for (text, expected) in [
        ("PRAGMA defer_foreign_keys = ON", "[]"),
        ("BEGIN", "[]"),
        ("PRAGMA defer_foreign_keys", "[Integer(1)]"),
        ("COMMIT", "[]"),
    ] {
        assert_eq!(run(&mut session, &mut state, text).await, expected, "{text}");
    }
    let parameters = vec![pb::SqlValue { value: Some(pb::sql_value::Value::Integer(2)) }; 2];
    let sum =
        pb::SqlStatement { text: "SELECT ? + ?".to_owned(), parameters, ..Default::default() };
    let response = session.call(Request::Sql(sum), &mut state).await.unwrap();
    assert_eq!(show(remote::from_wire(response)), "[Integer(4)]");
}

#[tokio::test]
async fn a_released_caller_is_kept_from_going_on_without_its_state() {
    let (home, _root) = home();
    let mut stream = Client::new(&home, NODE).0;
    let child = "INSERT INTO t VALUES (last_insert_rowid() + 1)";
    for (text, expected, in_transaction) in [
        (SCHEMA, "[]", false),
        (child, STATE_LOST, false),
        ("INSERT INTO t SELECT 1 WHERE 0", "[]", false),
        (child, "[]", false),
        ("PRAGMA foreign_keys = OFF", "[]", true),
        ("PRAGMA foreign_keys = ON", "[]", false),
    ] {
        let request = pb::StoreRequest { request: Some(statement(text)) };
        remote::write(&mut stream, request).await.unwrap();
        let response: Response = remote::read(&mut stream).await.unwrap();
        assert_eq!(response.in_transaction, in_transaction, "{text}");
        assert_eq!(show(remote::from_wire(response)), expected, "{text}");
    }
}

#[tokio::test]
async fn the_state_keeps_its_format() {
    let (home, _root) = home();
    let mut client = Client::new(&home, NODE);
    client.sql("PRAGMA foreign_keys = 0; CREATE TEMP TABLE x (a); INSERT INTO x VALUES (0)").await;
    let expected = [0xc0, 0x3e, 1, 0xca, 0x3e, 12, 10, 6, 8, 2, 16, 1, 24, 1, 16, 4, 24, 1];
    assert_eq!(Options::with_state(client.1).encode_to_vec(), expected);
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
async fn a_move_is_recognised_by_its_code_and_by_its_text_only_from_a_released_node() {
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
    for mut session in [open, current(&home), released(&home)] {
        assert_eq!(insert(&mut session).await, Err(StoreError::Moving));
    }
}
