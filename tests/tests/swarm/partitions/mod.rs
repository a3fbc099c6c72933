//! A replicated store under one fault after another. No acknowledged write is lost, no read is
//! stale, the swarm accepts changes, and the healthy worker keeps its task.
//!
//! `SKEP_SWARM_ROUNDS` sets the number of rounds, and `SKEP_SWARM_FIRST_ROUND` the first one, which
//! determines its fault. `cargo xtask soak partitions` runs 200.
#![expect(clippy::print_stdout, reason = "the soak run shows its rounds and recovery times")]

mod faults;
mod history;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use skep_tests::swarm::{RECOVERY, Swarm};
use skep_tests::wait_for_within;

use self::faults::{Cluster, FAULTS, Fault, MANAGERS, WORKER, healthy_nodes};
use self::history::{Clients, PORT, SCHEMA, Written, call};
use crate::failures::number;

/// The writes through each node before, during and after a fault.
const WRITES: usize = 6;
/// One attempt to change the swarm. A call that waits for a dead leader is abandoned after this.
const CHANGE_LIMIT: Duration = Duration::from_secs(10);

/// How long after the start of a fault the swarm and the store accepted writes again.
#[derive(Clone, Copy)]
struct Recovery {
    swarm: Duration,
    store: Duration,
}

#[test]
fn a_replicated_store_on_block_devices_is_linearizable_under_faults() -> Result<()> {
    let mut cluster = Cluster::form()?;
    deploy(&cluster.swarm)?;
    let first = number("SKEP_SWARM_FIRST_ROUND", 0);
    let mut rounds = Vec::new();
    let mut recoveries = BTreeMap::<String, Vec<Recovery>>::new();
    for round in first..first + number("SKEP_SWARM_ROUNDS", 5) {
        let fault = FAULTS[usize::try_from(round)? % FAULTS.len()];
        let victim = victim(&cluster.swarm, round)?;
        let (written, recovery) = run_round(&mut cluster, round, fault, &victim)
            .with_context(|| format!("round {round}: {fault:?} of {victim}"))?;
        println!(
            "round {round}: {fault:?} of {victim}; {} calls; swarm {:.1?}, store {:.1?}",
            written.calls, recovery.swarm, recovery.store
        );
        rounds.push(written);
        recoveries.entry(format!("{fault:?}")).or_default().push(recovery);
    }
    rounds.iter().try_for_each(|written| written.check_rows(&cluster.swarm, WORKER))?;
    let integrity =
        cluster.swarm.network().inside(WORKER, || call("sql/PRAGMA+integrity_check"))?;
    assert_eq!(integrity, r#"Value::Text("ok")"#);
    report(&recoveries);
    Ok(())
}

/// One task per node, each at its own port, so that a node's clients use its own view of the store.
fn deploy(swarm: &Swarm) -> Result<()> {
    swarm.load("store-client", "app:1")?;
    let port = format!("mode=host,target=80,published={PORT}");
    let stores = r#"skep.stores={"default": {"replicated": true}}"#;
    let options = ["--name", "app", "--mode", "global", "-p", &port, "--label", stores];
    swarm["m1"].skep(&[&["service", "create", "-d"], &options[..], &["app:1"]].concat())?.ok()?;
    swarm.wait_tasks("m1", "app", swarm.names().len(), |_| true)?;
    let create = || swarm.network().inside(WORKER, || call(SCHEMA));
    wait_for_within(RECOVERY, "the table", create, String::is_empty).map(drop)
}

/// The store's leader, the swarm's leader, and each manager, in turns.
fn victim(swarm: &Swarm, round: u64) -> Result<String> {
    let turn = usize::try_from(round)? / FAULTS.len();
    match turn % 3 {
        0 => store_leader(swarm),
        1 => swarm.wait_leader(&MANAGERS),
        _ => Ok(MANAGERS[turn / 3 % 3].to_owned()),
    }
}

fn store_leader(swarm: &Swarm) -> Result<String> {
    let home = || swarm["m1"].skep(&["store", "ls", "--format", "{{.Node}}"])?.ok();
    let is_manager = |home: &String| MANAGERS.contains(&home.trim());
    Ok(wait_for_within(RECOVERY, "the store's leader", home, is_manager)?.trim().to_owned())
}

fn run_round(
    cluster: &mut Cluster,
    round: u64,
    fault: Fault,
    victim: &str,
) -> Result<(Written, Recovery)> {
    let healthy = healthy_nodes(victim);
    let all = [&healthy[..], &[victim]].concat();
    let task = worker_task(&cluster.swarm, healthy[0])?;
    let clients = Clients::start(&cluster.swarm, round)?;
    clients.wait_for_writes(&all, WRITES)?;

    let start = Instant::now();
    cluster.inject(fault, victim)?;
    // With one link cut, only the third manager and the worker reach every member.
    let connected = if fault == Fault::OneLink { &healthy[1..] } else { &healthy[..] };
    let recovery = std::thread::scope(|scope| -> Result<Recovery> {
        let swarm = scope.spawn(|| change(&cluster.swarm, connected[0]).map(|()| start.elapsed()));
        // The first response may belong to a write from before the fault.
        clients.wait_for_writes(&[WORKER], 2)?;
        let store = start.elapsed();
        Ok(Recovery { swarm: swarm.join().expect("no panic")?, store })
    })?;
    clients.wait_for_writes(connected, WRITES)?;
    let is_silent = matches!(fault, Fault::Partition | Fault::Pause | Fault::Mute);
    if is_silent && round % 2 == 1 {
        // The worker's deadline passes at about the same time.
        cluster.swarm.wait_seen(healthy[0], victim, "down", |node| node.state == "down")?;
    }

    cluster.repair(fault, victim)?;
    cluster.swarm.wait_settled(healthy[0])?;
    clients.wait_for_writes(&all, WRITES)?;
    let written = clients.finish(&cluster.swarm)?;
    let kept = worker_task(&cluster.swarm, healthy[0])?;
    ensure!(kept == task, "the healthy worker's task {task} was replaced by {kept}");
    Ok((written, recovery))
}

/// Waits until the swarm accepts a change through `manager`.
fn change(swarm: &Swarm, manager: &str) -> Result<()> {
    let label = format!("changed={:?}", std::time::SystemTime::UNIX_EPOCH.elapsed()?);
    let args = ["node", "update", "--label-add", &label, WORKER];
    let attempt = || swarm[manager].remote().run(&args, b"", CHANGE_LIMIT)?.ok();
    wait_for_within(RECOVERY, "the swarm to accept a change", attempt, |_| true).map(drop)
}

fn worker_task(swarm: &Swarm, manager: &str) -> Result<String> {
    let find = || {
        let mut tasks = swarm.tasks(manager, "app")?.into_iter();
        tasks.find(|task| task.node == WORKER && task.runs()).context("none runs")
    };
    Ok(wait_for_within(RECOVERY, "the worker's task", find, |_| true)?.id)
}

fn report(recoveries: &BTreeMap<String, Vec<Recovery>>) {
    println!("\nseconds until writes are accepted again (median, worst)");
    println!("{:12} {:>6} {:>13} {:>13}", "fault", "rounds", "swarm", "store");
    for (fault, rounds) in recoveries {
        let summary = |time: fn(&Recovery) -> Duration| {
            let mut seconds: Vec<_> = rounds.iter().map(|it| time(it).as_secs_f64()).collect();
            seconds.sort_by(f64::total_cmp);
            format!("{:.1}, {:.1}", seconds[seconds.len() / 2], seconds[seconds.len() - 1])
        };
        let swarm = summary(|recovery| recovery.swarm);
        let store = summary(|recovery| recovery.store);
        println!("{fault:12} {:>6} {swarm:>13} {store:>13}", rounds.len());
    }
}
