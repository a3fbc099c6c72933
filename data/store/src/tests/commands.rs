//! Users' scripts, on a store that no task may use.

use super::*;
use crate::node::commands::{Connection, Output, Route};
use crate::store::sql::Session;

/// The values of all results and the changed rows, or the error.
async fn run(home: &Home, script: &str) -> String {
    let mut output = Output::default();
    let mut connection = Connection::new(STORE, Route::Home(home, Session::default()));
    if let Err(error) = connection.run_script(script, &mut output).await {
        return error.to_string();
    }
    let values = output.results.iter().flat_map(|result| &result.values).flat_map(|it| &it.value);
    format!("{:?} {}", Vec::from_iter(values), output.summary.changed_rows)
}

#[tokio::test]
async fn a_script_is_atomic_unless_it_has_transactions_and_its_error_names_the_line() {
    let (home, _root) = home();
    let mut table = home.table.borrow().clone();
    table.hosted.values_mut().for_each(|hosted| hosted.clients.clear());
    let pin = home.pin(STORE);
    drop(home.pin(STORE));
    home.set_table(table);
    let schema = "CREATE TABLE p(id INTEGER PRIMARY KEY); INSERT INTO p VALUES (1), (2);
                  CREATE TABLE c(p REFERENCES p ON DELETE CASCADE); INSERT INTO c VALUES (1)";
    for (script, expected) in [
        (schema, "[] 3"),
        ("DELETE FROM c;\n\nSELECT x", "line 3: no such column: x; nothing was changed"),
        ("BEGIN; DELETE FROM c", "the script's transaction has no `COMMIT`, so it was rolled back"),
        ("BEGIN; DELETE FROM c; SELECT x; END", "line 1: no such column: x; its transaction was"),
        ("PRAGMA foreign_keys = OFF; DELETE FROM p WHERE id = 1; VACUUM", "[] 1"),
        ("SELECT count(*) FROM c; SELECT id FROM p", "[Integer(1), Integer(2)] 0"),
        ("DELETE FROM c; VACUUM; SELECT x", "line 1: no such column: x; what was committed"),
        ("SELECT count(*) FROM c", "[Integer(0)] 0"),
        (&"SELECT zeroblob(7e6);".repeat(3), "line 1: the script's results exceed the limit"),
        ("CREATE TABLE big AS SELECT zeroblob(2e6)", "the store has reached its size limit"),
        ("ATTACH 'other.db' AS other", "not authorized"),
        (".tables", "commands of the `sqlite3` shell are not SQL"),
        ("-- nothing", "the script has no statement"),
    ] {
        let outcome = run(&home, script).await;
        assert!(outcome.starts_with(expected), "{script}: {outcome}");
    }
    drop(pin);
    assert!(run(&home, "SELECT 1").await.contains("does not serve the store"));
}
