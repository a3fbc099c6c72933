//! Exports and imports accept every store that works, and no damaged one.

use super::*;

const NOTES: &str = "CREATE TABLE notes (id INTEGER PRIMARY KEY AUTOINCREMENT, body TEXT UNIQUE);
    INSERT INTO notes (body) VALUES ('{\"tag\": 1}'), ('')";
const NOT_JSON: &str = "ALTER TABLE notes ADD tag TEXT AS (json_extract(body, '$.tag'))";
/// Each kind of tree, some with several pages.
const TREES: &str = r#"
    CREATE TABLE "a ""b" (x TEXT COLLATE NOCASE, v AS (y + 1), y, z UNIQUE, s AS (y) STORED,
        PRIMARY KEY (y DESC, x, y COLLATE RTRIM)) WITHOUT ROWID;
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 200)
        INSERT INTO "a ""b" SELECT char(65 + i % 2 * 32 + i % 7) || i, i % 3, i FROM n;
    CREATE INDEX partial ON "a ""b" (v, lower(x) DESC) WHERE z > 100;
    CREATE VIRTUAL TABLE places USING rtree(id, low, high); INSERT INTO places VALUES (1, 2, 3);
    CREATE VIEW seen AS SELECT * FROM places;
    CREATE TRIGGER note AFTER DELETE ON notes BEGIN DELETE FROM places; END; ANALYZE"#;

async fn export(script: &str) -> Vec<u8> {
    let (home, root) = home();
    let (mut client, file) = (Client::new(&home, NODE), root.path().join("export.db"));
    client.increment("n").await.unwrap();
    assert_eq!(client.sql(&format!("{NOTES}; {script}")).await, "[]", "{script}");
    archive::export(&home.directory(STORE), &file).expect(script);
    fs::read(file).unwrap()
}

fn import(bytes: &[u8]) -> StoreResult<(Arc<Home>, TempDir)> {
    let (home, root) = bare_home();
    fs::write(home.directory(STORE).join(SQL_FILE), bytes).unwrap();
    archive::import(&home.directory(STORE), &Arc::default()).map(|()| (home, root))
}

#[tokio::test]
async fn a_store_that_works_is_exported_and_imported_whatever_sql_it_has_accepted() {
    for script in [
        NOT_JSON,
        "ALTER TABLE notes ADD big TEXT AS (zeroblob(id * 1e9))",
        "CREATE VIRTUAL TABLE words USING fts4(content='notes', body)",
        "CREATE VIRTUAL TABLE words USING fts5(body, content=''); INSERT INTO words VALUES ('a');
         INSERT INTO words (words, rowid, body) VALUES ('delete', 1, 'b')",
        "CREATE TABLE t (a); CREATE VIRTUAL TABLE words USING fts4(content='t'); DROP TABLE t",
        "CREATE TABLE t (a); CREATE VIEW v AS SELECT a FROM t; DROP TABLE t",
        "CREATE TABLE t (a CHECK (a)); PRAGMA ignore_check_constraints = 1; INSERT INTO t VALUES (0)",
        "CREATE TABLE t (a, b NOT NULL AS (nullif(a LIKE 'A', 0))); INSERT INTO t VALUES ('a');
         CREATE TABLE u (a, b NOT NULL AS (nullif(a LIKE 'A', 1))); PRAGMA case_sensitive_like = 1;
         INSERT INTO u VALUES ('a')",
        "CREATE TABLE pragma_table_list (a); CREATE TABLE t (a REFERENCES skep_key_value (none))",
    ] {
        let bytes = export(&format!("{TREES}; {script}")).await;
        let (copy, _root) = import(&bytes).expect(script);
        let mut client = Client::new(&copy, NODE);
        assert_eq!(client.increment("n").await, Ok(2), "{script}");
        // The schema is the guest's again.
        let query = r#"SELECT (SELECT count(body) FROM notes), low, max(v) FROM seen, "a ""b""#;
        assert_eq!(client.sql(query).await, "[Integer(2), Real(2.0), Integer(3)]", "{script}");
    }
}

#[tokio::test]
async fn damage_is_found_behind_values_that_sqlite_objects_to() {
    let bytes = export(&format!("{TREES}; {NOT_JSON}")).await;
    let (copy, _root) = import(&bytes).unwrap();
    let free = Client::new(&copy, NODE).sql("PRAGMA freelist_count").await;
    assert_eq!(free, "[Integer(2)]", "only the keys' pages are free, so the export used all");
    for page in 0..bytes.len() / 4096 {
        let mut damaged = bytes.clone();
        damaged[page * 4096..][..4096].fill(0);
        assert!(import(&damaged).is_err(), "page {page}");
    }
    // The header of the table's row, which now claims a longer value than the row has.
    let row = b"\x03\x00\x21{\"tag\": 1}";
    let mut damaged = bytes.clone();
    damaged[bytes.windows(row.len()).position(|it| it == row).unwrap() + 2] = 0x7f;
    assert!(import(&damaged).is_err());
}
