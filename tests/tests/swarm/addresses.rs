//! Nodes whose addresses change, managers with DNS names, and joining from the config file.

use anyhow::{Result, ensure};
use skep_tests::swarm::{Seen, Swarm};
use skep_tests::{Setup, wait_for};

/// Runs a command line without quoted arguments on a node.
pub(crate) fn skep(swarm: &Swarm, node: &str, line: &str) -> Result<String> {
    swarm[node].skep(&Vec::from_iter(line.split_whitespace()))?.ok()
}

/// Runs a web server on `node`, published on `port`.
pub(crate) fn serve_on(swarm: &Swarm, node: &str, port: u16) -> Result<()> {
    swarm.load("hello-http", "web:1")?;
    let create = format!("service create -d --constraint node.hostname=={node} -p {port}:80 web:1");
    skep(swarm, "m1", &create)?;
    swarm.wait_http("m1", port).map(drop)
}

pub(crate) fn wait_info(swarm: &Swarm, node: &str, text: &str) -> Result<()> {
    let info = || swarm[node].skep(&["info"]).map(|info| info.stdout + &info.stderr);
    wait_for(text, info, |info| info.contains(text)).map(drop)
}

fn wait_at_own_address(swarm: &Swarm, name: &str) -> Result<Seen> {
    let ip = swarm[name].address().to_string();
    swarm.wait_seen("m1", name, "at its new address", |seen| {
        seen.state == "ready" && seen.all["Status"]["Addr"] == ip
    })
}

#[test]
fn a_running_worker_and_its_only_manager_follow_their_new_addresses() -> Result<()> {
    let mut swarm = Swarm::new()?;
    let first = swarm.add("m1")?.address();
    skep(&swarm, "m1", &format!("swarm init --advertise-addr {first} --listen-addr {first}"))?;
    swarm.add("w1")?;
    swarm.join("w1", "worker", "m1")?.ok()?;
    serve_on(&swarm, "w1", 8080)?;
    for name in ["w1", "m1"] {
        swarm.readdress(name)?;
        wait_at_own_address(&swarm, name)?;
    }
    wait_at_own_address(&swarm, "w1")?;
    swarm.wait_http("m1", 8080)?;

    let force = "swarm init --force-new-cluster --listen-addr";
    for invalid in ["192.0.2.1", "0.0.0.0 --advertise-addr 10.1"] {
        ensure!(skep(&swarm, "m1", &format!("{force} {invalid}")).is_err());
        let join = skep(&swarm, "m1", "swarm join-token worker")?;
        ensure!(join.contains(&swarm["m1"].manager_addr()), "{join}");
    }
    let join = skep(&swarm, "m1", &format!("{force} 0.0.0.0:2400 --advertise-addr 127.0.0.9"))?;
    ensure!(join.contains("127.0.0.9:2400"), "{join}");
    Ok(())
}

#[test]
fn a_majority_of_managers_moves_at_once() -> Result<()> {
    let mut swarm = Swarm::form(3, 0)?;
    swarm["m2"].kill()?;
    swarm.readdress("m1")?;
    swarm.readdress("m2")?;
    swarm["m2"].restart()?;
    for name in ["m1", "m2"] {
        let addr = swarm[name].manager_addr();
        let moved = |seen: &Seen| seen.is_manager() && seen.all["ManagerStatus"]["Addr"] == addr;
        swarm.wait_seen("m3", name, "at its new address", moved)?;
    }
    swarm["m3"].kill()?;
    swarm.wait_leader(&["m1", "m2"]).map(drop)
}

#[test]
fn a_device_joins_on_first_boot_and_follows_its_manager_by_name() -> Result<()> {
    let mut swarm = Swarm::new()?;
    let publish = |swarm: &Swarm, hosts: &str| {
        ["m1", "w1"].iter().try_for_each(|name| swarm.network().set_hosts(name, hosts))
    };
    publish(&swarm, "")?;
    let address = swarm.add("m1")?.address();
    publish(&swarm, &format!("{address} manager.test\n"))?;
    let join = skep(&swarm, "m1", "swarm init --advertise-addr manager.test")?;
    ensure!(join.contains(" manager.test:2377"), "{join}");
    let (config, token) = (swarm["m1"].dir().join("device.toml"), swarm.token("worker", "m1")?);
    let configure = |token: &str| {
        std::fs::write(&config, format!("join = 'manager.test'\njoin-token = '{token}'"))
    };
    configure(&token)?;
    swarm["m1"].stop()?;
    let args = vec![format!("--config={}", config.display())];
    swarm.add_with("w1", Setup { args, ..Setup::default() })?;
    // Behind NAT, only the name can tell it where the manager went.
    swarm.put_behind_nat("w1")?;
    wait_info(&swarm, "w1", "Swarm: inactive\n  Error: cannot join the swarm yet")?;
    let refusal = swarm["w1"].skep(&["service", "ls"])?.refused()?;
    ensure!(refusal.contains("cannot join the swarm yet"), "{refusal}");
    swarm["m1"].restart()?;
    let id = wait_at_own_address(&swarm, "w1")?.id;

    swarm["w1"].stop()?;
    configure("SWMTKN-1-truncated")?;
    let address = swarm.readdress("m1")?;
    publish(&swarm, &format!("{address} manager.test\n"))?;
    swarm["w1"].restart()?;
    wait_info(&swarm, "w1", "Swarm: active")?;
    wait_info(&swarm, "w1", "does not contain a valid join token")?;
    ensure!(wait_at_own_address(&swarm, "w1")?.id == id, "it joins only once");
    wait_at_own_address(&swarm, "m1").map(drop)
}
