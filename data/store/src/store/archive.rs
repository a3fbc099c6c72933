//! A store as one SQLite file: its database, plus a table with its key-value data.
//!
//! An export is checked as an import would check it. Every function blocks, unless it is `async`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use rusqlite::Connection;
use rusqlite::backup::{Backup, StepResult};
use skep_api::{Bytes, Error, ErrorKind, StoreSpec};
use skep_sqlite_limits::SqlMemory;
use skep_storage::StoreResult;
use skep_wire::pb;

use super::key_value::{SCHEMA, put};
use super::sql::MEMORY_BYTES_MAX;
use crate::call::{KEY_BYTES_MAX, VALUE_BYTES_MAX, check_size, failed};
use crate::sqlite::confine::Confinement;
use crate::sqlite::database::{blocking, connect, sqlite, used_bytes};
use crate::sqlite::{KEY_VALUE_FILE, SQL_FILE, TABLE, existing, structure};

/// The free pages that are not worth rewriting an imported database for.
const FREE_PAGES_MAX: i64 = 64;
/// An archive holds two databases.
pub(crate) const ARCHIVE_BYTES_MAX: u64 = 2 * StoreSpec::SIZE_MAX.0;

/// Turns a private copy of a store's files in `directory` into one file there, and returns its
/// path. The copy is used up.
pub async fn pack_store(directory: PathBuf) -> Result<PathBuf, Error> {
    let pack = blocking(move || {
        let path = existing(&directory, SQL_FILE)?;
        add_keys(&directory, &path)?;
        Ok(path)
    });
    pack.await.map_err(damaged)
}

/// Fails unless an import would accept the export `file`.
pub async fn check_store_export(file: PathBuf) -> Result<(), Error> {
    blocking(move || check_export(&file)).await.map_err(damaged)
}

/// Creates an empty store in `directory`.
pub(crate) fn create(directory: &Path) -> StoreResult<()> {
    let keys = create_file(&directory.join(KEY_VALUE_FILE))?;
    keys.execute_batch(SCHEMA).map_err(sqlite)?;
    journal_mode(&keys, "WAL")?;
    journal_mode(&create_file(&directory.join(SQL_FILE))?, "WAL")
}

pub(crate) fn measure(directory: &Path) -> StoreResult<pb::StoreUsage> {
    let keys = connect(&existing(directory, KEY_VALUE_FILE)?)?;
    let count = keys.query_row("SELECT count(*) FROM skep_key_value", [], |row| row.get(0));
    Ok(pb::StoreUsage {
        keys: count.map_err(sqlite)?,
        key_value_bytes: used_bytes(&keys)?,
        sqlite_bytes: used_bytes(&connect(&existing(directory, SQL_FILE)?)?)?,
    })
}

/// Writes a snapshot of each database of a store to `file`. Guests can keep writing.
pub(crate) fn export(directory: &Path, file: &Path) -> StoreResult<()> {
    let (sql, mut archive) = (connect(&existing(directory, SQL_FILE)?)?, create_file(file)?);
    let copied = Backup::new(&sql, &mut archive).and_then(|backup| backup.step(-1));
    if copied.map_err(sqlite)? != StepResult::Done {
        return Err(failed("the database is locked; try again"));
    }
    // The copy has the source's journal mode, which this connection has not noticed.
    drop(archive);
    add_keys(directory, file)?;
    check_export(file).map_err(|error| failed(damaged(error).message))
}

/// Adds the key-value data of the store in `directory` to the copy of its database at `file`.
fn add_keys(directory: &Path, file: &Path) -> StoreResult<()> {
    let archive = connect(file)?;
    journal_mode(&archive, "DELETE")?;
    // A guest's table may refer to this one.
    archive.execute_batch("PRAGMA foreign_keys = OFF").map_err(sqlite)?;
    archive.execute_batch(SCHEMA).map_err(sqlite)?;
    copy_keys(&connect(&existing(directory, KEY_VALUE_FILE)?)?, &archive)
}

fn check_export(file: &Path) -> StoreResult<()> {
    let cancelled = Arc::default();
    let check = || open_checked(file, &cancelled).map(drop);
    SqlMemory::new(MEMORY_BYTES_MAX as usize).charge(&cancelled, check)
}

/// Opens an archive, confined like a guest, and checks its structure.
fn open_checked(
    path: &Path,
    cancelled: &Arc<AtomicBool>,
) -> StoreResult<(Connection, Arc<Confinement>)> {
    let len = path.metadata().map_err(failed)?.len();
    if len > ARCHIVE_BYTES_MAX {
        return Err(failed(format!("the file exceeds {}", Bytes(ARCHIVE_BYTES_MAX))));
    }
    let mut archive = connect(path)?;
    let confinement = Confinement::new(cancelled);
    confinement.apply(&mut archive).map_err(sqlite)?;
    if len == 0 || len != used_bytes(&archive)? {
        return Err(failed("it is not a complete SQLite database"));
    }
    structure::check(&archive, &confinement)?;
    Ok((archive, confinement))
}

fn damaged(error: skep_storage::StoreError) -> Error {
    let reason = error.to_string().replace(char::is_control, " ");
    let message = format!("the store's data does not make a file that can be imported: {reason}");
    Error::new(ErrorKind::FailedPrecondition, message)
}

/// Turns the archive at [`SQL_FILE`] in `directory` into a store. The archive's schema can run
/// code, so it is confined like a guest.
pub(crate) fn import(directory: &Path, cancelled: &Arc<AtomicBool>) -> StoreResult<()> {
    let import = || {
        let path = directory.join(SQL_FILE);
        let len = path.metadata().map_err(failed)?.len();
        let (archive, confinement) = open_checked(&path, cancelled)?;
        let keys = create_file(&directory.join(KEY_VALUE_FILE))?;
        keys.execute_batch(SCHEMA).map_err(sqlite)?;
        let kind = structure::pragma(&archive, "table_list", TABLE, |row| row.get("type"));
        match kind.map_err(sqlite)?.first().map(String::as_str) {
            None => {}
            Some("table") => {
                // Computed columns must not expand a small file to fill the disk.
                keys.pragma_update(None, "max_page_count", len / 1024 + 16).map_err(sqlite)?;
                copy_keys(&archive, &keys)?;
                let drop_table = "PRAGMA foreign_keys = OFF; DROP TABLE skep_key_value";
                archive.execute_batch(drop_table).map_err(sqlite)?;
                if let Err(error) = release_free_pages(&archive) {
                    tracing::warn!(%error, "the imported store keeps its free pages");
                }
            }
            Some(_) => return Err(failed(format!("`{TABLE}` must be an ordinary table"))),
        }
        journal_mode(&keys, "WAL")?;
        confinement.as_host(|| journal_mode(&archive, "WAL"))
    };
    let imported = SqlMemory::new(MEMORY_BYTES_MAX as usize).charge(cancelled, import);
    imported.map_err(|error| failed(format!("cannot import the file: {error}")))
}

/// The pages that held the keys would count against the quota a second time. `VACUUM` renumbers
/// the rows of a table without a primary key, so such a database keeps them for later writes.
fn release_free_pages(archive: &Connection) -> StoreResult<()> {
    let free = archive.query_row("PRAGMA freelist_count", [], |row| row.get::<_, i64>(0));
    if free.map_err(sqlite)? <= FREE_PAGES_MAX {
        return Ok(());
    }
    let keyless = "SELECT count(*) FROM sqlite_schema t WHERE type = 'table' AND rootpage > 0 \
        AND name NOT GLOB 'sqlite_*' AND NOT EXISTS (SELECT 1 FROM pragma_table_info(t.name) WHERE pk)";
    match archive.query_row(keyless, [], |row| row.get::<_, i64>(0)).map_err(sqlite)? {
        0 => archive.execute_batch("VACUUM").map_err(sqlite),
        _ => Ok(()),
    }
}

fn copy_keys(from: &Connection, to: &Connection) -> StoreResult<()> {
    let transaction = to.unchecked_transaction().map_err(sqlite)?;
    let query = "SELECT CAST(key AS TEXT), CAST(value AS BLOB) FROM skep_key_value";
    let mut query = from.prepare(query).map_err(sqlite)?;
    for entry in query.query_map([], |row| Ok((row.get(0)?, row.get(1)?))).map_err(sqlite)? {
        let (key, value): (String, Vec<u8>) = entry.map_err(sqlite)?;
        check_size("key", key.len(), KEY_BYTES_MAX)?;
        check_size("value", value.len(), VALUE_BYTES_MAX)?;
        put(to, &key, Some(&value))?;
    }
    transaction.commit().map_err(sqlite)
}

fn create_file(path: &Path) -> StoreResult<Connection> {
    File::create_new(path).map_err(failed)?;
    connect(path)
}

fn journal_mode(connection: &Connection, mode: &str) -> StoreResult<()> {
    connection.pragma_update(None, "journal_mode", mode).map_err(sqlite)
}
