//! Promoting, demoting, draining, leaving and removing nodes.

use std::fs;
use std::os::unix::fs::MetadataExt;

use anyhow::{Context, Result, ensure};
use skep_tests::swarm::{RECOVERY, Seen, Swarm};
use skep_tests::{Finished, wait_for, wait_for_within};

fn on_m1(swarm: &Swarm, args: &[&str]) -> Result<Finished> {
    swarm["m1"].skep(args)
}

/// Expects a command to fail with this message.
fn refused(finished: &Finished, words: &str) -> Result<()> {
    ensure!(finished.code == 1 && finished.stderr.contains(words), "not `{words}`: {finished:?}");
    Ok(())
}

fn write(swarm: &Swarm, through: &str, name: &str) -> Result<()> {
    swarm[through].skep_input(&["config", "create", name, "-"], b"x")?.ok()?;
    Ok(())
}

#[test]
fn behaviour_107_and_157_and_163_managers_are_promoted_and_demoted_in_any_order() -> Result<()> {
    let mut swarm = Swarm::form(3, 2)?;
    // A worker becomes a manager, and serves as one.
    let output = on_m1(&swarm, &["node", "promote", "w1"])?.ok()?;
    ensure!(output.contains("Node w1 promoted to a manager in the swarm."), "{output}");
    swarm.wait_seen("m1", "w1", "a manager", Seen::is_manager)?;
    wait_for("w1 to answer as a manager", || swarm["w1"].skep(&["node", "ls"]), |f| f.code == 0)?;
    write(&swarm, "w1", "by-w1")?;
    let output = on_m1(&swarm, &["node", "promote", "w1"])?;
    ensure!(output.stdout.contains("already a manager"), "{output:?}");
    // The leader among them is demoted, by itself or by another.
    for round in 0..2 {
        let managers: Vec<String> = managers(&swarm, if round == 0 { "m1" } else { "w1" })?;
        let managers: Vec<&str> = managers.iter().map(String::as_str).collect();
        let leader = swarm.wait_leader(&managers)?;
        let other = *managers.iter().find(|name| **name != leader).context("another")?;
        let by = if round == 0 { leader.as_str() } else { other };
        let output = swarm[by].skep(&["node", "demote", &leader])?.ok()?;
        let text = format!("Manager {leader} demoted in the swarm.");
        ensure!(output.contains(&text), "{output}");
        swarm.wait_seen(other, &leader, "a worker", Seen::is_worker)?;
        let refused = || swarm[&leader].skep(&["node", "ls"]);
        let is_worker = |done: &Finished| done.stderr.contains("This node is not a swarm manager.");
        wait_for("a demoted node to answer as a worker", refused, is_worker)?;
        write(&swarm, other, &format!("after-{round}"))?;
    }
    // Down to one, which still accepts writes, and stays.
    let left = loop {
        let some = swarm.names();
        let by = some.iter().find(|name| swarm[name].nodes().is_ok()).context("a manager")?;
        let left = managers(&swarm, by)?;
        if left.len() == 1 {
            break left;
        }
        swarm[&left[0]].skep(&["node", "demote", &left[1]])?.ok()?;
        swarm.wait_seen(&left[0], &left[1], "a worker", Seen::is_worker)?;
    };
    let last = left[0].as_str();
    write(&swarm, last, "alone")?;
    let output = swarm[last].skep(&["node", "demote", last])?;
    refused(&output, "attempting to demote the last manager of the swarm")?;
    let listed = swarm[last].skep(&["config", "ls", "--format", "{{.Name}}"])?.ok()?;
    for name in ["by-w1", "after-0", "after-1", "alone"] {
        ensure!(listed.lines().any(|line| line == name), "{name} is gone: {listed}");
    }
    // This survives a restart.
    swarm[last].kill()?;
    swarm[last].restart()?;
    let five = |nodes: &Vec<Seen>| nodes.iter().filter(|node| node.state == "ready").count() == 5;
    wait_for_within(RECOVERY, "all five to be there", || swarm[last].nodes(), five)?;
    Ok(())
}

/// The names of the voters.
fn managers(swarm: &Swarm, by: &str) -> Result<Vec<String>> {
    let voting = |nodes: &Vec<Seen>| {
        nodes.iter().all(|node| (node.role == "manager") == (node.reachability == "reachable"))
    };
    let nodes = wait_for_within(RECOVERY, "all managers to vote", || swarm[by].nodes(), voting)?;
    Ok(nodes.into_iter().filter(|node| node.role == "manager").map(|node| node.name).collect())
}

#[test]
fn behaviour_105_a_majority_is_kept_and_an_unreachable_manager_is_reported() -> Result<()> {
    let mut swarm = Swarm::form(3, 0)?;
    let leader = swarm.wait_leader(&["m1", "m2", "m3"])?;
    let others = swarm.managers_but(&[&leader]);
    let (gone, here) = (others[0].as_str(), others[1].as_str());
    swarm[gone].kill()?;
    swarm.wait_seen(&leader, gone, "unreachable", |seen| seen.reachability == "unreachable")?;
    let output = swarm[&leader].skep(&["node", "demote", here])?;
    refused(&output, "can't remove member from the raft: this would result in a loss of quorum")?;
    let leads = swarm[here].nodes()?.into_iter().filter(|node| node.leads).count();
    ensure!(leads == 1, "{leads} lead");
    // A manager demoted while down returns as a worker.
    swarm[&leader].skep(&["node", "demote", gone])?.ok()?;
    swarm[gone].restart()?;
    swarm.wait_seen(&leader, gone, "a worker", Seen::is_worker)?;
    // Its old session may still count as ready, and expire before the new one begins.
    let promote = || swarm[&leader].skep(&["node", "promote", gone]);
    wait_for("the promotion", promote, |it| !it.stderr.contains("is down"))?.ok()?;
    swarm.wait_seen(&leader, gone, "reachable again", Seen::is_manager)?;
    Ok(())
}

#[test]
fn a_manager_that_is_demoted_and_promoted_while_it_is_down_votes_again() -> Result<()> {
    let mut swarm = Swarm::form(3, 0)?;
    let leader = swarm.wait_leader(&["m1", "m2", "m3"])?;
    let others = swarm.managers_but(&[&leader]);
    let (gone, here) = (others[0].as_str(), others[1].as_str());
    swarm[gone].kill()?;
    swarm[&leader].skep(&["node", "demote", gone])?.ok()?;
    swarm.wait_seen(here, gone, "out of the group", |seen| seen.reachability.is_empty())?;
    swarm[here].skep(&["node", "promote", gone])?.ok()?;
    swarm[gone].restart()?;
    swarm.wait_seen(here, gone, "a manager again", Seen::is_manager)?;
    wait_for("it to answer as a manager", || swarm[gone].skep(&["node", "ls"]), |f| f.code == 0)?;
    // The majority now needs its vote.
    swarm[&leader].kill()?;
    swarm.wait_leader(&[gone, here])?;
    write(&swarm, gone, "after")
}

#[test]
fn a_locked_manager_that_is_killed_while_it_rejoins_votes_again() -> Result<()> {
    let mut swarm = Swarm::form(3, 0)?;
    let printed = on_m1(&swarm, &["swarm", "update", "--autolock=true"])?.ok()?;
    let key = printed.split_whitespace().find(|word| word.starts_with("SWMKEY-1-"));
    let key = key.context("an unlock key")?.as_bytes();
    let leader = swarm.wait_leader(&["m1", "m2", "m3"])?;
    let others = swarm.managers_but(&[&leader]);
    let (gone, here) = (others[0].as_str(), others[1].as_str());
    let restart = |swarm: &mut Swarm| {
        swarm[gone].restart()?;
        swarm[gone].skep_input(&["swarm", "unlock"], key)?.ok()
    };
    write(&swarm, gone, "before")?;
    swarm[gone].kill()?;
    swarm[&leader].skep(&["node", "demote", gone])?.ok()?;
    swarm.wait_seen(here, gone, "out of the group", |seen| seen.reachability.is_empty())?;
    swarm[here].skep(&["node", "promote", gone])?.ok()?;

    // A second name keeps the old log's inode in use, and shows when the first is deleted.
    let old_log = swarm[gone].data().with_file_name("old-log");
    fs::hard_link(swarm[gone].data().join("manager/raft.redb"), &old_log)?;
    restart(&mut swarm)?;
    let names = || Ok(fs::metadata(&old_log)?.nlink());
    wait_for_within(RECOVERY, "the old log to be deleted", names, |names| *names == 1)?;
    swarm[gone].kill()?;
    restart(&mut swarm)?;
    swarm.wait_seen(here, gone, "a manager again", Seen::is_manager)?;
    wait_for("it to answer as a manager", || swarm[gone].skep(&["node", "ls"]), |f| f.code == 0)?;

    swarm[gone].kill()?;
    restart(&mut swarm)?;
    swarm[&leader].kill()?;
    swarm.wait_leader(&[gone, here])?;
    swarm[gone].skep(&["config", "inspect", "before"])?.ok()?;
    write(&swarm, gone, "after")
}

#[test]
fn two_managers_are_warned_of() -> Result<()> {
    let swarm = Swarm::form(2, 0)?;
    let info = on_m1(&swarm, &["info"])?;
    let output = info.stdout + &info.stderr;
    ensure!(output.contains("two-manager configuration"), "{output}");
    Ok(())
}

#[test]
fn drained_and_paused_nodes_keep_and_take_what_they_should() -> Result<()> {
    let swarm = Swarm::form(1, 2)?;
    swarm.load("echo", "echo:1")?;
    let create = ["service", "create", "-d", "--name", "s", "--replicas", "4"];
    let place = ["--constraint", "node.role==worker", "echo:1"];
    on_m1(&swarm, &[&create[..], &place].concat())?.ok()?;
    let on_w1 = swarm.wait_tasks("m1", "s", 4, |node| node.starts_with('w'))?;
    let on_w1 = on_w1.iter().filter(|task| task.node == "w1").count();
    ensure!(on_w1 == 2, "spread evenly: {on_w1}");

    on_m1(&swarm, &["node", "update", "--availability", "drain", "w1"])?.ok()?;
    let moved = swarm.wait_tasks("m1", "s", 4, |node| node == "w2")?;
    // Active again, it gets only new tasks.
    on_m1(&swarm, &["node", "update", "--availability", "active", "w1"])?.ok()?;
    swarm.wait_seen("m1", "w1", "active", |seen| seen.availability == "active")?;
    on_m1(&swarm, &["service", "scale", "-d", "s=5"])?.ok()?;
    let after = swarm.wait_tasks("m1", "s", 5, |_| true)?;
    ensure!(moved.iter().all(|task| after.contains(task)), "nothing moved back: {after:?}");
    ensure!(after.iter().filter(|task| task.node == "w1").count() == 1, "{after:?}");

    // Paused, it keeps its tasks and gets no new ones.
    on_m1(&swarm, &["node", "update", "--availability", "pause", "w1"])?.ok()?;
    on_m1(&swarm, &["service", "scale", "-d", "s=8"])?.ok()?;
    let paused = swarm.wait_tasks("m1", "s", 8, |_| true)?;
    ensure!(after.iter().all(|task| paused.contains(task)), "{paused:?}");
    ensure!(paused.iter().filter(|task| task.node == "w1").count() == 1, "{paused:?}");
    let listed = on_m1(&swarm, &["node", "ls"])?.ok()?;
    ensure!(listed.lines().any(|line| line.contains("w1") && line.contains("Pause")), "{listed}");
    Ok(())
}

#[test]
fn workers_leave_and_are_removed() -> Result<()> {
    let mut swarm = Swarm::form(1, 2)?;
    let id = swarm["w1"].id()?;
    refused(&on_m1(&swarm, &["node", "rm", "w1"])?, "is not down and can't be removed")?;
    let output = on_m1(&swarm, &["swarm", "leave", "w1"])?;
    refused(&output, "skep node rm --force")?;
    swarm["w1"].skep(&["swarm", "leave"])?.ok()?;
    let info = swarm["w1"].skep(&["info"])?.ok()?;
    ensure!(info.contains("Swarm: inactive"), "{info}");
    let output = swarm["w1"].skep(&["swarm", "leave"])?;
    refused(&output, "This node is not part of a swarm")?;
    // It stays listed until it is removed.
    swarm.wait_seen("m1", "w1", "down", |seen| seen.state == "down")?;
    on_m1(&swarm, &["node", "rm", "w1"])?.ok()?;
    let output = on_m1(&swarm, &["node", "inspect", &id])?;
    refused(&output, &format!("node {id} not found"))?;
    // It rejoins as a new node.
    swarm.join("w1", "worker", "m1")?.ok()?;
    swarm.wait_seen("m1", "w1", "a worker", Seen::is_worker)?;
    ensure!(swarm["w1"].id()? != id, "a new id");

    // A restart does not restore the old membership.
    swarm["w2"].skep(&["swarm", "leave"])?.ok()?;
    swarm["w2"].kill()?;
    swarm["w2"].restart()?;
    let info = swarm["w2"].skep(&["info"])?.ok()?;
    ensure!(info.contains("Swarm: inactive"), "{info}");
    Ok(())
}

#[test]
fn a_follower_passes_on_any_number_of_calls() -> Result<()> {
    // After a hundred empty frames the `h2` crate closes a connection, failing all its calls.
    const CALLS: usize = 250;
    let swarm = Swarm::form(2, 0)?;
    let leader = swarm.wait_leader(&["m1", "m2"])?;
    let follower = swarm.managers_but(&[&leader]).remove(0);
    for _ in 0..CALLS {
        swarm[&follower].nodes()?;
    }
    Ok(())
}

#[test]
fn behaviour_102_and_103_a_removed_node_is_rejected() -> Result<()> {
    let mut swarm = Swarm::form(1, 2)?;
    swarm.load("echo", "echo:1")?;
    let create = ["service", "create", "-d", "--name", "s", "--replicas", "2"];
    let place = ["--constraint", "node.role==worker", "echo:1"];
    on_m1(&swarm, &[&create[..], &place].concat())?.ok()?;
    swarm.wait_tasks("m1", "s", 2, |node| node.starts_with('w'))?;
    let id = swarm["w1"].id()?;
    on_m1(&swarm, &["node", "rm", "--force", "w1"])?.ok()?;
    swarm.wait_tasks("m1", "s", 2, |node| node == "w2")?;
    // It cannot return, with or without a restart.
    let logged = || Ok(swarm["w1"].log());
    let is_removed = |log: &String| log.contains("removed from its swarm");
    wait_for("w1 to hear that it was removed", logged, is_removed)?;
    swarm["w1"].kill()?;
    swarm["w1"].restart()?;
    let create = ["service", "create", "-d", "--name", "t", "--replicas", "2"];
    on_m1(&swarm, &[&create[..], &place].concat())?.ok()?;
    swarm.wait_tasks("m1", "t", 2, |node| node == "w2")?;
    ensure!(swarm["m1"].nodes()?.iter().all(|node| node.id != id), "it is listed again");
    Ok(())
}

#[test]
fn managers_are_removed_only_after_they_were_demoted() -> Result<()> {
    let mut swarm = Swarm::form(3, 0)?;
    let text = "is a cluster manager and is a member of the raft cluster. It must be demoted to \
                worker before removal";
    refused(&on_m1(&swarm, &["node", "rm", "--force", "m3"])?, text)?;
    let output = swarm["m3"].skep(&["swarm", "leave"])?;
    refused(
        &output,
        "You are attempting to leave the swarm on a node that is participating as a manager.",
    )?;
    refused(&output, "Use `--force` to suppress this message.")?;
    // After a forced leave it still counts as a member, until it is demoted.
    swarm["m3"].skep(&["swarm", "leave", "--force"])?.ok()?;
    swarm.wait_seen("m1", "m3", "unreachable", |seen| seen.reachability == "unreachable")?;
    refused(&on_m1(&swarm, &["node", "rm", "--force", "m3"])?, text)?;
    let id = swarm["m1"].seen("m3")?.id;
    on_m1(&swarm, &["node", "demote", &id])?.ok()?;
    assert_eq!(swarm["m1"].seen("m3")?.reachability, "", "the demotion holds once it is reported");
    on_m1(&swarm, &["node", "rm", "--force", &id])?.ok()?;
    swarm.join("m3", "manager", "m2")?.ok()?;
    swarm.wait_settled("m1")?;
    write(&swarm, "m3", "c")?;
    // The last manager warns about the data loss.
    let alone = Swarm::form(1, 0)?;
    let output = alone["m1"].skep(&["swarm", "leave"])?;
    refused(&output, "Removing the last manager erases all current state of the swarm.")?;
    alone["m1"].skep(&["swarm", "leave", "--force"])?.ok()?;
    let info = alone["m1"].skep(&["info"])?.ok()?;
    ensure!(info.contains("Swarm: inactive"), "{info}");
    swarm["m2"].kill()?;
    Ok(())
}

#[test]
fn behaviour_162_one_manager_makes_a_swarm_of_what_it_has() -> Result<()> {
    let mut swarm = Swarm::form(3, 1)?;
    swarm.load("echo", "echo:1")?;
    let create = ["service", "create", "-d", "--name", "s"];
    let place = ["--constraint", "node.role==worker", "echo:1"];
    on_m1(&swarm, &[&create[..], &place].concat())?.ok()?;
    for number in 0..20 {
        write(&swarm, "m2", &format!("c{number}"))?;
    }
    let before = swarm.wait_tasks("m1", "s", 1, |node| node == "w1")?;
    // One loses its process, the other its whole machine, which then sends no refusals.
    swarm["m2"].kill()?;
    swarm.network().unplug("m3")?;
    let address = swarm["m1"].address().to_string();
    let force = ["swarm", "init", "--force-new-cluster", "--advertise-addr", &address];
    on_m1(&swarm, &force)?.ok()?;
    let listed = on_m1(&swarm, &["config", "ls", "-q"])?.ok()?;
    ensure!(listed.lines().count() == 20, "{listed}");
    let left = managers_or_none(&swarm)?;
    ensure!(left == ["m1"], "{left:?} are managers");
    swarm.wait_seen("m1", "w1", "a worker", Seen::is_worker)?;
    let after = swarm.wait_tasks("m1", "s", 1, |node| node == "w1")?;
    ensure!(before == after, "the task stays: {before:?} {after:?}");
    write(&swarm, "m1", "more")
}

fn managers_or_none(swarm: &Swarm) -> Result<Vec<String>> {
    let nodes = swarm["m1"].nodes()?;
    let managers = nodes.into_iter().filter(|node| !node.reachability.is_empty());
    Ok(managers.map(|node| node.name).collect())
}
