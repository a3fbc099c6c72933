//! The worker-only binary, and the sample `meter` on it.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use skep_tests::servers::{self, Kind, Server};
use skep_tests::swarm::{Seen, Swarm};
use skep_tests::{Background, Cable, Sample, Setup, binary, repository, wait_for};

/// The host of the broker.
const BROKER: &str = "broker";

/// A manager, and a worker `w1` that runs the binary with this name beside `skep`.
fn join(name: &str, cable: &Cable) -> Result<Swarm> {
    let edge = binary()?.with_file_name(name);
    ensure!(edge.is_file(), "`{name}` is not built: run the tests through `cargo xtask`");
    let mut swarm = Swarm::form(1, 0)?;
    let args = vec!["--allow-device".to_owned(), format!("{},baud=9600", cable.port())];
    swarm.add_with("w1", Setup { binary: Some(edge.clone()), args, ..Setup::default() })?;

    let refused = swarm.join("w1", "manager", "m1")?.refused()?;
    ensure!(refused.contains("this is a manager's join token"), "{refused}");
    ensure!(swarm["m1"].nodes()?.len() == 1, "a refused join must create no node");
    let (token, manager) = (swarm.token("worker", "m1")?, swarm["m1"].manager_addr());
    let own = swarm["w1"].address().to_string();
    swarm["w1"].skep(&["join", "--token", &token, "--advertise-addr", &own, &manager])?.ok()?;
    swarm.wait_seen("m1", "w1", "ready", Seen::is_worker)?;
    let info = swarm["w1"].skep(&["info"])?.ok()?;
    ensure!(info.contains("Swarm: active") && info.contains(&manager), "{info}");
    ensure!(info.contains("Build: worker-only"), "{info}");
    let version = swarm["w1"].skep(&["version"])?.ok()?;
    ensure!(version.contains("Server:") && !version.contains("API version"), "{version}");
    let refused = swarm["w1"].skep(&["swarm", "init"])?.refused()?;
    ensure!(refused.contains("does not have `swarm init`"), "{refused}");
    let refused = swarm["m1"].skep(&["node", "promote", "w1"])?.refused()?;
    ensure!(refused.contains("runs the worker-only build and can't be promoted"), "{refused}");

    let mut on_managers_data = Command::new(edge);
    on_managers_data.args(["daemon", "--validate", "--data-root"]).arg(swarm["m1"].data());
    let refused = swarm["m1"].run(&mut on_managers_data)?.refused()?;
    ensure!(refused.contains("the data directory is a manager's"), "{refused}");
    Ok(swarm)
}

/// Runs the sample across an outage of the worker's link.
fn meter(swarm: &Swarm, cable: &mut Cable) -> Result<()> {
    let address = swarm.network().add(BROKER)?;
    let launcher = swarm.network().launcher(BROKER);
    let setup = servers::Setup { launcher, address: Some(address.into()), tls: None };
    let broker = Server::start_with(Kind::Mosquitto, setup)?;
    let subscriber = broker.subscribe("meters/w1")?;
    cable.plug()?;
    let mut python = Command::new("/usr/bin/python3");
    python.arg(repository().join("tests/modbus/server.py")).arg(cable.far_end());
    let device = Background::start(&mut python)?;

    let manager = &swarm["m1"];
    manager.load("meter", "meter:1.0")?;
    let url = broker.url(&address.to_string());
    manager.skep_input(&["secret", "create", "meter_broker", "-"], url.as_bytes())?.ok()?;
    let mut sample = Sample::new(manager, "meter");
    sample.set("METER_PORT", cable.port());
    sample.set("METER_EVERY_MS", 200);
    sample.deploy_detached(&["compose.yml"])?.ok()?;
    wait_for("a reading", || subscriber.lines(), |lines| !lines.is_empty())?;
    ensure!(swarm.tasks("m1", "meter_meter")?.len() == 1, "the manager has no port and no task");

    swarm.network().unplug("w1")?;
    let reads = || Ok(device.lines()?.len());
    let before = reads()?;
    let offline = wait_for("reads without a link", reads, |reads| *reads >= before + 5)?;
    ensure!(subscriber.lines()?.len() < offline, "the readings must wait on the node");
    swarm.network().plug("w1")?;

    let numbers = |line: &String| -> Option<(usize, usize)> {
        Some((line.split(' ').next()?.parse().ok()?, line.split(' ').nth(2)?.parse().ok()?))
    };
    let received = || -> Result<BTreeSet<_>> {
        subscriber.lines()?.iter().map(|line| numbers(line).context("not a reading")).collect()
    };
    // The register counts the reads.
    let all = wait_for("the backlog", received, |all| all.iter().any(|(_, it)| *it > offline))?;
    ensure!(all.iter().map(|(sequence, _)| *sequence).eq(1..=all.len()), "a gap: {all:?}");
    ensure!(all.iter().any(|(_, it)| (before + 1..=offline).contains(it)), "none of the outage");
    Ok(())
}

#[test]
fn the_worker_only_binary_keeps_modbus_readings_offline_and_sends_them_to_mosquitto() -> Result<()>
{
    let mut cable = Cable::new()?;
    // Built with the workspace, it shares the runtime's compiler.
    let swarm = join("skep-edge", &cable)?;
    meter(&swarm, &mut cable)?;
    let mut full_client = Command::new(binary()?);
    full_client.args(["-H", &swarm["w1"].host(), "node", "ls"]);
    let refused = swarm["w1"].run(&mut full_client)?.refused()?;
    ensure!(refused.contains("run this command on a manager node."), "{refused}");
    let left = swarm["w1"].skep(&["leave"])?;
    ensure!(left.stderr.contains("Kept: stores, volumes and images."), "{}", left.stderr);
    left.ok()?;
    ensure!(swarm["w1"].skep(&["info"])?.ok()?.contains("Swarm: inactive"));
    Ok(())
}

#[test]
#[ignore = "needs the binary without a compiler: cargo xtask soak worker"]
fn managers_compile_for_the_worker_only_binary() -> Result<()> {
    let mut cable = Cable::new()?;
    let swarm = join("skep-edge-alone", &cable)?;
    let node = swarm["m1"].seen("w1")?.all;
    ensure!(node["Description"]["Engine"]["Labels"]["skep.compiles_for"] == "", "{node}");
    meter(&swarm, &mut cable)?;
    swarm["m1"].load("rt-conform-3", "three:1")?;
    let run = ["run", "--rm", "--constraint", "node.role==worker", "three:1", "output"];
    ensure!(swarm["m1"].skep(&run)?.ok()?.contains("written: Ok(())"));
    Ok(())
}
