//! `exec` and port forwards across nodes.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use anyhow::{Context, Result, ensure};
use skep_tests::swarm::{Node, RECOVERY, Swarm};
use skep_tests::wait_for_within;

/// Starts a client, and waits for its first line.
fn start(node: &Node, args: &[&str]) -> Result<Child> {
    let mut client = node.client().args(args).stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(client.stdout.as_mut().context("no output")?).lines();
    lines.next().context("the client printed nothing")??;
    Ok(client)
}

#[test]
fn a_follower_reaches_a_task_behind_nat_and_a_lost_leader_or_link_leaves_no_child() -> Result<()> {
    let mut swarm = Swarm::form(3, 0)?;
    swarm.add("w1")?;
    swarm.put_behind_nat("w1")?;
    swarm.join("w1", "worker", "m1")?.ok()?;
    let leader = swarm.wait_leader(&["m1", "m2", "m3"])?;
    let follower = swarm.managers_but(&[&leader]).remove(0);
    swarm[&*leader].load("hello-http", "web:1")?;
    swarm[&*leader].supply_shell()?;
    let create = "service create -q --name web --mode global --constraint node.role==worker \
                  --limit-pids 2 -e TASK=far web:1";
    swarm[&*follower].skep(&Vec::from_iter(create.split_whitespace()))?.ok()?;
    let copy = ["exec", "-i", "--node", "w1", "web", "sh", "-c", "cat; echo $TASK; exit 7"];
    let done = swarm[&*follower].skep_input(&copy, b"from ")?;
    assert_eq!((done.code, done.stdout.as_str()), (7, "from far\n"), "{done:?}");

    // A file for another node's task passes through its shell.
    let tasks = swarm[&*follower].skep(&["service", "ps", "-q", "web"])?.ok()?;
    let note = format!("{}:/tmp/note", tasks.trim());
    swarm[&*follower].skep(&["exec", "web", "touch", "/tmp/note.skep-cp-1"])?.ok()?;
    swarm[&*follower].skep_input(&["cp", "-", &note], b"copied")?.ok()?;
    let left = swarm[&*follower].skep(&["exec", "web", "ls", "/tmp"])?.ok()?;
    assert!(!left.contains("skep-cp"), "an interrupted copy's part is still there: {left}");
    assert_eq!(swarm[&*follower].skep(&["cp", &note, "-"])?.ok()?, "copied");

    // The client runs outside the nodes' namespaces.
    let port = skep_tests::free_port()?;
    let mut forward = start(&swarm[&*follower], &["port-forward", "web", &format!("{port}:80")])?;
    ensure!(skep_tests::http::get(port, "/")?.body.contains("far"));

    let has_room = |swarm: &Swarm| Ok(swarm[&*follower].skep(&["exec", "web", "true"])?.code == 0);
    let endless = ["exec", "web", "sh", "-c", "echo begun; sleep 3000"];
    let mut client = start(&swarm[&*follower], &endless)?;
    ensure!(!has_room(&swarm)?, "the task has room for a second command");
    swarm[&*leader].kill()?;
    assert_eq!((client.wait()?.code(), forward.wait()?.code()), (Some(125), Some(1)));
    wait_for_within(RECOVERY, "the command's end", || has_room(&swarm), |it| *it)?;

    let mut client = start(&swarm[&*follower], &endless)?;
    swarm.nft("w1-nat", "add rule ip nat firewall iifname w1 drop")?;
    assert_eq!(client.wait()?.code(), Some(125));
    swarm.nft("w1-nat", "flush chain ip nat firewall")?;
    wait_for_within(RECOVERY, "the command's end", || has_room(&swarm), |it| *it).map(drop)
}
