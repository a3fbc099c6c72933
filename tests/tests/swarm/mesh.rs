//! Connections between tasks on different nodes: reachability and failures.

mod forger;

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, UdpSocket};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use skep_tests::swarm::{CLIENT, Seen, Swarm};
use skep_tests::wait_for;

use forger::{Forger, Known, call};

/// A service whose task takes commands on port 7000.
struct Service {
    name: &'static str,
    networks: &'static [&'static str],
    /// Where its task runs.
    node: &'static str,
    /// Where it is published, on every node.
    port: u16,
}

impl Service {
    const fn new(
        name: &'static str,
        networks: &'static [&'static str],
        node: &'static str,
        port: u16,
    ) -> Self {
        Self { name, networks, node, port }
    }

    fn shares_a_network_with(&self, other: &Self) -> bool {
        self.networks.iter().any(|network| other.networks.contains(network))
    }
}

/// One for each choice of the three networks.
const SERVICES: [Service; 7] = [
    Service::new("a", &["front"], "w1", 7001),
    Service::new("b", &["front", "back"], "w2", 7002),
    Service::new("c", &["back"], "m1", 7003),
    Service::new("d", &["side"], "w3", 7004),
    Service::new("e", &["front", "side"], "w4", 7005),
    Service::new("f", &["back", "side"], "w1", 7006),
    Service::new("g", &["front", "back", "side"], "w3", 7007),
];

fn on(node: &str) -> String {
    format!("deploy: {{placement: {{constraints: [node.hostname=={node}]}}}}")
}

/// The services, and one for datagrams. They have no egress, where unknown addresses would be
/// tried.
fn stack() -> String {
    let mut stack = "services:\n".to_owned();
    for Service { name, networks, node, port } in &SERVICES {
        let networks = networks.join(", ");
        stack += &format!(
            "  {name}: {{image: acts:1, command: [obey, \"7000\"], networks: [{networks}], \
             ports: [\"{port}:7000\"], {}}}\n",
            on(node)
        );
    }
    let dns = "image: acts:1, command: [echo-udp, \"53\"], networks: [front]";
    stack += &format!("  dns: {{{dns}, ports: [\"5353:53/udp\"], {}}}\n", on("w2"));
    let networks = ["front", "back", "side"].map(|name| format!("{name}: {{internal: true}}"));
    stack + &format!("networks: {{{}}}\n", networks.join(", "))
}

/// The nodes' mesh port.
const MESH_PORT: u16 = 7946;

const SILENCE: Duration = skep_tests::LIMIT;

/// Sends a task a command through a node that does not run it, and returns the output.
fn act(swarm: &Swarm, by: &Service, words: &str) -> Result<String> {
    act_through(swarm, if by.node == "m1" { "w1" } else { "m1" }, by, words)
}

fn act_through(swarm: &Swarm, node: &str, by: &Service, words: &str) -> Result<String> {
    let address = SocketAddr::from((swarm[node].address(), by.port));
    let mut stream = swarm.network().connect(CLIENT, address)?;
    stream.set_read_timeout(Some(SILENCE))?;
    stream.write_all(words.as_bytes())?;
    stream.shutdown(Shutdown::Write)?;
    let mut said = String::new();
    stream.read_to_string(&mut said)?;
    Ok(said.trim_end().to_owned())
}

/// Five nodes; every published port responds on each of them.
fn form() -> Result<Swarm> {
    let swarm = Swarm::form(1, 4)?;
    swarm.load("rt-acts", "acts:1")?;
    swarm["m1"].skep_input(&["stack", "deploy", "-c", "-", "t"], stack().as_bytes())?.ok()?;
    for (by, node) in SERVICES.iter().flat_map(|by| swarm.nodes().map(move |node| (by, node))) {
        let there = || Ok(act_through(&swarm, node.name(), by, "cwd").unwrap_or_default());
        wait_for(&format!("{} to obey on {}", by.name, node.name()), there, |said| said == "/")?;
    }
    Ok(swarm)
}

/// All pairs of services.
fn check_reachability(swarm: &Swarm) -> Result<()> {
    for to in &SERVICES {
        // Its own address on each of its networks, independent of other tables.
        let own = act(swarm, to, &format!("resolve tasks.{}", to.name))?;
        let virtual_ones = act(swarm, to, &format!("resolve {}", to.name))?;
        let addresses: Vec<_> = own.split(' ').chain(virtual_ones.split(' ')).collect();
        ensure!(addresses.iter().all(|address| address.starts_with("10.")), "{addresses:?}");
        // A task running a command cannot serve itself.
        for from in SERVICES.iter().filter(|from| from.name != to.name) {
            let (pair, shares) =
                (format!("{} to {}", from.name, to.name), from.shares_a_network_with(to));
            for name in [to.name.to_owned(), format!("tasks.{}", to.name), format!("t_{}", to.name)]
            {
                let resolved = act(swarm, from, &format!("resolve {name}"))?;
                ensure!(resolved.starts_with("10.") == shares, "{pair}, {name}: {resolved}");
            }
            let asked = act(swarm, from, &format!("talk {} 7000 cwd", to.name))?;
            ensure!((asked == "/") == shares, "{pair}: {asked}");
            for address in addresses.iter().filter(|_| !shares) {
                let asked = act(swarm, from, &format!("talk {address} 7000 cwd"))?;
                ensure!(asked == "error: PermissionDenied", "{pair} at {address}: {asked}");
            }
        }
    }
    Ok(())
}

/// The guest gives up on a datagram after a few seconds, so this repeats it.
fn wait_for_echo(swarm: &Swarm, by: &Service) -> Result<String> {
    let send = || act(swarm, by, "ask-udp dns 53 hello");
    wait_for("a datagram's echo", send, |echo| echo.starts_with("hello from "))
}

fn check_datagrams(swarm: &Swarm) -> Result<()> {
    let [a, _, c, ..] = &SERVICES;
    let vip = act(swarm, a, "resolve dns")?;
    let echo = wait_for_echo(swarm, a)?;
    ensure!(echo == format!("hello from {vip}:53"), "{echo}");
    let refused = act(swarm, c, &format!("ask-udp {vip} 53 hello"))?;
    ensure!(refused == "error: PermissionDenied", "{refused}");
    // Through a node that does not run it.
    let port = SocketAddr::from((swarm["m1"].address(), 5353));
    let client = swarm.network().inside(CLIENT, || Ok(UdpSocket::bind("0.0.0.0:0")?))?;
    client.set_read_timeout(Some(Duration::from_millis(500)))?;
    let ask = || {
        client.send_to(b"hi", port)?;
        let mut buffer = [0; 16];
        Ok(client.recv_from(&mut buffer).ok().map(|(len, from)| (buffer[..len].to_vec(), from)))
    };
    let answered = wait_for("an answer through the published port", ask, Option::is_some)?;
    ensure!(answered == Some((b"hi".to_vec(), port)), "{answered:?}");
    Ok(())
}

/// A silent node: its connections break within seconds, and others continue.
fn check_silence(swarm: &Swarm) -> Result<()> {
    /// The link is given up after five seconds; the machine may be busy.
    const NOTICED_MAX: Duration = Duration::from_secs(15);
    let [a, _, _, d, ..] = &SERVICES;
    std::thread::scope(|scope| {
        let hanging = scope.spawn(|| act(swarm, a, "hang b 7000"));
        let logs = || swarm["m1"].skep(&["service", "logs", "t_a"])?.ok();
        wait_for("a to hold a connection to b", logs, |logs| logs.contains("holding"))?;
        swarm["w2"].freeze()?;
        let frozen = Instant::now();
        let said = hanging.join().map_err(|_| anyhow::anyhow!("the client panicked"))??;
        // The guest's error for a broken stream; a clean end would return no bytes.
        ensure!(said == "error: Io", "{said}");
        crate::failures::check_time("detecting a silent node", frozen.elapsed(), NOTICED_MAX)
    })?;
    // Responsive nodes are unaffected.
    ensure!(act(swarm, d, "cwd")? == "/", "d is on w3, and w3 is well");
    swarm["w2"].thaw()?;
    let again = || act(swarm, a, "talk b 7000 cwd");
    wait_for("b to be reached again", again, |said| said == "/")?;
    Ok(())
}

/// Garbage from strangers at the mesh port.
fn check_noise(swarm: &Swarm) -> Result<()> {
    let port = SocketAddr::from((swarm["w2"].address(), MESH_PORT));
    let noise = swarm.network().inside(CLIENT, || Ok(UdpSocket::bind("0.0.0.0:0")?))?;
    let [a, ..] = &SERVICES;
    let mut random = 1_u32;
    for _ in 0..20 {
        for length in 0..1000 {
            let bytes: Vec<u8> = (0..length % 1300)
                .map(|_| {
                    random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                    (random >> 24) as u8
                })
                .collect();
            // It does not matter if some is dropped.
            let _ = noise.send_to(&bytes, port);
        }
        ensure!(act(swarm, a, "talk b 7000 cwd")? == "/", "nodes hear each other");
    }
    Ok(())
}

/// Applies a firewall action to a node's incoming mesh traffic.
fn filter(swarm: &Swarm, node: &str, what: &str) -> Result<()> {
    let rules = format!(
        "table inet firewall {{ chain incoming {{ type filter hook input priority 0; \
         udp dport {MESH_PORT} {what}; udp sport {MESH_PORT} {what}; }}; }}"
    );
    let launcher = swarm.network().launcher(node);
    let nft = Command::new(&launcher[0]).args(&launcher[1..]).args(["nft", &rules]).status()?;
    ensure!(nft.success(), "the rules are set");
    Ok(())
}

/// With 20 % packet loss between nodes, tasks lose no data.
fn check_loss(swarm: &Swarm) -> Result<()> {
    filter(swarm, "w2", "numgen random mod 5 == 0 drop")?;
    let [a, ..] = &SERVICES;
    for _ in 0..20 {
        ensure!(act(swarm, a, "talk b 7000 cwd")? == "/", "b is reached");
    }
    swarm.network().heal()
}

/// With UDP blocked, a node's tasks are still reachable over TCP.
fn check_without_udp(swarm: &Swarm) -> Result<()> {
    let check = || swarm["m1"].skep(&["network", "check"]);
    ensure!(check()?.ok()? == "20 node-to-node paths are reachable\n");
    filter(swarm, "w2", "drop")?;
    let [a, b, ..] = &SERVICES;
    let tried = || {
        let said = act(swarm, a, "talk b 7000 cwd").unwrap_or_default();
        Ok((said, swarm["w1"].log().contains("/udp is blocked")))
    };
    wait_for("b to be reached over TCP", tried, |(said, blocked)| said == "/" && *blocked)?;
    ensure!(act(swarm, b, "cwd")? == "/", "a published port leads there too");
    wait_for_echo(swarm, a)?;
    let output = check()?.ok()?;
    ensure!(output.contains("w2") && output.contains("over TCP: UDP is blocked"), "{output}");
    let around = |seen: &Seen| seen.all["Status"]["Message"].to_string().contains("UDP to w2:7946");
    swarm.wait_seen("m1", "w1", "known to go around", around)?;
    let ps = ["service", "ps", "--no-trunc", "t_a", "t_b", "t_c", "t_d"];
    let listed = swarm["m1"].skep(&ps)?.ok()?;
    ensure!(listed.contains("UDP to w2:7946 is blocked"), "{listed}");
    Ok(())
}

/// Two workers without a path between them reach each other through the manager.
fn check_partition(swarm: &Swarm) -> Result<()> {
    swarm.network().part(&["w1"], &["w2"])?;
    let check = || swarm["m1"].skep(&["network", "check"])?.ok();
    wait_for("an indirect path", check, |paths| paths.contains("indirect"))?;
    let [a, ..] = &SERVICES;
    wait_for("b to be reached", || act(swarm, a, "talk b 7000 cwd"), |said| said == "/")?;
    wait_for_echo(swarm, a)?;
    swarm.network().heal()
}

#[test]
fn tasks_reach_those_of_other_nodes_on_shared_networks_only() -> Result<()> {
    let swarm = form()?;
    check_reachability(&swarm)?;
    check_datagrams(&swarm)?;
    check_silence(&swarm)?;
    check_noise(&swarm)?;
    check_loss(&swarm)?;
    check_without_udp(&swarm)?;
    check_partition(&swarm)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(check_forgers(&swarm))
}

/// The limits of a worker certificate's access.
async fn check_forgers(swarm: &Swarm) -> Result<()> {
    ensure!(Forger::new(swarm, None)?.is_refused(swarm, "m1").await, "no certificate");
    // Each address, resolved by a task that shares only this network.
    let known = |of: &Service, network, by: &Service| {
        let addr = act(swarm, by, &format!("resolve tasks.{}", of.name))?;
        Known::find(swarm, of.name, network, &addr)
    };
    let [a, b, c, ..] = &SERVICES;
    let (a, b, c) = (known(a, "front", a)?, known(b, "back", c)?, known(c, "back", b)?);
    // w2's credentials allow what w2's tasks may do.
    let second = Forger::new(swarm, Some("w2"))?;
    let connection = second.connect(swarm, "m1").await?;
    ensure!(call(&connection, &b, &c).await?, "b and c share a network");
    let first = Forger::new(swarm, Some("w1"))?;
    let connection = first.connect(swarm, "m1").await?;
    let disguised = Known { network: c.network.clone(), ..a };
    for (name, caller) in [("a task of another node", &b), ("a network it is not on", &disguised)] {
        ensure!(!call(&connection, caller, &c).await?, "{name}");
    }
    // Stolen credentials are useless once their node is removed.
    swarm["m1"].skep(&["node", "rm", "-f", "w1"])?.ok()?;
    tokio::time::timeout(SILENCE, connection.closed()).await.context("it is closed at once")?;
    ensure!(first.is_refused(swarm, "m1").await, "a removed node");
    Ok(())
}
