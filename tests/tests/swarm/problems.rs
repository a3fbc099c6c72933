//! Notifications across a change of leader. Each manager reaches the receivers on its own loopback.

use std::fs;
use std::net::TcpListener;
use std::path::Path;

use anyhow::Result;
use skep_tests::swarm::Swarm;
use skep_tests::{Receiver, SmallDisk, wait_for};

const MANAGERS: [&str; 3] = ["m1", "m2", "m3"];
const ADDRESS: &str = "127.0.0.1:9900";
const BROKEN_ADDRESS: &str = "127.0.0.1:9901";
/// Every kind except `node-down`, whose start the first leader cannot deliver.
const PROBLEMS: [&str; 7] = [
    "replicas-missing stuck",
    "rollout-failed app",
    "job-failed job",
    "certificate-failing shop.test",
    "disk-full w2",
    "backup-failing target",
    "webhook-failing broken",
];

#[test]
fn each_kind_of_problem_arrives_once_and_is_resolved_although_the_leader_is_killed() -> Result<()> {
    let (disk, vault) = (SmallDisk::ext4(64)?, tempfile::tempdir()?);
    let mut swarm = Swarm::form(3, 1)?;
    swarm.add_with("w2", disk.setup())?;
    swarm.join("w2", "worker", "m1")?.ok()?;
    swarm.wait_settled("m1")?;
    let (target, moved) = (vault.path().join("target"), vault.path().join("moved"));
    enable_backups(&swarm, &target)?;
    let (receiver, broken) = (listen(&swarm, ADDRESS)?, listen(&swarm, BROKEN_ADDRESS)?);
    broken.refuse();
    for (flags, name, address) in [
        ("--type=json --delay=1s", "ops", ADDRESS),
        ("--type=heartbeat --interval=1s", "alive", ADDRESS),
        ("--type=heartbeat --interval=1s", "broken", BROKEN_ADDRESS),
    ] {
        let line = format!("webhook create {flags} {name} -");
        let address = format!("http://{address}/{name}");
        swarm["m1"].skep_input(&Vec::from_iter(line.split(' ')), address.as_bytes())?.ok()?;
    }
    disk.fill()?;
    fs::rename(&target, &moved)?;
    fs::write(&target, "")?;
    create_failing_services(&swarm)?;
    for problem in PROBLEMS {
        receiver.wait_change("/ops", &format!("started {problem}"))?;
    }

    // The leader dies with those problems delivered, and a message that the receiver has refused.
    receiver.refuse();
    swarm["w1"].kill()?;
    swarm.wait_seen("m1", "w1", "down", |node| node.state == "down")?;
    let refused =
        || Ok(Vec::from_iter(receiver.requests("/ops").into_iter().filter(|it| !it.is_accepted)));
    let pending = wait_for("a refused message", refused, |all| !all.is_empty())?.remove(0);
    let leader = swarm.wait_leader(&MANAGERS)?;
    swarm[leader.as_str()].kill()?;
    receiver.accept();
    let beats = receiver.requests("/alive").len();
    let changes = receiver.wait_change("/ops", "started node-down w1")?;
    let requests = receiver.requests("/ops");
    let id = &pending.headers["webhook-id"];
    let repeated = requests.iter().filter(|it| it.is_accepted && it.headers["webhook-id"] == *id);
    assert_eq!(repeated.count(), 1, "{requests:?}");
    let is_open = |problem: &&str| !changes.contains(&format!("resolved {problem}"));
    assert!(PROBLEMS.iter().all(is_open), "{changes:?}");
    wait_for("a heartbeat", || Ok(receiver.requests("/alive").len()), |count| *count > beats)?;

    broken.accept();
    disk.make_room()?;
    fs::remove_file(&target)?;
    fs::rename(&moved, &target)?;
    swarm["w1"].restart()?;
    let survivor = swarm.managers_but(&[leader.as_str()]).remove(0);
    skep(&swarm, &survivor, "service rm stuck app job web")?;
    for problem in PROBLEMS.into_iter().chain(["node-down w1"]) {
        let changes = receiver.wait_change("/ops", &format!("resolved {problem}"))?;
        assert_eq!(changes.iter().filter(|it| it.ends_with(problem)).count(), 2, "{changes:?}");
    }
    Ok(())
}

fn skep(swarm: &Swarm, node: &str, line: &str) -> Result<String> {
    swarm[node].skep(&Vec::from_iter(line.split(' ')))?.ok()
}

fn listen(swarm: &Swarm, address: &str) -> Result<Receiver> {
    let receiver = Receiver::default();
    for name in MANAGERS {
        receiver.listen(swarm.network().inside(name, || Ok(TcpListener::bind(address)?))?);
    }
    Ok(receiver)
}

fn enable_backups(swarm: &Swarm, target: &Path) -> Result<()> {
    let key = target.with_file_name("key");
    let public = skep(swarm, "m1", &format!("backup keygen -o {}", key.display()))?;
    skep(
        swarm,
        "m1",
        &format!("backup enable {} --recipient {}", target.display(), public.trim()),
    )?;
    skep(swarm, "m1", "backup now").map(drop)
}

/// The tasks stay on m1, which has their images, and whose disk has room.
fn create_failing_services(swarm: &Swarm) -> Result<()> {
    swarm.load("hello-http", "web:1")?;
    swarm.load("exit-code", "exit:1")?;
    skep(swarm, "m1", "service create -d --name stuck --constraint node.labels.a==b web:1")?;
    for rest in [
        "app web:1",
        "job --mode replicated-job --restart-condition none exit:1 3",
        "web --label skep.routes=shop.test web:1",
    ] {
        skep(
            swarm,
            "m1",
            &format!("service create -d --constraint node.hostname==m1 --name {rest}"),
        )?;
    }
    // Nothing listens on this port in the managers' namespaces.
    skep(swarm, "m1", "swarm update --acme-directory https://127.0.0.1:9902/")?;
    swarm["m1"].wait_running("app", 1)?;
    skep(swarm, "m1", "service update -d --image exit:1 --args 3 app").map(drop)
}
