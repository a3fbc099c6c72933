//! One sick manager or link marks no healthy node down, and a dead node still is.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use skep_tests::swarm::{RECOVERY, Swarm};
use skep_tests::wait_for_within;

use crate::failures::{check_never_down, check_time};

/// Three heartbeat periods, and a second to store and see the result.
const DETECTION_MAX: Duration = Duration::from_secs(4);

/// Makes a worker deaf to the leader's pings, as behind NAT, so that only its agent can save it.
fn block_pings(swarm: &Swarm, worker: &str) -> Result<()> {
    let chain = "chain incoming { type filter hook input priority 0; udp dport 7946 drop; }";
    swarm.nft(worker, &format!("table inet firewall {{ {chain}; }}"))
}

/// Waits until each of `nodes` has moved its session and runs a new task.
fn wait_moved(swarm: &Swarm, leader: &str, service: &str, nodes: &[&str]) -> Result<()> {
    for node in nodes {
        let has_moved = || Ok(swarm[node].log().contains("trying another"));
        wait_for_within(RECOVERY, &format!("{node} to try another manager"), has_moved, |it| *it)?;
        let line = format!(
            "service create -d --name {service}-{node} --constraint node.hostname=={node} echo:1"
        );
        swarm[leader].skep(&Vec::from_iter(line.split(' ')))?.ok()?;
        swarm.wait_tasks(leader, &format!("{service}-{node}"), 1, |at| at == *node)?;
    }
    Ok(())
}

#[test]
fn a_partitioned_or_frozen_follower_takes_no_healthy_node_down() -> Result<()> {
    let mut swarm = Swarm::form(3, 0)?;
    let leader = swarm.wait_leader(&["m1", "m2", "m3"])?;
    let followers = swarm.managers_but(&[&leader]);
    let [cut, frozen] = [followers[0].as_str(), followers[1].as_str()];
    for (worker, follower) in [("w1", cut), ("w2", frozen)] {
        swarm.add(worker)?;
        swarm.join(worker, "worker", follower)?.ok()?;
    }
    swarm.load("echo", "echo:1")?;
    swarm.wait_settled(&leader)?;

    // The follower's own agent must find another way too.
    swarm.network().lose(&[cut], &[&leader])?;
    block_pings(&swarm, "w1")?;
    wait_moved(&swarm, &leader, "cut", &["w1", cut])?;
    swarm.network().heal()?;
    swarm.wait_settled(&leader)?;
    check_never_down(&swarm, &["m1", "m2", "m3", "w1", "w2"])?;

    block_pings(&swarm, "w2")?;
    swarm[frozen].freeze()?;
    wait_moved(&swarm, &leader, "frozen", &["w2"])?;
    check_never_down(&swarm, &[&leader, cut, "w1", "w2"])?;

    swarm["w1"].freeze()?;
    let began = Instant::now();
    swarm.wait_seen(&leader, "w1", "down", |seen| seen.state == "down")?;
    ensure!(swarm[&leader].seen(frozen)?.state == "down", "a frozen manager is down too");
    check_time("detecting a dead worker", began.elapsed(), DETECTION_MAX)
}
