//! Workers behind NAT routers.

use std::time::Duration;

use anyhow::{Result, ensure};
use skep_tests::swarm::{RECOVERY, Swarm};
use skep_tests::{wait_for, wait_for_within};

use crate::addresses::{serve_on, skep};

const SERVERS: [(&str, u16); 2] = [("w1", 8081), ("w2", 8082)];

/// w1 may open any connection. w2 may only connect to the managers' port.
fn form(managers: usize) -> Result<Swarm> {
    let mut swarm = Swarm::form(managers, 0)?;
    for (name, _) in SERVERS {
        swarm.add(name)?;
        swarm.put_behind_nat(name)?;
        swarm.join(name, "worker", "m1")?.ok()?;
    }
    swarm.nft("w2-nat", "add rule ip nat firewall iifname w2 th dport != 2377 drop")?;
    SERVERS.iter().try_for_each(|(name, port)| serve_on(&swarm, name, *port))?;
    Ok(swarm)
}

/// Requests a published port on a node, from that node.
fn get(swarm: &Swarm, node: &str, port: u16) -> Result<()> {
    let stream = swarm.network().connect(node, ([127, 0, 0, 1], port).into())?;
    let response = skep_tests::http::get_over(stream, "localhost", "/")?;
    ensure!(response.status == 200, "{node}:{port}: {response:?}");
    Ok(())
}

/// Every running node reaches both servers.
fn check_all_paths(swarm: &Swarm, requests: usize) -> Result<()> {
    for node in swarm.nodes().filter(|node| node.is_started()) {
        for (_, port) in SERVERS {
            wait_for_within(RECOVERY, "a response", || get(swarm, node.name(), port), |()| true)?;
            (0..requests).try_for_each(|_| get(swarm, node.name(), port))?;
        }
    }
    Ok(())
}

#[test]
fn tasks_behind_nat_are_reachable_and_their_nodes_are_reported() -> Result<()> {
    let swarm = form(1)?;
    check_all_paths(&swarm, 0)?;
    ensure!(swarm["w2"].log().contains("a manager relays"));
    let notes = || Ok(swarm["m1"].skep(&["node", "ls"])?.stderr);
    let note = format!("w1: mesh address {}:7946 is unreachable", swarm["w1"].address());
    wait_for("a note about w1", notes, |notes| notes.contains(&note)).map(drop)
}

#[test]
#[expect(clippy::print_stdout, reason = "it reports to the terminal")]
#[ignore = "takes minutes: cargo xtask soak edge nat"]
fn tasks_behind_nat_survive_idle_links_new_leases_and_a_lost_leader() -> Result<()> {
    /// Longer than an unused link stays open.
    const IDLE: Duration = Duration::from_secs(130);
    const REQUESTS: usize = 200;
    let mut swarm = form(3)?;
    check_all_paths(&swarm, REQUESTS)?;
    println!("{}", skep(&swarm, "m1", "network check")?);
    println!("idling for {IDLE:?}; the first request afterwards must succeed");
    std::thread::sleep(IDLE);
    SERVERS.iter().try_for_each(|(_, port)| get(&swarm, "m1", *port))?;
    println!("changing the workers' addresses");
    for (name, _) in SERVERS {
        let ip = swarm.readdress(name)?.to_string();
        swarm.wait_seen("m1", name, "moved", |seen| seen.all["Status"]["Addr"] == ip)?;
    }
    check_all_paths(&swarm, REQUESTS)?;
    println!("killing the leader");
    let leader = swarm.wait_leader(&["m1", "m2", "m3"])?;
    swarm[&leader].kill()?;
    check_all_paths(&swarm, REQUESTS)
}
