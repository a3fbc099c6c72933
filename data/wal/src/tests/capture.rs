//! What followers receive.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;

use proptest::prelude::*;

use super::*;

const SQL: StoreFile = StoreFile::Sql;

#[derive(Debug, Clone)]
enum Step {
    Write(StoreFile, String),
    /// Begins a transaction, or ends it with this statement.
    Transaction(StoreFile, &'static str),
    /// Undoes a large write inside a transaction.
    Savepoint(StoreFile),
    Vacuum(StoreFile),
    /// Opens a read transaction, which keeps checkpoints incomplete, or closes it.
    Reader(StoreFile),
    Scan(StoreFile),
    Checkpoint(StoreFile, &'static str),
    Reconnect,
    /// As after a restart of the daemon.
    Resume,
    Send(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let file = || prop_oneof![1 => Just(StoreFile::KeyValue), 3 => Just(SQL)];
    let write = prop_oneof![
        (1..150_u32, 1..5000_u32).prop_map(|(rows, bytes)| insert(rows, bytes)),
        (1..5).prop_map(|n| format!("UPDATE t SET v = randomblob(length(v)) WHERE id % {n} = 0")),
        (1..5).prop_map(|n| format!("DELETE FROM t WHERE id % {n} = 0")),
    ];
    let end = prop::sample::select(vec!["COMMIT", "ROLLBACK"]);
    let mode = prop::sample::select(vec!["PASSIVE", "TRUNCATE"]);
    prop_oneof![
        8 => (file(), write).prop_map(|(file, sql)| Step::Write(file, sql)),
        3 => (file(), end).prop_map(|(file, end)| Step::Transaction(file, end)),
        1 => file().prop_map(Step::Savepoint),
        1 => file().prop_map(Step::Vacuum),
        1 => file().prop_map(Step::Reader),
        2 => file().prop_map(Step::Scan),
        4 => (file(), mode).prop_map(|(file, mode)| Step::Checkpoint(file, mode)),
        1 => Just(Step::Reconnect),
        1 => Just(Step::Resume),
        5 => (1..4_usize).prop_map(Step::Send),
    ]
}

/// Sends some segments. Each commit must give the state at its position.
fn send_and_check(
    store: &mut Store,
    replica: &mut Replica,
    states: &BTreeMap<u64, Content>,
    count: usize,
) {
    for _ in 0..count {
        let Some(segment) = store.send(replica) else { return };
        if segment.is_commit() {
            let position = store.capture.progress(replica.id).unwrap().position;
            assert!(replica.content() == states[&position], "position {position}");
        }
    }
}

fn run_steps(page_size: u32, steps: Vec<Step>) {
    let mut store = Store::new(page_size);
    let mut replica = store.follow();
    let mut reader: Option<Connection> = None;
    let mut states = BTreeMap::new();
    for step in steps {
        let is_idle = |file: StoreFile| store.connections[file.index()].is_autocommit();
        match step {
            Step::Write(file, sql) => store.run(file, &sql),
            Step::Transaction(file, _) if is_idle(file) => store.run(file, "BEGIN"),
            Step::Transaction(file, end) => store.run(file, end),
            Step::Savepoint(file) => {
                store.run(
                    file,
                    &format!("SAVEPOINT s; {}; ROLLBACK TO s; RELEASE s", insert(60, 3000)),
                );
            }
            Step::Vacuum(file) if is_idle(file) => store.run(file, "VACUUM"),
            Step::Checkpoint(file, mode) if is_idle(file) => store.checkpoint(file, mode),
            Step::Vacuum(_) | Step::Checkpoint(..) => {}
            Step::Reader(_) if reader.is_some() => reader = None,
            Step::Reader(file) => {
                let connection = reader.insert(connect(store.directory.path(), file));
                connection.execute_batch("BEGIN").unwrap();
                rows(connection);
            }
            Step::Scan(file) => store.scan(file),
            Step::Reconnect => {
                reader = None;
                store.reconnect();
            }
            Step::Resume => {
                let progress = store.capture.progress(replica.id);
                let mark = progress.filter(|_| replica.writer.is_consistent()).map(|it| it.mark);
                store.capture = Capture::open(&store.files).unwrap();
                states.clear();
                match mark.and_then(|mark| {
                    store.capture.follow(&store.files, Start::After(&mark)).unwrap()
                }) {
                    Some(id) => replica.id = id,
                    None => replica = store.follow(),
                }
            }
            Step::Send(count) => {
                StoreFile::ALL.into_iter().for_each(|file| store.scan(file));
                states.insert(store.capture.position(), store.content());
                send_and_check(&mut store, &mut replica, &states, count);
            }
        }
    }
    store.drain(&mut replica);
    assert!(replica.content() == store.content());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn every_commit_gives_a_state_that_the_store_had(
        page_size in prop::sample::select(vec![1024_u32, 4096, 4096, 65536]),
        steps in prop::collection::vec(step(), 1..45),
    ) {
        run_steps(page_size, steps);
    }
}

#[test]
fn a_copy_is_byte_equal_and_follows_a_vacuum() {
    let mut store = Store::new(4096);
    store.run(SQL, &insert(300, 3000));
    let mut replica = store.follow();
    let mut sizes = Vec::new();
    for sql in ["UPDATE t SET v = x'00' WHERE id = 7", "DELETE FROM t WHERE id > 9; VACUUM"] {
        store.drain(&mut replica);
        store.run(SQL, sql);
        store.scan(SQL);
        assert_eq!(store.capture.needs_checkpoint(SQL), sql.ends_with("VACUUM"));
        store.checkpoint(SQL, "TRUNCATE");
        assert!(store.drain(&mut replica) < 20, "only changed pages are sent");
        let copy = fs::read(replica.directory.path().join(SQL.name())).unwrap();
        assert!(copy == fs::read(store.directory.path().join(SQL.name())).unwrap());
        sizes.push(copy.len());
    }
    assert!(sizes[1] < sizes[0] / 10, "{sizes:?}");
}

#[test]
fn a_round_keeps_its_state_through_checkpoints_unless_too_much_changes() {
    for (changed_rows, keeps_its_state) in [(100, true), (2000, false)] {
        let mut store = Store::new(4096);
        store.run(SQL, &insert(2000, 3500));
        let before = store.content();
        let mut replica = store.follow();
        assert!(!store.send(&mut replica).unwrap().is_commit());
        store.run(SQL, &format!("UPDATE t SET v = randomblob(3500) WHERE id <= {changed_rows}"));
        store.checkpoint(SQL, "TRUNCATE");
        while !store.send(&mut replica).unwrap().is_commit() {}
        assert!(replica.content() == if keeps_its_state { before } else { store.content() });
    }
}

#[test]
fn a_follower_resumes_only_while_the_files_tell_what_changed() {
    let mut store = Store::new(4096);
    let mut replica = store.follow();
    store.run(SQL, &insert(300, 3000));
    let mut resume = |store: &mut Store, change: fn(&mut Store)| {
        store.drain(&mut replica);
        let mark = store.capture.progress(replica.id).unwrap().mark;
        change(store);
        store.reconnect();
        store.capture = Capture::open(&store.files).unwrap();
        replica.id = store.capture.follow(&store.files, Start::After(&mark)).unwrap()?;
        let pages = store.drain(&mut replica);
        assert!(replica.content() == store.content());
        Some(pages)
    };
    assert_eq!(resume(&mut store, |_| {}), Some(0));
    assert_eq!(resume(&mut store, |store| store.checkpoint(SQL, "PASSIVE")), Some(0));
    assert!(matches!(resume(&mut store, |store| store.run(SQL, &insert(1, 9))), Some(1..10)));
    store.checkpoint(SQL, "TRUNCATE");
    assert!(matches!(resume(&mut store, |store| store.run(SQL, &insert(1, 9))), Some(1..10)));
    let erase = |store: &mut Store| {
        store.run(SQL, &insert(9, 3000));
        store.checkpoint(SQL, "TRUNCATE");
    };
    assert_eq!(resume(&mut store, erase), None);
}

#[test]
fn a_checkpoint_that_breaks_the_rules_is_an_error() {
    let mut store = Store::new(4096);
    let mut replica = store.follow();
    store.drain(&mut replica);
    store.run(
        SQL,
        &format!("{}; PRAGMA wal_checkpoint(TRUNCATE); {}", insert(9, 3000), insert(1, 9)),
    );
    let error = store.capture.read(&store.files, replica.id).unwrap_err();
    assert!(error.to_string().contains("changed outside"), "{error}");
}

#[test]
fn a_commit_that_sqlite_overwrites_is_an_error() {
    let mut store = Store::new(4096);
    store.run(SQL, &insert(1, 9));
    let path = store.directory.path().join(SQL.log_name());
    let log = fs::File::options().write(true).open(&path).unwrap();
    let length = log.metadata().unwrap().len();
    store.run(SQL, &insert(9, 3000));
    store.scan(SQL);
    // As if that commit had failed in `fsync`: SQLite forgets it, and its frames stay.
    let frames = fs::read(&path).unwrap();
    log.set_len(length).unwrap();
    store.reconnect();
    log.write_all_at(&frames, 0).unwrap();
    store.run(SQL, &insert(1, 9));
    let error = store.capture.scan(&store.files, SQL).unwrap_err();
    assert!(error.to_string().contains("a commit failed"), "{error}");
}

#[test]
fn a_damaged_log_ends_where_sqlite_ends_it() {
    let mut store = Store::new(1024);
    (0..4).for_each(|_| store.run(SQL, &insert(2, 500)));
    store.connections = [(); 2].map(|()| Connection::open_in_memory().unwrap());
    let path = store.directory.path().join(SQL.log_name());
    let intact = fs::read(&path).unwrap();
    for offset in [0, 9, 17, 25, 33, 37, 41, 49].into_iter().chain((60..intact.len()).step_by(1013))
    {
        let mut flipped = intact.clone();
        flipped[offset] ^= 4;
        for damaged in [&flipped[..], &intact[..offset]] {
            fs::write(&path, damaged).unwrap();
            store.capture = Capture::open(&store.files).unwrap();
            let mut replica = store.follow();
            store.drain(&mut replica);
            assert!(replica.content() == store.content(), "offset {offset}");
        }
    }
}

#[test]
fn only_a_regular_database_is_read() {
    let store = Store::new(4096);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(StoreFile::KeyValue.name());
    let refusal = || Snapshot::open(directory.path()).err().unwrap().to_string();
    assert!(refusal().contains("is missing"));
    std::os::unix::fs::symlink(store.directory.path().join(SQL.name()), &path).unwrap();
    assert!(refusal().contains("cannot open"));
    fs::remove_file(&path).unwrap();
    fs::write(&path, "").unwrap();
    assert!(refusal().contains("is missing"));
    fs::write(&path, [7; 4096]).unwrap();
    assert!(refusal().contains("not a database"));
}
