//! Crashes, partitions and sick disks.

use std::fs;
use std::io::ErrorKind;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use super::world::{Cluster, Name, RESERVE_BYTES, wait_for};
use crate::GroupError;

const ALL: [Name; 3] = ["a", "b", "c"];

fn page() -> Bytes {
    vec![1; 4096].into()
}

/// Makes a member see that only `free` bytes are left, or the real number.
async fn fill(cluster: &Cluster, name: Name, free: Option<u64>) {
    cluster.inject(name, |disk| *disk.free.lock() = free);
    let log = cluster.group(name).member.log.clone();
    while log.low_disk() != free {
        log.measure_free_space().await;
        tokio::task::yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_entries_survive_crashes_of_the_leader_and_of_all_members() {
    let cluster = Cluster::of(&ALL).await;
    let mut written = vec![cluster.write("first").await];
    let (leader, first_term) = cluster.leader().await;
    cluster.crash(leader).await;
    written.push(cluster.write("without the leader").await);
    cluster.start(leader).await;
    cluster.wait_to_have(&ALL, &written).await;

    let (_, second_term) = cluster.leader().await;
    for name in ALL {
        cluster.crash(name).await;
        assert!(cluster.ledger(name).entries.lock().is_empty(), "only the log was synced");
    }
    for name in ALL {
        cluster.start(name).await;
    }
    let (leader, third_term) = cluster.leader().await;
    assert!(first_term < second_term && second_term < third_term);
    let applied = cluster.ledger(leader).entries.lock().clone();
    assert!(written.iter().all(|(position, _)| applied.contains_key(position)));
    cluster.wait_to_have(&ALL, &written).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_leader_acknowledges_nothing_and_its_entries_are_dropped() {
    let cluster = Cluster::of(&ALL).await;
    let (old, term) = cluster.leader().await;
    let others = cluster.others(old);
    for other in &others {
        cluster.network.cut(old, other);
    }
    let group = cluster.group(old);
    let lost = group.propose(term, "lost".into()).await.expect("queued");
    let written = cluster.write_among(&others, "kept").await;
    assert_eq!(group.read_barrier(term).await, Err(GroupError::NotLeader));
    assert_eq!(lost.await, Err(GroupError::Unknown));
    cluster.network.heal();
    cluster.wait_to_have(&ALL, &[written]).await;
    assert!(cluster.ledger(old).entries.lock().values().all(|data| data != "lost"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_regains_its_majority_starts_a_new_term_after_its_earlier_entries() {
    let cluster = Cluster::of(&["a", "b"]).await;
    let (leader, term) = cluster.leader().await;
    let other = cluster.others(leader)[0];
    cluster.network.cut(leader, other);
    assert_eq!(cluster.try_write(leader, term, "late".into()).await, Err(GroupError::Unknown));
    cluster.network.heal();
    let (next, next_term) = cluster.leader().await;
    assert!(next_term > term);
    let applied = cluster.ledger(next).entries.lock().clone();
    assert_eq!(cluster.try_write(leader, term, "stale".into()).await, Err(GroupError::NotLeader));
    let written = cluster.write("new").await;
    let mut now = cluster.ledger(next).entries.lock().clone();
    now.remove(&written.0);
    assert_eq!(now, applied, "nothing of the old term is applied in the new one");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_no_follower_can_dial_transfers_leadership() {
    let cluster = Cluster::of(&ALL).await;
    let (old, _) = cluster.leader().await;
    cluster.network.firewall(old);
    cluster.write_among(&cluster.others(old), "elsewhere").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_stalled_disk_is_replaced_and_may_lose_its_unsynced_entry() {
    let cluster = Cluster::of(&ALL).await;
    let mut written = vec![cluster.write("before").await];
    let (old, term) = cluster.leader().await;
    let segment = cluster.dir(old).join(format!("{:020}.log", 0));
    let synced = fs::metadata(&segment).expect("a segment").len();
    cluster.inject(old, |disk| disk.is_stalled.store(true, Ordering::Relaxed));
    assert_eq!(cluster.try_write(old, term, page()).await, Err(GroupError::Unknown));
    let others = cluster.others(old);
    written.push(cluster.write_among(&others, "after").await);
    let stalled = cluster.group(old);
    assert_eq!(stalled.status().disk_error.as_deref(), Some("a member's disk is stalled"));
    wait_for("the stalled member to know its successor", || {
        stalled
            .leadership()
            .borrow()
            .leader
            .as_deref()
            .is_some_and(|leader| others.contains(&leader))
    })
    .await;

    cluster.crash(old).await;
    let file = fs::File::options().write(true).open(&segment).expect("a segment");
    file.set_len(synced + 100).expect("the end of the write is lost");
    cluster.start(old).await;
    cluster.wait_to_have(&ALL, &written).await;
    assert_eq!(cluster.group(old).status().failure, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_cannot_write_its_log_or_its_stores_is_replaced_and_recovers() {
    let cluster = Cluster::of(&ALL).await;
    let (old, term) = cluster.leader().await;
    cluster.inject(old, |disk| *disk.error.lock() = Some(ErrorKind::ReadOnlyFilesystem));
    assert_eq!(cluster.try_write(old, term, page()).await, Err(GroupError::Unknown));
    let mut written = vec![cluster.write_among(&cluster.others(old), "one").await];
    let error = cluster.group(old).status().disk_error;
    assert_eq!(error.as_deref(), Some("a member's disk is read-only"));
    cluster.inject(old, |disk| *disk.error.lock() = None);
    cluster.wait_to_have(&ALL, &written).await;

    let (old, term) = cluster.leader().await;
    *cluster.ledger(old).error.lock() = Some(ErrorKind::StorageFull);
    assert_eq!(cluster.try_write(old, term, page()).await, Err(GroupError::Unknown));
    written.push(cluster.write_among(&cluster.others(old), "two").await);
    *cluster.ledger(old).error.lock() = None;
    cluster.wait_to_have(&ALL, &written).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disks_refuse_large_entries_but_serve_reads_and_recover() {
    let cluster = Cluster::of(&ALL).await;
    let (old, term) = cluster.leader().await;
    fill(&cluster, old, Some(1 << 20)).await;
    let refused = cluster.try_write(old, term, page()).await;
    assert_eq!(refused, Err(GroupError::Disk("the leader's disk is full".to_owned())));
    let mut written = vec![cluster.write_among(&cluster.others(old), page()).await];

    for name in ALL {
        fill(&cluster, name, Some(1 << 20)).await;
    }
    written.push(cluster.write("remove a store").await);
    let (leader, term) = cluster.leader().await;
    cluster.group(leader).read_barrier(term).await.expect("reads are served");
    assert!(matches!(cluster.try_write(leader, term, page()).await, Err(GroupError::Disk(_))));
    for name in ALL {
        fill(&cluster, name, None).await;
    }
    written.push(cluster.write(page()).await);
    cluster.wait_to_have(&ALL, &written).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_election_waits_for_disks_that_are_slower_than_its_timeout() {
    let cluster = Cluster::of(&ALL).await;
    let written = cluster.write("before").await;
    cluster.wait_to_have(&ALL, &[written]).await;
    let (old, _) = cluster.leader().await;
    let raft_term = |name| cluster.group(name).member.log.progress().vote.leader_id.term;
    let before = raft_term(old);
    for name in cluster.others(old) {
        cluster.inject(name, |disk| *disk.delay.lock() = Some(Duration::from_secs(1)));
    }
    cluster.crash(old).await;
    let (leader, _) = cluster.leader().await;
    let elections = raft_term(leader) - before;
    assert!(elections <= 2, "{elections} elections");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_below_its_reserve_takes_entries_only_if_a_majority_needs_it() {
    let cluster = Cluster::of(&ALL).await;
    let (low, _) = cluster.leader().await;
    let others = cluster.others(low);
    fill(&cluster, low, Some(RESERVE_BYTES - 1)).await;
    let group = cluster.group(low);
    wait_for("the hand-over", || {
        group.member.yield_if_low_on_space();
        group.leadership().borrow().leader.as_deref().is_some_and(|leader| leader != low)
    })
    .await;
    wait_for("its refusal", || group.member.refuses_data()).await;
    let mut written = vec![cluster.write_among(&others, page()).await];

    fill(&cluster, others[0], Some(RESERVE_BYTES - 1)).await;
    wait_for("the end of growth", || ALL.iter().all(|name| !cluster.group(name).has_room())).await;
    written.push(cluster.write(page()).await);
    cluster.wait_to_have(&ALL, &written).await;

    // No entry prompts the member to measure again.
    cluster.inject(others[0], |disk| *disk.free.lock() = None);
    wait_for("room", || cluster.group(others[1]).has_room()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_finds_no_space_uses_the_reserve_file() {
    let cluster = Cluster::of(&["a"]).await;
    cluster.write("before").await;
    let reserve = cluster.dir("a").join("reserve");
    assert!(fs::metadata(&reserve).expect("the reserve").len() > 0);
    cluster.inject("a", |disk| *disk.error.lock() = Some(ErrorKind::StorageFull));
    wait_for("its release", || {
        cluster.group("a").probe_disk();
        !reserve.exists()
    })
    .await;
    cluster.inject("a", |disk| *disk.error.lock() = None);
    cluster.write(page()).await;
    // It returns with the first write after the free space has been measured again.
    wait_for("its return", || {
        cluster.group("a").probe_disk();
        fs::metadata(&reserve).is_ok_and(|file| file.len() > 0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_probe_finds_a_stall_although_nothing_is_proposed() {
    let cluster = Cluster::of(&["a"]).await;
    cluster.write("before").await;
    cluster.inject("a", |disk| disk.is_stalled.store(true, Ordering::Relaxed));
    let group = cluster.group("a");
    group.probe_disk();
    wait_for("the stall", || group.status().disk_error.is_some()).await;
    cluster.inject("a", |disk| disk.is_stalled.store(false, Ordering::Relaxed));
}
