//! `cargo xtask soak upgrade`: upgrades from the latest release, which `SKEP_OLD_BIN` names, and from
//! that of `SKEP_EARLIER_PROTOCOL_BIN`. Each has its `skep-edge` beside it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use skep_api::Digest;
use skep_fleet::Connection;
use skep_tests::load::Load;
use skep_tests::release::{Publisher, VERSION, running, status};
use skep_tests::swarm::{CLIENT, Swarm, wait_refusal};
use skep_tests::{LIMIT, Remote, Setup, binary, edge_binary, http, wait_for, wait_for_within};
use skep_wire::pb;

use crate::addresses::skep;
use crate::routes::{Endpoint, PASSWORDS, get};

const NODES: [&str; 3] = ["m1", "m2", "m3"];
const DEVICE: &str = "device";
const PORT: u16 = 8080;
const WRITE_EVERY: Duration = Duration::from_millis(200);

#[test]
#[ignore = "needs the released binary: cargo xtask soak upgrade"]
fn swarm_upgrade_takes_the_latest_release_to_this_one_under_load() -> Result<()> {
    let (old, publisher) = (named_binary("SKEP_OLD_BIN")?, Publisher::new()?);
    let setup =
        |binary| Setup { binary: Some(binary), args: vec![publisher.flag()], ..Setup::default() };
    let mut swarm = Swarm::form_with(NODES.len(), 1, &setup(old.clone()), &[])?;
    swarm.add_with(DEVICE, setup(old.with_file_name("skep-edge")))?;
    swarm.join(DEVICE, "worker", "m1")?.ok()?;
    swarm.load("rt-http", "web:1")?;
    let on_worker = "--mount=src=data,dst=/data --constraint=node.hostname==w1";
    skep(&swarm, "m1", &format!("service create --name=data -p 8081:80 {on_worker} web:1"))?;
    let count = |swarm: &Swarm| -> Result<u64> {
        wait_for("a write", || Ok(swarm.get("m1", 8081, "/count/data")?.body.parse()?), |_| true)
    };
    assert_eq!(count(&swarm)?, 1);
    swarm.load("hello-http", "hello:1")?;
    skep(&swarm, "m1", &format!("service create --name=web --mode=global -p {PORT}:80 hello:1"))?;
    NODES.iter().try_for_each(|name| swarm.wait_http(name, PORT).map(drop))?;

    let addresses = NODES.map(|name| SocketAddr::from((swarm[name].address(), PORT)));
    let load = Load::start(&addresses, |client| swarm.network().spawn_inside(CLIENT, client))?;
    skep(&swarm, "m1", &format!("swarm upgrade --detach {}", publisher.publish(VERSION)?))?;
    let is_over = |it: &serde_json::Value| it["State"] == "completed" || it["State"] == "paused";
    let ended = wait_for_within(LIMIT * 5, "the upgrade", || status(&swarm["m1"]), is_over)?;
    ensure!(ended["State"] == "completed", "{ended}");
    load.end()?;
    for node in swarm.nodes() {
        assert_eq!(running(node)?, VERSION, "{}", node.name());
    }
    assert_eq!(feature_level(&swarm)?, u64::from(skep_api::membership::FEATURE_LEVEL));
    assert_eq!(count(&swarm)?, 2);
    Ok(())
}

#[test]
#[ignore = "needs the released binary: cargo xtask soak upgrade"]
fn a_released_swarm_is_upgraded_by_the_changelogs_steps_under_load() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let installed = directory.path().join("skep");
    symlink(old_binary()?, &installed)?;
    let mut swarm = released_swarm(&installed)?;
    fs::remove_file(&installed)?;
    symlink(binary()?, &installed)?;
    let before = NODES.iter().chain(&["w1"]).map(|node| Ok((*node, task(&swarm, node)?)));
    let mut before = before.collect::<Result<BTreeMap<_, _>>>()?;
    skep(&swarm, "m1", "swarm update --volume-affinity required")?;

    let mut written = Vec::new();
    for node in NODES {
        written.extend(under_load(&mut swarm, node, |swarm| reload(swarm, node))?);
        before.insert(node, task(&swarm, node)?);
        for (other, id) in &before {
            ensure!(task(&swarm, other)? == *id, "the upgrade of {node} stopped a task on {other}");
        }
        if node == "m1" {
            wait_refusal(&swarm["m1"], &["service", "ls"], "upgrade and restart the managers at")?;
        }
    }
    let latest = u64::from(skep_api::membership::FEATURE_LEVEL);
    wait_for("the latest feature level", || feature_level(&swarm), |level| *level == latest)?;
    check_refusals(&swarm)?;
    swarm.add_with("late", Setup { binary: Some(old_binary()?), ..Setup::default() })?;
    let joined = swarm.join("late", "worker", "m1")?;
    ensure!(joined.code != 0 && joined.stderr.contains("0.7.0 or earlier"), "{joined:?}");
    check_held_worker(&swarm)?;
    check_transfers(&swarm)?;
    ensure!(task(&swarm, "w1")? == before["w1"], "the held worker's task has stopped");

    written.extend(under_load(&mut swarm, "w1", |swarm| reload(swarm, "w1"))?);
    upgrade_offline_device(&mut swarm)?;
    skep(&swarm, "m1", "service update --env-add=TASK=upgraded web")?;
    swarm.wait_tasks("m1", "web", NODES.len() + 2, |_| true)?;
    let listed = skep(&swarm, "m1", "config ls --format={{.Name}}")?;
    let listed: BTreeSet<_> = listed.lines().collect();
    ensure!(!written.is_empty(), "no write succeeded");
    written.retain(|name| !listed.contains(name.as_str()));
    ensure!(written.is_empty(), "acknowledged writes were lost: {written:?}");
    Ok(())
}

/// Three managers, a worker, and a device that is offline. Each runs a task of `web`. The device also
/// runs a service that has been removed since, and an image that an update has replaced.
fn released_swarm(installed: &Path) -> Result<Swarm> {
    let old = old_binary()?;
    let setup = |binary| Setup { binary: Some(binary), ..Setup::default() };
    let init = ["--snapshot-interval=20"];
    let mut swarm = Swarm::form_with(NODES.len(), 1, &setup(installed.to_owned()), &init)?;
    // A node keeps its old client until its own upgrade.
    swarm.names().iter().for_each(|name| swarm[name.as_str()].set_binary(old.clone()));
    swarm.add_with(DEVICE, setup(old.with_file_name("skep-edge")))?;
    swarm.join(DEVICE, "worker", "m1")?.ok()?;
    swarm.load("hello-http", "web:1")?;
    let port = format!("--publish=mode=host,published={PORT},target=80");
    skep(&swarm, "m1", &format!("service create --name=web --mode=global {port} web:1"))?;
    swarm.wait_http(DEVICE, PORT)?;
    for (name, guest) in [("removed", "todo-web"), ("updated", "rt-http")] {
        swarm.load(guest, &format!("{name}:1"))?;
        let place = format!("--constraint=node.hostname=={DEVICE}");
        skep(&swarm, "m1", &format!("service create --name={name} {place} {name}:1"))?;
    }
    swarm.network().unplug(DEVICE)?;
    swarm.wait_seen("m1", DEVICE, "down", |seen| seen.state == "down")?;
    skep(&swarm, "m1", "service rm removed")?;
    skep(&swarm, "m1", "service update --detach --image=web:1 updated")?;
    Ok(swarm)
}

/// The new client has the old daemon start the installed binary.
fn reload(swarm: &mut Swarm, node: &str) -> Result<()> {
    swarm[node].set_binary(binary()?);
    let restarted = skep(swarm, node, "daemon restart")?;
    ensure!(restarted.contains(env!("CARGO_PKG_VERSION")), "{restarted}");
    Ok(())
}

/// Runs `step` while the other nodes get requests and the managers writes. Returns the writes that
/// were acknowledged.
fn under_load(
    swarm: &mut Swarm,
    node: &str,
    step: impl FnOnce(&mut Swarm) -> Result<()>,
) -> Result<Vec<String>> {
    let others = Vec::from_iter(NODES.into_iter().chain(["w1"]).filter(|other| *other != node));
    let addresses =
        Vec::from_iter(others.iter().map(|name| SocketAddr::from((swarm[*name].address(), PORT))));
    let load = Load::start(&addresses, |client| swarm.network().spawn_inside(CLIENT, client))?;
    let remotes = Vec::from_iter(others[..2].iter().map(|name| (*name, swarm[*name].remote())));
    let done = AtomicBool::new(false);
    let written = std::thread::scope(|scope| {
        let writers = Vec::from_iter(remotes.iter().map(|(name, remote)| {
            let (prefix, done) = (format!("{node}-{name}"), &done);
            scope.spawn(move || write(remote, &prefix, done))
        }));
        let stepped = step(swarm).and_then(|()| swarm.wait_http(node, PORT));
        done.store(true, Ordering::Relaxed);
        let joined =
            writers.into_iter().map(|it| it.join().map_err(|_| anyhow!("a writer panicked")));
        stepped.and(joined.collect::<Result<Vec<_>>>())
    })?;
    load.end()?;
    Ok(written.concat())
}

/// The ID of the node's only task, which a node lists without a leader.
fn task(swarm: &Swarm, node: &str) -> Result<String> {
    wait_for("the node's task", || skep(swarm, node, "ps -q"), |ids| ids.lines().count() == 1)
}

/// Each client gets one clear refusal from a daemon of the other protocol.
fn check_refusals(swarm: &Swarm) -> Result<()> {
    for (client, daemon, refusal) in [
        ("w1", "m1", "this client or node is Skep 0.7.0 or earlier"),
        ("m1", "w1", "the daemon is Skep 0.7.0 or earlier"),
    ] {
        for command in [["service", "ls"], ["volume", "ls"]] {
            let mut call = swarm[client].client();
            let refused =
                swarm[client].run(call.env("SKEP_HOST", swarm[daemon].host()).args(command))?;
            ensure!(refused.code == 1 && refused.stderr.contains(refusal), "{refused:?}");
        }
    }
    Ok(())
}

/// The worker is listed beside the device, and gets no task of a new service.
fn check_held_worker(swarm: &Swarm) -> Result<()> {
    let needs_upgrade = || {
        let listed = swarm["m1"].skep(&["problems", "--format={{.Object}} {{.Cause}}"])?.stdout;
        let lines = listed.lines().filter(|line| line.contains("needs an upgrade"));
        Ok(BTreeSet::from_iter(lines.filter_map(|it| it.split(' ').next()).map(str::to_owned)))
    };
    wait_for("the nodes to upgrade", needs_upgrade, |nodes| nodes.iter().eq([DEVICE, "w1"]))?;
    skep(swarm, "m1", "service create --name=later --replicas=4 web:1")?;
    swarm.wait_tasks("m1", "later", 4, |node| node != "w1").map(drop)
}

/// The held worker gets nothing of another node's image for its digest alone.
fn check_transfers(swarm: &Swarm) -> Result<()> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(swarm["w1"].data().join("certs/roots.pem"))?)?;
    let file = swarm["w1"].data().join("certs/node.pem");
    let chain = CertificateDer::pem_file_iter(&file)?.collect::<Result<_, _>>()?;
    let tls = ClientConfig::builder_with_provider(skep_tls::provider().into())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(&file)?)?;
    let (tls, manager) = (Arc::new(tls), swarm["m1"].manager_addr().parse()?);
    let open = |request: pb::OpenTransferRequest| {
        swarm.network().inside("w1", || {
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
                let connection = Connection::open(manager, tls.clone()).await?;
                connection.call::<pb::TransferPayload>("Transfers/Open", &request).await
            })
        })
    };
    let digests = |image| -> Result<[Vec<u8>; 2]> {
        let [image, component] = swarm["m1"].digests(image)?.map(|it| it.parse::<Digest>());
        Ok([image?.0.to_vec(), component?.0.to_vec()])
    };
    let ([own, component], [other, _]) = (digests("web:1")?, digests("removed:1")?);
    let engine = skep(swarm, "m1", "daemon --print-engine")?.trim().to_owned();
    for (blob, engine) in [(component.clone(), engine), (other.clone(), String::new())] {
        let request =
            pb::OpenTransferRequest { image: other.clone(), blob, engine, ..Default::default() };
        let refusal = open(request).err().context("the transfer was opened")?.to_string();
        ensure!(refusal.replace("%20", " ").contains("No such image"), "{refusal}");
    }
    let (image, blob, base_images) = (own, component, vec![other]);
    let delta = pb::OpenTransferRequest { image, blob, base_images, ..Default::default() };
    let payload = wait_for("the payload", || open(delta.clone()), |it| !it.pending)?;
    ensure!(payload.base.is_none(), "{payload:?}");
    Ok(())
}

/// The device has no compiler, so it serves with the binary that its package has kept. Once it is
/// online, it fetches the new code and joins the others.
fn upgrade_offline_device(swarm: &mut Swarm) -> Result<()> {
    ensure!(swarm[DEVICE].stop()? == 0, "the device did not stop cleanly");
    let releases = swarm[DEVICE].dir().join("releases");
    fs::create_dir(&releases)?;
    fs::copy(old_binary()?.with_file_name("skep-edge"), releases.join("skep-0.7.0"))?;
    let kept = format!("--releases-dir={}", releases.display());
    swarm[DEVICE].set_args(vec![format!("--node-name={DEVICE}"), kept]);
    swarm[DEVICE].set_binary(edge_binary()?);
    swarm[DEVICE].restart()?;
    let address = SocketAddr::from((swarm[DEVICE].address(), PORT));
    let page = || {
        let mut stream = swarm.network().connect(DEVICE, address)?;
        stream.write_all(b"GET / HTTP/1.0\r\nHost: web\r\n\r\n")?;
        Ok(std::io::read_to_string(stream)?)
    };
    wait_for("the cached task", page, |page| page.contains("Hello from"))?;
    swarm.network().plug(DEVICE)?;
    swarm.wait_seen("m1", DEVICE, "ready", |seen| seen.state == "ready")?;
    swarm.wait_tasks("m1", "updated", 1, |node| node == DEVICE).map(drop)
}

#[test]
#[ignore = "needs the released binary: cargo xtask soak upgrade"]
fn a_paused_roll_out_keeps_its_password_through_an_upgrade_and_rolls_back() -> Result<()> {
    let setup = Setup { binary: Some(old_binary()?), ..Setup::default() };
    let mut swarm = Swarm::form_with(NODES.len(), 0, &setup, &[])?;
    let deploy = |swarm: &Swarm, image: &str, route: &str| {
        let file = format!(
            "{{services: {{web: {{image: '{image}', x-skep: {{routes: [{route}]}}, deploy: \
             {{replicas: 3, update_config: {{monitor: 2s}}, rollback_config: {{monitor: 1s}}}}}}}}, \
             secrets: {{users: {{external: true}}}}}}"
        );
        swarm["m1"].skep_input(&["stack", "deploy", "-c", "-", "site"], file.as_bytes())
    };
    swarm["m1"].load("hello-http", "web:1")?;
    swarm["m1"].load("exit-code", "web:2")?;
    swarm["m1"].skep_input(&["secret", "create", "users", "-"], PASSWORDS[0].0.as_bytes())?.ok()?;
    deploy(&swarm, "web:1", "{host: staff.test, basic_auth: users, tls: 'off'}")?.ok()?;
    ensure!(
        deploy(&swarm, "web:2", "{host: staff.test, tls: 'off'}")?.code != 0,
        "the broken version converged"
    );
    let state =
        |swarm: &Swarm| skep(swarm, "m1", "service inspect -f {{.UpdateStatus.State}} site_web");
    wait_for("the pause", || state(&swarm), |state| state.trim() == "paused")?;
    let is_protected = |swarm: &Swarm| {
        NODES.iter().try_for_each(|node| {
            let at = Endpoint(swarm, node, 80);
            at.wait_for(&get("staff.test", PASSWORDS[0].1), "Hello from")?;
            (0..6).try_for_each(|_| at.check(&get("staff.test", ""), "HTTP/1.1 401"))
        })
    };
    is_protected(&swarm)?;

    for node in NODES {
        restart_upgraded(&mut swarm, node)?;
        if node == NODES[0] {
            // Without a majority it has no secrets, so it keeps the route closed.
            Endpoint(&swarm, node, 80).wait_for(&get("staff.test", ""), "HTTP/1.1 503")?;
        } else {
            is_protected(&swarm)?;
        }
    }
    let latest = u64::from(skep_api::membership::FEATURE_LEVEL);
    wait_for("the latest feature level", || feature_level(&swarm), |now| *now == latest)?;
    is_protected(&swarm)?;
    ensure!(state(&swarm)?.trim() == "paused");
    ensure!(skep(&swarm, "m1", "stack history -q site")? == "1\n2\n");
    skep(&swarm, "m1", "stack rollback site")?;
    swarm.wait_tasks("m1", "site_web", NODES.len(), |_| true)?;
    ensure!(skep(&swarm, "m1", "service ls --format {{.Image}}")?.trim() == "web:1");
    is_protected(&swarm)
}

#[test]
#[ignore = "needs the released binary: cargo xtask soak upgrade"]
fn a_moved_volume_and_the_volumes_of_a_held_and_an_offline_worker_keep_their_data() -> Result<()> {
    let setup = Setup { binary: Some(old_binary()?), ..Setup::default() };
    let mut swarm = Swarm::form_with(1, 2, &setup, &[])?;
    let run = |swarm: &Swarm, line: &str| skep(swarm, "m1", line);
    let count = |swarm: &Swarm, port| -> Result<u64> {
        let get = || Ok(swarm.get("m1", port, "/count/data")?.body.parse()?);
        wait_for("an acknowledged write", get, |_| true)
    };
    let copies =
        |swarm: &Swarm| run(swarm, "volume ls --all --format {{.Name}}@{{.Node}}:{{.Status}}");
    swarm.load("rt-http", "web:1")?;
    for (name, port, node) in [("moved", 8080, "w1"), ("held", 8081, "w1"), ("device", 8082, "w2")]
    {
        let mount = format!("--mount src={name},dst=/data --update-monitor 1ms");
        let place = format!("node.hostname=={node}");
        run(
            &swarm,
            &format!(
                "service create --name {name} -p {port}:80 {mount} --constraint {place} web:1"
            ),
        )?;
        assert_eq!(count(&swarm, port)?, 1);
        run(&swarm, &format!("service update --constraint-rm {place} {name}"))?;
    }
    run(&swarm, "swarm update --volume-affinity required")?;
    run(&swarm, "volume move moved m1")?;
    swarm["w2"].kill()?;
    swarm.wait_seen("m1", "w2", "down", |seen| seen.state == "down")?;

    restart_upgraded(&mut swarm, "m1")?;
    assert_eq!([count(&swarm, 8080)?, count(&swarm, 8081)?], [2, 2]);
    run(&swarm, "node update --availability drain w1")?;
    assert_eq!(count(&swarm, 8081)?, 3);

    restart_upgraded(&mut swarm, "w1")?;
    let expected = "moved@w1:old copy; the data is on m1";
    wait_for("the old copy", || copies(&swarm), |it| it.contains(expected))?;
    swarm.wait_tasks("m1", "held", 1, |node| node == "m1")?;
    assert_eq!(count(&swarm, 8081)?, 4);
    swarm["w2"].set_binary(binary()?);
    swarm["w2"].restart()?;
    assert_eq!([count(&swarm, 8080)?, count(&swarm, 8082)?], [3, 2]);
    Ok(())
}

fn old_binary() -> Result<PathBuf> {
    named_binary("SKEP_EARLIER_PROTOCOL_BIN")
}

fn named_binary(variable: &str) -> Result<PathBuf> {
    Ok(std::env::var_os(variable).with_context(|| format!("{variable} is not set"))?.into())
}

/// Waits for no other node, because one may be offline.
fn restart_upgraded(swarm: &mut Swarm, node: &str) -> Result<()> {
    ensure!(swarm[node].stop()? == 0, "{node} did not stop cleanly");
    swarm[node].set_binary(binary()?);
    swarm[node].restart()
}

/// Creates configs until `done`, and returns the names that were acknowledged.
fn write(remote: &Remote, prefix: &str, done: &AtomicBool) -> Vec<String> {
    let numbers = (0..u32::MAX).take_while(|_| !done.load(Ordering::Relaxed));
    let create = |name: &String| {
        std::thread::sleep(WRITE_EVERY);
        remote.run(&["config", "create", name, "-"], b"x", LIMIT).is_ok_and(|run| run.code == 0)
    };
    numbers.map(|n| format!("{prefix}-{n}")).filter(create).collect()
}

fn feature_level(swarm: &Swarm) -> Result<u64> {
    let info = http::get_unix(&swarm["m1"].socket(), "/info")?.json()?;
    info["SkepFeatureLevel"].as_u64().context("the manager reports no feature level")
}
