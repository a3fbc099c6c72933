//! The routing mesh: published ports respond on every node, and lose nothing while tasks, nodes and
//! managers come and go.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use anyhow::{Context, Result, anyhow, ensure};
use skep_tests::load::Load;
use skep_tests::swarm::{CLIENT, Seen, Swarm};
use skep_tests::{LIMIT, wait_for};

const NODES: [&str; 5] = ["m1", "m2", "m3", "w1", "w2"];
const PORT: u16 = 8080;
/// Open on the node of its task alone.
const HOST_PORT: u16 = 8081;

/// Clients of the port on those nodes.
fn load(swarm: &Swarm, nodes: &[&str]) -> Result<Load> {
    let address = |node: &&str| SocketAddr::from((swarm[node].address(), PORT));
    let addresses: Vec<SocketAddr> = nodes.iter().map(address).collect();
    Load::start(&addresses, |client| swarm.network().spawn_inside(CLIENT, client))
}

fn create(swarm: &Swarm, name: &str, more: &[&str]) -> Result<()> {
    let create = ["service", "create", "-d", "--name", name, "--env", "TASK={{.Task.Slot}}"];
    swarm["m1"].skep(&[&create[..], more, &["web:1"]].concat())?.ok()?;
    Ok(())
}

fn scale(swarm: &Swarm, replicas: usize) -> Result<()> {
    swarm["m1"].skep(&["service", "scale", "-d", &format!("web={replicas}")])?.ok()?;
    swarm.wait_tasks("m1", "web", replicas, |_| true).map(drop)
}

/// Replaces all tasks, in both orders.
fn update(swarm: &Swarm) -> Result<()> {
    for order in ["start-first", "stop-first"] {
        let update = ["service", "update", "--force", "--update-parallelism", "2"];
        swarm["m1"].skep(&[&update[..], &["--update-order", order, "web"]].concat())?.ok()?;
    }
    Ok(())
}

/// Every node routes to both tasks, which see the client's address.
fn check_ports(swarm: &Swarm) -> Result<()> {
    let host = format!("mode=host,published={HOST_PORT},target=80");
    create(swarm, "host", &["--constraint", "node.hostname==w1", "-p", &host])?;
    swarm.wait_tasks("m1", "host", 1, |node| node == "w1")?;
    swarm.wait_http("w1", HOST_PORT)?;
    for node in NODES {
        swarm.wait_http(node, PORT)?;
        let mut seen = Vec::new();
        for _ in 0..2 {
            let answer = swarm.get(node, PORT, "/")?;
            ensure!(answer.body.contains("forwarded: for=192.168.99."), "{node}: {answer:?}");
            seen.push(answer.body.lines().next().unwrap_or_default().to_owned());
        }
        seen.sort();
        ensure!(seen == ["Hello from 1", "Hello from 2"], "{node}: {seen:?}");
        let is_open = swarm.get(node, HOST_PORT, "/").is_ok();
        ensure!(is_open == (node == "w1"), "the host port on {node}: {is_open}");
    }
    Ok(())
}

/// A client with a partly sent request that a task is reading.
fn begin(swarm: &Swarm, node: &str) -> Result<TcpStream> {
    let address = SocketAddr::from((swarm[node].address(), PORT));
    let mut client = swarm.network().connect(CLIENT, address)?;
    client.set_read_timeout(Some(LIMIT))?;
    client.write_all(
        b"POST / HTTP/1.1\r\nhost: web\r\ncontent-length: 4\r\nexpect: 100-continue\r\n\r\n",
    )?;
    let mut received = [0; 25];
    client.read_exact(&mut received)?;
    ensure!(received == *b"HTTP/1.1 100 Continue\r\n\r\n", "{}", received.escape_ascii());
    client.write_all(b"bo")?;
    Ok(client)
}

/// Stops a node with requests in flight: they complete, and later ones are refused.
fn stop(swarm: &mut Swarm, node: &str) -> Result<()> {
    let address = SocketAddr::from((swarm[node].address(), PORT));
    let clients: Vec<_> = (0..4).map(|_| begin(swarm, node)).collect::<Result<_>>()?;
    let finish = move || -> Result<()> {
        let refused = || Ok(TcpStream::connect(address).is_err());
        wait_for("the port to be closed", refused, |refused| *refused)?;
        for mut client in clients {
            client.write_all(b"dy")?;
            let mut answer = String::new();
            client.read_to_string(&mut answer)?;
            ensure!(answer.starts_with("HTTP/1.1 200 ") && answer.contains("body"), "{answer}");
        }
        Ok(())
    };
    let finishing = swarm.network().spawn_inside(CLIENT, finish)?;
    let code = swarm[node].stop()?;
    ensure!(code == 0, "a clean stop, not {code}:\n{}", swarm[node].log());
    let finished = finishing.join().map_err(|_| anyhow!("the clients panicked"))?;
    finished.with_context(|| format!("clients of {node}, which stopped"))
}

#[test]
fn published_ports_respond_everywhere_and_lose_nothing_that_nodes_can_keep() -> Result<()> {
    let mut swarm = Swarm::form(3, 2)?;
    swarm.load("hello-http", "web:1")?;
    create(&swarm, "web", &["--replicas", "2", "-p", "8080:80", "--update-monitor", "0s"])?;
    swarm.wait_tasks("m1", "web", 2, |_| true)?;
    check_ports(&swarm)?;

    let clients = load(&swarm, &NODES)?;
    update(&swarm)?;
    scale(&swarm, 10)?;
    update(&swarm)?;
    for replicas in [2, 10] {
        scale(&swarm, replicas)?;
        clients.go_on()?;
    }
    for availability in ["drain", "active"] {
        swarm["m1"].skep(&["node", "update", "--availability", availability, "w1"])?.ok()?;
        swarm.wait_tasks("m1", "web", 10, |node| availability == "active" || node != "w1")?;
        clients.go_on()?;
    }
    clients.end()?;

    // From here on only clients of nodes that stay up must be served.
    let leader = swarm.wait_leader(&["m1", "m2", "m3"])?;
    let others = swarm.managers_but(&[&leader]);
    let clients = load(&swarm, &[&others[0], &others[1], "w2"])?;
    stop(&mut swarm, "w1")?;
    swarm.wait_seen(&others[0], "w1", "down", |seen: &Seen| seen.state == "down")?;
    // Killing a node breaks its tasks' requests, so drain the leader first.
    let drain = ["node", "update", "--availability", "drain", &leader];
    swarm[&others[0]].skep(&drain)?.ok()?;
    swarm.wait_tasks(&others[0], "web", 10, |node| node != "w1" && node != leader)?;
    clients.go_on()?;
    swarm[&leader].kill()?;
    wait_for("another leader", || swarm.wait_leader(&[&others[0], &others[1]]), |_| true)?;
    clients.go_on()?;
    clients.end()?;

    // Nothing else breaks: later requests succeed even before the failure is detected.
    swarm["w2"].kill()?;
    let clients = load(&swarm, &[&others[0], &others[1]])?;
    clients.end()?;
    Ok(())
}
