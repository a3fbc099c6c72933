//! The web UI's volumes, backups, tokens, audit log and Deploy form, who needs what a user removes, and TLS.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::{Value, json};
use skep_tests::{Daemon, Setup, Visitor, binary, free_port, repository};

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
    let tenant = admin.ask("POST", "/api/tenants", r#"{"name":"ann"}"#)?.json()?;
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
    skep(&daemon, "volume create spare")?;
    daemon.skep_input(&["volume", "import", "spare"], &[0; 1024])?.ok()?;
    let mut remove = daemon.client();
    daemon
        .run(remove.env("SKEP_TOKEN", token_in(&operator)?).args(["volume", "rm", "spare"]))?
        .ok()?;
    let log = skep(&daemon, "events --audit --format {{.Name}}:{{.Call}}:{{.Changes}}")?;
    assert!(log.contains("admin:Import:import into volume \"spare\" on node "), "{log}");
    assert!(log.contains("otto:RemoveVolume:remove volume \"spare\" on node "), "{log}");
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
    let command = volume["restore"]["command"].as_str().context("a command")?;
    let to = volume["restore"]["snapshots"][0]["to"].as_str().context("a snapshot")?;
    let mut restore = daemon.client();
    restore.current_dir(daemon.dir()).args(command.split(' ').skip(1)).args([
        "--to",
        to,
        "--dry-run",
    ]);
    daemon.run(&mut restore)?.ok().map(drop)
}

/// Runs a script of `tests/browser/`, which has the steps and checks, in the daemon's directory.
pub(crate) fn browse(daemon: &Daemon, script: &str) -> Result<()> {
    let pictures = repository().join("target/page");
    fs::create_dir_all(&pictures)?;
    let mut browser = Command::new("node");
    browser
        .arg(repository().join("tests/browser").join(script))
        .current_dir(daemon.dir())
        .env("PACKAGES", repository().join("target/browser"))
        .env("SHOTS", pictures)
        .env("SKEP", binary()?)
        .env("SKEP_HOST", daemon.host());
    daemon.run_within(&mut browser, Duration::from_secs(600))?.ok().map(drop)
}

#[test]
fn records_are_used_in_a_browser() -> Result<()> {
    browse(&shop()?, "records.mjs")
}

#[test]
fn lost_data_is_restored_from_a_bucket_in_a_browser() -> Result<()> {
    browse(&Daemon::start_swarm()?, "backups.mjs")
}

#[test]
fn a_projects_directory_is_deployed_in_a_browser() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("files", "files:1")?;
    browse(&daemon, "deploy.mjs")
}

#[test]
fn the_web_uis_certificates_are_verified_in_a_browser() -> Result<()> {
    let generate = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
    let (root_key, key) = (generate()?, generate()?);
    let mut root = CertificateParams::new(Vec::new())?;
    root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    root.distinguished_name.push(DnType::CommonName, "Test root");
    let authority = root.self_signed(&root_key)?.pem();
    let own = CertificateParams::new(["127.0.0.1", "console.test"].map(String::from))?;
    let certificate = own.signed_by(&key, &Issuer::new(root, root_key))?.pem();

    let files = tempfile::tempdir()?;
    let (http, https) = (free_port()?, free_port()?);
    let mut args = vec![format!("--http-port={http}"), format!("--https-port={https}")];
    args.push(format!("--ui-addr=127.0.0.1:{}", free_port()?));
    let pems =
        [("tlscacert", &authority), ("tlscert", &certificate), ("tlskey", &key.serialize_pem())];
    for (flag, pem) in pems {
        fs::write(files.path().join(flag), pem)?;
        args.push(format!("--{flag}={}", files.path().join(flag).display()));
    }
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    fs::write(daemon.dir().join("root.pem"), &authority)?;
    fs::write(daemon.dir().join("console.pem"), certificate.clone() + &key.serialize_pem())?;
    browse(&daemon, "tls.mjs")
}
