//! Long-term operation: backups, clocks, and managers that are up but cannot serve.

use std::fs;

use anyhow::{Result, ensure};
use skep_tests::swarm::{Seen, Swarm, Task};
use skep_tests::wait_for;

/// A service of that many tasks on workers alone.
fn serve(swarm: &Swarm, replicas: &str) -> Result<()> {
    swarm.load("echo", "echo:1")?;
    let create = ["service", "create", "-d", "--name", "s", "--replicas", replicas];
    let place = ["--constraint", "node.role==worker", "echo:1"];
    swarm["m1"].skep(&[&create[..], &place].concat())?.ok()?;
    Ok(())
}

fn ids(tasks: &[Task]) -> Vec<&str> {
    tasks.iter().map(|task| task.id.as_str()).collect()
}

/// Runs `swarm init --restore` with a key as standard input, and approves the workers.
fn restore(swarm: &Swarm, node: &str, file: &str, key: &str) -> Result<skep_tests::Finished> {
    let address = swarm[node].address().to_string();
    let args = ["swarm", "init", "--restore", file, "--advertise-addr", &address];
    let restored = swarm[node].skep_input(&args, key.as_bytes())?;
    if restored.code == 0 {
        let waiting = swarm[node].skep(&["node", "pending", "--format={{.Hostname}}"])?.ok()?;
        // The lost managers are workers now, and wait too.
        let waits = |name: &str| waiting.lines().any(|it| it == name);
        ensure!(waits("w1") && waits("w2") && !waits(node), "{waiting}");
        swarm[node].skep(&["node", "approve", "w1", "w2"])?.ok()?;
    }
    Ok(restored)
}

#[test]
fn a_backup_makes_the_swarm_again_and_its_workers_find_it() -> Result<()> {
    let mut swarm = Swarm::form(3, 2)?;
    serve(&swarm, "2")?;
    swarm["m2"].skep_input(&["secret", "create", "hush", "-"], b"hunter2hunter2")?.ok()?;
    let before = swarm.wait_tasks("m1", "s", 2, |node| node.starts_with('w'))?;
    // From any manager, into an encrypted file.
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("swarm.backup");
    let file = path.to_string_lossy().into_owned();
    let follower = swarm.managers_but(&[&swarm.wait_leader(&["m1", "m2", "m3"])?]).remove(0);
    let key = swarm[&follower].skep(&["swarm", "backup", "-q", &file])?.ok()?;
    ensure!(!fs::read(&path)?.windows(7).any(|window| window == b"hunter2"), "it is sealed");
    let again = swarm["m1"].skep(&["swarm", "backup", &file])?.refused()?;
    ensure!(again.contains("already exists"), "{again}");
    swarm["m1"].skep_input(&["config", "create", "late", "-"], b"x")?.ok()?;

    // A live swarm cannot be restored a second time.
    swarm.add("new")?;
    let refused = restore(&swarm, "new", &file, &key)?.refused()?;
    ensure!(refused.contains("the swarm of this backup is still running"), "{refused}");
    let refused = restore(&swarm, "m1", &file, &key)?.refused()?;
    ensure!(refused.contains("This node is already part of a swarm."), "{refused}");

    // All managers are lost. Another machine replaces them, at an address that no node knows.
    for name in ["m1", "m2", "m3"] {
        swarm[name].kill()?;
        swarm[name].lose_data()?;
    }
    let wrong = format!("SKEPBACKUP-1-{}", "A".repeat(43));
    let refused = restore(&swarm, "new", &file, &wrong)?.refused()?;
    ensure!(refused.contains("the key cannot decrypt this backup"), "{refused}");
    let (whole, cut) = (fs::read(&path)?, dir.path().join("cut"));
    // In the state, and in an image.
    for length in [500, whole.len() - 1] {
        fs::write(&cut, &whole[..length])?;
        let refused = restore(&swarm, "new", &cut.to_string_lossy(), &key)?.refused()?;
        ensure!(refused.contains("the backup is damaged or truncated"), "{refused}");
    }
    restore(&swarm, "new", &file, &key)?.ok()?;
    is_the_swarm_of_before(&swarm, "new", &before)?;
    // Loaded images are restored, and run on a new node.
    let place = ["--constraint", "node.hostname==new", "echo:1"];
    swarm["new"].skep(&[&["service", "create", "-d", "--name", "t"][..], &place].concat())?.ok()?;
    swarm.wait_tasks("new", "t", 1, |node| node == "new")?;

    // That one is lost too. A node at a former manager's address takes over, with its tasks.
    swarm["new"].kill()?;
    swarm["new"].lose_data()?;
    swarm["m1"].restart()?;
    restore(&swarm, "m1", &file, &key)?.ok()?;
    is_the_swarm_of_before(&swarm, "m1", &before)?;
    ensure!(swarm["m1"].nodes()?.iter().all(|node| node.name != "new"), "m1 is who it was");
    swarm["m1"].skep_input(&["config", "create", "late", "-"], b"x")?.ok()?;
    // Remove the lost nodes, then grow and restart the swarm.
    swarm["m1"].skep(&["node", "rm", "--force", "m2", "m3"])?.ok()?;
    swarm["new"].restart()?;
    swarm.join("new", "manager", "m1")?.ok()?;
    swarm.wait_seen("m1", "new", "a manager", Seen::is_manager)?;
    swarm["m1"].kill()?;
    swarm["m1"].restart()?;
    swarm.wait_seen("new", "m1", "a manager", Seen::is_manager)?;
    let secrets = swarm["new"].skep(&["secret", "ls", "--format", "{{.Name}}"])?.ok()?;
    ensure!(secrets == "hush\n", "{secrets}");
    Ok(())
}

/// A restored manager has both workers, with the tasks that they had, and nothing that came later.
fn is_the_swarm_of_before(swarm: &Swarm, manager: &str, before: &[Task]) -> Result<()> {
    for worker in ["w1", "w2"] {
        swarm.wait_seen(manager, worker, "a worker", Seen::is_worker)?;
    }
    let after = swarm.wait_tasks(manager, "s", 2, |node| node.starts_with('w'))?;
    ensure!(ids(before) == ids(&after), "the tasks stay: {before:?} {after:?}");
    let listed = swarm[manager].skep(&["config", "ls", "-q"])?.ok()?;
    ensure!(listed.is_empty(), "what came after the backup is gone: {listed}");
    Ok(())
}

#[test]
fn a_worker_leaves_a_manager_that_is_partitioned_from_the_others() -> Result<()> {
    let swarm = Swarm::form(3, 1)?;
    serve(&swarm, "1")?;
    swarm.wait_tasks("m1", "s", 1, |node| node == "w1")?;
    // It joined through m1 and is connected only to it; without a majority, m1 cannot serve.
    swarm.network().part(&["m1"], &["m2", "m3"])?;
    swarm.wait_leader(&["m2", "m3"])?;
    swarm.wait_seen("m2", "w1", "ready", |seen| seen.state == "ready")?;
    swarm["m2"].skep(&["service", "scale", "-d", "s=2"])?.ok()?;
    swarm.wait_tasks("m2", "s", 2, |node| node == "w1")?;
    swarm.network().heal()?;
    swarm.wait_settled("m1")?;
    let tasks = || swarm.tasks("m1", "s");
    let two = |tasks: &Vec<Task>| tasks.iter().filter(|task| task.runs()).count() == 2;
    wait_for("both tasks to run on", tasks, two)?;
    Ok(())
}
