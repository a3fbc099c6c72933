//! Snapshots, membership changes and recovery.

use std::fs;
use std::sync::atomic::Ordering;

use tokio::time::timeout;

use super::world::{Cluster, LIMIT, Name, Written, wait_for};
use crate::{Group, GroupError};

const ALL: [Name; 3] = ["a", "b", "c"];

/// Gives the running members a disk on which the log's budget is 1 MiB, and writes 12 MiB.
async fn outgrow_the_log(cluster: &Cluster, written: &mut Vec<Written>) {
    for name in cluster.others("") {
        cluster.inject(name, |disk| *disk.free.lock() = Some(16 << 20));
        let log = cluster.group(name).member.log.clone();
        while log.free() != 16 << 20 {
            log.measure_free_space().await;
            tokio::task::yield_now().await;
        }
    }
    for number in 0..48 {
        written.push(cluster.write(vec![number; 256 << 10]).await);
    }
}

fn voters(group: &Group) -> Vec<String> {
    let members = group.status().members.into_iter().filter(|member| member.is_voter);
    let mut addrs: Vec<String> = members.map(|member| member.addr).collect();
    addrs.sort();
    addrs
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_is_bounded_and_snapshots_bring_back_a_member_and_its_replacement() {
    let mut cluster = Cluster::of(&ALL).await;
    let mut written = vec![cluster.write("early").await];
    cluster.wait_to_have(&ALL, &written).await;
    let away = cluster.others(cluster.leader().await.0)[0];
    cluster.group(away).member.applier.checkpoint().await.expect("synced");
    cluster.crash(away).await;
    outgrow_the_log(&cluster, &mut written).await;
    for name in cluster.others(away) {
        wait_for("a purge", || cluster.group(name).status().log_bytes < 10 << 20).await;
    }
    let leader = cluster.leader_among(&cluster.others(away)).await.0;
    let log = cluster.group(leader).member.log.clone();
    while log.bytes_after(&log.checkpoint()) <= crate::snapshot::RESENT_BYTES_MAX {
        written.push(cluster.write(vec![written.len() as u8; 200 << 10]).await);
    }
    let last = log.progress().last;
    drop(log);
    cluster.start(away).await;
    cluster.wait_to_have(&ALL, &written).await;
    let adopted = || cluster.group(away).member.log.checkpoint().last_log_id;
    wait_for("a checkpoint that needs no resent entries", || adopted() >= last).await;
    let received = cluster.ledger(away).received.load(Ordering::Relaxed);
    assert!(received > 0 && received < cluster.ledger(away).entries.lock().len(), "{received}");

    let old_id = cluster.group(away).id();
    cluster.crash(away).await;
    cluster.add(away).await;
    cluster.set_members(&ALL).await;
    let (leader, _) = cluster.leader().await;
    let members = cluster.group(leader).status().members;
    assert!(members.len() == 3 && members.iter().all(|member| member.id != old_id));
    // The new member completes a majority, also after its own restart.
    cluster.crash(away).await;
    cluster.start(away).await;
    cluster.crash(leader).await;
    written.push(cluster.write("with the new member").await);
    cluster.wait_to_have(&cluster.others(leader), &written).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_that_the_state_machine_holds_in_memory_are_replayed() {
    let cluster = Cluster::of(&["a"]).await;
    let mut written = vec![cluster.write("finished").await, cluster.write("unfinished").await];
    *cluster.ledger("a").unfinished.lock() = Some(written[1].0);
    outgrow_the_log(&cluster, &mut written).await;
    cluster.crash("a").await;
    assert_eq!(cluster.ledger("a").entries.lock().len(), 1);
    cluster.start("a").await;
    cluster.wait_to_have(&["a"], &written).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_group_moves_away_from_its_leader_and_a_clean_stop_transfers_leadership() {
    let mut cluster = Cluster::of(&ALL).await;
    let mut written = vec![cluster.write("before").await];
    cluster.add("d").await;
    let (old, _) = cluster.leader().await;
    let wanted = cluster.others(old);
    cluster.set_members(&wanted).await;
    let (leader, _) = cluster.leader_among(&wanted).await;
    assert_eq!(voters(&cluster.group(leader)), wanted);
    let removed = timeout(LIMIT, cluster.group(old).failed()).await;
    assert_eq!(removed, Ok(GroupError::Removed));

    let stopping = cluster.group(leader);
    stopping.stop().await;
    let vote = stopping.member.log.progress().vote;
    assert_ne!(vote.leader_id.node_id, stopping.id(), "it voted for its successor");
    written.push(cluster.write("after").await);
    let running: Vec<Name> = wanted.into_iter().filter(|name| *name != leader).collect();
    cluster.wait_to_have(&running, &written).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_log_was_rolled_back_stops() {
    let cluster = Cluster::of(&["a", "b"]).await;
    let (leader, _) = cluster.leader().await;
    let follower = cluster.others(leader)[0];
    let segment = cluster.dir(follower).join(format!("{:020}.log", 0));
    cluster.write("kept").await;
    let copy = fs::read(&segment).expect("a segment");
    cluster.write("forgotten").await;
    cluster.crash(follower).await;
    fs::write(&segment, copy).expect("restored");
    cluster.start(follower).await;
    let failed = timeout(LIMIT, cluster.group(follower).failed()).await;
    assert!(matches!(failed, Ok(GroupError::Damaged(_))), "{failed:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_recovers_from_a_lost_majority_and_excludes_the_old_members() {
    let mut cluster = Cluster::of(&ALL).await;
    let mut written = vec![cluster.write("before").await];
    cluster.wait_to_have(&ALL, &written).await;
    for name in ALL {
        cluster.crash(name).await;
    }
    cluster.start("b").await;
    let survivor = cluster.group("b").status();
    assert!(survivor.members.len() == 3 && survivor.log_position > 0, "{survivor:?}");
    cluster.crash("b").await;

    cluster.start("a").await;
    cluster.group_id = 2;
    cluster.plug("b", Group::recover(cluster.config("b")).await.expect("recovered"));
    written.push(cluster.write_among(&["b"], "alone").await);
    let id = cluster.group("b").id();
    cluster.crash("b").await;
    cluster.plug("b", Group::recover(cluster.config("b")).await.expect("opened"));
    assert!(cluster.group("b").id() == id && id != survivor.id);
    assert_eq!(Group::open(cluster.config("c")).await.err(), Some(GroupError::OtherGroup(1)));
    assert_eq!(cluster.term("a"), None);

    cluster.crash("a").await;
    cluster.add("a").await;
    cluster.add("c").await;
    cluster.set_members(&ALL).await;
    cluster.wait_to_have(&ALL, &written).await;
}
