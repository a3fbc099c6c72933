//! The guides that need further nodes, which run beside the reader's on loopback.

use std::fs;

use anyhow::{Context, Result, ensure};
use skep_tests::{Daemon, wait_for};

use super::reader::{Reader, block};
use crate::guide_examples::{node, run};

/// The command with which a machine joins the reader's swarm.
fn join_command(reader: &Reader, token: &str) -> Result<String> {
    let address = reader.sh("skep node inspect -f {{.ManagerStatus.Addr}} self")?;
    Ok(format!("swarm join --token {} {}", token.trim(), address.trim()))
}

/// Joins a daemon to the reader's swarm, as a worker.
pub(super) fn join(reader: &Reader, daemon: &Daemon) -> Result<()> {
    let command = join_command(reader, &reader.sh("skep swarm join-token -q worker")?)?;
    daemon.skep(&Vec::from_iter(command.split(' ')))?.ok().map(drop)
}

pub(super) fn worker(reader: &Reader, name: &str) -> Result<Daemon> {
    let (daemon, _) = node(name)?;
    join(reader, &daemon)?;
    Ok(daemon)
}

pub(super) fn wait_for_nodes(reader: &Reader, state: &str, count: usize) -> Result<()> {
    let nodes = || reader.sh("skep node ls");
    wait_for(state, nodes, |nodes| nodes.matches(state).count() == count).map(drop)
}

#[test]
fn nodes_are_checked_promoted_drained_and_removed() -> Result<()> {
    let reader = Reader::start()?;
    let (_second, third) = (worker(&reader, "node2")?, worker(&reader, "node3")?);
    reader.follow("services/networking.md", "## Check the paths", &[])?;
    reader.follow("devices/addresses.md", "# Connecting devices", &[])?;
    reader.follow("swarm/clocks.md", "## Finding a wrong clock", &[])?;
    reader.follow("swarm/operations.md", "## Managers", &[])?;
    reader.follow("swarm/operations.md", "## Draining", &[])?;
    reader.sh("skep node demote node3")?;
    wait_for_nodes(&reader, "Reachable", 1)?;
    let leave = || run(&third, "swarm/operations.md", &["swarm leave"], &[]);
    wait_for("the demoted node to leave", leave, |_| true)?;
    wait_for_nodes(&reader, "Down", 1)?;
    reader.follow("swarm/operations.md", "## Remove a node", &["swarm leave"])
}

#[test]
fn the_store_of_the_shop_is_replicated_and_recovered_from_one_copy() -> Result<()> {
    let reader = Reader::with_shop()?;
    let others = [worker(&reader, "node2")?, worker(&reader, "node3")?];
    reader.follow("swarm/operations.md", "## Managers", &[])?;
    reader.follow("data/replicated-stores.md", "# Replicated stores", &[])?;
    wait_for("three copies", || reader.sh("skep store ls"), |stores| stores.contains("3/3"))?;
    drop(others);
    reader.sh("skep swarm init --force-new-cluster")?;
    wait_for_nodes(&reader, "Down", 2)?;
    // That needs the files of a member that has returned.
    reader.follow("data/recovery.md", "## Most copies", &["set-aside"])?;
    reader.follow("data/replicated-stores.md", "## Choose the nodes", &[])
}

#[test]
fn the_data_of_the_shop_is_protected_and_a_rollback_keeps_it() -> Result<()> {
    let (mut reader, guide) = (Reader::with_shop()?, "data/protecting-data.md");
    let _others = [worker(&reader, "node2")?, worker(&reader, "node3")?];
    reader.follow("swarm/operations.md", "## Managers", &[])?;
    reader.replace("/mnt/backups", &reader.daemon.dir().join("backups").display().to_string());
    reader.follow("data/backups.md", "## Enable backups", &["backup-s3"])?;
    let service = block(guide, "uploads:/uploads")?.replace('\n', "\n    ");
    let compose = fs::read_to_string(reader.dir()?.join("compose.yaml"))?;
    reader.write("compose.yaml", &format!("{compose}    {service}\nvolumes: {{uploads: }}\n"))?;
    reader.sh("skep stack deploy --build; skep store create shop/default")?;
    wait_for("three copies", || reader.sh("skep store ls"), |stores| stores.contains("3/3"))?;
    let status = || reader.sh("skep backup now; skep backup status");
    wait_for("the volume's backup", status, |status| status.contains("shop_uploads"))?;

    reader.sh("echo Wrong > public/index.html; skep stack deploy --build")?;
    reader.sh("skep store set shop/default greeting hello")?;
    reader.follow(guide, "", &[])?;
    reader.follow("start/sample-app.md", "## Deploy it", &["stack deploy"])?;
    assert_eq!(reader.sh("skep store get shop/default greeting")?, "hello");
    Ok(())
}

#[test]
fn the_data_of_a_lost_node_is_restored() -> Result<()> {
    let mut reader = Reader::start()?;
    reader.sh("skep node update --availability drain node1")?;
    let lost = worker(&reader, "lost")?;
    let target = reader.daemon.dir().join("backups").display().to_string();
    reader.replace("/mnt/backups", &target);
    reader.follow("start/sample-app.md", "## Create it", &[])?;
    reader.follow("data/backups.md", "## Enable backups", &["backup-s3"])?;
    // `cp` reaches only the tasks of the node that the client connects to.
    reader.follow("data/backups.md", "## Volumes", &["skep cp"])?;
    reader.sh("skep store move shop/default lost; skep backup now")?;
    drop(lost);
    wait_for_nodes(&reader, "Down", 1)?;
    reader.sh("skep service scale -d shop_web=0")?;
    let _second = worker(&reader, "node2")?;
    wait_for_nodes(&reader, "Ready", 2)?;
    reader.replace("node1", "lost");
    // A reader confirms at a prompt.
    reader.replace("restore store", "restore store --force");
    // It is the alternative to the restore, and `swarm/volume_waits.rs` runs it.
    reader.follow("data/recovery.md", "## A node or its disk", &["volume abandon"])?;
    assert_eq!(reader.sh("skep store get shop/default greeting")?.trim(), "hello");
    Ok(())
}

#[test]
fn a_date_is_accepted_and_a_crash_loop_is_shown() -> Result<()> {
    let reader = Reader::start()?;
    reader.sh("skep tenant create ann")?;
    // What the first prints depends on a wrong date. `guide_examples.rs` readmits a node.
    run(&reader.daemon, "swarm/clocks.md", &["accept-time"], &[])?;
    reader.follow("swarm/clocks.md", "## Recovering", &["accept-time", "readmit"])?;
    reader.daemon.load("exit-code", "sensor:1.0")?;
    reader.sh("skep service create -d --name sensor sensor:1.0 1")?;
    reader.follow("devices/task-recovery.md", "## Crash loops", &[])?;

    reader.sh("skep service create -d --name meter --device /dev/ttyUSB0:/dev/meter sensor:1.0")?;
    reader.follow("devices/serial-ports.md", "## Requesting a port", &[])
}

#[test]
fn a_device_is_enrolled_labelled_and_pinned() -> Result<()> {
    let (reader, guide) = (Reader::start()?, "devices/fleets.md");
    let created = run(&reader.daemon, guide, &["token create"], &[])?;
    let token = created.split_whitespace().find(|word| word.starts_with("SWMTKN-"));
    let join = join_command(&reader, token.context("no token was printed")?)?;
    let (mut device, _) = node("pi-7")?;
    let join = || device.skep(&Vec::from_iter(join.split(' ')));
    join()?.refused()?;
    reader.follow(guide, "## 2. Approve", &[])?;
    wait_for("the approved device to join", || join()?.ok(), |_| true)?;

    // The guide's images are the reader's own.
    reader.daemon.load("hello-http", "meter:1")?;
    reader.daemon.load("rt-http", "meter:2")?;
    reader.follow(guide, "## 3. Give each device", &[])?;
    let compose = |tag: u8| {
        let service = format!("{{image: 'meter:{tag}', deploy: {{mode: global}}}}");
        fs::write(
            reader.daemon.dir().join("compose.yaml"),
            format!("services: {{meter: {service}}}"),
        )
    };
    compose(1)?;
    run(&reader.daemon, guide, &["stack deploy", "node pin"], &[])?;
    compose(2)?;
    let targets = run(&reader.daemon, guide, &["stack deploy", "node targets", "unpin"], &[])?;
    ensure!(targets.contains("pinned") && targets.contains("meter:2"), "{targets}");

    device.kill()?;
    let nodes = || run(&reader.daemon, guide, &["node ls"], &[]);
    wait_for("the offline device", nodes, |nodes| nodes.contains("pi-7 Down")).map(drop)
}
