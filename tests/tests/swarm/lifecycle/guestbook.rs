//! The guestbook sample behind a password, through releases that go wrong.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use skep_tests::swarm::CLIENT;
use skep_tests::{Finished, Sample, http, wait_for};

use super::cluster::Cluster;
use super::operator::{create_secret, health_check};
use super::visitors::{HOST, Role, STAFF_HASH, Visitors};

const SERVICE: &str = "guestbook_web";
const ENTRY: &str = "still-here";

#[test]
fn from_a_registry_it_serves_only_authorised_requests_through_failed_releases() -> Result<()> {
    let cluster = Cluster::form(1, 2)?;
    install(&cluster)?;
    let tasks = || cluster.swarm.wait_tasks("m1", SERVICE, 3, |_| true);
    let first = tasks()?;
    assert_eq!(BTreeSet::from_iter(first.iter().map(|task| &task.node)).len(), 3, "{first:?}");
    let visitors = Visitors::start(&cluster, &[Role::Staff, Role::Anonymous, Role::Former], "/")?;
    let check = || {
        for visit in visitors.catch_up()? {
            let expected = if visit.role == Role::Staff { (200, true) } else { (401, false) };
            ensure!((visit.status, visit.body.contains(ENTRY)) == expected, "{visit:?}");
        }
        Ok(())
    };

    let mistyped = deploy(&cluster, "1.O", Some("staff"))?;
    ensure!(
        mistyped.code == 2 && mistyped.stderr.contains("could not be accessed"),
        "{mistyped:?}"
    );
    check().context("with a mistyped tag")?;
    assert_eq!(tasks()?, first);

    // This release also forgets the password, which must stay on the tasks of the first.
    let image = format!("{}/guestbook:1.1", cluster.registry);
    cluster.publish(&image, "versioned", &[("/app/flaw", "Unhealthy")])?;
    let crashed = deploy(&cluster, "1.1", None)?;
    ensure!(crashed.code == 2 && crashed.stderr.contains("unhealthy"), "{crashed:?}");
    check().context("with a crashing handler")?;
    assert_eq!(tasks()?, first);

    // A command is updated stop-first, so the other two replicas must serve.
    cluster.publish(&format!("{}/guestbook:1.2", cluster.registry), "trap", &[])?;
    let crashed = deploy(&cluster, "1.2", None)?;
    ensure!(crashed.code == 2, "{crashed:?}");
    check().context("with a crashing command")?;

    cluster.run("m1", "service rollback guestbook_web", "")?.ok()?;
    tasks()?;
    let image = cluster.query("m1", "service ls --format {{.Image}}")?;
    ensure!(image.contains("/guestbook:1.0"), "{image}");
    check().context("after the rollback")
}

/// Pushes and deploys version 1.0, and signs the book.
fn install(cluster: &Cluster) -> Result<()> {
    let sample = Sample::new(&cluster.swarm["m1"], "guestbook");
    let page = fs::read_to_string(sample.file("static/index.html"))?;
    let image = format!("{}/guestbook:1.0", cluster.registry);
    cluster.publish(&image, "guestbook", &[("/static/index.html", &page)])?;
    create_secret(cluster, "guestbook_token", "sesame")?;
    create_secret(cluster, "staff", STAFF_HASH)?;
    deploy(cluster, "1.0", Some("staff"))?.ok()?;
    for node in cluster.swarm.names() {
        wait_for("the page", || Role::Staff.visit(cluster, &node, "/"), |it| it.status == 200)?;
        ensure!(cluster.swarm.get(&node, 8086, "/").is_err(), "a port bypasses the password");
    }
    let stream =
        cluster.swarm.network().connect(CLIENT, (cluster.swarm["w1"].address(), 80).into())?;
    let form = format!("message={ENTRY}");
    let signed =
        http::exchange(stream, "POST", "/entries", &Role::Staff.headers(), form.as_bytes())?;
    ensure!(signed.status == 303, "{signed:?}");
    Ok(())
}

/// Deploys the sample with a health check, and with a route in place of its published port.
fn deploy(cluster: &Cluster, tag: &str, password_file: Option<&str>) -> Result<Finished> {
    let mut route = json!({"host": HOST, "tls": "off"});
    if let Some(file) = password_file {
        route["basic_auth"] = json!(file);
    }
    let (manager, health) = (&cluster.swarm["m1"], health_check("/"));
    let registry = &cluster.registry;
    let overrides = format!(
        "services:
           web:
             image: {registry}/guestbook:{tag}
             ports: !reset []
             healthcheck: {health}
             deploy: {{update_config: {{monitor: 1ms}}, rollback_config: {{monitor: 1ms}}}}
             x-skep: {{routes: [{route}]}}"
    );
    fs::copy(
        Sample::new(manager, "guestbook").file("compose.yml"),
        manager.dir().join("sample.yml"),
    )?;
    cluster.run("m1", "stack deploy --compat spec -c sample.yml -c - guestbook", &overrides)
}
