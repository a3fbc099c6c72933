//! `cargo xtask bench drain`: how the leader's work grows with the volumes on a drained node.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Map, json};
use skep_tests::swarm::Swarm;
use skep_tests::{Setup, wait_for_within};

use super::protection::skep;
use crate::{cpu_time, guests, install, release};

const VOLUMES: [usize; 2] = [50, 500];
const RATIO_MAX: f64 = 15.0;
const PATIENCE: Duration = Duration::from_secs(900);

pub(crate) fn run() -> Result<()> {
    install::test_programs()?;
    guests::build()?;
    let setup = Setup { binary: Some(release::build()?), ..Setup::default() };
    let mut costs = Vec::new();
    for count in VOLUMES {
        let (cpu, time) = measure(&setup, count)?;
        println!(
            "{count} services with a volume each: {cpu:.2?} of the leader's CPU, in {time:.1?}"
        );
        costs.push(cpu);
    }
    let ratio = costs[1].div_duration_f64(costs[0]);
    println!("ratio of the CPU times: {ratio:.1} (goal: {RATIO_MAX})");
    ensure!(ratio <= RATIO_MAX, "the drain has missed its goal");
    Ok(())
}

/// Drains `w1` to `w2` in a new swarm. Returns the leader's CPU time and the time until all tasks run.
fn measure(setup: &Setup, count: usize) -> Result<(Duration, Duration)> {
    let swarm = Swarm::form_with(1, 2, setup, &[])?;
    let set = |node, to| skep(&swarm, &["node", "update", "--availability", to, node]);
    // Asking the worker costs the leader nothing.
    let run_on = |node: &str| {
        let running = || Ok(swarm[node].skep(&["ps"])?.ok()?.matches("Running").count());
        wait_for_within(PATIENCE, "all tasks", running, |it| *it == count)
    };
    swarm.load("rt-http", "web:1")?;
    set("m1", "pause")?;
    set("w2", "pause")?;
    let deploy = ["stack", "deploy", "--detach", "-c", "-", "app"];
    swarm["m1"].skep_input(&deploy, compose_file(count).as_bytes())?.ok()?;
    run_on("w1")?;
    // It waits for the end of the deploy's monitoring.
    swarm["m1"]
        .skep_input(&["stack", "deploy", "-c", "-", "app"], compose_file(count).as_bytes())?
        .ok()?;
    set("w2", "active")?;
    let leader = swarm["m1"].pid()?;
    let cpu = || cpu_time::of_process(leader).context("the leader has ended");
    let (before, begin) = (cpu()?, Instant::now());
    set("w1", "drain")?;
    run_on("w2")?;
    Ok((cpu()? - before, begin.elapsed()))
}

fn compose_file(count: usize) -> String {
    let service = |at| json!({"image": "web:1", "volumes": [format!("v{at}:/data")]});
    json!({
        "services": Map::from_iter((0..count).map(|at| (format!("s{at}"), service(at)))),
        "volumes": Map::from_iter((0..count).map(|at| (format!("v{at}"), json!({})))),
        "networks": {"default": {"ipam": {"config": [{"subnet": "10.71.0.0/16"}]}}},
    })
    .to_string()
}
