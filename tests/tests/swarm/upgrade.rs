//! `cargo xtask soak upgrade`: a rolling upgrade from the binary that `SKEP_OLD_BIN` names.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use skep_tests::load::Load;
use skep_tests::swarm::{CLIENT, Swarm};
use skep_tests::{LIMIT, Remote, Setup, binary, http, wait_for};

const NODES: [&str; 3] = ["m1", "m2", "m3"];
const PORT: u16 = 8080;
const WRITE_EVERY: Duration = Duration::from_millis(200);

#[test]
#[ignore = "needs the released binary: cargo xtask soak upgrade"]
#[expect(clippy::print_stdout, reason = "the soak reports its progress")]
fn a_released_swarm_is_upgraded_node_by_node_under_load() -> Result<()> {
    let old = std::env::var_os("SKEP_OLD_BIN").context("SKEP_OLD_BIN is not set")?;
    let setup = Setup { binary: Some(old.into()), ..Setup::default() };
    let mut swarm = Swarm::form_with(NODES.len(), 0, &setup, &["--snapshot-interval=20"])?;
    swarm["m1"].load("hello-http", "web:1")?;
    let publish = format!("--publish={PORT}:80");
    swarm["m1"]
        .skep(&["service", "create", "--name=web", "--mode=global", &publish, "web:1"])?
        .ok()?;
    let mut written = Vec::new();

    for node in NODES {
        let others = swarm.managers_but(&[node]);
        let address = |name: &String| SocketAddr::from((swarm[name].address(), PORT));
        let addresses: Vec<_> = others.iter().map(address).collect();
        let load = Load::start(&addresses, |client| swarm.network().spawn_inside(CLIENT, client))?;
        let (remote, done) = (swarm[&others[0]].remote(), AtomicBool::new(false));
        let names = std::thread::scope(|scope| {
            let writer = scope.spawn(|| write(&remote, node, &done));
            let upgraded = upgrade(&mut swarm, node);
            done.store(true, Ordering::Relaxed);
            upgraded.and(writer.join().map_err(|_| anyhow!("the writer panicked")))
        })?;
        ensure!(!names.is_empty(), "no write succeeded");
        println!("{node}: {} requests, none failed; {} writes", load.end()?.answers, names.len());
        written.extend(names);
    }

    let latest = u64::from(skep_api::membership::FEATURE_LEVEL);
    wait_for("the latest feature level", || feature_level(&swarm), |level| *level == latest)?;
    let listed = swarm["m1"].skep(&["config", "ls", "--format={{.Name}}"])?.ok()?;
    let listed: BTreeSet<_> = listed.lines().collect();
    written.retain(|name| !listed.contains(name.as_str()));
    ensure!(written.is_empty(), "acknowledged writes were lost: {written:?}");
    Ok(())
}

/// Replaces a node's binary, then rolls out an update on the mixed swarm.
fn upgrade(swarm: &mut Swarm, node: &str) -> Result<()> {
    ensure!(swarm[node].stop()? == 0, "{node} did not stop cleanly");
    swarm[node].set_binary(binary()?);
    swarm[node].restart()?;
    swarm.wait_settled(node)?;
    swarm.wait_tasks(node, "web", NODES.len(), |_| true)?;
    swarm[node].skep(&["service", "update", &format!("--env-add=TASK={node}"), "web"])?.ok()?;
    ensure!(swarm.wait_http(node, PORT)?.body.contains(node), "the update did not arrive");
    Ok(())
}

/// Creates configs until `done`, and returns the names that were acknowledged.
fn write(remote: &Remote, prefix: &str, done: &AtomicBool) -> Vec<String> {
    let numbers = (0..u32::MAX).take_while(|_| !done.load(Ordering::Relaxed));
    let create = |name: &String| {
        std::thread::sleep(WRITE_EVERY);
        remote.run(&["config", "create", name, "-"], b"x", LIMIT).is_ok_and(|run| run.code == 0)
    };
    numbers.map(|n| format!("{prefix}-{n}")).filter(create).collect()
}

fn feature_level(swarm: &Swarm) -> Result<u64> {
    let info = http::get_unix(&swarm["m1"].socket(), "/info")?.json()?;
    info["SkepFeatureLevel"].as_u64().context("the manager reports no feature level")
}
