//! Forming a swarm by the commands that are printed, and what goes wrong with joining.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};

use anyhow::{Context, Result, ensure};
use skep_tests::swarm::{Seen, Swarm, printed_join};
use skep_tests::{Finished, Setup, wait_for};

/// `swarm join` ends after ten seconds at the latest; the rest is slack for a busy machine.
const JOIN_LIMIT: std::time::Duration = std::time::Duration::from_secs(40);

fn join(swarm: &Swarm, name: &str, token: &str, remote: &str) -> Result<Finished> {
    let args = ["swarm", "join", "--token", token, remote];
    swarm[name].remote().run(&args, b"", JOIN_LIMIT)
}

/// Expects a join to fail with this message and to leave the node outside any swarm.
fn refused(swarm: &Swarm, name: &str, token: &str, remote: &str, words: &[&str]) -> Result<()> {
    let error = join(swarm, name, token, remote)?.refused()?;
    for word in words {
        ensure!(error.contains(word), "`{word}` is not in: {error}");
    }
    let info = swarm[name].skep(&["info"])?.ok()?;
    ensure!(info.contains("Swarm: inactive"), "{name} is in no swarm: {info}");
    Ok(())
}

#[test]
fn the_printed_commands_form_a_swarm_and_services_spread() -> Result<()> {
    let mut swarm = Swarm::new()?;
    for name in ["m1", "m2", "m3", "w1", "w2"] {
        swarm.add(name)?;
    }
    let address = swarm["m1"].address().to_string();
    let output = swarm["m1"].skep(&["swarm", "init", "--advertise-addr", &address])?.ok()?;
    ensure!(output.starts_with("Swarm initialized: current node ("), "{output}");
    let as_worker = printed_join(&output)?;
    let output = swarm["m1"].skep(&["swarm", "join-token", "manager"])?.ok()?;
    let as_manager = printed_join(&output)?;
    ensure!(as_worker != as_manager, "the roles have their own tokens");
    for (name, command, role) in [
        ("w1", &as_worker, "a worker"),
        ("m2", &as_manager, "a manager"),
        ("m3", &as_manager, "a manager"),
        ("w2", &as_worker, "a worker"),
    ] {
        let args: Vec<&str> = command.iter().map(String::as_str).collect();
        let output = swarm[name].skep(&args)?.ok()?;
        ensure!(output.contains(&format!("This node joined a swarm as {role}.")), "{output}");
    }
    for by in ["m1", "m2", "m3"] {
        swarm.wait_settled(by)?;
    }
    swarm["m2"].load("echo", "echo:1")?;
    let create = ["service", "create", "--name", "s", "--replicas", "10", "echo:1"];
    swarm["m3"].skep(&create)?.ok()?;
    let tasks = swarm.wait_tasks("m1", "s", 10, |_| true)?;
    for name in swarm.names() {
        let count = tasks.iter().filter(|task| task.node == name).count();
        ensure!(count == 2, "{count} of 10 tasks on {name}: {tasks:?}");
    }
    tables(&swarm)
}

/// What `node ls` and `info` show of it.
fn tables(swarm: &Swarm) -> Result<()> {
    let listed = swarm["m2"].skep(&["node", "ls"])?.ok()?;
    let header = listed.lines().next().unwrap_or_default();
    for column in ["ID", "HOSTNAME", "STATUS", "AVAILABILITY", "MANAGER STATUS", "ENGINE VERSION"] {
        ensure!(header.contains(column), "{listed}");
    }
    ensure!(listed.matches("Leader").count() == 1, "{listed}");
    ensure!(listed.matches("Reachable").count() == 2, "{listed}");
    let own = listed.lines().find(|line| line.contains(" * ")).context("itself is marked")?;
    ensure!(own.contains("m2"), "{listed}");
    let info = swarm["m1"].skep(&["info"])?.ok()?;
    for line in ["Managers: 3", "Nodes: 5", "Is Manager: true", "192.168.99."] {
        ensure!(info.contains(line), "`{line}` is not in: {info}");
    }
    let info = swarm["w1"].skep(&["info"])?.ok()?;
    for line in ["Swarm: active", "Is Manager: false"] {
        ensure!(info.contains(line), "`{line}` is not in: {info}");
    }
    for name in ["m1", "m2", "m3"] {
        let remote = swarm[name].manager_addr();
        ensure!(info.contains(&remote), "a worker knows its managers: {info}");
    }
    Ok(())
}

#[test]
fn behaviour_149_and_151_tokens_decide_which_nodes_join_in_which_role() -> Result<()> {
    let mut swarm = Swarm::form(1, 0)?;
    for name in ["w1", "m2", "other"] {
        swarm.add(name)?;
    }
    let remote = swarm["m1"].manager_addr();
    let token = swarm.token("worker", "m1")?;
    let pieces: Vec<&str> = token.split('-').collect();
    ensure!(pieces.len() == 4 && pieces[2].len() == 50 && pieces[3].len() == 25, "{token}");

    refused(&swarm, "w1", "nonsense", &remote, &["invalid join token"])?;
    let short = &token[..token.len() - 1];
    refused(&swarm, "w1", short, &remote, &["invalid join token"])?;
    let secret = format!("{}-{}-{}-{}", pieces[0], pieces[1], pieces[2], "0".repeat(25));
    let necessary = "A valid join token is necessary to join this cluster";
    refused(&swarm, "w1", &secret, &remote, &[necessary])?;
    let digest = format!("{}-{}-{}-{}", pieces[0], pieces[1], "1".repeat(50), pieces[3]);
    refused(&swarm, "w1", &digest, &remote, &["remote CA does not match fingerprint"])?;
    // Another swarm's token names another authority.
    let own = swarm["other"].address().to_string();
    swarm["other"].skep(&["swarm", "init", "--advertise-addr", &own])?.ok()?;
    let foreign = swarm.token("worker", "other")?;
    refused(&swarm, "w1", &foreign, &remote, &["remote CA does not match fingerprint"])?;

    let rotated = swarm["m1"].skep(&["swarm", "join-token", "--rotate", "-q", "worker"])?.ok()?;
    ensure!(rotated.trim() != token, "a new token");
    refused(&swarm, "w1", &token, &remote, &[necessary])?;
    join(&swarm, "w1", rotated.trim(), &remote)?.ok()?;
    // The other role's token is unchanged.
    swarm.join("m2", "manager", "m1")?.ok()?;
    swarm.wait_seen("m1", "m2", "a manager", Seen::is_manager)?;
    swarm.wait_seen("m1", "w1", "a worker", Seen::is_worker)?;
    let again = join(&swarm, "w1", rotated.trim(), &remote)?.refused()?;
    ensure!(again.contains("This node is already part of a swarm."), "{again}");
    Ok(())
}

#[test]
fn a_named_token_admits_an_approved_machine_once_and_labels_it() -> Result<()> {
    use crate::addresses::skep;
    let mut swarm = Swarm::form(1, 0)?;
    swarm.add("w1")?;
    let remote = swarm["m1"].manager_addr();
    let token = skep(&swarm, "m1", "swarm token create --approval --uses 1 -l site=barn fleet")?;
    let token = token.trim();
    refused(&swarm, "w1", token, &remote, &["waits for approval"])?;
    let id = skep(&swarm, "m1", "node pending -q -f state=waiting")?;
    skep(&swarm, "m1", "node approve w1")?;
    join(&swarm, "w1", token, &remote)?.ok()?;
    let node = swarm.wait_seen("m1", "w1", "a worker", Seen::is_worker)?;
    ensure!(node.id == id.trim() && node.all["Spec"]["Labels"]["site"] == "barn", "{}", node.all);

    skep(&swarm, "w1", "swarm leave")?;
    refused(&swarm, "w1", token, &remote, &["is used up"])?;
    let seen = || skep(&swarm, "m1", "node ls -f name=w1 --format {{.LastSeen}}");
    wait_for("the date of its last call", seen, |text| text.ends_with(" ago\n"))?;
    skep(&swarm, "m1", "swarm token rm fleet")?;
    refused(&swarm, "w1", token, &remote, &["A valid join token"])
}

#[test]
fn an_address_where_no_manager_responds_is_named_with_its_port_and_the_fix() -> Result<()> {
    let mut swarm = Swarm::form(1, 1)?;
    swarm.add("new")?;
    let token = swarm.token("worker", "m1")?;
    let host = swarm["m1"].address();
    let address = host.to_string();
    // The port is closed.
    let closed = format!("{address}:2399");
    refused(&swarm, "new", &token, &closed, &[&address, "2399", "hint: "])?;
    // Packets are lost.
    swarm.network().part(&["new"], &["m1"])?;
    let remote = swarm["m1"].manager_addr();
    refused(&swarm, "new", &token, &remote, &[&address, "2377", "hint: "])?;
    swarm.network().heal()?;
    // There is no such host.
    let nowhere = "192.168.99.200:2377";
    refused(&swarm, "new", &token, nowhere, &["192.168.99.200", "2377", "hint: "])?;
    // One listener never responds, and another hangs up.
    let address = SocketAddr::from((swarm.network().add("silent")?, 2377));
    let silent = swarm.network().inside("silent", || Ok(TcpListener::bind(address)?))?;
    let target = address.to_string();
    refused(&swarm, "new", &token, &target, &[&address.ip().to_string(), "2377", "hint: "])?;
    let hang_up = std::thread::spawn(move || {
        // Until a connection tells the listener to stop.
        while let Ok((mut stream, _)) = silent.accept() {
            let mut word = [0; 3];
            if stream.read_exact(&mut word).is_ok() && word == *b"end" {
                return;
            }
        }
    });
    refused(&swarm, "new", &token, &target, &[&address.ip().to_string(), "2377", "hint: "])?;
    swarm.network().connect("silent", address)?.write_all(b"end")?;
    hang_up.join().map_err(|_| anyhow::anyhow!("who hangs up panicked"))?;
    // A worker is not a manager.
    refused(&swarm, "new", &token, &swarm["w1"].manager_addr(), &["2377"])?;
    // It can still join afterwards.
    join(&swarm, "new", &token, &remote)?.ok()?;
    Ok(())
}

#[test]
fn behaviour_160_a_manager_that_cant_be_reached_back_is_not_taken() -> Result<()> {
    let mut swarm = Swarm::form(1, 0)?;
    swarm.add("m2")?;
    let token = swarm.token("manager", "m1")?;
    let remote = swarm["m1"].manager_addr();
    let advertised = ["swarm", "join", "--token", &token, "--advertise-addr", "192.168.99.200"];
    let args = [&advertised[..], &[&remote]].concat();
    let error = swarm["m2"].skep(&args)?.refused()?;
    let text = "could not connect to prospective new cluster member using its advertised address";
    ensure!(error.contains(text), "{error}");
    // The swarm is unchanged: one writable manager.
    swarm["m1"].skep_input(&["config", "create", "c", "-"], b"x")?.ok()?;
    let managers =
        |nodes: &Vec<Seen>| nodes.iter().filter(|node| !node.reachability.is_empty()).count() == 1;
    wait_for("one manager", || swarm["m1"].nodes(), managers)?;
    Ok(())
}

#[test]
fn two_nodes_may_have_one_name_and_are_distinguished_by_their_ids() -> Result<()> {
    let mut swarm = Swarm::form(1, 1)?;
    let setup = Setup { args: vec!["--node-name".to_owned(), "w1".to_owned()], ..Setup::default() };
    swarm.add_unnamed("twin", setup)?;
    swarm.join("twin", "worker", "m1")?.ok()?;
    let (first, second) = (swarm["w1"].id()?, swarm["twin"].id()?);
    ensure!(first != second, "two nodes");
    let both = || {
        let nodes = swarm["m1"].nodes()?;
        Ok(nodes.iter().filter(|node| node.name == "w1" && node.is_worker()).count())
    };
    wait_for("two nodes called w1", both, |count| *count == 2)?;
    let error = swarm["m1"].skep(&["node", "inspect", "w1"])?.refused()?;
    ensure!(error.contains("w1") && error.contains("2 matches"), "{error}");
    let update = ["node", "update", "--availability", "drain", &second];
    swarm["m1"].skep(&update)?.ok()?;
    let nodes = swarm["m1"].nodes()?;
    let drained: BTreeSet<&str> = nodes
        .iter()
        .filter(|node| node.availability == "drain")
        .map(|node| node.id.as_str())
        .collect();
    ensure!(drained == BTreeSet::from([second.as_str()]), "{nodes:?}");
    Ok(())
}

/// Uses Debian's libfaketime.
pub(crate) fn at_another_time(offset: &str) -> Result<Setup> {
    let env = [
        ("LD_PRELOAD", skep_tests::Clock::library()?),
        ("FAKETIME", offset),
        // Deadlines use the monotonic clock, which cannot be set.
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ];
    let env = env.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    Ok(Setup { env, ..Setup::default() })
}

#[test]
fn a_clock_two_days_off_does_the_swarm_no_harm() -> Result<()> {
    let mut swarm = Swarm::form(1, 0)?;
    let token = swarm.token("worker", "m1")?;
    let remote = swarm["m1"].manager_addr();
    for (name, offset) in [("ahead", "+2d"), ("behind", "-2d")] {
        swarm.add_with(name, at_another_time(offset)?)?;
        let joined = join(&swarm, name, &token, &remote)?;
        // A slow clock sees the swarm's root as not yet valid.
        let explained = joined.code == 0 || joined.stderr.contains("clock");
        ensure!(explained, "the reason is told: {joined:?}");
        if joined.code == 0 {
            let info = || {
                let info = swarm["m1"].skep(&["info"])?;
                Ok(info.stdout + &info.stderr)
            };
            let warns = |output: &String| {
                output.contains(&format!("{name} (48h0m"))
                    || output.contains(&format!("{name} (47h59m"))
            };
            wait_for("a warning of the clock", info, warns)?;
        }
        swarm[name].kill()?;
    }
    swarm["m1"].skep_input(&["config", "create", "c", "-"], b"x")?.ok()?;
    Ok(())
}

#[test]
fn a_worker_refuses_what_only_managers_do_with_dockers_messages() -> Result<()> {
    let swarm = Swarm::form(1, 1)?;
    let text = "This node is not a swarm manager. Worker nodes can't be used to view or modify \
                cluster state. Please run this command on a manager node or promote the current \
                node to a manager.";
    for args in [
        &["node", "ls"][..],
        &["service", "ls"],
        &["service", "rm", "x"],
        &["secret", "ls"],
        &["config", "ls"],
        &["stack", "ls"],
        &["swarm", "join-token", "worker"],
        &["swarm", "update", "--task-history-limit", "3"],
        &["node", "promote", "w1"],
        &["swarm", "ca"],
        &["swarm", "unlock-key"],
    ] {
        let output = swarm["w1"].skep(args)?.refused()?;
        ensure!(output.contains(text), "{args:?}: {output}");
    }
    // It serves node-local requests.
    for args in [&["info"][..], &["image", "ls"], &["volume", "ls"]] {
        swarm["w1"].skep(args)?.ok()?;
    }
    Ok(())
}
