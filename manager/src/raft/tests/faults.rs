//! Crashes and partitions.

use super::*;
use crate::raft::ProposeError;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crashed_leader_is_replaced_and_no_acknowledged_write_is_lost() {
    let mut swarm = Swarm::of(3).await;
    let mut written = Vec::new();
    for round in 0..3 {
        let leader = swarm.leader_number().await;
        let other = leader % 3 + 1;
        for n in 0..5 {
            let name = format!("r{round}n{n}");
            swarm.write_surely(other, &name).await;
            written.push(name);
        }
        swarm.kill(leader).await;
        let name = format!("r{round}after");
        swarm.write_surely(other, &name).await;
        written.push(name);
        swarm.start(leader).await;
        for n in 1..=3 {
            swarm.wait_to_have(n, &written).await;
        }
    }
    swarm.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_managers_can_crash_at_once_without_losing_state() {
    let mut swarm = Swarm::of(3).await;
    let names: Vec<String> = (0..10).map(|n| format!("c{n}")).collect();
    for name in &names {
        swarm.write_surely(1, name).await;
    }
    for n in 1..=3 {
        swarm.kill(n).await;
    }
    for n in 1..=3 {
        swarm.start(n).await;
    }
    swarm.write_surely(2, "again").await;
    for n in 1..=3 {
        swarm.wait_to_have(n, &names).await;
    }
    swarm.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_follower_does_not_depose_the_leader_on_its_return() {
    let swarm = Swarm::of(3).await;
    let leader = swarm.leader_number().await;
    let term = swarm.one(leader).group.leadership().own_term;
    let away = leader % 3 + 1;
    swarm.links.cut_off(away, &[1, 2, 3], true);
    wait_for("lone follower", || swarm.one(away).leader().is_none()).await;
    let pre_votes = || swarm.one(away).group.shell().pre_votes();
    let (enough, limit) = (pre_votes() + 3, tokio::time::Instant::now() + LIMIT);
    let rest: Vec<u8> = (1..=3).filter(|n| *n != away).collect();
    let mut n = 0;
    while n == 0 || pre_votes() < enough {
        assert!(tokio::time::Instant::now() < limit, "the follower starts no pre-vote");
        swarm.write_surely(leader, &format!("while{n}")).await;
        n += 1;
    }
    swarm.links.cut_off(away, &[1, 2, 3], false);
    swarm.wait_to_have(away, &["while0".to_owned(), format!("while{}", n - 1)]).await;
    assert_eq!(swarm.leader_number().await, leader);
    assert_eq!(swarm.one(leader).group.leadership().own_term, term);
    assert!(rest.contains(&leader));
    swarm.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_partitioned_in_either_direction_is_replaced() {
    for one_way in [None, Some(true), Some(false)] {
        let swarm = Swarm::of(3).await;
        let before = swarm.leader_number().await;
        let others: Vec<u8> = (1..=3).filter(|n| *n != before).collect();
        for other in &others {
            if one_way != Some(false) {
                swarm.links.cut(before, *other, true);
            }
            if one_way != Some(true) {
                swarm.links.cut(*other, before, true);
            }
        }
        let after = swarm.leader_among(&others).await;
        swarm.write_surely(after, "without").await;
        wait_for("end of the old lead", || !swarm.one(before).leads()).await;
        let refused = swarm.write(before, "minority").await.expect_err("no majority");
        assert_eq!(refused.kind, skep_api::ErrorKind::Unavailable, "{refused}");

        swarm.links.cut_off(before, &[1, 2, 3], false);
        swarm.wait_to_have(before, &["without".to_owned()]).await;
        swarm.leader_number().await;
        swarm.write_surely(before, "healed").await;
        swarm.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_writes_are_refused_with_a_reason_and_then_go_on() {
    let mut swarm = Swarm::of(3).await;
    swarm.write_surely(1, "with").await;
    let left = swarm.leader_number().await;
    for n in (1..=3).filter(|n| *n != left) {
        swarm.kill(n).await;
    }
    wait_for("end of the lead", || !swarm.one(left).leads()).await;
    let error = swarm.write(left, "without").await.expect_err("no majority");
    assert!(error.message.starts_with("The swarm does not have a leader."), "{error}");
    assert!(error.hint.is_some_and(|hint| hint.contains("--force-new-cluster")));
    let read = swarm.control(left).list_configs(pb::ListRequest::default()).await;
    assert!(read.expect_err("no stale answers").message().starts_with("The swarm does not have"));

    swarm.start(left % 3 + 1).await;
    swarm.write_surely(left, "again").await;
    swarm.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_loses_its_majority_under_way_is_unknown() {
    let swarm = Swarm::of(3).await;
    let leader = swarm.leader_number().await;
    swarm.links.cut_off(leader, &[1, 2, 3], true);
    // The leader has not noticed the partition and appends. A user's call would confirm the quorum
    // first.
    let changes = vec![create("between")];
    let error = swarm.one(leader).group.propose(changes).await.expect_err("no majority");
    assert!(matches!(error, ProposeError::Unknown | ProposeError::NoLeader), "{error}");
    let failure = Error::from(error);
    assert_eq!(failure.kind, ErrorKind::Unavailable);
    swarm.links.cut_off(leader, &[1, 2, 3], false);
    swarm.write_surely(leader, "healed").await;
    swarm.stop().await;
}

fn create(name: &str) -> Change {
    let spec = skep_api::ConfigSpec {
        name: name.to_owned(),
        labels: BTreeMap::new(),
        data: Arc::new(vec![1]),
    };
    Change::Create(Object::Config(skep_api::Config {
        id: Id::from_u128(12345),
        meta: Meta::default(),
        spec,
    }))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolled_back_disk_is_rejected() {
    let mut swarm = Swarm::of(3).await;
    let victim = swarm.leader_number().await % 3 + 1;
    swarm.kill(victim).await;
    let backup = tempfile::tempdir().expect("a directory");
    copy(swarm.ones[&victim].dir.path(), backup.path());
    swarm.start(victim).await;
    let other = victim % 3 + 1;
    for n in 0..5 {
        swarm.write_surely(other, &format!("c{n}")).await;
    }
    swarm.wait_to_have(victim, &["c4".to_owned()]).await;
    // Wait until a peer has observed this progress.
    let id = swarm.one(victim).raft_id();
    let far = swarm.one(victim).group.shell().progress();
    let seen = || {
        let seen = swarm.up().filter(|(n, _)| *n != victim);
        let mut seen = seen.filter_map(|(_, m)| m.group.shell().peers.progress_of(id));
        seen.any(|seen| !seen.is_behind(&far))
    };
    wait_for("witness", seen).await;

    swarm.kill(victim).await;
    copy(backup.path(), swarm.ones[&victim].dir.path());
    swarm.start(victim).await;
    let why = tokio::time::timeout(LIMIT, swarm.one(victim).failed()).await.expect("refused");
    assert!(why.message.contains("restored from a backup"), "{why}");
    assert!(why.hint.is_some_and(|hint| hint.contains("skep swarm join")));
    let failure = swarm.write(victim, "itself").await.expect_err("refused");
    assert_eq!(failure.message, why.message);
    swarm.write_surely(other, "without").await;
    swarm.stop().await;
}

fn copy(from: &Path, to: &Path) {
    for file in std::fs::read_dir(from).expect("a directory") {
        let file = file.expect("a file");
        if file.path().is_dir() {
            continue;
        }
        std::fs::copy(file.path(), to.join(file.file_name())).expect("copied");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_follow_a_slow_link() {
    let swarm = Swarm::of(3).await;
    swarm.leader_number().await;
    swarm.links.slow(&[1, 2, 3], Duration::from_millis(60));
    let slow = || swarm.up().all(|(_, m)| m.group.heartbeat_interval().as_millis() >= 480);
    wait_for("slower pace", slow).await;
    swarm.write_surely(1, "slowly").await;
    for n in 1..=3 {
        swarm.wait_to_have(n, &["slowly".to_owned()]).await;
    }
    swarm.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_link_that_turns_slower_than_the_timeout_is_measured_and_carries_writes() {
    let swarm = Swarm::of(3).await;
    swarm.leader_number().await;
    swarm.links.slow(&[1, 2, 3], Duration::from_millis(550));
    let adapted = || swarm.up().all(|(_, m)| m.group.request_timeout() > Duration::from_secs(4));
    wait_for("longer timeouts", adapted).await;
    swarm.write_surely(swarm.leader_number().await % 3 + 1, "slowly").await;
    swarm.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_faulty_disk_steps_down_only_if_the_others_can_replace_it() {
    let read_only = skep_raft::DiskFault::of(&std::io::ErrorKind::ReadOnlyFilesystem.into());
    let swarm = Swarm::of(3).await;
    let old = swarm.leader_number().await;
    let fault = swarm.one(old).group.shell().disk.report(read_only);
    wait_for("step down", || !swarm.one(old).leads()).await;
    let next = swarm.leader_number().await;
    assert_ne!(next, old);
    swarm.write_surely(old, "forwarded").await;

    let group = &swarm.one(next).group;
    let term = group.leadership().own_term;
    wait_for("report of the fault", || !group.shell().peers.disk_faults().is_empty()).await;
    let second_fault = group.shell().disk.report(read_only);
    let error = Error::from(group.propose(vec![create("refused")]).await.expect_err("no disk"));
    assert!(error.message.ends_with("disk is read-only"), "{error}");
    tokio::time::sleep(4 * group.heartbeat_interval()).await;
    assert_eq!(group.leadership().own_term, term, "the third manager is no majority");

    drop((fault, second_fault));
    swarm.write_surely(next, "recovered").await;
    swarm.wait_to_have(old, &["forwarded".to_owned(), "recovered".to_owned()]).await;
    swarm.stop().await;
}
