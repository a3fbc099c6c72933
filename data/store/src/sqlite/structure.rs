//! Finds damage in a database file, whatever SQL has filled it.
//!
//! SQLite's `quick_check` also judges values: it evaluates generated columns, compares values with
//! their columns' types and constraints, and compares full-text indexes with their content. Accepted
//! SQL can fail each of these in a file that works. So after a complaint, the check is repeated with
//! a schema that describes only the file's trees. It then still covers every page, the free list,
//! the header of every row, the order of keys and the length of each index.

use std::collections::BTreeMap;

use rusqlite::config::DbConfig;
use rusqlite::{Connection, Result, Row};
use skep_storage::StoreResult;

use super::confine::Confinement;
use super::database::sqlite;
use crate::call::failed;

/// The value of `hidden` in `PRAGMA table_xinfo` for a generated column that is not stored.
const VIRTUAL_COLUMN: i64 = 2;

/// A row of the schema.
struct Definition {
    name: String,
    sql: String,
}

/// Fails if the file is damaged. Its content stays as it is. Blocks.
pub(crate) fn check(connection: &Connection, confinement: &Confinement) -> StoreResult<()> {
    // A guest may store rows that break its own constraints.
    connection.execute_batch("PRAGMA ignore_check_constraints = ON").map_err(sqlite)?;
    if quick_check(connection).is_ok() {
        return Ok(());
    }
    let reload =
        || confinement.as_host(|| connection.execute_batch("PRAGMA writable_schema = RESET"));
    let transaction = connection.unchecked_transaction().map_err(sqlite)?;
    let replaced = replace_schema(connection).and_then(|()| reload());
    let checked = replaced.map_err(sqlite).and_then(|()| quick_check(connection));
    checked.and(transaction.rollback().and_then(|()| reload()).map_err(sqlite))
}

fn quick_check(connection: &Connection) -> StoreResult<()> {
    let check = connection.query_row("PRAGMA quick_check(1)", [], |row| row.get::<_, String>(0));
    match check.map_err(sqlite)? {
        check if check == "ok" => Ok(()),
        damage => Err(failed(damage)),
    }
}

/// Leaves only tables and indexes in the schema, without types, constraints or expressions.
fn replace_schema(connection: &Connection) -> Result<()> {
    let trees = "SELECT rowid, name, type = 'table' FROM sqlite_schema WHERE rootpage > 0";
    let mut trees = connection.prepare(trees)?;
    let trees = trees.query_map([], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)))?;
    let trees: Vec<(i64, String, bool)> = trees.collect::<Result<_>>()?;
    let mut definitions = BTreeMap::new();
    // SQLite reads its own tables by their columns' names.
    for (_, table, _) in trees.iter().filter(|it| it.2 && !it.1.starts_with("sqlite_")) {
        definitions.extend(bare_definitions(connection, table)?);
    }
    let unprotect = |is_on: bool| {
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, !is_on)?;
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_WRITABLE_SCHEMA, is_on)
    };
    let written = unprotect(true).and_then(|_| {
        connection.execute("DELETE FROM sqlite_schema WHERE rootpage = 0", [])?;
        let update = "UPDATE sqlite_schema SET name = ?, sql = ? WHERE rowid = ?";
        let mut update = connection.prepare(update)?;
        let mut changed = trees.iter().filter_map(|it| Some((definitions.get(&it.1)?, it.0)));
        changed.try_for_each(|(bare, row)| update.execute((&bare.name, &bare.sql, row)).map(drop))
    });
    unprotect(false).and(written)
}

/// The statements that declare the trees of `table` and of its indexes, by name.
fn bare_definitions(connection: &Connection, table: &str) -> Result<Vec<(String, Definition)>> {
    let hidden = pragma(connection, "table_xinfo", table, |row| row.get::<_, i64>("hidden"))?;
    let mut width = hidden.into_iter().filter(|kind| *kind != VIRTUAL_COLUMN).count();
    // Only a table without row IDs is also an index. Its rows begin with the key.
    let order = key_order(connection, table)?;
    let mut end = ")".to_owned();
    if !order.is_empty() {
        width = pragma(connection, "index_xinfo", table, |_| Ok(()))?.len();
        let key = order.iter().enumerate().map(|(column, order)| format!("c{column} {order}"));
        end = format!(", PRIMARY KEY ({})) WITHOUT ROWID", Vec::from_iter(key).join(", "));
    }
    let columns = Vec::from_iter((0..width).map(|column| format!("c{column}"))).join(", ");
    let sql = format!("CREATE TABLE {} ({columns}{end}", quoted(table));
    let mut definitions = vec![(table.to_owned(), Definition { name: table.to_owned(), sql })];
    let index = |row: &Row<'_>| Ok((row.get("name")?, row.get("partial")?));
    for (name, is_partial) in pragma::<(String, bool)>(connection, "index_list", table, index)? {
        let key = key_order(connection, &name)?.into_iter().map(|order| format!("c0 {order}"));
        let (key, condition) =
            (Vec::from_iter(key).join(", "), if is_partial { "WHERE c0" } else { "" });
        // The table's key may now have the name of another automatic index.
        let new = name.replacen("sqlite_autoindex", "sqlite_index", 1);
        let sql = format!("CREATE INDEX {} ON {} ({key}) {condition}", quoted(&new), quoted(table));
        definitions.push((name, Definition { name: new, sql }));
    }
    Ok(definitions)
}

/// The collation and direction of each column of an index's key.
fn key_order(connection: &Connection, index: &str) -> Result<Vec<String>> {
    let columns = pragma(connection, "index_xinfo", index, |row| {
        let direction = if row.get("desc")? { "DESC" } else { "ASC" };
        let collation = quoted(&row.get::<_, String>("coll")?);
        Ok(row.get::<_, bool>("key")?.then(|| format!("COLLATE {collation} {direction}")))
    })?;
    Ok(columns.into_iter().flatten().collect())
}

/// The rows of a pragma. A guest's table can hide a function such as `pragma_table_list`.
pub(crate) fn pragma<T>(
    connection: &Connection,
    name: &str,
    argument: &str,
    read: impl Fn(&Row<'_>) -> Result<T>,
) -> Result<Vec<T>> {
    let mut rows = Vec::new();
    connection.pragma(None, name, argument, |row| read(row).map(|row| rows.push(row)))?;
    Ok(rows)
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
