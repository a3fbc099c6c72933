//! Node restarts, including with no manager reachable.

use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Result, ensure};
use skep_tests::leaks::Traces;
use skep_tests::swarm::{CLIENT, Swarm, Task};
use skep_tests::wait_for;

/// How long users wait for the tasks of a node that starts without managers.
const START_MAX: Duration = Duration::from_secs(5);
/// How long a node may use a service's cached secret.
const LENT: Duration = Duration::from_secs(30);
/// Nothing else here looks like it.
const SECRET: &[u8] = b"comb-of-4417-cells-and-a-drone-Hx7pL2";

/// The lines of `skep ps` on a worker.
fn ps(swarm: &Swarm) -> Result<String> {
    swarm["w1"].skep(&["ps"])?.ok()
}

/// Waits until the line of a task on the worker has these words in it.
fn wait_ps(swarm: &Swarm, task: &str, words: &[&str]) -> Result<String> {
    let good = |table: &String| {
        let line = table.lines().find(|line| line.contains(task));
        line.is_some_and(|line| words.iter().all(|word| line.contains(word)))
    };
    wait_for(&format!("{task} to be {words:?}"), || ps(swarm), good)
}

/// Services on the worker: one without a secret, one with, and one with a cached secret.
fn create(swarm: &Swarm) -> Result<Vec<Task>> {
    let manager = &swarm["m1"];
    manager.load("hello-http", "web:1")?;
    manager.load("files", "files:1")?;
    manager.skep_input(&["secret", "create", "key", "-"], SECRET)?.ok()?;
    let create = ["service", "create", "-d", "--stop-grace-period", "100ms"];
    let on = [&create[..], &["--constraint", "node.role==worker", "--name"]].concat();
    let reads = ["--secret", "key", "files:1", "sum", "/run/secrets/key", "wait"];
    let lent = format!("skep.offline_secrets={}s", LENT.as_secs());
    manager.skep(&[&on[..], &["web", "-p", "8080:80", "web:1"]].concat())?.ok()?;
    manager.skep(&[&on[..], &["safe"], &reads].concat())?.ok()?;
    manager.skep(&[&on[..], &["lent", "--label", &lent], &reads].concat())?.ok()?;
    let mut tasks = Vec::new();
    for service in ["web", "safe", "lent"] {
        tasks.extend(swarm.wait_tasks("m1", service, 1, |node| node == "w1")?);
    }
    swarm.wait_http("w1", 8080)?;
    Ok(tasks)
}

#[test]
fn a_worker_that_starts_without_managers_runs_what_it_knew() -> Result<()> {
    let mut swarm = Swarm::form(1, 1)?;
    let before = create(&swarm)?;
    let traces = Traces::of(&[SECRET]);
    wait_ps(&swarm, "lent.1", &["Running"])?;
    let (ran, cache_path) = (SystemTime::now(), swarm["w1"].data().join("worker/kept/assignments"));
    wait_for("it to be kept", || Ok(cache_path.metadata()?.modified()?), |written| *written > ran)?;
    swarm["w1"].kill()?;
    swarm["m1"].kill()?;
    traces.none_in(swarm["w1"].dir(), "on the worker, after a power cut")?;

    swarm["w1"].restart()?;
    let began = Instant::now();
    swarm.wait_http("w1", 8080)?;
    crate::failures::check_time("a start without managers", began.elapsed(), START_MAX)?;
    wait_ps(&swarm, "lent.1", &["Running"])?;
    wait_ps(&swarm, "safe.1", &["Waiting", "its secrets are kept in memory only"])?;
    answers_for_itself(&swarm)?;
    let logs = || swarm["w1"].skep(&["logs", "--raw", "lent"])?.ok();
    let read = format!("sum /run/secrets/key: {} ", SECRET.len());
    wait_for("two runs to have read it", logs, |logs| logs.matches(&read).count() == 2)?;
    wait_ps(&swarm, "lent.1", &["Waiting", "may be used offline only for 30s"])?;
    traces.none_in(swarm["w1"].dir(), "on the worker, without managers")?;
    swarm["w1"].kill()?;
    swarm["w1"].restart()?;
    wait_ps(&swarm, "web.1", &["Running"])?;
    wait_ps(&swarm, "lent.1", &["Waiting"])?;

    // Managers are back: the tasks are the same ones, and have what they need.
    swarm["m1"].restart()?;
    let mut after = Vec::new();
    for service in ["web", "safe", "lent"] {
        after.extend(swarm.wait_tasks("m1", service, 1, |node| node == "w1")?);
    }
    let ids = |tasks: &[Task]| tasks.iter().map(|task| task.id.clone()).collect::<Vec<_>>();
    ensure!(ids(&before) == ids(&after), "{before:?} {after:?}");
    for task in ["web.1", "safe.1", "lent.1"] {
        wait_ps(&swarm, task, &["Running"])?;
    }
    traces.none_in(swarm["w1"].dir(), "on the worker, with managers again")?;

    // Leaving erases the cached assignments.
    swarm["w1"].skep(&["swarm", "leave"])?.ok()?;
    let cache_path = swarm["w1"].data().join("worker/kept");
    ensure!(
        !cache_path.exists() && !swarm["w1"].data().join("seal.key").exists(),
        "it is still there"
    );
    Ok(())
}

/// A partitioned worker serves local requests, and explains why others fail.
fn answers_for_itself(swarm: &Swarm) -> Result<()> {
    let worker = &swarm["w1"];
    for command in [&["image", "ls"][..], &["volume", "ls"], &["info"], &["system", "df"]] {
        worker.skep(command)?.ok()?;
    }
    let used = worker.skep(&["image", "ls", "-q"])?.ok()?;
    for image in used.lines() {
        let refused = worker.skep(&["image", "rm", image])?;
        ensure!(refused.stderr.contains("is used by task"), "{refused:?}");
    }
    for command in [&["ps", "--all"][..], &["service", "ls"]] {
        let refused = worker.skep(command)?;
        let said = refused.stderr.contains("This node is not a swarm manager. Worker nodes");
        ensure!(refused.code == 1 && said, "{refused:?}");
    }
    let warns = |text: &String| text.contains("no manager is reachable");
    wait_for("a warning about the managers", || Ok(worker.skep(&["info"])?.stderr), warns)?;
    Ok(())
}

#[test]
fn a_node_that_is_restarted_keeps_its_tasks() -> Result<()> {
    let swarm = Swarm::form(1, 1)?;
    swarm["m1"].load("echo", "echo:1")?;
    swarm["m1"]
        .skep(&["service", "create", "-d", "--name", "s", "--mode", "global", "echo:1"])?
        .ok()?;
    let before = swarm.wait_tasks("m1", "s", 2, |_| true)?;
    for name in ["w1", "m1"] {
        let pid = swarm[name].pid()?;
        let output = swarm[name].skep(&["daemon", "restart"])?.ok()?;
        ensure!(output.contains(&format!("{name} restarted")), "{output}");
        ensure!(
            swarm[name].pid()? == pid && swarm[name].log().contains("stopping for a restart"),
            "{name}"
        );
        swarm.wait_settled("m1")?;
        let after = swarm.wait_tasks("m1", "s", 2, |_| true)?;
        ensure!(before == after, "the tasks are the same ones: {before:?} {after:?}");
        wait_for(
            "the task to run again",
            || swarm[name].skep(&["ps"])?.ok(),
            |table| table.contains("Running"),
        )?;
    }
    let all = swarm["m1"].skep(&["ps", "--all"])?.ok()?;
    ensure!(["w1", "m1"].iter().all(|name| all.contains(name)), "{all}");
    for name in ["w1", "m1"] {
        swarm[name].skep(&["volume", "create", &format!("of-{name}")])?.ok()?;
    }
    let all = swarm["m1"].skep(&["volume", "ls", "--all", "--format", "{{.Node}}/{{.Name}}"])?;
    ensure!(all.ok()? == "m1/of-m1\nw1/of-w1\n", "volumes of both");
    Ok(())
}

/// Requests a route from the worker over HTTPS, and trusts any certificate.
pub(crate) fn https(swarm: &Swarm, host: &str) -> Result<String> {
    let launcher = swarm.network().launcher(CLIENT);
    let mut curl = Command::new(&launcher[0]);
    curl.args(&launcher[1..]).args(["curl", "-fsSk", "-m", "20", "--noproxy", "*", "--resolve"]);
    curl.arg(format!("{host}:443:{}", swarm["w1"].address())).arg(format!("https://{host}/"));
    swarm["w1"].run(&mut curl)?.ok()
}

#[test]
fn a_worker_alone_wakes_a_service_and_serves_it_over_https_after_a_power_cut() -> Result<()> {
    let mut swarm = Swarm::form(1, 1)?;
    swarm["m1"].load("hello-http", "web:1")?;
    let stack = "services:
  web:
    image: web:1
    ports: ['8080:80']
    deploy: {placement: {constraints: [node.role==worker]}, update_config: {monitor: 1ms}}
    x-skep:
      routes: [shop.test]
      scale_to_zero: {idle: 1s}
      offline_secrets: {max_age: 1h}
      wait_for_task: 1m
";
    swarm["m1"].skep_input(&["stack", "deploy", "-c", "-", "t"], stack.as_bytes())?.ok()?;
    wait_for("a certificate", || https(&swarm, "shop.test"), |_| true)?;
    let cache_path = swarm["w1"].data().join("worker/kept/assignments");
    wait_for("the service to sleep", || ps(&swarm), |table| !table.contains("t_web"))?;
    let slept = SystemTime::now() - Duration::from_millis(100);
    wait_for("that to be cached", || Ok(cache_path.metadata()?.modified()?), |at| *at > slept)?;
    swarm["m1"].kill()?;
    swarm["w1"].kill()?;
    Traces::of(&[b"PRIVATE KEY"]).none_in(&swarm["w1"].data().join("worker"), "in the cache")?;

    swarm["w1"].restart()?;
    wait_for("the worker to wake it", || https(&swarm, "shop.test"), |_| true)?;
    wait_ps(&swarm, "t_web.1", &["Running"])?;

    // The managers' own task takes over, and no request fails meanwhile.
    swarm["m1"].restart()?;
    let running = || {
        let status = swarm.get("w1", 8080, "/").map(|response| response.status);
        let tasks = swarm.tasks("m1", "t_web").unwrap_or_default();
        Ok((status.ok(), tasks.iter().filter(|task| task.runs()).count()))
    };
    let seen =
        wait_for("a new task", running, |(status, tasks)| *status != Some(200) || *tasks > 0)?;
    ensure!(seen == (Some(200), 1), "{seen:?}");
    let is_alone =
        |table: &String| table.lines().filter(|line| line.contains("t_web")).count() == 1;
    wait_for("the standby task to be removed", || ps(&swarm), is_alone).map(drop)
}
