//! Where tasks go: to their volumes, away from faulty disks, and off drained nodes without a gap.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::json;
use skep_api::ComponentSpec;
use skep_tests::swarm::Swarm;
use skep_tests::{Finished, LIMIT, SmallDisk, http, wait_for};

fn skep(swarm: &Swarm, node: &str, line: &str) -> Result<Finished> {
    swarm[node].skep(&Vec::from_iter(line.split(' ')))
}

/// Waits until the output of a command on `m1` contains `text`.
fn wait_output(swarm: &Swarm, line: &str, text: &str) -> Result<Finished> {
    let what = format!("`{line}` to show `{text}`");
    wait_for(&what, || skep(swarm, "m1", line), |done| done.stdout.contains(text))
}

fn deploy(swarm: &Swarm, version: u32, affinity: &str) -> Result<Finished> {
    let db = json!({
        "image": "web:1",
        "environment": [format!("VERSION={version}")],
        "volumes": ["data:/data"],
        "deploy": {"update_config": {"monitor": "1ms"}},
        "x-skep": {"volume_affinity": affinity},
    });
    let file = json!({"services": {"db": db}, "volumes": {"data": {}}}).to_string();
    swarm["m1"].skep_input(&["stack", "deploy", "-c", "-", "app"], file.as_bytes())
}

#[test]
fn a_slot_follows_its_volume_through_a_removal_and_a_rejoin_and_warns_when_it_moves() -> Result<()>
{
    let swarm = Swarm::form(1, 1)?;
    swarm.load("rt-http", "web:1")?;
    let runs_on = |node: &str| swarm.wait_tasks("m1", "app_db", 1, |name| name == node);
    skep(&swarm, "m1", "node update --availability pause m1")?.ok()?;
    deploy(&swarm, 1, "required")?.ok()?;
    skep(&swarm, "m1", "node update --availability active m1")?.ok()?;
    // Without the volume, the scheduler would now prefer the idle manager.
    skep(&swarm, "m1", "service create -d --name busy --constraint node.hostname==w1 web:1")?
        .ok()?;
    skep(&swarm, "m1", "stack rm app")?.ok()?;
    deploy(&swarm, 2, "required")?.ok()?;
    runs_on("w1")?;

    skep(&swarm, "w1", "swarm leave --force")?.ok()?;
    skep(&swarm, "m1", "node rm --force w1")?.ok()?;
    let waiting = "waiting for volume app_data on w1, which was removed";
    wait_output(&swarm, "service ps --no-trunc app_db", waiting)?;
    swarm.join("w1", "worker", "m1")?.ok()?;
    runs_on("w1")?;
    let listed = skep(&swarm, "m1", "service ps --no-trunc app_db")?.ok()?;
    ensure!(!listed.contains("volume is new") && !listed.contains("volume differs"), "{listed}");

    skep(&swarm, "m1", "node update --availability pause w1")?.ok()?;
    let moved = deploy(&swarm, 3, "preferred")?;
    let warning = "volume is new: app_data starts empty on m1; its data is on w1, which is paused";
    ensure!(moved.stderr.contains("warning: app_db.1 has its volume app_data on w1"), "{moved:?}");
    ensure!(moved.stderr.contains(warning), "{moved:?}");
    wait_output(&swarm, "service ps app_db", "volume is new")?;
    wait_output(&swarm, "events --since 1h --until 0s --filter event=warning", warning).map(drop)
}

#[test]
fn a_manager_without_a_leader_removes_only_by_force() -> Result<()> {
    let mut swarm = Swarm::form(2, 0)?;
    swarm.load("rt-http", "web:1")?;
    for node in ["m1", "m2"] {
        for command in ["volume create data", "volume prune -af", "volume create data"] {
            skep(&swarm, node, command)?.ok()?;
        }
    }
    swarm["m2"].kill()?;
    for command in ["volume prune -af", "volume rm data", "image prune -af", "image rm web:1"] {
        let refused = skep(&swarm, "m1", command)?.refused()?;
        ensure!(refused.contains("confirm"), "{command}: {refused}");
    }
    let shown = skep(&swarm, "m1", "volume inspect data")?.ok()?;
    ensure!(shown.contains(r#""Kind": "unknown""#), "{shown}");
    skep(&swarm, "m1", "image inspect web:1")?.ok()?;
    skep(&swarm, "m1", "volume rm --force data")?.ok().map(drop)
}

#[test]
fn a_worker_keeps_a_volume_that_an_update_may_return_to() -> Result<()> {
    let mut swarm = Swarm::form(1, 1)?;
    swarm.load("rt-http", "web:1")?;
    let create = "service create --name db --constraint node.hostname==w1 --update-monitor 1ms";
    skep(&swarm, "m1", &format!("{create} --mount src=data,dst=/data web:1"))?.ok()?;
    skep(&swarm, "m1", "service update -d --update-monitor 1h --mount-rm /data db")?.ok()?;
    let remove = || skep(&swarm, "w1", "volume rm --force data");
    wait_for("the managers' refusal", remove, |it| it.stderr.contains("earlier version of db"))?;
    skep(&swarm, "w1", "volume create spare")?.ok()?;
    let resting = "service create -d --name idle --replicas 0 --mount src=idle,dst=/data web:1";
    skep(&swarm, "m1", resting)?.ok()?;
    for node in ["m1", "w1"] {
        for command in ["volume create idle", "volume prune --all --force"] {
            skep(&swarm, node, command)?.ok()?;
        }
        let refused = skep(&swarm, node, "volume rm idle")?.refused()?;
        ensure!(refused.contains("has the data of service idle"), "{refused}");
        skep(&swarm, node, "volume rm --force idle")?.ok()?;
    }
    assert_eq!(skep(&swarm, "w1", "volume ls -q")?.ok()?, "data\n");

    swarm["m1"].stop()?;
    let refused = skep(&swarm, "w1", "volume rm data")?.refused()?;
    ensure!(refused.contains("no manager confirms"), "{refused}");
    skep(&swarm, "w1", "volume rm --force data")?.ok().map(drop)
}

#[test]
fn a_stalled_or_full_block_device_is_reported_avoided_and_cleared() -> Result<()> {
    let disk = SmallDisk::ext4(64)?;
    let mut swarm = Swarm::form(1, 0)?;
    swarm.add_with("w1", disk.setup())?;
    swarm.join("w1", "worker", "m1")?.ok()?;
    swarm.load("rt-http", "web:1")?;
    let list = "node ls --filter name=w1 --format {{.Status}}[{{.Conditions}}]";
    wait_output(&swarm, list, "Ready[]")?;

    disk.stall()?;
    let while_stalled = || {
        wait_output(&swarm, list, "Ready[disk-stalled]")?;
        skep(&swarm, "m1", "service create -d --name web --replicas 2 web:1")?.ok()?;
        swarm.wait_tasks("m1", "web", 2, |node| node == "m1")
    };
    let avoided = while_stalled();
    disk.resume()?;
    avoided?;

    disk.fill()?;
    wait_output(&swarm, list, "Ready[disk-full]")?;
    wait_output(&swarm, "node inspect --pretty w1", "disk-full")?;
    wait_output(
        &swarm,
        "events --since 1h --until 0s --filter type=node",
        "conditions.new=disk-stalled",
    )?;
    let metrics = http::get_unix(&swarm["m1"].socket(), "/metrics")?.body;
    ensure!(metrics.contains(r#"name="w1",condition="disk-full"} 1"#), "{metrics}");
    let refused = skep(&swarm, "w1", "volume create data")?.refused()?;
    ensure!(refused.contains("the node's disk is full"), "{refused}");
    skep(&swarm, "m1", "service create -d --name pinned --constraint node.hostname==w1 web:1")?
        .ok()?;
    wait_output(&swarm, "service ps --no-trunc pinned", "(the node's disk is full)")?;

    disk.make_room()?;
    wait_output(&swarm, list, "Ready[]").map(drop)
}

/// Starts a request to `/echo`, which stays in flight until [`finish`].
fn begin(swarm: &Swarm) -> Result<TcpStream> {
    let mut stream =
        swarm.network().connect("m1", SocketAddr::from((swarm["m1"].address(), 8080)))?;
    stream.set_read_timeout(Some(LIMIT))?;
    let head = "POST /echo HTTP/1.1\r\nhost: web\r\nconnection: close\r\ncontent-length: 8\r\n\r\n";
    stream.write_all(format!("{head}open").as_bytes())?;
    stream.read_exact(&mut [0; 12])?;
    Ok(stream)
}

fn finish(mut stream: TcpStream) -> Result<()> {
    stream.write_all(b"done")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(response.contains("done"), "the request was cut: {response}");
    Ok(())
}

#[test]
fn a_drain_starts_the_successor_first_and_a_scale_down_lets_a_request_finish() -> Result<()> {
    let swarm = Swarm::form(1, 1)?;
    swarm.load("rt-http", "web:1")?;
    skep(&swarm, "m1", "node update --availability pause m1")?.ok()?;
    skep(&swarm, "m1", "service create -d --name web -p 8080:80 web:1")?.ok()?;
    wait_for("a response", || swarm.get("m1", 8080, "/served"), |got| got.status == 200)?;
    skep(&swarm, "m1", "node update --availability active m1")?.ok()?;

    let request = begin(&swarm)?;
    skep(&swarm, "m1", "node update --availability drain w1")?.ok()?;
    swarm.wait_tasks("m1", "web", 1, |node| node == "m1")?;
    finish(request)?;

    let request = begin(&swarm)?;
    skep(&swarm, "m1", "service scale -d web=0")?.ok()?;
    swarm.wait_tasks("m1", "web", 0, |_| true)?;
    let stopping = Instant::now();
    let outlasted = |elapsed: &Duration| *elapsed > ComponentSpec::STOP_GRACE_DEFAULT * 11 / 10;
    wait_for("the default grace period to pass", || Ok(stopping.elapsed()), outlasted)?;
    finish(request)
}
