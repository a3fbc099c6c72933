//! Workers without a compiler.

use std::path::PathBuf;
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use skep_tests::swarm::{Swarm, Task};
use skep_tests::{Setup, binary, wait_for};

/// `skep` as `--no-default-features --features worker` builds it.
pub(crate) fn without_compiler() -> Result<PathBuf> {
    let built = binary()?.with_file_name("skep-worker");
    let how = "`skep-worker` is not built: run `cargo xtask soak worker`";
    built.is_file().then_some(built).context(how)
}

#[test]
#[ignore = "needs a worker without a compiler: cargo xtask soak worker"]
fn managers_compile_for_a_worker_that_can_not() -> Result<()> {
    let mut swarm = Swarm::form(2, 0)?;
    let setup = Setup { binary: Some(without_compiler()?), ..Setup::default() };
    swarm.add_with("w1", setup)?;
    swarm.join("w1", "worker", "m2")?.ok()?;
    swarm.wait_settled("m1")?;
    swarm["m1"].load("hello-http", "web:1")?;
    let create = ["service", "create", "-d", "--name", "web", "-p", "8080:80"];
    let place = ["--constraint", "node.role==worker", "web:1"];
    swarm["m1"].skep(&[&create[..], &place].concat())?.ok()?;
    swarm.wait_tasks("m1", "web", 1, |node| node == "w1")?;
    swarm.wait_http("w1", 8080)?;

    // It caches the code, so it can restart with no manager reachable.
    let (ran, kept) = (SystemTime::now(), swarm["w1"].data().join("worker/kept/assignments"));
    // The cache may be up to date already, so a change makes the worker write it again.
    swarm["m1"].skep(&["service", "scale", "-d", "web=2"])?.ok()?;
    wait_for("it to be kept", || Ok(kept.metadata()?.modified()?), |written| *written > ran)?;
    swarm.network().part(&["w1"], &["m1", "m2"])?;
    swarm["w1"].kill()?;
    swarm["w1"].restart()?;
    swarm.wait_http("w1", 8080)?;
    swarm.network().heal()?;

    // Managers without a compiler say so.
    let alone = Setup { binary: Some(without_compiler()?), ..Setup::default() };
    swarm.add_with("m9", alone)?;
    let address = swarm["m9"].address().to_string();
    swarm["m9"].skep(&["swarm", "init", "--advertise-addr", &address])?.ok()?;
    let info = swarm["m9"].skep(&["info"])?;
    ensure!(info.stderr.contains("this manager has no compiler"), "{info:?}");
    swarm["m9"].load("hello-http", "web:1")?;
    swarm["m9"].skep(&["service", "create", "-d", "--name", "web", "web:1"])?.ok()?;
    let says_why = |tasks: &Vec<Task>| {
        tasks.iter().any(|task| task.message.contains("no manager compiles for 1 node"))
    };
    let tasks = wait_for("a task that says why it waits", || swarm.tasks("m9", "web"), says_why)?;
    ensure!(tasks.iter().all(|task| !task.runs()), "nothing runs: {tasks:?}");
    Ok(())
}
