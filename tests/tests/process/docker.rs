//! Docker's own client on the node's socket. All names begin with `dockers_own_client`: where there
//! is no `docker`, `cargo xtask test` leaves them out, says so, and counts them as skipped.

use std::process::Command;
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use skep_tests::{Access, Daemon, Finished, PASSWORD, Registry, USER, repository, wait_for};

/// What Docker's client prints.
fn docker(daemon: &Daemon, args: &[&str]) -> Result<String> {
    run(daemon, args)?.ok()
}

pub(crate) fn run(daemon: &Daemon, args: &[&str]) -> Result<Finished> {
    let mut docker = Command::new("docker");
    docker.args(["-H", &daemon.host()]).args(args).env_remove("DOCKER_HOST");
    docker.env("HOME", daemon.dir().join("home")).current_dir(daemon.dir());
    daemon.run(&mut docker)
}

fn with_objects() -> Result<Daemon> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("echo", "echo:1")?;
    daemon.skep_input(&["config", "create", "-l", "a=b", "greeting", "-"], b"hello\n")?.ok()?;
    daemon.skep_input(&["secret", "create", "password", "-"], b"hunter2")?.ok()?;
    daemon.skep(&["node", "update", "--label-add", "zone=a", "self"])?.ok()?;
    let net = ["--subnet", "10.77.0.0/16", "--ip-range", "10.77.5.0/24", "--gateway", "10.77.5.9"];
    daemon.skep(&[&["network", "create", "--internal"][..], &net, &["net"]].concat())?.ok()?;
    let create = ["service", "create", "-d", "--name", "front", "--replicas", "2"];
    let sees = ["--config", "greeting", "--secret", "password", "--label", "tier=web"];
    let dir = ["--mount", "type=volume,src=files,dst=/files"];
    let all = [&create[..], &sees, &dir, &["-p", "7777", "echo:1", "7777"]].concat();
    daemon.skep(&all)?.ok()?;
    daemon.wait_running("front", 2)?;
    Ok(daemon)
}

#[test]
fn dockers_own_client_stops_and_starts_a_detached_container_under_one_id() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    let client = |line: &str| docker(&daemon, &Vec::from_iter(line.split(' ')));
    let id = client("run -d --name front --restart always files:1 wait")?;
    for (command, state) in [("stop -t 0 front", "exited"), ("start front", "running")] {
        client(command)?;
        let listed = client("ps -a --no-trunc --format {{.Names}},{{.State}},{{.ID}}")?;
        assert_eq!(listed, format!("front,{state},{id}"));
    }
    client("rm -f front")?;
    assert_eq!(client("ps -aq")?, "");
    for (name, flags) in [("kept", "-f"), ("gone", "-f -v")] {
        client(&format!("run -d --name {name} -v /own files:1 wait"))?;
        client(&format!("rm {flags} {name}"))?;
        assert_eq!(client("volume ls -q")?.lines().count(), 1, "{name}");
    }
    Ok(())
}

#[test]
fn dockers_own_client_prints_the_same_tables() -> Result<()> {
    let daemon = with_objects()?;
    let task = "{{.ID}} {{.Name}} {{.Image}} {{.Node}} {{.DesiredState}} {{.Error}} {{.Ports}}";
    let object = "{{.ID}} {{.Name}} {{.Labels}}";
    for args in [
        &["node", "ls"][..],
        &["node", "ls", "--filter", "node.label=zone=a", "--format", "json"],
        &["service", "ls"],
        &["service", "ls", "--format", "json"],
        &["service", "ls", "-q", "--filter", "name=fr"],
        &["service", "ps", "front", "--format", task],
        &["service", "ps", "front", "-q"],
        &["config", "ls", "--format", object],
        &["secret", "ls", "--format", object],
        &["secret", "ls", "-q"],
        &["volume", "ls"],
        &["network", "ls"],
        &["network", "ls", "--no-trunc", "--format", "json"],
        &["network", "ls", "-q", "--filter", "name=net"],
        &["network", "inspect", "net"],
    ] {
        assert_eq!(docker(&daemon, args)?, daemon.skep(args)?.ok()?, "{args:?}");
    }
    Ok(())
}

#[test]
fn dockers_own_client_inspects_what_there_is_and_sees_no_secret() -> Result<()> {
    let daemon = with_objects()?;
    for (kind, name) in [
        ("service", "front"),
        ("config", "greeting"),
        ("secret", "password"),
        ("volume", "files"),
        ("network", "ingress"),
        ("node", "self"),
        ("image", "echo:1"),
    ] {
        let seen = docker(&daemon, &[kind, "inspect", name])?;
        let objects: Value = serde_json::from_str(&seen)?;
        assert_eq!(objects.as_array().map(Vec::len), Some(1), "{kind}: {seen}");
        assert!(!seen.contains("hunter2") && !seen.contains("aHVudGVyMg"), "{kind}: {seen}");
        if kind != "network" {
            let ours: Value = serde_json::from_str(&daemon.skep(&[kind, "inspect", name])?.ok()?)?;
            assert_eq!(objects[0]["ID"], ours[0]["ID"], "{kind}");
        }
    }
    let pretty = docker(&daemon, &["config", "inspect", "--pretty", "greeting"])?;
    assert!(pretty.contains("Data:\nhello\n"), "{pretty}");
    let info = docker(&daemon, &["info", "--format", "{{.Swarm.LocalNodeState}} {{.Name}}"])?;
    assert!(info.starts_with("active "), "{info}");
    Ok(())
}

#[test]
fn dockers_own_client_creates_updates_and_removes_services() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("echo", "echo:1")?;
    std::fs::write(daemon.dir().join("greeting"), "hello\n")?;
    docker(&daemon, &["config", "create", "-l", "a=b", "greeting", "greeting"])?;
    docker(&daemon, &["secret", "create", "password", "greeting"])?;
    docker(&daemon, &["network", "create", "-d", "overlay", "--subnet", "10.77.0.0/24", "net"])?;
    let overlapping = ["network", "create", "-d", "overlay", "--subnet", "10.77.0.0/16", "other"];
    let refused = run(&daemon, &overlapping)?.refused()?;
    ensure!(refused.contains("overlaps with 10.77.0.0/24 of network net"), "{refused}");
    let refused = run(&daemon, &["service", "create", "--network", "host", "echo:1"])?.refused()?;
    ensure!(refused.contains("cannot use the host network"), "{refused}");
    let sees = ["--config", "greeting", "--secret", "password", "--network", "net"];
    let dir = ["--mount", "type=volume,src=files,dst=/files", "--restart-delay", "0s"];
    let create = ["service", "create", "--name", "front", "--replicas", "2", "--quiet"];
    docker(&daemon, &[&create[..], &sees, &dir, &["echo:1", "7777"]].concat())?;
    daemon.wait_running("front", 2)?;

    // A read-modify-write leaves the other fields unchanged.
    let before = docker(&daemon, &["service", "inspect", "front"])?;
    let before: Value = serde_json::from_str(&before)?;
    docker(&daemon, &["service", "scale", "front=3"])?;
    docker(&daemon, &["service", "update", "--label-add", "x=y", "--quiet", "front"])?;
    let after = docker(&daemon, &["service", "inspect", "front"])?;
    let after: Value = serde_json::from_str(&after)?;
    assert_eq!(after[0]["Spec"]["Mode"]["Replicated"]["Replicas"], 3);
    assert_eq!(after[0]["Spec"]["Labels"]["x"], "y");
    let verbose = docker(&daemon, &["network", "inspect", "--verbose", "net"])?;
    let verbose: Value = serde_json::from_str(&verbose)?;
    let front = &verbose[0]["Services"]["front"];
    assert_eq!(
        (&front["VIP"], front["Tasks"].as_array().map(Vec::len)),
        (&"10.77.0.2".into(), Some(3))
    );
    let component = |spec: &Value| spec[0]["Spec"]["TaskTemplate"]["ContainerSpec"].clone();
    assert_eq!(component(&after), component(&before));
    docker(&daemon, &["service", "rollback", "--quiet", "front"])?;
    docker(&daemon, &["service", "update", "--env-add", "A=b", "--quiet", "front"])?;
    let ps = docker(&daemon, &["service", "ps", "front", "--format", "{{.CurrentState}}"])?;
    assert_eq!(ps.lines().filter(|line| line.starts_with("Running")).count(), 3, "{ps}");
    let logs = run(&daemon, &["service", "logs", "--timestamps", "front"])?;
    let text = format!("{}{}", logs.stdout, logs.stderr);
    ensure!(logs.code == 0 && text.contains("front.1.") && text.contains("7777"), "{logs:?}");

    let refused = run(&daemon, &["service", "create", "--user", "root", "echo:1"])?.refused()?;
    ensure!(refused.contains("User has no meaning for components"), "{refused}");
    let refused = run(&daemon, &["service", "create", "--cap-add", "SYS_ADMIN", "echo:1"])?;
    ensure!(refused.refused()?.contains("CAP_SYS_ADMIN"), "capabilities are not granted");
    let in_use = run(&daemon, &["config", "rm", "greeting"])?.refused()?;
    ensure!(in_use.contains("is in use by the following service: front"), "{in_use}");

    docker(&daemon, &["service", "rm", "front"])?;
    wait_for("no task", || daemon.tasks("front"), Vec::is_empty)?;
    docker(&daemon, &["config", "rm", "greeting"])?;
    docker(&daemon, &["secret", "rm", "password"])?;
    docker(&daemon, &["network", "rm", "net"])?;
    wait_for(
        "a volume that nobody uses",
        || run(&daemon, &["volume", "rm", "files"]),
        |rm| rm.code == 0,
    )?;
    Ok(())
}

#[test]
fn dockers_own_client_deploys_a_stack_and_removes_it() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("echo", "echo:1")?;
    std::fs::write(
        daemon.dir().join("stack.yml"),
        "services:\n  front:\n    image: echo:1\n    command: [\"7777\"]\n    configs: [greeting]\n    \
         deploy: {replicas: 2}\nconfigs:\n  greeting:\n    file: ./greeting\n",
    )?;
    std::fs::write(daemon.dir().join("greeting"), "hello\n")?;
    let deploy = ["stack", "deploy", "-c", "stack.yml", "--detach=true", "demo"];
    let deployed = docker(&daemon, &deploy)?;
    ensure!(deployed.contains("Creating service demo_front"), "{deployed}");
    daemon.wait_running("demo_front", 2)?;
    let tasks = daemon.tasks("demo_front")?;
    let again = docker(&daemon, &deploy)?;
    ensure!(again.contains("Updating service demo_front"), "{again}");
    assert_eq!(daemon.tasks("demo_front")?.len(), tasks.len(), "nothing changed");
    assert_eq!(docker(&daemon, &["stack", "ls"])?, daemon.skep(&["stack", "ls"])?.ok()?);
    docker(&daemon, &["stack", "rm", "--detach=false", "demo"])?;
    assert_eq!(docker(&daemon, &["service", "ls", "-q"])?, "");
    assert_eq!(docker(&daemon, &["config", "ls", "-q"])?, "");
    Ok(())
}

#[test]
fn dockers_own_client_sees_tasks_as_containers_and_ends_them() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("echo", "echo:1")?;
    let create = ["service", "create", "-d", "--name", "front", "--restart-delay", "0s"];
    daemon.skep(&[&create[..], &["echo:1", "7777"]].concat())?.ok()?;
    let first = daemon.wait_running("front", 1)?[0].clone();
    let task = first["ID"].as_str().context("an id")?;
    let name = format!("front.1.{task}");
    let row = docker(&daemon, &["ps", "--format", "{{.Names}} {{.Image}} {{.State}}"])?;
    assert_eq!(row, format!("{name} echo:1 running\n"));
    let short = docker(&daemon, &["ps", "-q"])?;
    let found = docker(&daemon, &["inspect", "-f", "{{.Name}} {{.State.Running}}", short.trim()])?;
    assert_eq!(found, format!("/{name} true\n"));
    let logs = run(&daemon, &["logs", &name])?;
    ensure!(format!("{}{}", logs.stdout, logs.stderr).contains("7777"), "{logs:?}");

    docker(&daemon, &["rm", "-f", &name])?;
    let successor = |tasks: &Vec<Value>| {
        let runs = |t: &&Value| t["Status"]["State"] == "running" && t["ID"] != first["ID"];
        tasks.iter().filter(runs).count() == 1
    };
    let tasks = wait_for("the task's successor", || daemon.tasks("front"), successor)?;
    let ended = tasks.iter().find(|t| t["ID"] == first["ID"]).context("the task as history")?;
    assert_eq!(ended["Status"]["State"], "failed");
    assert_eq!(ended["Status"]["ContainerStatus"]["ExitCode"], 137);
    let task = docker(&daemon, &["inspect", "-f", "{{.Status.Err}}", task])?;
    assert_eq!(task, "task: non-zero exit (137)\n");

    let killed = daemon.skep(&["task", "kill", "front.1"])?.ok()?;
    assert_eq!(killed, "front.1\n");
    wait_for(
        "another failure",
        || daemon.tasks("front"),
        |tasks| tasks.iter().filter(|t| t["Status"]["State"] == "failed").count() == 2,
    )?;
    // Docker's client knows whole seconds only when it says how long ago something was.
    let soon = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_secs() + 2;
    let until = soon.to_string();
    let events = ["events", "--since", "10m", "--until", &until, "--filter", "event=die"];
    for shown in [docker(&daemon, &events)?, daemon.skep(&events)?.ok()?] {
        assert_eq!(shown.lines().count(), 2, "{shown}");
        ensure!(shown.contains("exitCode=137") && shown.contains(&name), "{shown}");
    }
    let node = docker(&daemon, &["node", "ls", "-q"])?;
    for (kind, name) in [
        ("service", "front"),
        ("node", node.trim()),
        ("image", "echo:1"),
        ("network", "ingress"),
        ("container", &name),
    ] {
        let theirs = docker(&daemon, &["inspect", "--type", kind, name])?;
        assert_eq!(daemon.skep(&["inspect", "--type", kind, name])?.ok()?, theirs, "{kind}");
    }
    Ok(())
}

#[test]
fn dockers_own_client_tags_saves_loads_and_clears_images() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("echo", "echo:1")?;
    docker(&daemon, &["tag", "echo:1", "localhost:5000/again:2"])?;
    docker(&daemon, &["save", "-o", "echo.tar", "echo:1"])?;
    let id = docker(&daemon, &["image", "inspect", "-f", "{{.Id}}", "echo:1"])?;
    docker(&daemon, &["rmi", "echo:1"])?;
    let loaded = docker(&daemon, &["load", "-i", "echo.tar"])?;
    ensure!(loaded.contains("Loaded image: echo:1"), "{loaded}");
    assert_eq!(docker(&daemon, &["image", "inspect", "-f", "{{.Id}}", "echo:1"])?, id);
    daemon.skep(&["image", "save", "-o", "ours.tar", "echo:1"])?.ok()?;
    let [theirs, ours] =
        ["echo.tar", "ours.tar"].map(|file| std::fs::read(daemon.dir().join(file)));
    ensure!(theirs? == ours?, "the same archive, whoever asks for it");
    let loaded = daemon.skep(&["image", "load", "echo.tar"])?.ok()?;
    assert_eq!(loaded, "Loaded image: echo:1\n");

    let create = ["service", "create", "-d", "--name", "front", "echo:1", "7777"];
    daemon.skep(&create)?.ok()?;
    let usage = docker(&daemon, &["system", "df"])?;
    ensure!(usage.contains("Images          1         1"), "{usage}");
    let pruned = docker(&daemon, &["image", "prune", "-a", "-f"])?;
    ensure!(pruned.contains("Total reclaimed space: 0B"), "a service runs it: {pruned}");
    docker(&daemon, &["service", "rm", "front"])?;
    // The task keeps its image until it has ended.
    let prune = || daemon.skep(&["system", "prune", "-a", "-f"])?.ok();
    wait_for("the prune", prune, |pruned| pruned.contains("untagged: localhost:5000/again:2"))?;
    assert_eq!(docker(&daemon, &["images", "-q"])?, "");
    Ok(())
}

#[test]
fn dockers_own_client_shows_what_tasks_use() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("spin", "spin:1")?;
    let create = ["service", "create", "-d", "--name", "busy", "--limit-cpu", "0.2"];
    daemon.skep(&[&create[..], &["--limit-memory", "64m", "spin:1"]].concat())?.ok()?;
    daemon.wait_running("busy", 1)?;
    let format = "{{.Name}}|{{.CPUPerc}}|{{.MemUsage}}";
    let shown = docker(&daemon, &["stats", "--no-stream", "--format", format])?;
    let fields: Vec<&str> = shown.trim().split('|').collect();
    let [name, cpu, memory] = fields[..] else { anyhow::bail!("{shown}") };
    ensure!(name.starts_with("busy.1.") && memory.ends_with(" / 64MiB"), "{shown}");
    // A fifth of a CPU; less on a busy machine.
    let cpu: f64 = cpu.trim_end_matches('%').parse()?;
    ensure!(cpu > 0.0 && cpu < 40.0, "{shown}");
    Ok(())
}

#[test]
fn dockers_own_client_signs_in_where_the_registry_knows_the_user() -> Result<()> {
    let registry = Registry::start(Access::Password)?;
    let daemon = Daemon::start()?;
    let host = format!("127.0.0.1:{}", registry.port());
    let login = |password| run(&daemon, &["login", "-u", USER, "-p", password, &host]);
    let refused = login("wrong")?.refused()?;
    ensure!(refused.contains(&format!("wrong password for `{USER}`")), "{refused}");
    let known = login(PASSWORD)?.ok()?;
    ensure!(known.contains("Login Succeeded"), "{known}");
    Ok(())
}

#[test]
fn dockers_own_client_has_no_flag_that_the_compatibility_reference_does_not_name() -> Result<()> {
    let page =
        std::fs::read_to_string(repository().join("docs/reference/docker-compatibility.md"))?;
    let daemon = Daemon::start()?;
    for verb in ["create", "update"] {
        let help = docker(&daemon, &["service", verb, "--help"])?;
        let flags = help.lines().filter_map(|line| {
            let (before, flag) = line.split_once("--")?;
            let flag = flag.split_whitespace().next().unwrap_or_default();
            let is_flag = before.trim().is_empty() || before.trim().ends_with(',');
            // The help of one flag names another, in a line of its own.
            (is_flag && !flag.ends_with(')')).then_some(flag)
        });
        let flags: Vec<_> = flags.collect();
        ensure!(flags.len() > 60, "{help}");
        for flag in flags {
            ensure!(page.contains(&format!("`--{flag}`")), "service {verb} --{flag}");
        }
    }
    Ok(())
}
