//! Image transfers to a worker: deltas, and an update over a slow link with loss and cuts.

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use sha2::{Digest, Sha256};
use skep_tests::swarm::{Seen, Swarm};
use skep_tests::{Registry, guest, wait_for_within};

const CREATE: &str = "service create -d --name web -p 8080:80 --constraint node.role==worker \
                      -l skep.stay_on_disconnect=true";
/// The incompressible bytes in a padded image: a minute at 256 kbit/s.
const PADDING: u64 = 2 << 20;

fn skep(swarm: &Swarm, line: &str) -> Result<String> {
    swarm["m1"].skep(&Vec::from_iter(line.split_whitespace()))?.ok()
}

/// Loads `hello-http` with a custom section that differs between versions in one byte.
fn load_padded(swarm: &Swarm, name: &str, version: u8) -> Result<()> {
    let mut wasm = fs::read(guest("hello-http")?)?;
    // The section's id, its length of `PADDING + 2` as LEB128, and its name.
    wasm.extend([0, 0x82, 0x80, 0x80, 1, 1, version]);
    wasm.extend((0..PADDING / 32).flat_map(|n| Sha256::digest(n.to_le_bytes())));
    let path = swarm["m1"].dir().join("padded.wasm");
    fs::write(&path, wasm)?;
    skep(swarm, &format!("image load {} -t {name}", path.display())).map(drop)
}

fn wait_running(swarm: &Swarm, image: &str) -> Result<()> {
    let tasks = || skep(swarm, "service ps web --format {{.Image}}={{.CurrentState}}");
    let runs = |text: &String| text.contains(&format!("{image}=Running"));
    wait_for_within(Duration::from_secs(300), image, tasks, runs).map(drop)
}

#[test]
fn an_update_from_a_registry_reaches_a_worker_as_a_delta() -> Result<()> {
    let swarm = Swarm::form(1, 1)?;
    let registry = swarm.network().inside("m1", Registry::start_in_namespace)?;
    let mut received = Vec::new();
    for (version, command) in [(b'1', CREATE), (b'2', "service update -d web --image")] {
        let image = registry.image(&format!("web:{version}"));
        load_padded(&swarm, &image, version)?;
        skep(&swarm, &format!("image push {image}"))?;
        skep(&swarm, &format!("image rm {image}"))?;
        let before = swarm["w1"].received_bytes()?;
        skep(&swarm, &format!("{command} {image}"))?;
        wait_running(&swarm, &image)?;
        received.push(swarm["w1"].received_bytes()? - before);
    }
    ensure!(received[0] > PADDING && received[1] < PADDING / 10, "{received:?}");
    Ok(())
}

#[test]
#[ignore = "takes minutes; `cargo xtask soak edge slow-link` runs it"]
#[expect(clippy::print_stdout, reason = "the soak reports its progress")]
fn an_update_completes_over_256_kbit_with_loss_and_cuts() -> Result<()> {
    let swarm = Swarm::form(1, 1)?;
    swarm["m1"].load("hello-http", "web:1")?;
    load_padded(&swarm, "web:2", b'2')?;
    skep(&swarm, &format!("{CREATE} web:1"))?;
    swarm.wait_http("w1", 8080)?;
    for host in ["m1", "w1"] {
        let mut line = swarm.network().launcher(host);
        let limit = "tc qdisc add dev eth0 root tbf rate 256kbit burst 3100 latency 400ms";
        line.extend(limit.split(' ').map(str::to_owned));
        swarm[host].run(Command::new(&line[0]).args(&line[1..]))?.ok()?;
    }
    swarm.network().lose_some(2)?;
    let (began, before, done) =
        (Instant::now(), swarm["w1"].received_bytes()?, AtomicBool::new(false));
    let served = std::thread::scope(|scope| {
        let client = scope.spawn(|| {
            let mut served = 0;
            while !done.load(Ordering::Relaxed) {
                let response = swarm.get("w1", 8080, "/")?;
                ensure!(response.status == 200, "after {:?}: {response:?}", began.elapsed());
                served += 1;
                sleep(Duration::from_millis(500));
            }
            Ok(served)
        });
        let updated = update_with_cuts(&swarm, before);
        done.store(true, Ordering::Relaxed);
        updated.and(client.join().expect("the client does not panic"))
    })?;
    let received = swarm["w1"].received_bytes()? - before;
    println!(
        "updated in {:.0?} with {received} bytes; all {served} requests served",
        began.elapsed()
    );
    ensure!(received < PADDING * 3 / 2, "the transfer did not resume");
    let downs = swarm["m1"].log().matches("node is down").count();
    ensure!(downs <= 3, "declared down {downs} times, with three cuts");
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the soak reports its progress")]
fn update_with_cuts(swarm: &Swarm, before: u64) -> Result<()> {
    skep(swarm, "service update -d --image web:2 web")?;
    let (limit, received) = (Duration::from_secs(120), || swarm["w1"].received_bytes());
    // The second cut lasts long enough for the node to be declared down.
    for (quarters, seconds) in [(1, 5), (2, 30), (3, 10)] {
        wait_for_within(limit, "progress", received, |now| now - before > quarters * PADDING / 4)?;
        let tasks = || skep(swarm, "service ps web");
        println!(
            "{}",
            wait_for_within(limit, "a report", tasks, |text| text.contains("(downloading"))?
        );
        swarm.network().part(&["m1"], &["w1"])?;
        sleep(Duration::from_secs(seconds));
        swarm.network().heal()?;
        swarm.network().lose_some(2)?;
        swarm.wait_seen("m1", "w1", "ready", Seen::is_worker)?;
    }
    wait_running(swarm, "web:2")
}
