//! The state machine, given entries whose pages each repeat one byte.

use std::fs;

use skep_api::Id;
use skep_replication::{StateMachine, Term};
use skep_wal::{End, Segment, StoreFile};
use tempfile::TempDir;

use super::{STORE, StoreId, owner};
use crate::replicated::copy::{Holder, journal_path};
use crate::replicated::entry::{Batch, Change, Description, Entry};
use crate::replicated::index::Index;
use crate::replicated::machine::Machine;

const PAGE_BYTES: usize = 512;

pub(super) struct Node {
    pub(super) machine: Machine,
    root: TempDir,
}

/// Entries, as the group passes them.
#[derive(Default)]
pub(super) struct Log(Vec<skep_replication::Entry>);

impl Log {
    /// A complete store at version 2, whose SQL file has the pages 0 and 0.
    pub(super) fn with_store(&mut self, store: StoreId) -> &mut Self {
        self.push(1, store, Change::Create);
        for (base, file) in (0..).zip(StoreFile::ALL) {
            let segment = Segment::new(file, 2, &[1, 2], &[0; 2 * PAGE_BYTES], End::Commit);
            let batch = Batch { term: 1, base, part: 0, segment: segment.unwrap() };
            self.push(1, store, Change::Write(batch));
        }
        self.push(1, store, Change::Describe(Description::default()))
    }

    pub(super) fn push(&mut self, term: u64, store: StoreId, change: Change) -> &mut Self {
        let (position, data) = (self.0.len() as u64 + 1, Entry { store, change }.encode());
        self.0.push(skep_replication::Entry::new(position, Term::new(term, 1), data));
        self
    }

    /// Sets a page of the SQL file.
    pub(super) fn write(
        &mut self,
        term: u64,
        (base, part): (u64, u32),
        page: (u32, u8),
        end: End,
    ) -> &mut Self {
        let segment = Segment::new(StoreFile::Sql, 2, &[page.0], &[page.1; PAGE_BYTES], end);
        self.push(term, STORE, Change::Write(Batch { term, base, part, segment: segment.unwrap() }))
    }
}

impl Node {
    pub(super) fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let index = Index::create(&root.path().join("member"), owner(1)).unwrap();
        Self { machine: Machine::open(index).unwrap(), root }
    }

    pub(super) fn reopen(&self) -> std::io::Result<Machine> {
        Machine::open(Index::read(&self.root.path().join("member"))?.unwrap())
    }

    pub(super) async fn apply(&self, log: &Log, from: usize) {
        self.machine.apply(&log.0[from..]).await.unwrap();
    }

    pub(super) fn directory(&self, store: StoreId) -> std::path::PathBuf {
        self.machine.0.get(store).unwrap().lock().directory.clone()
    }

    fn pages(&self) -> Vec<u8> {
        let file = fs::read(self.directory(STORE).join(StoreFile::Sql.name())).unwrap();
        file.into_iter().step_by(PAGE_BYTES).collect()
    }

    pub(super) fn hold(&self, holder: Option<Holder>) {
        let copy = self.machine.0.get(STORE).unwrap();
        let mut copy = copy.lock();
        copy.holder = holder;
        copy.settle(&self.machine.0.index).unwrap();
    }

    async fn install_from(&self, leader: &Self) {
        let (mut near, mut far) = tokio::io::duplex(1 << 10);
        let sent = leader.machine.send_snapshot(&mut near);
        tokio::try_join!(sent, self.machine.install_snapshot(&mut far)).unwrap();
    }
}

#[tokio::test]
async fn a_round_is_applied_whole_and_only_on_its_own_base_and_term() {
    let node = Node::new();
    let mut log = Log::default();
    log.with_store(STORE).write(1, (2, 0), (1, 1), End::More);
    node.apply(&log, 0).await;
    assert_eq!((node.pages(), node.machine.sync().await.unwrap()), (vec![0, 0], Some(5)));

    // The next leader's entries drop the unfinished round, and its rest cannot follow.
    log.push(2, Id::from_u128(1), Change::Abort).write(2, (2, 1), (2, 1), End::Commit);
    log.write(2, (2, 0), (2, 2), End::More).write(2, (2, 1), (1, 2), End::Commit);
    log.write(2, (2, 0), (1, 3), End::Commit).write(1, (3, 0), (1, 4), End::Commit);
    let last = log.0.last_mut().unwrap();
    last.term = Term::new(2, 1);
    node.apply(&log, 5).await;
    assert_eq!((node.pages(), node.machine.sync().await.unwrap()), (vec![2, 2], None));

    log.write(2, (4, 0), (1, 5), End::Commit);
    assert!(node.machine.apply(&log.0[11..]).await.is_err());
    assert!(node.machine.0.damaged.is_cancelled());
}

#[tokio::test]
async fn a_replay_from_any_earlier_entry_after_a_crash_gives_the_same_files() {
    let mut log = Log::default();
    log.with_store(STORE).write(1, (2, 0), (1, 1), End::Commit);
    log.write(1, (3, 0), (2, 2), End::More).write(1, (3, 1), (1, 2), End::Commit);
    log.with_store(Id::from_u128(1)).push(1, Id::from_u128(1), Change::Remove);
    log.write(1, (4, 0), (2, 3), End::Commit);
    for synced in 0..=log.0.len() {
        let mut node = Node::new();
        node.machine.apply(&log.0[..synced]).await.unwrap();
        let unfinished = node.machine.sync().await.unwrap();
        node.apply(&log, synced).await;
        for from in [unfinished.map_or(synced, |position| position as usize - 1), 0] {
            node.machine = node.reopen().unwrap();
            node.apply(&log, from).await;
            assert_eq!(node.pages(), [2, 3], "synced {synced}, replayed from {from}");
            assert_eq!(node.machine.0.all().len(), 1);
        }
    }
}

#[tokio::test]
async fn files_that_sqlite_has_open_stay_unchanged_and_their_journal_survives_a_crash() {
    let mut node = Node::new();
    let mut log = Log::default();
    node.apply(log.with_store(STORE), 0).await;
    node.hold(Some(Holder::Leading(1)));
    node.apply(log.write(1, (2, 0), (1, 1), End::Commit), 4).await;
    assert_eq!((node.pages(), node.machine.sync().await.unwrap()), (vec![0, 0], None));
    let index = fs::read_to_string(node.root.path().join("member/member.json")).unwrap();
    let stored = r#"{"format":1,"owner":{"group":"0000000000000000000000007",
        "node":"0000000000000000000000001"},"stores":{"0000000000000000000000009":
        {"generation":0,"version":3,"journal_bytes":[0,528],
        "description":{"identity":{"name":"","swarm":""},"successor":null}}}}"#;
    assert_eq!(index, stored.replace(char::is_whitespace, ""));
    assert!(node.root.path().join(format!("member/stores/{STORE}/0/sqlite.db.pages")).exists());

    node.apply(log.write(2, (3, 0), (2, 2), End::Commit), 5).await;
    assert_eq!(node.machine.0.get(STORE).unwrap().lock().holder, Some(Holder::Deposed));
    node.machine = node.reopen().unwrap();
    node.apply(&log, 5).await;
    assert_eq!(node.pages(), [1, 2]);
    assert!(!journal_path(&node.directory(STORE), StoreFile::Sql).exists());
    node.reopen().unwrap();

    fs::remove_file(node.directory(STORE).join(StoreFile::KeyValue.name())).unwrap();
    assert!(node.reopen().unwrap().0.is_damaged(STORE));
    let sums = format!("{}.sums", StoreFile::KeyValue.name());
    fs::remove_file(node.directory(STORE).join(sums)).unwrap();
    assert_eq!(node.reopen().err().unwrap().kind(), std::io::ErrorKind::NotFound);
}

#[tokio::test]
async fn a_snapshot_skips_current_stores_and_replaces_or_removes_the_others() {
    let [current, removed, new] = [1, 2, 3].map(Id::from_u128);
    let (leader, mut follower) = (Node::new(), Node::new());
    let mut log = Log::default();
    log.with_store(STORE).with_store(current).with_store(removed);
    leader.apply(&log, 0).await;
    follower.apply(&log, 0).await;
    let (kept, replaced) = (follower.directory(current), follower.directory(STORE));

    leader.hold(Some(Holder::Leading(1)));
    log.push(1, removed, Change::Remove).with_store(new).write(1, (2, 0), (1, 1), End::Commit);
    log.write(1, (3, 0), (2, 2), End::More);
    leader.apply(&log, 12).await;
    let unfinished = leader.machine.sync().await.unwrap().unwrap() as usize;
    follower.install_from(&leader).await;
    follower.machine = follower.reopen().unwrap();
    let stores = Vec::from_iter(follower.machine.0.all().into_iter().map(|(id, _)| id));
    assert_eq!(stores, [current, new, STORE]);
    assert_eq!((follower.directory(current), follower.pages()), (kept, vec![1, 0]));
    assert!(!replaced.exists());

    follower.apply(log.write(1, (3, 1), (1, 2), End::Commit), unfinished - 1).await;
    assert_eq!(follower.pages(), [2, 2]);
}
