//! `cargo xtask soak upgrade`: a rolling upgrade from the binary that `SKEP_OLD_BIN` names.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use skep_tests::load::Load;
use skep_tests::swarm::{CLIENT, Swarm};
use skep_tests::{LIMIT, Remote, Setup, binary, http, wait_for};

use crate::addresses::skep;
use crate::routes::{Endpoint, PASSWORDS, get};

const NODES: [&str; 3] = ["m1", "m2", "m3"];
const PORT: u16 = 8080;
const WRITE_EVERY: Duration = Duration::from_millis(200);

#[test]
#[ignore = "needs the released binary: cargo xtask soak upgrade"]
#[expect(clippy::print_stdout, reason = "the soak reports its progress")]
fn a_released_swarm_is_upgraded_node_by_node_under_load() -> Result<()> {
    let old = std::env::var_os("SKEP_OLD_BIN").context("SKEP_OLD_BIN is not set")?;
    let setup = Setup { binary: Some(old.into()), ..Setup::default() };
    let mut swarm = Swarm::form_with(NODES.len(), 0, &setup, &["--snapshot-interval=20"])?;
    swarm["m1"].load("hello-http", "web:1")?;
    let publish = format!("--publish={PORT}:80");
    swarm["m1"]
        .skep(&["service", "create", "--name=web", "--mode=global", &publish, "web:1"])?
        .ok()?;
    let mut written = Vec::new();

    for node in NODES {
        let others = swarm.managers_but(&[node]);
        let address = |name: &String| SocketAddr::from((swarm[name].address(), PORT));
        let addresses: Vec<_> = others.iter().map(address).collect();
        let load = Load::start(&addresses, |client| swarm.network().spawn_inside(CLIENT, client))?;
        let (remote, done) = (swarm[&others[0]].remote(), AtomicBool::new(false));
        let names = std::thread::scope(|scope| {
            let writer = scope.spawn(|| write(&remote, node, &done));
            let upgraded = upgrade(&mut swarm, node);
            done.store(true, Ordering::Relaxed);
            upgraded.and(writer.join().map_err(|_| anyhow!("the writer panicked")))
        })?;
        ensure!(!names.is_empty(), "no write succeeded");
        println!("{node}: {} requests, none failed; {} writes", load.end()?.answers, names.len());
        written.extend(names);
    }

    let latest = u64::from(skep_api::membership::FEATURE_LEVEL);
    wait_for("the latest feature level", || feature_level(&swarm), |level| *level == latest)?;
    let listed = swarm["m1"].skep(&["config", "ls", "--format={{.Name}}"])?.ok()?;
    let listed: BTreeSet<_> = listed.lines().collect();
    written.retain(|name| !listed.contains(name.as_str()));
    ensure!(written.is_empty(), "acknowledged writes were lost: {written:?}");
    Ok(())
}

#[test]
#[ignore = "needs the released binary: cargo xtask soak upgrade"]
fn a_paused_roll_out_keeps_its_password_through_an_upgrade_and_rolls_back() -> Result<()> {
    let old = std::env::var_os("SKEP_OLD_BIN").context("SKEP_OLD_BIN is not set")?;
    let setup = Setup { binary: Some(old.into()), ..Setup::default() };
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
        replace_binary(&mut swarm, node)?;
        is_protected(&swarm)?;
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
fn a_moved_volume_a_stale_copy_and_an_offline_device_keep_their_roles() -> Result<()> {
    let old = std::env::var_os("SKEP_OLD_BIN").context("SKEP_OLD_BIN is not set")?;
    let setup = Setup { binary: Some(old.into()), ..Setup::default() };
    let mut swarm = Swarm::form_with(1, 2, &setup, &[])?;
    let run = |swarm: &Swarm, line: &str| skep(swarm, "m1", line);
    let count = |swarm: &Swarm, port| -> Result<u64> {
        let get = || Ok(swarm.get("m1", port, "/count/data")?.body.parse()?);
        wait_for("an acknowledged write", get, |_| true)
    };
    let copies =
        |swarm: &Swarm| run(swarm, "volume ls --all --format {{.Name}}@{{.Node}}:{{.Status}}");
    swarm.load("rt-http", "web:1")?;
    for (name, port, node, affinity) in [
        ("moved", 8080, "w1", "preferred"),
        ("stale", 8081, "w1", "preferred"),
        ("device", 8082, "w2", "required"),
    ] {
        let mount = format!("--mount src={name},dst=/data --label skep.volume_affinity={affinity}");
        let place = format!("--constraint node.hostname=={node} --update-monitor 1ms");
        run(&swarm, &format!("service create --name {name} -p {port}:80 {mount} {place} web:1"))?;
        assert_eq!(count(&swarm, port)?, 1);
    }
    run(&swarm, "service update --constraint-rm node.hostname==w1 moved")?;
    run(&swarm, "volume move moved m1")?;
    // That release leaves the data behind.
    run(
        &swarm,
        "service update --constraint-rm node.hostname==w1 --constraint-add node.hostname==m1 stale",
    )?;
    assert_eq!([count(&swarm, 8080)?, count(&swarm, 8081)?], [2, 1]);
    skep(&swarm, "w2", "volume create moved")?;
    let known = || swarm["m1"].skep(&["volume", "move", "--from", "w2", "moved", "w2"])?.ok();
    wait_for("the device's report", known, |_| true)?;
    swarm["w2"].kill()?;

    ["m1", "w1"].into_iter().try_for_each(|node| restart_upgraded(&mut swarm, node))?;
    let problems = || run(&swarm, "problems --format {{.Kind}}:{{.Command}}");
    let ambiguous = "volume-ambiguous:skep volume move --replace --from w2 moved m1";
    let listed = wait_for("the migration", problems, |it| it.contains(ambiguous))?;
    ensure!(
        listed.contains("volume-left-behind:skep volume move --replace --from w1 stale m1"),
        "{listed}"
    );
    let expected = "moved@m1:\nstale@m1:\nmoved@w1:old copy; the data is on m1\n\
                    stale@w1:left behind; the volume is on m1\n";
    wait_for("the copies", || copies(&swarm), |it| it == expected)?;
    assert_eq!([count(&swarm, 8080)?, count(&swarm, 8081)?], [3, 2]);
    let pruned = skep(&swarm, "w1", "volume prune --all --force")?;
    ensure!(pruned.contains("moved") && !pruned.contains("stale"), "{pruned}");

    swarm["w2"].restart()?;
    assert_eq!(count(&swarm, 8082)?, 2);
    skep(&swarm, "w2", "volume create unused")?;
    skep(&swarm, "w2", "volume prune --all --force")?;
    assert_eq!(skep(&swarm, "w2", "volume ls -q")?, "device\nmoved\n");
    restart_upgraded(&mut swarm, "w2")?;
    wait_for("its removal", || Ok(skep(&swarm, "w2", "volume rm moved").is_ok()), |done| *done)?;
    let problems = || run(&swarm, "problems --format {{.Kind}}");
    wait_for("the end of the doubt", problems, |it| !it.contains("volume-ambiguous"))?;
    run(&swarm, "volume move moved w2")?;
    assert_eq!(count(&swarm, 8080)?, 4);
    Ok(())
}

/// Waits for no other node, because one may be offline.
fn restart_upgraded(swarm: &mut Swarm, node: &str) -> Result<()> {
    ensure!(swarm[node].stop()? == 0, "{node} did not stop cleanly");
    swarm[node].set_binary(binary()?);
    swarm[node].restart()
}

fn replace_binary(swarm: &mut Swarm, node: &str) -> Result<()> {
    restart_upgraded(swarm, node)?;
    swarm.wait_settled(node).map(drop)
}

/// Replaces a node's binary, then rolls out an update on the mixed swarm.
fn upgrade(swarm: &mut Swarm, node: &str) -> Result<()> {
    replace_binary(swarm, node)?;
    swarm.wait_tasks(node, "web", NODES.len(), |_| true)?;
    swarm[node].skep(&["service", "update", &format!("--env-add=TASK={node}"), "web"])?.ok()?;
    ensure!(swarm.wait_http(node, PORT)?.body.contains(node), "the update did not arrive");
    Ok(())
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
