//! What developers run in a terminal: `skep run` and `skep cp`.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use skep_tests::{Daemon, binary, wait_for};

#[test]
fn a_job_is_attached_and_ends_as_its_task_does() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("exit-code", "exit:1")?;
    daemon.load("files", "files:1")?;
    let done = daemon.skep(&["run", "--rm", "exit:1", "3"])?;
    let said = (done.code, done.stdout.as_str(), done.stderr.as_str());
    assert_eq!(said, (3, "standard output before the end\n", "ends with 3\n"));
    // All output arrives, however quickly it was written.
    let many = [&["run", "--rm", "files:1"][..], &["args"; 500]].concat();
    assert_eq!(daemon.skep(&many)?.ok()?, "args : 501\n".repeat(500));
    assert_eq!(daemon.skep(&["service", "ls", "-q"])?.ok()?, "", "nothing is left");

    daemon.skep(&["run", "--name", "job", "exit:1"])?.ok()?;
    assert_eq!(daemon.skep(&["service", "ls", "--format", "{{.Name}}"])?.ok()?, "job\n");
    let missing = daemon.skep(&["run", "nosuch:1"])?;
    ensure!(
        missing.code == 125 && missing.stderr.contains("No such image: nosuch:1"),
        "{missing:?}"
    );
    let several = daemon.skep(&["run", "--replicas", "2", "exit:1"])?.refused()?;
    ensure!(several.contains("runs one task"), "{several}");
    assert_eq!(daemon.skep(&["service", "ls", "--format", "{{.Name}}"])?.ok()?, "job\n");
    Ok(())
}

#[test]
fn a_signal_to_the_client_ends_and_removes_its_job() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    for (signal, code) in [(Signal::INT, 130), (Signal::TERM, 143)] {
        let mut run = Command::new(binary()?);
        run.args(["-H", &daemon.host(), "run", "--rm", "files:1", "args", "wait"]);
        let mut client = run.stdout(Stdio::piped()).spawn()?;
        let mut lines = BufReader::new(client.stdout.take().context("no output")?).lines();
        lines.next().context("the job printed nothing")??;
        kill_process(Pid::from_child(&client), signal)?;
        assert_eq!(client.wait()?.code(), Some(code));
        assert_eq!(daemon.skep(&["service", "ls", "-q"])?.ok()?, "");
    }
    Ok(())
}

#[test]
fn a_standalone_task_keeps_its_logs_and_files_until_it_is_removed() -> Result<()> {
    let mut daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    let skep = |line: &str| daemon.skep(&Vec::from_iter(line.split(' ')));
    let logs =
        |text: &str| wait_for(text, || skep("logs f")?.ok(), |it: &String| it.contains(text));
    let flags = "-d --name f --restart always -v data:/data -v /own --stop-grace-period 1ms";
    let acts =
        ["/own/runs", "/runs", "/data/runs"].map(|it| format!("append {it} x cat {it}")).join(" ");
    skep(&format!("run {flags} files:1 {acts} wait"))?.ok()?;
    logs("cat /data/runs: x")?;
    fs::create_dir(daemon.dir().join("site"))?;
    fs::write(daemon.dir().join("site/page"), "hello")?;
    for (from, to, back) in [("site", "/srv", "/srv/page"), ("site/page", "/note", "/note")] {
        skep(&format!("cp {from} f:{to}"))?.ok()?;
        assert_eq!(skep(&format!("cp f:{back} -"))?.ok()?, "hello");
    }
    ensure!(skep("rm f")?.refused()?.contains("it is running"));
    skep("stop f")?.ok()?;
    assert_eq!(skep("ps -q")?.ok()?, "");
    assert_eq!(skep("ps -aq")?.ok()?.lines().count(), 1);
    logs("cat /data/runs: x")?;
    skep("volume prune --force")?.ok()?;
    skep("start f")?.ok()?;
    logs("cat /data/runs: xx")?;
    skep("stop f")?.ok()?;
    daemon.stop()?;
    daemon.restart()?;

    let skep = |line: &str| daemon.skep(&Vec::from_iter(line.split(' ')));
    wait_for("the start", || skep("start f"), |start| start.code == 0)?;
    let logs = wait_for("the run", || skep("logs f")?.ok(), |it| it.contains("/data/runs: xxx"))?;
    ensure!(logs.contains("cat /own/runs: xxx") && logs.contains("cat /runs: xxx"), "{logs}");
    assert_eq!(skep("cp f:/note -")?.ok()?, "hello");
    skep("rm -f f")?.ok()?;
    assert_eq!(skep("service ls -q")?.ok()?, "");
    let names = || -> Result<Vec<_>> {
        skep("volume prune --force")?.ok()?;
        let entries = fs::read_dir(daemon.data().join("worker/volumes"))?.flatten();
        Ok(entries.filter(|it| it.path().is_dir()).map(|it| it.file_name()).collect())
    };
    wait_for("the files to be deleted", names, |names| names == &["data"]).map(drop)
}

#[test]
fn anonymous_volumes_outlast_a_removal_until_a_prune() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    let skep = |line: &str| daemon.skep(&Vec::from_iter(line.split(' ')))?.ok();
    for flags in ["--name kept", "--name gone --rm"] {
        skep(&format!("run -d {flags} -v /own --stop-grace-period 1ms files:1 wait"))?;
    }
    skep("stop kept gone")?;
    skep("rm kept")?;
    let labels = || skep("volume ls --format {{.Labels}}");
    wait_for("one volume", labels, |it| it.lines().count() == 1 && it.contains("anonymous"))?;
    let prune = || skep("volume prune --force");
    wait_for("the prune", prune, |it| it.contains("Deleted Volumes"))?;
    assert_eq!(skep("volume ls -q")?, "");
    Ok(())
}

#[test]
fn an_interrupted_run_is_not_repeated_and_a_server_returns_only_after_an_orderly_stop() -> Result<()>
{
    let mut daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    daemon.load("rt-http", "web:1")?;
    let shows = |daemon: &Daemon, line: &str, text: &str| {
        let shown = || daemon.skep(&Vec::from_iter(line.split(' ')))?.ok();
        wait_for(text, shown, |it| it.contains(text)).map(drop)
    };
    let (acts, port) =
        ("--stop-grace-period 1ms files:1 append /d/runs x wait", skep_tests::free_port()?);
    shows(&daemon, &format!("run -d --name task -v task:/d {acts}"), "")?;
    shows(&daemon, &format!("run -d --name job --mount src=job,dst=/d {acts}"), "")?;
    shows(&daemon, &format!("run -d --name server -p {port}:80 web:1"), "")?;
    shows(&daemon, "logs task", "append")?;
    shows(&daemon, "logs job", "append")?;
    daemon.stop()?;
    daemon.restart()?;
    for name in ["task", "job"] {
        shows(&daemon, &format!("service ps --no-trunc {name}"), "its node restarted")?;
        let runs = daemon.data().join(format!("worker/volumes/{name}/_data/runs"));
        assert_eq!(fs::read_to_string(runs)?, "x");
    }
    let request = || daemon.run(Command::new("curl").args(["-s", &format!("127.0.0.1:{port}/")]));
    wait_for("the server", request, |it| it.code == 0)?;
    daemon.kill()?;
    daemon.restart()?;
    shows(&daemon, "service ps --no-trunc server", "its node restarted")
}

#[test]
fn a_standalone_task_waits_for_the_disk_with_its_files() -> Result<()> {
    let mut daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    let shows = |daemon: &Daemon, line: &str, text: &str| {
        let shown = || daemon.skep(&Vec::from_iter(line.split(' ')))?.ok();
        wait_for(text, shown, |it| it.contains(text)).map(drop)
    };
    let flags = "-d --name f --restart always -v /own --stop-grace-period 1ms";
    let acts = "append /own/runs x cat /own/runs append /runs x cat /runs wait";
    shows(&daemon, &format!("run {flags} files:1 {acts}"), "")?;
    shows(&daemon, "logs f", "cat /runs: x")?;
    daemon.stop()?;
    let (mounted, away) = (daemon.data().join("worker/volumes"), daemon.dir().join("disk"));
    fs::rename(&mounted, &away)?;
    daemon.restart()?;
    shows(&daemon, "service ps --no-trunc f", "waiting for its files")?;
    fs::rename(&away, &mounted)?;
    shows(&daemon, "logs f", "cat /own/runs: xx")?;
    shows(&daemon, "logs f", "cat /runs: xx")
}

#[test]
fn a_tenants_standalone_task_keeps_its_layer() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let ann = skep_tests::Tenant::create(&daemon, "ann", "", &["files"])?;
    let flags = "-d --name ann_f --restart always -v /own --stop-grace-period 1ms";
    let acts = "append /own/runs x append /runs x cat /own/runs cat /runs wait";
    ann.run(&format!("run {flags} ann/files {acts}"))?.ok()?;
    for runs in ["x", "xx"] {
        let text = format!("cat /own/runs: {runs}\ncat /runs: {runs}\n");
        wait_for(&text, || ann.run("service logs --raw ann_f")?.ok(), |it| it.contains(&text))?;
        ann.run("stop ann_f")?.ok()?;
        ann.run("start ann_f")?.ok()?;
    }
    Ok(())
}

#[test]
fn a_task_has_a_host_name() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    let skep = |line: &str| daemon.skep(&Vec::from_iter(line.split(' ')))?.ok();
    let shown = skep("run --name a files:1 env HOSTNAME")?;
    assert_eq!(shown, format!("env HOSTNAME: {}", skep("service ps -q --no-trunc a")?));
    for (flags, name) in [("--name b", "b-box"), ("-e HOSTNAME=own", "own")] {
        let run = format!("run {flags} --hostname {{{{.Service.Name}}}}-box files:1 env HOSTNAME");
        assert_eq!(skep(&run)?, format!("env HOSTNAME: {name}\n"));
    }
    Ok(())
}

#[test]
fn cp_finds_a_detached_job_whose_name_begins_another_tasks_id() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    let skep = |line: &str| daemon.skep(&Vec::from_iter(line.split(' ')));
    skep("run -d --name other --restart always --stop-grace-period 1ms files:1 wait")?.ok()?;
    let name = &skep("service ps -q other")?.ok()?[..2];
    skep(&format!("run -d --name {name} --stop-grace-period 1ms files:1 wait"))?.ok()?;
    let is_running = |task: &serde_json::Value| task["Status"]["State"] == "running";
    wait_for("the job", || daemon.tasks(name), |tasks| tasks.iter().any(is_running))?;
    daemon.skep_input(&["cp", "-", &format!("{name}:/note")], b"hello")?.ok()?;
    assert_eq!(skep(&format!("cp {name}.0:/note -"))?.ok()?, "hello");
    ensure!(skep("cp other:/note -")?.refused()?.contains("does not exist"));
    Ok(())
}

#[test]
fn files_go_into_a_tasks_directories_and_out_of_them() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    daemon.skep_input(&["secret", "create", "key", "-"], b"hunter2")?.ok()?;
    let mount = "type=volume,source=data,target=/data";
    let create = ["service", "create", "-q", "--name", "f", "--secret", "key", "--mount", mount];
    daemon.skep(&[&create[..], &["files:1", "wait"]].concat())?.ok()?;
    let bytes: Vec<u8> = (0..600_000_u32).map(|number| number as u8).collect();
    fs::write(daemon.dir().join("large"), &bytes)?;
    daemon.skep(&["cp", "large", "f.1:/data/"])?.ok()?;
    daemon.skep(&["cp", "f.1:/data/large", "again"])?.ok()?;
    ensure!(fs::read(daemon.dir().join("again"))? == bytes, "it is another file now");
    daemon.skep_input(&["cp", "-", "f.1:/tmp/note"], b"hello\n")?.ok()?;
    assert_eq!(daemon.skep(&["cp", "f.1:/tmp/note", "-"])?.ok()?, "hello\n");
    // Another task that has the volume sees it, too.
    let seen = daemon.skep(&["run", "--rm", "--mount", mount, "files:1", "ls", "/data"])?.ok()?;
    assert_eq!(seen, "ls /data: large\n");
    for (from, to, words) in [
        ("f.1:/run/secrets/key", "-", "is a config or a secret"),
        ("large", "f.1:/run/secrets/key", "is a config or a secret"),
        ("large", "f.1:/etc/passwd", "does not exist"),
        ("large", "f.2:/data/x", "not found"),
        ("large", "again", "neither path is in a task"),
    ] {
        let refused = daemon.skep(&["cp", from, to])?.refused()?;
        ensure!(refused.contains(words) && !refused.contains("hunter2"), "{from} {to}: {refused}");
    }
    Ok(())
}
