//! The samples, as their READMEs have them deployed. The to-do list has tests of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use skep_tests::{Daemon, Sample, free_port, http, wait_for};

/// Sends a line to a line-based server and returns the first response line.
fn say(port: u16, line: &str) -> Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(skep_tests::LIMIT))?;
    stream.write_all(format!("{line}\n").as_bytes())?;
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer)?;
    ensure!(answer.ends_with('\n'), "the answer broke off: {answer:?}");
    Ok(answer.trim_end().to_owned())
}

/// A part of what `service inspect` shows.
fn shown(daemon: &Daemon, service: &str, format: &str) -> Result<String> {
    Ok(daemon.skep(&["service", "inspect", "--format", format, service])?.ok()?.trim().to_owned())
}

/// The page with random numbers, and the tasks behind it.
struct Numbers<'a> {
    daemon: &'a Daemon,
    sample: Sample<'a>,
    port: u16,
}

/// A number, and the task that drew it.
type Drawn = (String, u64);

impl Numbers<'_> {
    /// A number; none if the task that was asked has none, or there is no task.
    fn draw(&self) -> Result<Option<Drawn>> {
        let answer = http::get(self.port, "/number")?;
        if answer.status != 200 {
            ensure!(answer.status == 502, "{answer:?}");
            return Ok(None);
        }
        let value = answer.json()?;
        let task = value["task"].as_str().context("no task")?.to_owned();
        Ok(Some((task, value["number"].as_u64().context("no number")?)))
    }

    /// The ids of the tasks that are meant to run.
    fn tasks(&self) -> Result<BTreeSet<String>> {
        let tasks = self.daemon.wait_running("numbers_numbers-api", 6)?;
        let wanted = tasks.iter().filter(|task| task["DesiredState"] == "running");
        Ok(wanted.filter_map(|task| task["ID"].as_str()).map(str::to_owned).collect())
    }

    /// Runs `act` while a client keeps requesting numbers, which must always succeed.
    fn while_asked<T>(&self, act: impl FnOnce() -> Result<T>) -> Result<T> {
        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let asking = scope.spawn(|| {
                let mut count = 0;
                while !is_done.load(Ordering::Relaxed) {
                    let drawn = self.draw().with_context(|| format!("after {count} numbers"))?;
                    ensure!(drawn.is_some(), "no number after {count} others");
                    count += 1;
                }
                Ok(count)
            });
            let done = act();
            is_done.store(true, Ordering::Relaxed);
            let count = asking.join().expect("the asking thread does not panic")?;
            ensure!(count > 0, "nobody asked");
            done
        })
    }
}

#[test]
fn numbers_get_stuck_heal_are_replaced_and_go_back() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    for (guest, tag) in [
        ("numbers-web", "numbers-web:1.0"),
        ("numbers-api", "numbers-api:1.0"),
        ("numbers-api-2", "numbers-api:2.0"),
    ] {
        daemon.load(guest, tag)?;
    }
    let (port, mut sample) = (free_port()?, Sample::new(&daemon, "numbers"));
    sample.set("NUMBERS_PORT", port);
    let numbers = Numbers { daemon: &daemon, sample, port };

    numbers.sample.deploy_detached(&["core.yml", "v1.yml"])?.ok()?;
    let stuck = numbers.tasks()?;
    all_get_stuck(&numbers)?;
    numbers.sample.deploy_detached(&["core.yml", "v2.yml"])?.ok()?;
    let renewed = |tasks: &BTreeSet<String>| tasks.is_disjoint(&stuck);
    let watched = wait_for("six tasks that are looked after", || numbers.tasks(), renewed)?;
    stuck_ones_are_replaced(&numbers, &watched)?;

    numbers.sample.deploy(&["core.yml", "v3.yml"])?.ok()?;
    let update = "{{.UpdateStatus.State}} {{.Spec.UpdateConfig.Parallelism}}";
    assert_eq!(shown(&daemon, "numbers_numbers-api", update)?, "completed 3");
    for at in 0..50 {
        ensure!(numbers.draw()?.is_some(), "stuck after {at} numbers");
    }

    // A new update config replaces no task, and a bad update replaces at most three.
    let before = numbers.tasks()?;
    numbers.sample.deploy_detached(&["core.yml", "v4.yml"])?.ok()?;
    let bad = || numbers.sample.deploy(&["core.yml", "v5-bad.yml"]);
    let bad = numbers.while_asked(bad)?;
    let slip = "NUMBERS_MAX must be a positive integer, got `1O0`";
    ensure!(bad.code == 2 && bad.stderr.contains("service rolled back: "), "{bad:?}");
    ensure!(bad.stderr.contains(slip), "it says what was wrong: {bad:?}");
    wait_for(
        "the end of the rollback",
        || shown(&daemon, "numbers_numbers-api", "{{.UpdateStatus.State}}"),
        |state| state == "rollback_completed",
    )?;
    let env = shown(&daemon, "numbers_numbers-api", "{{.Spec.TaskTemplate.ContainerSpec.Env}}")?;
    ensure!(!env.contains("NUMBERS_MAX"), "{env}");
    let after = numbers.tasks()?;
    ensure!(after.intersection(&before).count() >= 3, "{before:?} became {after:?}");
    Ok(())
}

/// Each of six tasks gives each number of a die once, and then none, although it runs.
fn all_get_stuck(numbers: &Numbers<'_>) -> Result<()> {
    let mut drawn = Vec::new();
    let draw = || {
        drawn.extend(numbers.draw()?);
        Ok(drawn.len())
    };
    wait_for("all numbers of all tasks", draw, |count| *count == 36)?;
    let mut of_task: BTreeMap<String, BTreeSet<u64>> = BTreeMap::new();
    for (task, number) in drawn {
        of_task.entry(task).or_default().insert(number);
    }
    let die = BTreeSet::from([1, 2, 3, 4, 5, 6]);
    ensure!(of_task.len() == 6 && of_task.values().all(|all| *all == die), "{of_task:?}");
    for _ in 0..6 {
        ensure!(numbers.draw()?.is_none(), "they are stuck");
    }
    let page = http::get(numbers.port, "/")?;
    ensure!(page.status == 502 && page.body.contains("has no number left"), "{page:?}");
    Ok(())
}

fn stuck_ones_are_replaced(numbers: &Numbers<'_>, before: &BTreeSet<String>) -> Result<()> {
    // A task's name ends with its id.
    let is_new = |drawn: &Option<Drawn>| {
        drawn.as_ref().is_some_and(|(task, _)| !before.iter().any(|id| task.ends_with(id)))
    };
    wait_for("a number of a new task", || numbers.draw(), is_new)?;
    let tasks = numbers.daemon.tasks("numbers_numbers-api")?;
    let unhealthy = |task: &Value| {
        let why = task["Status"]["Err"].as_str().unwrap_or_default();
        before.contains(task["ID"].as_str().unwrap_or_default())
            && why.contains("has no number left")
    };
    ensure!(tasks.iter().any(unhealthy), "no task says why it was ended: {tasks:#?}");
    Ok(())
}

#[test]
fn the_daily_logs_networks_limit_reachability_and_restarts_heal_it() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    for (guest, tag) in [
        ("dailylog-web", "dailylog-web:1.0"),
        ("dailylog-api", "dailylog-api:1.0"),
        ("todo-db-2", "todo-db:2.0"),
    ] {
        daemon.load(guest, tag)?;
    }
    let (port, mut sample) = (free_port()?, Sample::new(&daemon, "dailylog"));
    sample.set("DAILYLOG_PORT", port);
    let one = ["core.yml", "one-network.yml"];
    let missing = sample.deploy_detached(&one)?.refused()?;
    ensure!(missing.contains("dailylog"), "the network is to be made beforehand: {missing}");
    let network = serde_json::json!({ "Name": "dailylog", "Driver": "overlay" });
    let made = http::post_unix(&daemon.socket(), "/networks/create", &network)?;
    ensure!(made.status == 201, "{made:?}");

    let get = |path: &str| {
        let answer = http::get(port, path)?;
        ensure!(answer.status == 200, "{answer:?}");
        answer.json()
    };
    let reaches = |expected: Value| {
        wait_for("who is reached", || get("/reach"), |seen| *seen == expected).map(drop)
    };
    sample.deploy_detached(&one)?.ok()?;
    reaches(serde_json::json!({ "api:5000": true, "db:4040": true }))?;
    let written = http::send(port, "POST", "/", &[], b"text=The+linden+%26+the+clover+bloom")?;
    assert_eq!(written.status, 303, "{written:?}");
    sample.deploy_detached(&["core.yml", "two-networks.yml"])?.ok()?;
    reaches(serde_json::json!({ "api:5000": true, "db:4040": false }))?;
    let entries = serde_json::json!(["The linden & the clover bloom"]);
    wait_for("the entries", || get("/entries"), |seen| *seen == entries)?;

    // As Docker Swarm starts it: all at once, ignoring dependencies.
    daemon.skep(&["stack", "rm", "dailylog"])?.ok()?;
    daemon.skep(&["swarm", "update", "--compat", "swarm"])?.ok()?;
    let later = daemon.dir().join("later.yml");
    fs::write(&later, "services: {db: {deploy: {replicas: 0}}}")?;
    let later = later.to_string_lossy();
    sample.deploy_detached(&["core.yml", "two-networks.yml", &later])?.ok()?;
    let failed = |tasks: &Vec<Value>| {
        let exited = |task: &&Value| task["Status"]["ContainerStatus"]["ExitCode"] == 1;
        tasks.iter().filter(exited).count() >= 2
    };
    wait_for("a back end that ends again", || daemon.tasks("dailylog_api"), failed)?;
    daemon.skep(&["service", "scale", "--detach", "dailylog_db=1"])?.ok()?;
    wait_for("the entries after the restarts", || get("/entries"), |seen| *seen == entries)?;
    Ok(())
}

#[test]
fn every_task_behind_a_port_names_itself() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("web-alb", "web-alb:1.0")?;
    let (port, mut sample) = (free_port()?, Sample::new(&daemon, "web-alb"));
    sample.set("WEB_PORT", port);
    sample.deploy_detached(&["compose.yml"])?.ok()?;
    daemon.wait_running("web-alb_web", 3)?;
    let mut names = BTreeSet::new();
    let ask = || {
        let answer = http::get(port, "/task")?;
        ensure!(answer.status == 200, "{answer:?}");
        names.insert(answer.body.trim().to_owned());
        Ok(names.clone())
    };
    let names = wait_for("answers of three tasks", ask, |names| names.len() == 3)?;
    let slots = names.iter().filter_map(|name| name.rsplit_once('.')).map(|(slot, _)| slot);
    assert_eq!(slots.collect::<Vec<_>>(), ["web-alb_web.1", "web-alb_web.2", "web-alb_web.3"]);
    let page = http::get(port, "/")?.body;
    ensure!(names.iter().any(|name| page.contains(name)), "{page}");
    Ok(())
}

#[test]
fn a_cache_is_there_while_its_release_changes() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("cache", "cache:1.0")?;
    daemon.load("cache-2", "cache:2.0")?;
    let (port, mut sample) = (free_port()?, Sample::new(&daemon, "cache"));
    sample.set("CACHE_PORT", port);
    sample.deploy(&["compose.yml"])?.ok()?;
    // Each task has entries of its own: one connection stays with one of them.
    let reply_to = |line: &str| wait_for(line, || say(port, line), |_| true);
    assert_eq!(reply_to("set bee Apis mellifera")?, "ok");
    assert_eq!(
        reply_to("expire bee 1")?,
        "error bad the commands are set, get, version and (since 2.0) expire"
    );
    ensure!(
        reply_to("version")?.starts_with("ok cache 1.0 cache_cache."),
        "it says which task it is"
    );

    sample.set("CACHE_RELEASE", "2.0");
    sample.deploy_detached(&["compose.yml"])?.ok()?;
    let mut tasks = BTreeSet::new();
    let ask = || {
        // A task that ends just then resets the connection; the next one is answered by another.
        let answer = say(port, "version").or_else(|_| say(port, "version"))?;
        if answer.starts_with("ok cache 2.0") {
            tasks.insert(answer);
        }
        Ok(tasks.len())
    };
    wait_for("three tasks of the new release", ask, |count| *count == 3)?;
    assert_eq!(reply_to("expire bee 1")?, "error missing");
    Ok(())
}

#[test]
fn one_secret_is_the_password_of_two_logins() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("password-file", "password-file:1.0")?;
    daemon.skep_input(&["secret", "create", "password", "-"], b"honey\n")?.ok()?;
    let (port, mut sample) = (free_port()?, Sample::new(&daemon, "password-file"));
    sample.set("LOGIN_PORT", port);
    sample.deploy_detached(&["compose.yml"])?.ok()?;
    wait_for("a login", || say(port, "login root honey"), |answer| answer == "ok root")?;
    assert_eq!(say(port, "login user honey")?, "ok user");
    assert_eq!(say(port, "login user milk")?, "error auth wrong password");
    Ok(())
}

#[test]
fn a_registry_made_of_configs_is_pulled_from() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("registry", "registry:1.0")?;
    daemon.skep(&["image", "save", "-o", "images.tar", "registry:1.0"])?.ok()?;
    daemon.skep(&["config", "create", "images", "images.tar"])?.ok()?;
    let (port, mut sample) = (free_port()?, Sample::new(&daemon, "registry"));
    sample.set("REGISTRY_PORT", port);
    sample.deploy_detached(&["compose.yml"])?.ok()?;
    wait_for("the registry", || http::get(port, "/v2/"), |answer| answer.status == 200)?;

    // Another swarm, which has nothing yet.
    let other = Daemon::start_swarm()?;
    let image = format!("localhost:{port}/registry:1.0");
    other.skep(&["image", "pull", &image])?.ok()?;
    let digest = |daemon: &Daemon, image: &str| {
        daemon
            .skep(&[
                "image",
                "ls",
                "--format",
                "{{.Digest}}",
                "--filter",
                &format!("reference={image}"),
            ])?
            .ok()
    };
    assert_eq!(digest(&other, &image)?, digest(&daemon, "registry:1.0")?);
    let unknown = other.skep(&["image", "pull", &format!("localhost:{port}/other:1.0")])?;
    ensure!(unknown.refused()?.contains("other"), "it has one image");
    let push = other.skep(&["image", "push", &image])?.refused()?;
    ensure!(push.contains("for pulling only"), "{push}");
    Ok(())
}

#[test]
fn an_agent_reports_what_its_node_is_until_it_is_told_to_stop() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("agent", "agent:1.0")?;
    let mut sample = Sample::new(&daemon, "agent");
    sample.set("AGENT_EVERY_SECS", 1);
    sample.deploy_detached(&["compose.yml"])?.ok()?;
    let node = daemon.skep(&["node", "ls", "--format", "{{.Hostname}}"])?.ok()?;
    let report = format!("node={} platform=linux/", node.trim());
    let logs = || daemon.skep(&["service", "logs", "--raw", "agent_agent"])?.ok();
    let reports = |logs: &String| logs.lines().filter(|line| line.starts_with(&report)).count();
    wait_for("two reports", logs, |logs| reports(logs) >= 2)?;
    daemon.skep(&["service", "update", "--detach", "--force", "agent_agent"])?.ok()?;
    wait_for("the old task's end", logs, |logs| logs.contains("was told to stop"))?;
    Ok(())
}

/// The files of each sample that make a stack together.
const STACKS: [(&str, &[&str]); 12] = [
    ("numbers", &["core.yml", "v1.yml"]),
    ("numbers", &["core.yml", "v2.yml"]),
    ("numbers", &["core.yml", "v3.yml"]),
    ("numbers", &["core.yml", "v4.yml"]),
    ("numbers", &["core.yml", "v5-bad.yml"]),
    ("numbers", &["devices.yml"]),
    ("dailylog", &["core.yml", "one-network.yml"]),
    ("dailylog", &["core.yml", "two-networks.yml"]),
    ("cache", &["compose.yml"]),
    ("password-file", &["compose.yml"]),
    ("registry", &["compose.yml"]),
    ("agent", &["compose.yml"]),
];

#[test]
fn dockers_own_client_takes_the_samples() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("web-alb", "web-alb:1.0")?;
    let docker = || {
        let mut docker = Command::new("docker");
        docker.args(["-H", &daemon.host()]).env_remove("DOCKER_HOST");
        docker.env("HOME", daemon.dir().join("home"));
        docker
    };
    for (dir, files) in STACKS {
        let sample = Sample::new(&daemon, dir);
        let mut client = docker();
        client.args(["stack", "config"]);
        for file in files {
            client.arg("-c").arg(sample.file(file));
        }
        daemon.run(&mut client)?.ok()?;
    }
    let (port, mut sample) = (free_port()?, Sample::new(&daemon, "web-alb"));
    sample.set("WEB_PORT", port);
    sample.deploy_with(docker(), &["compose.yml"])?.ok()?;
    wait_for("the page", || http::get(port, "/"), |answer| answer.status == 200)?;
    Ok(())
}
