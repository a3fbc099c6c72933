//! Workers that are lost, stop, come back or see no manager: their tasks.

use anyhow::{Result, ensure};
use skep_tests::swarm::{Seen, Swarm, Task};
use skep_tests::wait_for;

/// Two tasks of a service on workers only.
fn spread(swarm: &Swarm, image: &str, more: &[&str]) -> Result<Vec<Task>> {
    let create = ["service", "create", "-d", "--name", "s", "--replicas", "2"];
    let place = ["--constraint", "node.role==worker"];
    swarm["m1"].skep(&[&create[..], &place, more, &[image]].concat())?.ok()?;
    let tasks = swarm.wait_tasks("m1", "s", 2, |node| node.starts_with('w'))?;
    ensure!(tasks[0].node != tasks[1].node, "two workers, two tasks: {tasks:?}");
    Ok(tasks)
}

fn down(seen: &Seen) -> bool {
    seen.state == "down"
}

fn ready(seen: &Seen) -> bool {
    seen.state == "ready"
}

#[test]
fn behaviour_118_a_killed_workers_tasks_run_elsewhere() -> Result<()> {
    let mut swarm = Swarm::form(1, 2)?;
    swarm.load("echo", "echo:1")?;
    let before = spread(&swarm, "echo:1", &[])?;
    swarm["w1"].kill()?;
    swarm.wait_seen("m1", "w1", "down", down)?;
    let after = swarm.wait_tasks("m1", "s", 2, |node| node == "w2")?;
    let stayed = before.iter().filter(|task| after.contains(task)).count();
    ensure!(stayed == 1, "the task on w2 stays: {before:?} {after:?}");
    // It returns empty and accepts new tasks.
    swarm["w1"].restart()?;
    swarm.wait_seen("m1", "w1", "ready", ready)?;
    swarm["m1"].skep(&["service", "scale", "-d", "s=4"])?.ok()?;
    let tasks = swarm.wait_tasks("m1", "s", 4, |_| true)?;
    ensure!(tasks.iter().any(|task| task.node == "w1"), "w1 takes tasks again: {tasks:?}");
    Ok(())
}

#[test]
fn a_worker_whose_link_is_cut_loses_its_tasks_and_stops_them_when_back() -> Result<()> {
    let swarm = Swarm::form(1, 2)?;
    swarm.load("hello-http", "web:1")?;
    let publish = ["-p", "mode=host,target=80,published=8080"];
    spread(&swarm, "web:1", &publish)?;
    swarm.wait_http("w1", 8080)?;
    swarm.network().unplug("w1")?;
    swarm.wait_seen("m1", "w1", "down", down)?;
    // The port of w2 is taken: the second task waits, and says why.
    let waits = |tasks: &Vec<Task>| {
        tasks.iter().any(|task| task.node.is_empty() && task.message.contains("host-mode port"))
    };
    wait_for("a task that waits for a port", || swarm.tasks("m1", "s"), waits)?;
    swarm["m1"].skep(&["service", "scale", "-d", "s=1"])?.ok()?;
    swarm.wait_tasks("m1", "s", 1, |node| node == "w2")?;
    // The partitioned task is stopped once its node reconnects.
    swarm.network().plug("w1")?;
    swarm.wait_seen("m1", "w1", "ready", ready)?;
    wait_for("the port of w1 to be closed", || Ok(swarm.get("w1", 8080, "/").is_err()), |no| *no)?;
    swarm["m1"].skep(&["service", "scale", "-d", "s=2"])?.ok()?;
    swarm.wait_tasks("m1", "s", 2, |_| true)?;
    swarm.wait_http("w1", 8080)?;
    Ok(())
}

#[test]
fn a_worker_that_stops_says_goodbye_and_its_tasks_move() -> Result<()> {
    // With one heartbeat a minute, silence is noticed only after three.
    let mut swarm =
        Swarm::form_with(1, 2, &skep_tests::Setup::default(), &["--dispatcher-heartbeat", "60s"])?;
    swarm.load("echo", "echo:1")?;
    spread(&swarm, "echo:1", &[])?;
    ensure!(swarm["w1"].stop()? == 0, "a clean stop");
    swarm.wait_tasks("m1", "s", 2, |node| node == "w2")?;
    swarm.wait_seen("m1", "w1", "down", down)?;
    swarm["w1"].restart()?;
    swarm.wait_seen("m1", "w1", "ready", ready)?;
    Ok(())
}

#[test]
fn behaviour_142_and_146_tasks_stay_when_managers_go_and_come() -> Result<()> {
    let mut swarm = Swarm::form(3, 2)?;
    swarm.load("echo", "echo:1")?;
    let before = spread(&swarm, "echo:1", &[])?;
    for name in ["m1", "m2", "m3"] {
        let others = swarm.managers_but(&[name]);
        swarm[name].kill()?;
        for worker in ["w1", "w2"] {
            swarm.wait_seen(&others[0], worker, "ready", ready)?;
        }
        swarm[name].restart()?;
        swarm.wait_settled(name)?;
    }
    let after = swarm.wait_tasks("m1", "s", 2, |_| true)?;
    ensure!(before == after, "the tasks are the same ones: {before:?} {after:?}");
    Ok(())
}

#[test]
fn behaviour_141_a_workers_description_follows_it() -> Result<()> {
    let mut swarm = Swarm::form(1, 1)?;
    let has = |seen: &Seen, kind: &str| seen.all["Description"].to_string().contains(kind);
    ensure!(!has(&swarm["m1"].seen("w1")?, "bees"), "not yet");
    swarm["w1"].stop()?;
    let args = ["--node-name", "w1", "--node-generic-resource", "bees=3"];
    swarm["w1"].set_args(args.map(str::to_owned).into());
    swarm["w1"].restart()?;
    swarm.wait_seen("m1", "w1", "known with its bees", |seen| ready(seen) && has(seen, "bees"))?;
    Ok(())
}

#[test]
fn behaviour_135_and_136_logs_come_from_every_node() -> Result<()> {
    let mut swarm = Swarm::form(1, 2)?;
    swarm.load("files", "files:1")?;
    let create = ["service", "create", "-d", "--name", "s", "--mode", "global"];
    let acts = ["--env", "WHERE={{.Node.Hostname}}", "files:1", "env", "WHERE", "wait"];
    swarm["m1"].skep(&[&create[..], &acts].concat())?.ok()?;
    swarm.wait_tasks("m1", "s", 3, |_| true)?;
    let logs = || swarm["m1"].skep(&["service", "logs", "s"])?.ok();
    let all = |logs: &String| {
        ["m1", "w1", "w2"].iter().all(|node| logs.contains(&format!("env WHERE: {node}")))
    };
    let output = wait_for("a line of each node", logs, all)?;
    for node in ["m1", "w1", "w2"] {
        let count = output.matches(&format!("env WHERE: {node}")).count();
        ensure!(count == 1, "{count} lines of {node}: {output}");
    }
    // A missing node is reported and blocks nothing.
    swarm["w1"].kill()?;
    swarm.wait_seen("m1", "w1", "down", down)?;
    let missing = swarm["m1"].skep(&["service", "logs", "s"])?;
    let output = format!("{}{}", missing.stdout, missing.stderr);
    ensure!(output.contains("env WHERE: w2") && output.contains("w1"), "{missing:?}");
    Ok(())
}

#[test]
fn an_image_that_one_manager_was_given_runs_everywhere_after_its_end() -> Result<()> {
    let mut swarm = Swarm::form(3, 2)?;
    swarm.load("echo", "echo:1")?;
    swarm["m1"].kill()?;
    swarm.wait_leader(&["m2", "m3"])?;
    swarm["m2"]
        .skep(&["service", "create", "-d", "--name", "s", "--mode", "global", "echo:1"])?
        .ok()?;
    let tasks = swarm.wait_tasks("m2", "s", 4, |node| node != "m1")?;
    let nodes: std::collections::BTreeSet<_> = tasks.iter().map(|task| &task.node).collect();
    ensure!(nodes.len() == 4, "a task on each: {tasks:?}");
    Ok(())
}
