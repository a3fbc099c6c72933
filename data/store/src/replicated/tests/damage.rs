//! Damaged copies, and snapshots that send only what differs.

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use skep_replication::{SnapshotSpace, StateMachine, Stream};
use skep_wal::{End, Segment, StoreFile};
use tokio::io::{AsyncReadExt, copy, duplex, split};

use super::STORE;
use super::copies::{Log, Node};
use crate::replicated::copy::{Holder, journal_path};
use crate::replicated::entry::{Batch, Change};
use crate::replicated::repair::{compare, repair, serve};
use crate::replicated::set_aside;
use crate::store::remote::{read, write};

const PAGES: u32 = 2000;
const BYTES: u64 = PAGES as u64 * 512;

/// Sets every `step`th page to `byte`, in one round.
fn fill(log: &mut Log, base: u64, step: usize, byte: u8) {
    let pages = Vec::from_iter((1..=PAGES).step_by(step));
    for (part, numbers) in (0..).zip(pages.chunks(500)) {
        let end = if numbers.last() == pages.last() { End::Commit } else { End::More };
        let data = vec![byte; 512 * numbers.len()];
        let segment = Segment::new(StoreFile::Sql, PAGES, numbers, &data, end).unwrap();
        log.push(1, STORE, Change::Write(Batch { term: 1, base, part, segment }));
    }
}

/// Synced members at version 3.
async fn members<const N: usize>() -> ([Node; N], Log) {
    let mut log = Log::default();
    fill(log.with_store(STORE), 2, 1, 2);
    let nodes = [(); N].map(|()| Node::new());
    for node in &nodes {
        node.apply(&log, 0).await;
        node.machine.sync().await.unwrap();
    }
    (nodes, log)
}

fn database(node: &Node) -> PathBuf {
    node.directory(STORE).join(StoreFile::Sql.name())
}

pub(super) fn spoil(path: PathBuf, offset: u64) {
    OpenOptions::new().write(true).open(path).unwrap().write_all_at(b"bad", offset).unwrap();
}

async fn assert_equal(node: &Node, other: &Node) {
    assert!(fs::read(database(node)).unwrap() == fs::read(database(other)).unwrap());
    assert!(node.machine.verify(STORE).await.unwrap() && !node.machine.0.is_damaged(STORE));
}

fn connect(node: &Node) -> Box<dyn Stream> {
    let ((near, mut far), machine) = (duplex(1 << 16), node.machine.clone());
    tokio::spawn(async move { serve(&machine, &mut far).await });
    Box::new(near)
}

/// A snapshot over a link that breaks after `limit` bytes. Returns the bytes that were sent.
async fn transfer(from: &Node, to: &Node, limit: u64, reserve: u64) -> io::Result<u64> {
    let ((mut sender, near), (far, mut receiver)) = (duplex(1 << 16), duplex(1 << 16));
    let link = async move {
        let ((sent, mut back), (mut responses, mut onward)) = (split(near), split(far));
        let mut sent = sent.take(limit);
        tokio::select! {
            _ = copy(&mut sent, &mut onward) => {}
            _ = copy(&mut responses, &mut back) => {}
        }
        limit - sent.limit()
    };
    let send = async move { from.machine.send_snapshot(&mut sender).await };
    let space = SnapshotSpace { reserve_bytes: reserve, ..Default::default() };
    let install = async move { to.machine.install_snapshot_within(&mut receiver, space).await };
    let (bytes, _, installed) = tokio::join!(link, send, install);
    installed.map(|()| bytes)
}

/// A snapshot as with release 0.3.0 on one side, whose list of versions asks for no deltas.
async fn transfer_whole(from: &Node, to: &Node) -> io::Result<()> {
    let ((mut sender, mut near), (mut far, mut receiver)) = (duplex(1 << 16), duplex(1 << 16));
    let link = async move {
        let _versions: Vec<u8> = read(&mut far).await?;
        write(&mut near, b"{}".to_vec()).await?;
        copy(&mut near, &mut far).await
    };
    let send = async move { from.machine.send_snapshot(&mut sender).await };
    tokio::try_join!(link, send, to.machine.install_snapshot(&mut receiver)).map(drop)
}

#[tokio::test]
async fn copies_with_different_damage_repair_each_other() {
    let ([mut flipped, cut, intact], _) = members().await;
    spoil(database(&flipped), 700);
    flipped.machine = flipped.reopen().unwrap();
    OpenOptions::new().write(true).open(database(&cut)).unwrap().set_len(BYTES / 3).unwrap();
    for (node, peer) in [(&flipped, &cut), (&cut, &flipped)] {
        assert!(!node.machine.verify(STORE).await.unwrap());
        assert!(repair(&node.machine, STORE, &mut vec![connect(node)]).await.is_err());
        assert!(node.machine.0.is_damaged(STORE));
        repair(&node.machine, STORE, &mut vec![connect(node), connect(peer)]).await.unwrap();
        assert_equal(node, &intact).await;
    }
}

#[tokio::test]
async fn one_peer_with_an_open_store_repairs_any_damage_to_one_file() {
    let damages: [fn(PathBuf); 3] = [
        |path| fs::remove_file(path).unwrap(),
        |path| OpenOptions::new().write(true).open(path).unwrap().set_len(700).unwrap(),
        |path| spoil(path, 700),
    ];
    let ([peer, expected], mut log) = members().await;
    fill(&mut log, 3, 100, 3);
    peer.hold(Some(Holder::Leading(1)));
    peer.apply(&log, 0).await;
    expected.apply(&log, 0).await;
    for name in ["sqlite.db", "sqlite.db.sums", "sqlite.db.pages"] {
        for (damage, restarts) in damages.into_iter().flat_map(|it| [(it, false), (it, true)]) {
            let ([mut node], _) = members().await;
            node.hold(Some(Holder::Leading(1)));
            node.apply(&log, 0).await;
            node.machine.sync().await.unwrap();
            damage(node.directory(STORE).join(name));
            if restarts {
                node.machine = node.reopen().unwrap();
            }
            node.hold(None);
            repair(&node.machine, STORE, &mut vec![connect(&peer)]).await.unwrap();
            assert_equal(&node, &expected).await;
            assert!(!node.machine.0.damaged.is_cancelled());
        }
    }
}

#[tokio::test]
async fn a_peer_that_is_behind_does_not_confirm_the_outdated_pages_of_a_lost_journal() {
    let ([node, behind], mut log) = members().await;
    fill(&mut log, 3, 100, 3);
    node.hold(Some(Holder::Leading(1)));
    node.apply(&log, 0).await;
    fs::remove_file(journal_path(&node.directory(STORE), StoreFile::Sql)).unwrap();
    node.hold(None);
    assert!(repair(&node.machine, STORE, &mut vec![connect(&behind)]).await.is_err());
    assert!(node.machine.0.is_damaged(STORE));
}

#[tokio::test]
async fn a_store_that_cannot_be_repaired_arrives_as_damaged_and_blocks_no_snapshot() {
    let ([leader, intact], _) = members().await;
    spoil(database(&leader), 700);
    assert!(repair(&leader.machine, STORE, &mut Vec::new()).await.is_err());
    let new = Node::new();
    transfer(&leader, &new, u64::MAX, 0).await.unwrap();
    assert!(new.machine.0.is_damaged(STORE));
    repair(&new.machine, STORE, &mut vec![connect(&intact)]).await.unwrap();
    assert_equal(&new, &intact).await;
}

#[tokio::test]
async fn peers_find_a_damaged_checksum_and_damage_that_precedes_the_checksums() {
    let ([mut released, mut misled, first, second], _) = members().await;
    let sums = |node: &Node| node.directory(STORE).join("sqlite.db.sums");
    fs::remove_file(sums(&released)).unwrap();
    spoil(database(&released), 700);
    spoil(sums(&misled), 100);
    for node in [&mut released, &mut misled] {
        node.machine = node.reopen().unwrap();
        assert!(!compare(&node.machine, STORE, &mut vec![connect(&first)]).await.unwrap());
        let mut peers = vec![connect(&first), connect(&second)];
        assert!(compare(&node.machine, STORE, &mut peers).await.unwrap());
        assert!(node.machine.0.is_damaged(STORE));
        repair(&node.machine, STORE, &mut peers).await.unwrap();
        assert_equal(node, &first).await;
    }
}

#[tokio::test]
async fn no_snapshot_passes_on_a_damaged_file_or_journal() {
    let ([for_delta, for_whole, journaled, intact], mut log) = members().await;
    fill(&mut log, 3, 100, 3);
    for node in [&journaled, &intact] {
        node.hold(Some(Holder::Leading(1)));
        node.apply(&log, 0).await;
    }
    spoil(database(&for_delta), 700);
    spoil(database(&for_whole), 700);
    spoil(journal_path(&journaled.directory(STORE), StoreFile::Sql), 700);
    for (sender, is_whole) in [(&for_delta, false), (&for_whole, true), (&journaled, false)] {
        let new = Node::new();
        let outcome = match is_whole {
            true => transfer_whole(sender, &new).await,
            false => transfer(sender, &new, u64::MAX, 0).await.map(drop),
        };
        assert!(outcome.is_err() && sender.machine.0.is_damaged(STORE));
        assert!(new.machine.0.get(STORE).is_none());
    }
    let (new, expected) = (Node::new(), Node::new());
    expected.apply(&log, 0).await;
    transfer_whole(&intact, &new).await.unwrap();
    assert_equal(&new, &expected).await;
}

#[tokio::test]
async fn a_member_gets_only_the_scattered_pages_that_it_missed_or_lost() {
    let ([leader, follower], mut log) = members().await;
    fill(&mut log, 3, 100, 3);
    leader.apply(&log, 0).await;
    spoil(database(&follower), 700);
    let bytes = transfer(&leader, &follower, u64::MAX, 0).await.unwrap();
    assert!(bytes < BYTES / 20, "{bytes}");
    assert_equal(&follower, &leader).await;
}

#[tokio::test]
async fn an_interrupted_snapshot_leaves_the_old_copy_and_resumes_after_a_restart() {
    let ([leader, follower, old], mut log) = members().await;
    fill(&mut log, 3, 1, 3);
    leader.apply(&log, 0).await;
    for (mut node, has_copy) in [(follower, true), (Node::new(), false)] {
        assert!(transfer(&leader, &node, BYTES * 9 / 10, 0).await.is_err());
        node.machine = node.reopen().unwrap();
        if has_copy {
            assert_equal(&node, &old).await;
        }
        let bytes = transfer(&leader, &node, u64::MAX, 0).await.unwrap();
        assert!(bytes < BYTES / 3, "{bytes}");
        assert_equal(&node, &leader).await;
        assert!(!node.machine.0.index.staging_directory(STORE).exists());
    }
}

#[tokio::test]
async fn a_torn_copy_is_not_read_until_the_log_completes_it() {
    let ([mut node], mut log) = members().await;
    node.machine.with_copy(STORE, |copy, copies| copy.tear(4, &copies.index)).await.unwrap();
    node.machine = node.reopen().unwrap();
    assert!(node.machine.verify(STORE).await.is_err());
    fill(&mut log, 3, 100, 3);
    node.apply(&log, 0).await;
    assert!(node.machine.verify(STORE).await.unwrap());
}

#[tokio::test]
async fn a_member_without_room_refuses_before_any_page_is_sent() {
    let ([leader], _) = members().await;
    let error = transfer(&leader, &Node::new(), 1000, u64::MAX).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::StorageFull);
}

#[tokio::test]
async fn an_intact_older_copy_outlives_a_replacement_that_lacks_pages() {
    let ([leader, follower, old], mut log) = members().await;
    fill(&mut log, 3, 1, 3);
    leader.apply(&log, 0).await;
    spoil(database(&leader), 700);
    assert!(repair(&leader.machine, STORE, &mut Vec::new()).await.is_err());
    transfer(&leader, &follower, u64::MAX, 0).await.unwrap();
    assert!(repair(&follower.machine, STORE, &mut Vec::new()).await.is_err());
    let kept = set_aside::copies_of(follower.machine.0.index.directory(), STORE).remove(0);
    let scratch = tempfile::tempdir().unwrap();
    let whole = crate::complete_store(kept, scratch.path().to_owned()).await.unwrap();
    assert!(fs::read(whole.join("sqlite.db")).unwrap() == fs::read(database(&old)).unwrap());
}

#[tokio::test]
async fn no_old_page_is_overwritten_before_the_index_names_the_new_copy() {
    for is_saved in [false, true] {
        let ([leader, mut follower, old], mut log) = members().await;
        fill(&mut log, 3, 7, 3);
        leader.apply(&log, 0).await;
        let index = follower.machine.0.index.directory().join("member.json");
        let content = fs::read(&index).unwrap();
        fs::remove_file(&index).and_then(|()| fs::create_dir(&index)).unwrap();
        assert!(transfer(&leader, &follower, u64::MAX, 0).await.is_err());
        fs::remove_dir(&index).and_then(|()| fs::write(&index, content)).unwrap();
        if is_saved {
            follower.machine.0.index.save().unwrap();
        }
        follower.machine = follower.reopen().unwrap();
        assert_equal(&follower, if is_saved { &leader } else { &old }).await;
    }
}

#[tokio::test]
async fn a_replaced_directory_supplies_the_pages_that_no_member_has() {
    let ([leader, old, intact], _) = members().await;
    spoil(database(&leader), 700);
    assert!(repair(&leader.machine, STORE, &mut Vec::new()).await.is_err());
    let new = Node::new();
    let member = new.machine.0.index.directory();
    let former = member.with_file_name("former");
    fs::rename(old.machine.0.index.directory(), &former).unwrap();
    set_aside::keep_member(&former, set_aside::REPLACED).unwrap();
    // Without a majority elsewhere, a lack of room is no reason to delete it.
    assert!(transfer(&leader, &new, u64::MAX, u64::MAX).await.is_err());
    transfer(&leader, &new, u64::MAX, 0).await.unwrap();
    repair(&new.machine, STORE, &mut Vec::new()).await.unwrap();
    assert_equal(&new, &intact).await;
    set_aside::delete_replaced(member).unwrap();
    assert!(set_aside::list(member).is_empty());
}

#[tokio::test]
async fn a_member_without_room_keeps_its_old_copy_and_frees_the_staged_pages() {
    let ([leader, mut follower, old], mut log) = members().await;
    fill(&mut log, 3, 1, 3);
    leader.apply(&log, 0).await;
    for (reserve, is_staged) in [(0, true), (u64::MAX, false)] {
        assert!(transfer(&leader, &follower, BYTES / 2, reserve).await.is_err());
        follower.machine = follower.reopen().unwrap();
        assert_eq!(follower.machine.0.index.staging_directory(STORE).exists(), is_staged);
    }
    assert_equal(&follower, &old).await;
}
