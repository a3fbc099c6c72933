//! The daemon's log names the session, task or link that a line is about.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use skep_tests::swarm::Swarm;
use skep_tests::{Setup, wait_for};

/// Waits for a line with `message` in a node's log.
fn line(swarm: &Swarm, node: &str, message: &str) -> Result<String> {
    let find = || {
        let log = swarm[node].log();
        let mut complete = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        complete.find(|line| line.contains(message)).map(str::to_owned).context("not logged")
    };
    wait_for(message, find, |_| true)
}

#[test]
fn log_lines_carry_the_ids_of_their_session_task_and_link() -> Result<()> {
    let filter = "info,openraft=off,skep_manager=debug,skep_store=debug,skep_worker=debug";
    let env = vec![("SKEP_LOG".to_owned(), filter.to_owned())];
    let text = Setup { env, ..Setup::default() };
    let json = Setup { args: vec!["--log-format=json".to_owned()], ..text.clone() };
    let mut swarm = Swarm::form_with(1, 0, &text, &[])?;
    swarm.add_with("w1", json)?;
    swarm.join("w1", "worker", "m1")?.ok()?;
    swarm.load("hello-http", "web:1")?;
    let create = ["service", "create", "-d", "--name", "web", "-p", "8080:80"];
    let place = ["--constraint", "node.role==worker", "web:1"];
    swarm["m1"].skep(&[&create[..], &place].concat())?.ok()?;
    let tasks = swarm.wait_tasks("m1", "web", 1, |node| node == "w1")?;
    swarm.wait_http("m1", 8080)?;
    let manager = swarm["m1"].id()?;
    let worker = swarm["w1"].id()?;

    let span = |message: &str| -> Result<Value> {
        Ok(serde_json::from_str::<Value>(&line(&swarm, "w1", message)?)?["span"].take())
    };
    let task = span("a task's status changed")?;
    ensure!(task["name"] == "task" && task["id"] == tasks[0].id.as_str(), "{task}");
    let link = span("a node connected")?;
    ensure!(link["name"] == "link" && link["node"] == manager.as_str(), "{link}");
    let session = span("a session opened")?;
    ensure!(session["name"] == "session" && session["node"] == worker.as_str(), "{session}");

    let id = session["id"].as_str().context("the session has no ID")?;
    line(&swarm, "m1", &format!("session{{id={id} node={worker}}}: a session opened"))?;
    let connected = line(&swarm, "m1", "connected to a node")?;
    ensure!(connected.contains(&format!("link{{node={worker} ")), "{connected}");
    swarm["w1"].kill()?;
    let down = line(&swarm, "m1", "node is down")?;
    ensure!(down.contains("session{id=") && down.contains(&worker), "{down}");
    Ok(())
}
