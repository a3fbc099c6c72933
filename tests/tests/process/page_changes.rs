//! The web UI shows only what a leader confirms, and its dialogs and results are the manager's.

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};
use skep_tests::{Daemon, Setup, Visitor, binary, free_port, repository, wait_for};

const LIMIT: Duration = Duration::from_secs(600);
const SHOP: &str = "
services:
  db:
    image: files:1
    command: [wait]
    volumes: ['data:/data', /scratch]
    stop_grace_period: 1ms
    deploy: {update_config: {monitor: 0s}}
volumes: {data: {}}
";

fn skep(daemon: &Daemon, line: &str) -> Result<String> {
    daemon.skep(&Vec::from_iter(line.split(' ')))?.ok()
}

fn shop() -> Result<Daemon> {
    let args = vec!["--node-name=first".to_owned()];
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    daemon.load("files", "files:1")?;
    daemon.skep_input(&["stack", "deploy", "-d", "-c", "-", "shop"], SHOP.as_bytes())?.ok()?;
    daemon.wait_running("shop_db", 1)?;
    Ok(daemon)
}

/// Adds the node `node-NUMBER`.
fn join(leader: &Daemon, role: &str, number: u8) -> Result<Daemon> {
    let args = vec![format!("--node-name=node-{number}")];
    let ingress = Some(Ipv4Addr::new(127, 0, 0, number).into());
    let node = Daemon::start_with(Setup { ingress, args, ..Setup::default() })?;
    let printed = leader.skep(&["swarm", "join-token", role])?.ok()?;
    let token = printed.split_whitespace().skip_while(|word| *word != "--token").take(3);
    let own = format!("127.0.0.1:{}", free_port()?);
    let addresses = ["swarm", "join", "--advertise-addr", &own, "--listen-addr", &own];
    // On a busy machine the join continues in the background.
    node.run(node.client().args(addresses).args(token))?;
    let status = if role == "manager" { "Reachable" } else { "" };
    let wanted = format!("node-{number}=Ready={status}");
    let list = || skep(leader, "node ls --format {{.Hostname}}={{.Status}}={{.ManagerStatus}}");
    wait_for("the new node", list, |nodes| nodes.contains(&wanted))?;
    Ok(node)
}

fn browser(daemon: &Daemon, script: &str) -> Result<Command> {
    let pictures = repository().join("target/page");
    std::fs::create_dir_all(&pictures)?;
    let mut browser = Command::new("node");
    browser
        .arg(repository().join("tests/browser").join(script))
        .env("PACKAGES", repository().join("target/browser"))
        .env("SHOTS", pictures)
        .env("SKEP", binary()?)
        .env("SKEP_HOST", daemon.host());
    Ok(browser)
}

#[test]
fn a_page_without_a_leader_or_its_manager_says_so_in_a_browser() -> Result<()> {
    let leader = shop()?;
    let followers = [join(&leader, "manager", 2)?, join(&leader, "manager", 3)?];
    let mut browser = browser(&leader, "freshness.mjs")?;
    browser.env("LEADER_PID", leader.pid()?.to_string());
    browser.env("FOLLOWER_PIDS", format!("{} {}", followers[0].pid()?, followers[1].pid()?));
    leader.run_within(&mut browser, LIMIT)?.ok().map(drop)
}

#[test]
fn dialogs_and_results_are_the_managers_in_a_browser() -> Result<()> {
    let daemon = shop()?;
    let _worker = join(&daemon, "worker", 2)?;
    daemon.load("exit-code", "registry.example.com/warehouse/inventory:1.2")?;
    daemon.run_within(&mut browser(&daemon, "changes.mjs")?, LIMIT)?.ok().map(drop)
}

#[test]
fn a_dry_run_writes_nothing_and_a_confirmation_writes_what_it_showed() -> Result<()> {
    let daemon = shop()?;
    daemon.load("exit-code", "spare:1")?;
    for line in ["tenant create ann", "network create spare", "volume create spare"] {
        skep(&daemon, line)?;
    }
    skep(&daemon, "access create --role viewer spare")?;
    for kind in ["secret", "config"] {
        daemon.skep_input(&[kind, "create", "spare", "-"], b"one")?.ok()?;
    }
    skep(&daemon, "service update --env-add A=1 shop_db")?;
    let admin = Visitor::enter(&skep(&daemon, "ui")?)?;
    for guess in ["one", "two"] {
        let refused = admin.ask("POST", "/api/rotate/secrets/spare?ask=always", guess)?;
        assert!(refused.body.contains("has no dry run"), "{guess}: {refused:?}");
    }
    let remove = |kind, name| json!({ "act": "remove", "kind": kind, "name": name });
    let spares = ["secret", "config", "network", "token", "volume"].map(|it| remove(it, "spare"));
    let others = [
        json!({ "act": "rollback-stack", "stack": "shop", "revision": "2" }),
        json!({ "act": "scale", "service": "shop_db", "replicas": 0 }),
        json!({ "act": "suspend", "tenant": "ann", "suspended": true }),
        json!({ "act": "availability", "node": "first", "to": "pause" }),
        remove("image", "spare:1"),
        remove("tenant", "ann"),
        remove("service", "shop_db"),
        remove("stack", "shop"),
    ];
    for act in spares.into_iter().chain(others) {
        let send = |query: &str| -> Result<Value> {
            admin.ask("POST", &format!("/api/act?{query}"), &act.to_string())?.json()
        };
        let audit = || admin.ask("GET", "/api/audit", "")?.json();
        let (before, planned): (Value, _) = (audit()?, send("ask=always")?);
        assert!(planned["changes"][0].is_string(), "{act}: {planned}");
        let repeated = send("confirmed=another")?;
        assert_eq!((&repeated["changes"], audit()?), (&planned["changes"], before), "{act}");
        let done = send(&format!("confirmed={}", repeated["digest"].as_str().unwrap_or_default()))?;
        assert_eq!((&done["changes"], &done["digest"]), (&planned["changes"], &Value::Null));
        assert_ne!(send("ask=always")?["changes"], planned["changes"], "{act}");
    }
    Ok(())
}

#[test]
fn a_removals_confirmation_covers_its_dependents() -> Result<()> {
    let daemon = shop()?;
    daemon.skep_input(&["config", "create", "spare", "-"], b"one")?.ok()?;
    let admin = Visitor::enter(&skep(&daemon, "ui")?)?;
    let remove = |query: &str| -> Result<Value> {
        let act = r#"{"act":"remove","kind":"config","name":"spare"}"#;
        admin.ask("POST", &format!("/api/act?{query}"), act)?.json()
    };
    let shown = remove("ask=always")?;
    assert!(shown["digest"].is_string(), "{shown}");
    // A previous version is a dependent that does not refuse the removal.
    skep(&daemon, "service create -d --name idle --replicas 0 --config spare files:1")?;
    skep(&daemon, "service update -d --config-rm spare idle")?;
    wait_for("the update's end", || remove("ask=always"), |it| it["digest"].is_string())?;
    let withheld = remove(&format!("confirmed={}", shown["digest"].as_str().unwrap_or_default()))?;
    assert!(withheld["digest"].is_string(), "{withheld}");
    assert!(withheld["losses"].to_string().contains("Needed by service idle"), "{withheld}");
    skep(&daemon, "config inspect spare").map(drop)
}
