//! `cargo xtask bench fleet`: three managers, default settings, and one published task per node.
//! `SKEP_FLEET_NODES` lists other sizes, such as `50,200`.
#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use skep_tests::memory_kb;

use super::harness::Fleet;
use crate::cpu_time::cpu_seconds;

const IDLE: Duration = Duration::from_secs(5);
/// Lets the previous step's work end before the next measurement.
const SETTLE: Duration = Duration::from_secs(1);
const ROUNDS: usize = 5;

#[test]
#[ignore = "a benchmark"]
fn cost_by_number_of_nodes() -> Result<()> {
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let sizes = std::env::var("SKEP_FLEET_NODES").unwrap_or_else(|_| "100,1000,2000".to_owned());
    println!("goals at 1,000 nodes: 20 % of a core, 300 MB, 500 ms, 300 bytes, no node down");
    for nodes in sizes.split(',') {
        let nodes = nodes.parse().context("SKEP_FLEET_NODES is a list of numbers")?;
        println!("\n{nodes} nodes");
        let mut fleet = Fleet::start(3, "1s")?;
        fleet.add(nodes)?;
        fleet.deploy(nodes)?;
        std::thread::sleep(IDLE);
        idle(fleet.managers[leader(&fleet)?].pid()?)?;
        scale(&fleet, nodes)?;
        fail_over(&mut fleet)?;
        for manager in fleet.managers.iter_mut().filter(|manager| manager.is_started()) {
            manager.kill()?;
        }
    }
    Ok(())
}

fn idle(leader: u32) -> Result<()> {
    let before = cpu_seconds(leader)?;
    std::thread::sleep(IDLE);
    let percent = (cpu_seconds(leader)? - before) / IDLE.as_secs_f64() * 100.0;
    let megabytes = memory_kb(leader, "VmRSS")? * 1024 / 1_000_000;
    println!("  idle leader        {percent:.1} % of a core, {megabytes} MB RSS");
    Ok(())
}

/// From the client's start until the last agent has the new table.
fn scale(fleet: &Fleet, nodes: usize) -> Result<()> {
    let bytes = || fleet.received().iter().map(|agent| agent.bytes).sum::<usize>();
    let (before, mut times) = (bytes(), Vec::new());
    for replicas in (nodes + 1..).take(ROUNDS) {
        let began = Instant::now();
        fleet.skep(&format!("service scale -d web={replicas}"))?;
        fleet.wait_routed(replicas)?;
        fleet.wait_all("the new table", |agent| agent.routed_at > Some(began))?;
        let last = fleet.received().iter().filter_map(|agent| agent.routed_at).max();
        times.push((last.context("no agents")? - began).as_millis());
        std::thread::sleep(SETTLE);
    }
    times.sort_unstable();
    let (least, median, most) = (times[0], times[ROUNDS / 2], times[ROUNDS - 1]);
    let each = (bytes() - before) / ROUNDS / nodes;
    println!("  one more replica   {median} ms ({least} to {most}), {each} bytes per node");
    Ok(())
}

fn fail_over(fleet: &mut Fleet) -> Result<()> {
    let bytes = |fleet: &Fleet| fleet.received().iter().map(|agent| agent.bytes).sum::<usize>();
    let (leader, before, down_before) = (leader(fleet)?, bytes(fleet), marked_down(fleet));
    let elections = logs(fleet).matches("this manager is now the leader").count() - 1;
    println!("  unplanned leaders  {elections}");
    let began = Instant::now();
    fleet.managers[leader].kill()?;
    fleet.wait_all("a new session", |agent| agent.routed_at > Some(began))?;
    let took = began.elapsed().as_secs_f64();
    // Long enough for heartbeats that were delayed meanwhile to count as missed.
    std::thread::sleep(IDLE);
    let each = (bytes(fleet) - before) / fleet.agents.len() / 1000;
    let down = marked_down(fleet) - down_before;
    println!("  leader killed      all back in {took:.1} s, {each} kB per node");
    println!("  nodes marked down  {down_before} before that, {down} after");
    Ok(())
}

fn logs(fleet: &Fleet) -> String {
    fleet.managers.iter().map(|manager| manager.log()).collect()
}

fn marked_down(fleet: &Fleet) -> usize {
    let logs = logs(fleet);
    let losses = logs.lines().filter(|line| line.contains("node is down"));
    losses.filter(|line| fleet.agents.iter().any(|(id, _)| line.contains(id))).count()
}

fn leader(fleet: &Fleet) -> Result<usize> {
    let leader = fleet.managers.iter().position(|manager| {
        let inspect = manager.skep(&["node", "inspect", "-f", "{{.ManagerStatus.Leader}}", "self"]);
        inspect.is_ok_and(|done| done.stdout.trim() == "true")
    });
    leader.context("no leader")
}
