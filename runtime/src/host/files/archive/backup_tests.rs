use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use cap_std::fs::Dir;
use rusqlite::Connection;
use skep_storage::{DiskReserve, Space};
use tempfile::TempDir;

use crate::FileTree;

/// An archive that calls a function with the name of each entry below the root, before its content is read.
struct Observed<F>(Vec<u8>, F);

impl<F: FnMut(&str)> Write for Observed<F> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if data.len() == 512 && data[257..].starts_with(b"ustar") && !data.starts_with(b".\0") {
            self.1(tar::Header::from_byte_slice(data).path()?.to_str().unwrap());
        }
        self.0.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The restored files, the warnings, and whether copies would have helped.
fn restored(
    volume: &Path,
    copies: bool,
    on_entry: impl FnMut(&str),
) -> (TempDir, Vec<String>, bool) {
    let (mut archive, mut warnings) = (Observed(Vec::new(), on_entry), Vec::new());
    let space = FileTree::of_path(volume).unwrap().space().unwrap();
    let since = copies.then_some(UNIX_EPOCH);
    let needs_copies =
        space.back_up_live(since, &mut archive, &mut |it| warnings.push(it)).unwrap();
    let (copy, tokio) = (tempfile::tempdir().unwrap(), tokio::runtime::Runtime::new().unwrap());
    let (tree, method) = (FileTree::of_path(copy.path()).unwrap(), super::Method::InPlace);
    super::import::run(&tree.0, "", &mut &archive.0[..], method, tokio.handle()).unwrap();
    (copy, warnings, needs_copies)
}

/// Each file contains its first path.
fn volume(paths: &str) -> TempDir {
    let volume = tempfile::tempdir().unwrap();
    for path in paths.split(' ') {
        fs::create_dir_all(volume.path().join(path).parent().unwrap()).unwrap();
        fs::write(volume.path().join(path), path).unwrap();
    }
    volume
}

fn contents(path: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(path) else { return vec![fs::read_to_string(path).unwrap()] };
    let mut all = Vec::from_iter(entries.flat_map(|entry| contents(&entry.unwrap().path())));
    all.sort();
    all
}

#[test]
fn a_backup_has_each_file_that_only_moved() {
    // Each move is `the entry that is being stored:from:to`.
    for (moves, warnings) in [
        ("m:z/1:a/1", 0),
        ("m:z:a/z", 0),
        ("z/1:z:b", 0),
        ("z/1:m:a/m", 0),
        ("m:z/1:b m:z/2:c b:c:a/2", 0),
        ("m:z/1:b m:z:c b:c:a/c", 0),
        ("m:a/0:a/old m:z/1:a/0", 1),
        ("m:m:b m:z:m", 2),
    ] {
        let volume = volume("a/0 m z/1 z/2");
        let mut left = Vec::from_iter(moves.split(' ').map(|it| Vec::from_iter(it.split(':'))));
        let (copy, found, _) = restored(volume.path(), false, |entry| {
            for step in left.extract_if(.., |step| step[0] == entry) {
                fs::rename(volume.path().join(step[1]), volume.path().join(step[2])).unwrap();
            }
        });
        assert_eq!(contents(copy.path()), ["a/0", "m", "z/1", "z/2"], "{moves}");
        assert_eq!((left.len(), found.len()), (0, warnings), "{moves}: {found:?}");
    }
}

#[test]
fn a_shrinking_file_is_copied_or_named_and_a_skipped_one_is_named_once() {
    for copies in [true, false] {
        let volume = volume("log other");
        std::os::unix::fs::symlink("/x", volume.path().join("z")).unwrap();
        let truncate = |_: &str| fs::write(volume.path().join("log"), "").unwrap();
        let (copy, mut warnings, needs_copies) = restored(volume.path(), copies, truncate);
        assert!(warnings.pop().unwrap().starts_with("skipped \"/z\""));
        assert_eq!(contents(copy.path()), [if copies { "log" } else { "\0\0\0" }, "other"]);
        assert_eq!(
            warnings.concat(),
            if copies { "" } else { "\"/log\" changed while it was read" }
        );
        assert_eq!(needs_copies, !copies);
    }
}

fn bank(volume: &Path, mode: &str) -> Connection {
    let database = Connection::open(volume.join("db")).unwrap();
    let script = format!(
        "PRAGMA journal_mode = {mode}; PRAGMA synchronous = OFF; PRAGMA cache_size = 10;
         CREATE TABLE t AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 1500)
         SELECT 2 AS v, zeroblob(3000) FROM n"
    );
    database.execute_batch(&script).map(|()| database).unwrap()
}

/// The values in the backup of a bank.
fn balances(volume: &Path) -> String {
    let (copy, warnings, _) = restored(volume, true, |_| ());
    assert!(warnings.is_empty() && !copy.path().join("db.lock").exists(), "{warnings:?}");
    let query = "SELECT group_concat(DISTINCT v) FROM t";
    Connection::open(copy.path().join("db"))
        .unwrap()
        .query_row(query, [], |row| row.get(0))
        .unwrap()
}

#[test]
fn a_database_is_backed_up_as_of_one_transaction() {
    for mode in ["DELETE", "PERSIST", "WAL"] {
        let volume = tempfile::tempdir().unwrap();
        let database = bank(volume.path(), mode);
        fs::create_dir(volume.path().join("db.lock")).unwrap();
        database.execute_batch("UPDATE t SET v = 3; BEGIN; UPDATE t SET v = 4").unwrap();
        assert_eq!(balances(volume.path()), "3", "{mode}");
        database.execute_batch("COMMIT").unwrap();

        // A task that never rests, except where the host makes it wait.
        let root = Dir::open_ambient_dir(volume.path(), cap_std::ambient_authority()).unwrap();
        let space = Space::new(&root, None, DiskReserve::Bytes(skep_api::Bytes(0))).unwrap();
        let is_done = std::sync::Arc::new(AtomicBool::new(false));
        let (stop, tokio) = (is_done.clone(), tokio::runtime::Runtime::new().unwrap());
        let task = std::thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                tokio.block_on(space.wait_for_backup());
                database.execute_batch("UPDATE t SET v = v + 1").unwrap();
            }
        });
        let found = [(); 3].map(|()| balances(volume.path()));
        is_done.store(true, Ordering::Relaxed);
        task.join().unwrap();
        assert!(!found.concat().contains(','), "{mode}: {found:?}");
    }
}

#[test]
fn an_export_has_a_database_as_of_one_transaction_or_fails() {
    let (volume, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let database = bank(volume.path(), "DELETE");
    let mut archive = Observed(Vec::new(), |_: &str| {
        database.execute_batch("UPDATE t SET v = v + 1").unwrap();
    });
    let export = |archive: &mut dyn Write, reserve| {
        let root = Dir::open_ambient_dir(volume.path(), cap_std::ambient_authority()).unwrap();
        let space = Space::new(&root, None, DiskReserve::Bytes(skep_api::Bytes(reserve))).unwrap();
        space.export_live(archive, &mut |warning| panic!("{warning}"))
    };
    export(&mut archive, 0).unwrap();
    tar::Archive::new(&archive.0[..]).unpack(copy.path()).unwrap();
    let (exported, query) = (
        Connection::open(copy.path().join("db")).unwrap(),
        "SELECT group_concat(DISTINCT v) FROM t",
    );
    assert_eq!(exported.query_row(query, [], |row| row.get::<_, String>(0)).unwrap(), "2");

    // The disk has no room for a copy.
    let error = export(&mut archive, u64::MAX).unwrap_err();
    assert!(error.message.contains("the database changed while it was read"), "{error}");
}

#[test]
fn a_transaction_whose_super_journal_is_not_in_the_backup_is_rolled_back() {
    let volume = tempfile::tempdir().unwrap();
    let database = bank(volume.path(), "DELETE");
    database.execute_batch("BEGIN; UPDATE t SET v = 4").unwrap();
    // As SQLite ends the journal just before it commits to several databases.
    let name = b"/data/db-mj0123459AB";
    let sum = name.iter().map(|byte| u32::from(*byte)).sum::<u32>();
    let [page, length, sum] = [262_145, name.len() as u32, sum].map(u32::to_be_bytes);
    let record = [&page[..], name, &length, &sum, b"\xd9\xd5\x05\xf9\x20\xa1\x63\xd7"].concat();
    let journal = fs::File::options().append(true).open(volume.path().join("db-journal"));
    journal.unwrap().write_all(&record).unwrap();
    assert_eq!(balances(volume.path()), "2");
}

#[test]
fn directories_keep_their_modes_and_times() {
    use std::os::unix::fs::PermissionsExt;
    let volume = tempfile::tempdir().unwrap();
    fs::create_dir_all(volume.path().join("a/b/empty")).unwrap();
    fs::write(volume.path().join("a/z"), "after the subdirectory").unwrap();
    let directories =
        [(".", 0o751, 500), ("a", 0o777, 1000), ("a/b", 0o750, 2000), ("a/b/empty", 0o555, 3000)];
    for (path, mode, secs) in directories {
        let directory = File::open(volume.path().join(path)).unwrap();
        directory.set_permissions(fs::Permissions::from_mode(mode)).unwrap();
        directory.set_modified(UNIX_EPOCH + Duration::from_secs(secs)).unwrap();
    }
    let (copy, ..) = restored(volume.path(), false, |_| ());
    for (path, mode, secs) in directories {
        let found = copy.path().join(path).metadata().unwrap();
        assert_eq!((found.mode() & 0o777, found.mtime().unsigned_abs()), (mode, secs), "{path}");
    }
}
