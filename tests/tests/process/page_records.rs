//! The web UI's volumes, backups, tokens and audit log, and who needs what a user removes.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use skep_tests::{Daemon, Visitor, binary, repository};

const SHOP: &str = "
services:
  db: {image: 'app:1', volumes: ['data:/data'], x-skep: {backup_volumes: [data]}}
  web: {image: 'app:1', depends_on: [db]}
volumes: {data: {}}
";

fn skep(daemon: &Daemon, line: &str) -> Result<String> {
    daemon.skep(&Vec::from_iter(line.split(' ')))?.ok()
}

/// A swarm with the stack `shop`, and backups of its volume.
fn shop() -> Result<Daemon> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("hello-http", "app:1")?;
    daemon.skep_input(&["stack", "deploy", "-d", "-c", "-", "shop"], SHOP.as_bytes())?.ok()?;
    daemon.wait_running("shop_db", 1)?;
    let dir = daemon.dir().display();
    let key = skep(&daemon, &format!("backup keygen -o {dir}/backup.key"))?;
    skep(&daemon, &format!("backup enable {dir}/target --recipient {}", key.trim()))?;
    skep(&daemon, "backup now")?;
    Ok(daemon)
}

fn enter(daemon: &Daemon, token: &str) -> Result<Visitor> {
    Visitor::enter(&daemon.run(daemon.client().env("SKEP_TOKEN", token).arg("ui"))?.ok()?)
}

fn token_in(created: &Value) -> Result<&str> {
    created["token"].as_str().with_context(|| created.to_string())
}

#[test]
fn each_role_gets_only_the_records_that_it_may_see() -> Result<()> {
    let daemon = shop()?;
    let admin = Visitor::enter(&skep(&daemon, "ui")?)?;
    let create = |body: Value| admin.ask("POST", "/api/tokens", &body.to_string())?.json();
    let viewer = create(json!({ "name": "vera", "role": "viewer", "expires": "1d" }))?;
    let operator = create(json!({ "name": "otto", "role": "operator" }))?;
    let scoped = create(json!({ "name": "sam", "role": "operator", "stack": "blog" }))?;
    let tenant = admin.ask("POST", "/api/tenants", r#"{"name":"ann","create":true}"#)?.json()?;
    let read = |user: &Visitor, path: &str| -> Result<Value> { user.ask("GET", path, "")?.json() };
    let waiter =
        json!([{ "text": "service shop_web (its `depends_on` names shop_db)", "blocks": false }]);
    for (created, statuses, needs) in [
        (&viewer, [200, 200, 403, 403], waiter.clone()),
        (&operator, [200, 200, 403, 403], waiter),
        (&scoped, [403, 403, 403, 403], json!([])),
        (&tenant, [200, 403, 403, 403], json!([])),
    ] {
        let user = enter(&daemon, token_in(created)?)?;
        for (path, status) in
            ["volumes/copies", "backups", "tokens", "audit"].into_iter().zip(statuses)
        {
            let response = user.ask("GET", &format!("/api/{path}"), "")?;
            assert_eq!(response.status, status, "{path}: {response:?}");
            assert_eq!(response.body.contains("shop_data"), status == 200 && created != &tenant);
        }
        assert_eq!(read(&user, "/api/needs?kind=service&name=shop_db")?, needs);
        assert_eq!(read(&user, "/api/needs?kind=token&name=ann")?, json!([]));
        let escalation = r#"{"name":"more","role":"admin"}"#;
        assert_eq!(user.ask("POST", "/api/tokens", escalation)?.status, 403);
        let revocation = r#"{"act":"remove","kind":"token","name":"vera"}"#;
        assert_eq!(user.ask("POST", "/api/act", revocation)?.status, 403);
    }
    let needs = read(&admin, "/api/needs?kind=token&name=ann")?;
    assert_eq!(needs[0]["text"], "tenant ann (its only credential)");
    for path in ["/api/tokens", "/api/audit"] {
        let listed = read(&admin, path)?.to_string();
        assert!(listed.contains("vera") && !listed.contains(token_in(&viewer)?), "{listed}");
    }
    let refused = create(json!({ "name": "late", "role": "viewer", "expires": "soon" }))?;
    assert_eq!(refused["message"], "the lifetime `soon` is not a duration");
    Ok(())
}

#[test]
fn the_backups_page_has_the_time_of_the_cli_and_a_command_that_works() -> Result<()> {
    let daemon = shop()?;
    let admin = Visitor::enter(&skep(&daemon, "ui")?)?;
    let status = admin.ask("GET", "/api/backups", "")?.json()?;
    let mut items = status["items"].as_array().into_iter().flatten();
    let volume = items.find(|it| it["name"] == "shop_data").with_context(|| status.to_string())?;
    let millis = volume["restorable"].as_u64().context("a time")?;
    let time = skep_api::Time::from_nanos(millis * 1_000_000).to_string();
    let printed = skep(&daemon, "backup status --format {{.Name}}={{.AsOf}}")?;
    assert!(printed.contains(&format!("shop_data={}", &time[..19])), "{time} in {printed}");
    let command = volume["command"].as_str().context("a command")?;
    let mut restore = daemon.client();
    restore.current_dir(daemon.dir()).args(command.split(' ').skip(1)).arg("--dry-run");
    daemon.run(&mut restore)?.ok().map(drop)
}

/// The steps and checks are in `tests/browser/records.mjs`.
#[test]
fn records_are_used_in_a_browser() -> Result<()> {
    let daemon = shop()?;
    let pictures = repository().join("target/page");
    fs::create_dir_all(&pictures)?;
    let mut browser = Command::new("node");
    browser
        .arg(repository().join("tests/browser/records.mjs"))
        .env("PACKAGES", repository().join("target/browser"))
        .env("SHOTS", pictures)
        .env("SKEP", binary()?)
        .env("SKEP_HOST", daemon.host());
    daemon.run_within(&mut browser, Duration::from_secs(600))?.ok().map(drop)
}
