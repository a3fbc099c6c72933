//! A manager shows what happened on a device before its reboot, through NAT.

use anyhow::{Result, ensure};
use skep_tests::swarm::Swarm;
use skep_tests::wait_for;

fn skep(swarm: &Swarm, line: &str) -> Result<String> {
    swarm["m1"].skep(&Vec::from_iter(line.split(' ')))?.ok()
}

#[test]
fn logs_outlive_their_task_and_daemon_but_not_their_service() -> Result<()> {
    let mut swarm = Swarm::form(1, 0)?;
    swarm.add("w1")?;
    swarm.put_behind_nat("w1")?;
    swarm.join("w1", "worker", "m1")?.ok()?;
    swarm["m1"].load("lifecycle", "app:1")?;
    let flags = "--constraint node.role==worker --stop-grace-period 100ms";
    skep(&swarm, &format!("service create -d --name app {flags} app:1 never"))?;
    let lines = wait_for("a line", || skep(&swarm, "service logs --raw app"), |it| !it.is_empty())?;
    skep(&swarm, "service scale -d app=0")?;
    wait_for("no task", || swarm.tasks("m1", "app"), |tasks| tasks.is_empty())?;
    let before = skep(&swarm, "node logs w1")?;
    ensure!(!before.is_empty() && swarm["w1"].log().contains(&before), "{before}");

    swarm["w1"].stop()?;
    swarm["w1"].restart()?;
    let has_both_runs = |log: &String| log.starts_with(&before) && log.len() > before.len();
    wait_for("the daemon's log", || skep(&swarm, "node logs w1"), has_both_runs)?;
    ensure!(skep(&swarm, "service logs --raw app")?.starts_with(&lines));
    let named = skep(&swarm, "service logs --no-task-ids --node w1 app")?;
    ensure!(named.starts_with("app@w1 "), "{named}");
    ensure!(skep(&swarm, "service logs --node m1 app")?.is_empty());

    skep(&swarm, "service rm app")?;
    let logs = || Ok(std::fs::read_dir(swarm["w1"].data().join("worker/logs"))?.count());
    wait_for("the deletion", logs, |count| *count == 0).map(drop)
}
