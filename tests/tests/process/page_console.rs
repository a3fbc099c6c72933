//! The web UI's command line, and a repair that needs only a browser.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skep_tests::{Daemon, Visitor, binary, repository, wait_for};

use crate::source_apps::shell;

/// The service `app` runs, and has room for one command. The update of `shop` has a bad config, and fails.
const SETUP: &str = "
echo 'port = eighty' | skep config create settings -
skep service create -q --name app --limit-pids 2 --stop-grace-period 1ms -e A=1 files:1 wait
skep service create -q --name shop --stop-grace-period 1ms files:1 wait
skep service update -d --config-add source=settings,target=/etc/shop.conf --args 'ls /etc fail' shop";

fn swarm() -> Result<Daemon> {
    let daemon = Daemon::start_swarm()?;
    daemon.supply_shell()?;
    daemon.load("files", "files:1")?;
    shell(&daemon, SETUP)?;
    Ok(daemon)
}

fn enter(daemon: &Daemon, name: &str, role: &str) -> Result<Visitor> {
    let line = format!("SKEP_TOKEN=$(skep access create --role {role} {name}) skep ui");
    Visitor::enter(&shell(daemon, &line)?)
}

fn post(user: &Visitor, path: &str, body: &Value) -> Result<Value> {
    user.ask("POST", &format!("/api/exec{path}"), &body.to_string())?.json()
}

/// Reads a command's output until it has `wanted`.
fn expect(user: &Visitor, started: &Value, wanted: &str) -> Result<()> {
    let mut output = Vec::new();
    while !String::from_utf8_lossy(&output).contains(wanted) {
        let reply = post(user, "/read", started)?;
        ensure!(reply["end"].is_null() && reply["message"].is_null(), "{started}: {reply}");
        output.extend(STANDARD.decode(reply["output"].as_str().unwrap_or_default())?);
    }
    Ok(())
}

#[test]
fn a_command_has_its_users_rights_and_ends_with_its_session() -> Result<()> {
    let daemon = swarm()?;
    let endless = json!({ "task": "app", "args": ["sh", "-c", "read a; echo $a$A; sleep 3000"] });
    let viewer = enter(&daemon, "vera", "viewer")?;
    assert_eq!(viewer.ask("POST", "/api/exec", &endless.to_string())?.status, 403);
    assert_eq!(viewer.ask("POST", "/api/exec/temporary", r#"{"service":"shop"}"#)?.status, 403);
    let has_room = || Ok(daemon.skep(&["exec", "app", "true"])?.code == 0);
    for name in ["interrupts", "stops", "leaves", "revoked"] {
        let user = enter(&daemon, name, "operator")?;
        let started = post(&user, "", &endless)?;
        let press = |keys| post(&user, "/write", &json!({ "id": started["id"], "keys": keys }));
        press("typed\n")?;
        expect(&user, &started, "typed1")?;
        ensure!(!has_room()?, "the task has room for a second command");
        assert_eq!(viewer.ask("POST", "/api/exec/read", &started.to_string())?.status, 404);
        match name {
            "interrupts" => drop(press("\x03")?),
            "stops" => drop(post(&user, "/stop", &started)?),
            "leaves" => drop(user.ask("DELETE", "/api/session", "")?),
            _ => drop(shell(&daemon, "skep access rm revoked")?),
        }
        wait_for(name, has_room, |has_room| *has_room)?;
    }
    Ok(())
}

#[test]
fn a_temporary_task_has_the_files_of_a_failing_service_until_it_is_stopped() -> Result<()> {
    let daemon = swarm()?;
    wait_for("the failure", || shell(&daemon, "skep service ps shop"), |it| it.contains("Failed"))?;
    let user = enter(&daemon, "otto", "operator")?;
    let temporary = post(&user, "/temporary", &json!({ "service": "shop" }))?;
    let job = temporary["service"].as_str().with_context(|| temporary.to_string())?;
    let state = || {
        post(&user, "/read", &json!({ "id": temporary["id"], "hidden": true }))?;
        shell(&daemon, &format!("skep service ps {job} --format '{{{{.CurrentState}}}}'"))
    };
    wait_for("the temporary task", state, |state| state.starts_with("Running"))?;
    let started = post(&user, "", &json!({ "task": job, "args": ["cat", "/etc/shop.conf"] }))?;
    expect(&user, &started, "port = eighty")?;
    post(&user, "/stop", &temporary)?;
    wait_for("its removal", || shell(&daemon, "skep service ls"), |it| !it.contains("-run-"))?;
    Ok(())
}

/// The steps and checks are in `tests/browser/console.mjs`.
#[test]
fn a_failing_service_is_repaired_in_a_browser() -> Result<()> {
    let daemon = swarm()?;
    let url = shell(&daemon, "SKEP_TOKEN=$(skep access create --role admin olga) skep ui")?;
    let pictures = repository().join("target/page");
    fs::create_dir_all(&pictures)?;
    let mut browser = Command::new("node");
    browser
        .arg(repository().join("tests/browser/console.mjs"))
        .env("PACKAGES", repository().join("target/browser"))
        .env("SHOTS", pictures)
        .env("URL", url.trim())
        .env("SKEP", binary()?)
        .env("SKEP_HOST", daemon.host());
    daemon.run_within(&mut browser, Duration::from_secs(600))?.ok().map(drop)
}
