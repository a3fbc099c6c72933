//! Migrated data behaves as if this release had written it.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use anyhow::{Result, ensure};
use skep_tests::{Daemon, Setup, http, wait_for};

use super::{EIGHTH, FIFTH, FIRST, SEVENTH, SIXTH, check_lists, unpack};

/// The newest revision of that stack.
const SHOP: &str = r#"
services:
  web:
    image: web:1
    environment: {TASK: second}
    volumes: ["photos:/photos"]
    x-skep: {backup_volumes: [photos]}
  device: {image: "web:1", deploy: {mode: global, placement: {constraints: [node.role==manager]}}}
volumes: {photos: {}}
"#;

/// Without its Raft log, the release's first node has only its assignment cache.
pub(super) fn check_cache(commit: &str) -> Result<()> {
    let files = unpack(commit)?;
    let data = files.path().join("data");
    fs::remove_dir_all(data.join("manager"))?;
    let daemon = Daemon::start_with(Setup { data: Some(data), ..Setup::default() })?;
    // The only task of the first release waits for its secret, which no cache has.
    let (service, state) =
        if commit == FIRST { ("/web.", "created") } else { ("/notes.", "running") };
    let tasks = || http::get_unix(&daemon.socket(), "/containers/json?all=1")?.json();
    wait_for("the cached task", tasks, |tasks| {
        tasks.as_array().into_iter().flatten().any(|task| {
            task["Names"][0].as_str().is_some_and(|name| name.starts_with(service))
                && task["State"] == state
        })
    })?;
    if [SEVENTH, EIGHTH].contains(&commit) { check_host_address(commit) } else { Ok(()) }
}

/// An update or a deploy that changes nothing replaces no task, and adds no revision.
pub(super) fn check_unchanged(commit: &str, daemon: &Daemon, files: &Path) -> Result<()> {
    let mut services = vec!["web"];
    let mut stacks = Vec::new();
    if [FIFTH, SIXTH, SEVENTH, EIGHTH].contains(&commit) {
        services.extend(["shop_web", "shop_device"]);
        stacks.push(("shop", SHOP.to_owned()));
    }
    if [SEVENTH, EIGHTH].contains(&commit) {
        services.extend(["fields_web", "fields_notes"]);
        stacks.push(("fields", fs::read_to_string(files.join("fields.yaml"))?));
    }
    let state = || {
        let mut lines = Vec::new();
        for service in &services {
            let running = |line: &&str| line.contains(" Running Running");
            let format = "--format={{.ID}} {{.DesiredState}} {{.CurrentState}}";
            let tasks = || daemon.skep(&["service", "ps", format, service])?.ok();
            let tasks = wait_for(service, tasks, |it| it.lines().filter(running).count() == 1)?;
            lines.extend(tasks.lines().filter_map(|it| it.split(' ').next()).map(str::to_owned));
        }
        for (stack, _) in &stacks {
            lines.push(daemon.skep(&["stack", "history", "--format={{.ID}}", stack])?.ok()?);
        }
        anyhow::Ok(lines)
    };
    check_lists(daemon, files)?;
    let before = state()?;
    daemon.skep(&["service", "update", "web"])?.ok()?;
    for (stack, file) in &stacks {
        daemon.skep_input(&["stack", "deploy", "-c", "-", stack], file.as_bytes())?.ok()?;
    }
    assert_eq!(state()?, before);
    // The update has raised the service's version, which later checks compare.
    Ok(fs::write(files.join("services.json"), http::get_unix(&daemon.socket(), "/services")?.body)?)
}

/// The values that release 0.7.0 stored inside other fields.
pub(super) fn check_fields(commit: &str, daemon: &Daemon, files: &Path) -> Result<()> {
    let delay = "--format={{json .Spec.TaskTemplate.RestartPolicy.Delay}}";
    assert_eq!(daemon.skep(&["service", "inspect", delay, "fields_web"])?.ok()?, "5000000000\n");
    let ports = daemon.skep(&["service", "ls", "-f", "name=fields_web", "--format={{.Ports}}"])?;
    assert_eq!(ports.ok()?, format!("127.19.0.7:{}->80/tcp\n", host_port(commit)));
    let token = fs::read_to_string(files.join("provisioner.token"))?;
    let as_provisioner =
        |args: &[&str]| daemon.run(daemon.client().env("SKEP_TOKEN", token.trim()).args(args));
    as_provisioner(&["tenant", "ls"])?.ok()?;
    let refused = as_provisioner(&["service", "ls"])?;
    ensure!(refused.stderr.contains("not available to a provisioner"), "{refused:?}");
    Ok(())
}

/// Each release has its own, because their tests run at the same time.
fn host_port(commit: &str) -> u16 {
    if commit == SEVENTH { 19778 } else { 19878 }
}

/// The port is open on its address alone, and the task has its node's label.
fn check_host_address(commit: &str) -> Result<()> {
    let port = host_port(commit);
    let page = || {
        let (mut stream, mut page) = (TcpStream::connect(("127.19.0.7", port))?, String::new());
        stream.write_all(b"GET / HTTP/1.0\r\nHost: web\r\n\r\n")?;
        stream.read_to_string(&mut page)?;
        Ok(page)
    };
    wait_for("the port's address", page, |page| page.contains("barn"))?;
    ensure!(
        TcpStream::connect(("127.0.0.1", port)).is_err(),
        "the port is open on other addresses"
    );
    Ok(())
}
