//! A secret is never in plaintext on a manager's disk, nor on a node that does not need it.

use anyhow::{Result, ensure};
use skep_tests::leaks::Traces;
use skep_tests::swarm::{Swarm, has_in_memory};
use skep_tests::wait_for;

/// Nothing else here looks like it.
const SECRET: &[u8] = b"swarm-of-9173-bees-and-two-queens-Vk3sW8";

/// No manager, and no worker, has anything of it on its disk.
fn nothing_on_disks(swarm: &Swarm, when: &str) -> Result<()> {
    let traces = Traces::of(&[SECRET]);
    for node in swarm.nodes() {
        traces.none_in(node.dir(), &format!("{when}, on {}", node.name()))?;
    }
    Ok(())
}

fn on_disk(init: &[&str]) -> Result<()> {
    let mut swarm = Swarm::form_with(3, 1, &skep_tests::Setup::default(), init)?;
    swarm.load("files", "files:1")?;
    swarm["m2"].skep_input(&["secret", "create", "key", "-"], SECRET)?.ok()?;
    nothing_on_disks(&swarm, "after create")?;
    let create = ["service", "create", "-d", "--name", "s", "--secret", "key"];
    let acts = ["--mode", "global", "files:1", "sum", "/run/secrets/key", "wait"];
    swarm["m3"].skep(&[&create[..], &acts].concat())?.ok()?;
    swarm.wait_tasks("m1", "s", 4, |_| true)?;
    nothing_on_disks(&swarm, "while tasks use it")?;
    // Few entries are enough for a snapshot, which holds it too and goes to others.
    swarm["m1"].skep(&["swarm", "update", "--snapshot-interval", "10"])?.ok()?;
    for number in 0..30 {
        let name = format!("c{number}");
        swarm["m1"].skep_input(&["config", "create", &name, "-"], b"x")?.ok()?;
    }
    nothing_on_disks(&swarm, "after snapshots")?;
    for name in swarm.names() {
        swarm[&name].kill()?;
    }
    nothing_on_disks(&swarm, "after the end of all")
}

#[test]
fn no_disk_has_a_secret_without_autolock() -> Result<()> {
    on_disk(&[])
}

#[test]
fn no_disk_has_a_secret_with_autolock() -> Result<()> {
    on_disk(&["--autolock"])
}

#[test]
fn behaviour_121_and_147_a_secret_is_only_where_a_task_uses_it() -> Result<()> {
    let swarm = Swarm::form(1, 3)?;
    swarm.load("files", "files:1")?;
    swarm["m1"].skep_input(&["secret", "create", "key", "-"], SECRET)?.ok()?;
    let create = ["service", "create", "-d", "--name"];
    let acts = ["files:1", "sum", "/run/secrets/key", "wait"];
    let on = |node: &str| ["--constraint".to_owned(), format!("node.hostname=={node}")];
    let run = |name: &str, node: &str, secret: &[&str]| -> Result<()> {
        let on = on(node);
        let on: Vec<&str> = on.iter().map(String::as_str).collect();
        let args = [&create[..], &[name], &on, secret, &acts].concat();
        swarm["m1"].skep(&args)?.ok()?;
        swarm.wait_tasks("m1", name, 1, |at| at == node)?;
        Ok(())
    };
    run("uses", "w1", &["--secret", "key"])?;
    run("does-not", "w2", &[])?;
    let logs = || swarm["m1"].skep(&["service", "logs", "--raw", "uses"])?.ok();
    let read = format!("sum /run/secrets/key: {} ", SECRET.len());
    wait_for("the task to have read it", logs, |logs| logs.contains(&read))?;
    let has = |name: &str| has_in_memory(swarm[name].pid()?, SECRET);
    ensure!(has("m1")?, "what has it is seen to have it");
    wait_for("the node of the task to have it", || has("w1"), |has| *has)?;
    ensure!(!has("w2")?, "a node whose task does not use it was sent it");
    ensure!(!has("w3")?, "a node without a task was sent it");
    swarm["m1"].skep(&["service", "rm", "uses"])?.ok()?;
    wait_for("the end of the task", || swarm.tasks("m1", "uses"), Vec::is_empty)?;
    wait_for("the node of the task to have it no more", || has("w1"), |has| !has)?;
    // Nor does that node get it for tasks created after its own ended.
    run("elsewhere", "w3", &["--secret", "key"])?;
    wait_for("the other node to have it", || has("w3"), |has| *has)?;
    ensure!(!has("w2")?, "a node whose task does not use it was sent it");
    Ok(())
}
