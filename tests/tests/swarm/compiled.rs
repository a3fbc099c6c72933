//! Nodes without a compiler, or without the memory for it.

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

/// A node whose compiler has too little memory for the sample `todo-web`.
fn small() -> Setup {
    Setup { args: ["--compile-memory", "14m"].map(str::to_owned).into(), ..Setup::default() }
}

#[test]
fn small_nodes_get_their_code_from_a_manager_with_enough_memory() -> Result<()> {
    let mut swarm = Swarm::form_with(1, 1, &small(), &[])?;
    let token = swarm["m1"].skep(&["tenant", "create", "-q", "ann"])?.ok()?;
    let skep = |swarm: &Swarm, token: Option<&str>, line: &str| {
        let mut client = swarm["m1"].client();
        client.envs(token.map(|token| ("SKEP_TOKEN", token.trim())));
        swarm["m1"].run(client.args(line.split(' ')))?.ok()
    };
    swarm["m1"].load("todo-web", "web:1")?;
    skep(&swarm, None, "service create -d --name early --constraint node.role==worker web:1")?;
    let why = "needs more than 14 MiB of memory on this node, and no manager supplied the code: \
               compilation needs more than 14 MiB of memory on a manager";
    let table = || skep(&swarm, None, "service ps --no-trunc early");
    let table = wait_for("both causes", table, |table| table.contains(why))?;
    ensure!(table.contains("--compile-memory"), "{table}");
    skep(&swarm, None, "service rm early")?;

    swarm.add("m2")?;
    swarm.join("m2", "manager", "m1")?.ok()?;
    swarm.wait_settled("m1")?;
    // Each node gets the code for one owner, so that neither finds it in the cache.
    let wasm = skep_tests::guest("todo-web")?;
    skep(&swarm, Some(&token), &format!("image load {} -t ann/web:1", wasm.display()))?;
    let create = "service create -d --constraint node.hostname==";
    skep(&swarm, Some(&token), &format!("{create}m1 --name ann_web ann/web:1"))?;
    skep(&swarm, None, &format!("{create}w1 --name web -p 8080:80 web:1"))?;
    swarm.wait_tasks("m1", "ann_web", 1, |node| node == "m1")?;
    swarm.wait_tasks("m1", "web", 1, |node| node == "w1")?;

    // The worker keeps the code, and its proof needs no manager.
    swarm["w1"].stop()?;
    swarm.network().part(&["w1"], &["m1", "m2"])?;
    swarm["w1"].restart()?;
    let served = || Ok(swarm.get("w1", 8080, "/").map(|response| response.status).ok());
    wait_for("the app", served, |status| status.is_some_and(|it| it != 503)).map(drop)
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
