//! `cargo xtask soak node`: deploys, crashes and removals on a 64 MB disk.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use skep_tests::{Daemon, SmallDisk, free_port, http, memory_kb, wait_for};

/// At this pace, the audit log and the event history fill up within the first quarter of the run.
const ROUND: Duration = Duration::from_millis(750);
/// Growth between the second and the last quarter that still counts as flat: under 2 kB per round.
const MEMORY_GROWTH_KB_MAX: u64 = 2048;
/// Disk use rises and falls with each compaction of the Raft log.
const DISK_GROWTH_KB_MAX: u64 = 4096;

#[test]
#[ignore = "takes 30 minutes: cargo xtask soak node"]
#[expect(clippy::print_stdout, reason = "the soak reports its measurements")]
fn memory_and_disk_use_stay_flat() -> Result<()> {
    let minutes: u64 = std::env::var("SKEP_SOAK_MINUTES").map_or(Ok(30), |text| text.parse())?;
    let disk = SmallDisk::new(64)?;
    let mut daemon = Daemon::start_with(disk.setup())?;
    daemon.init_swarm()?;
    daemon.load("hello-http", "web:1")?;
    daemon.load("trap", "trap:1")?;
    let crashing = ["service", "create", "-d", "--name=crash", "--restart-delay=300ms", "trap:1"];
    daemon.skep(&crashing)?.ok()?;

    let (port, mut rounds, mut quarters) = (free_port()?, 0, Vec::new());
    for quarter in 1..=4 {
        let end = Instant::now() + Duration::from_secs(minutes * 15);
        let (mut memory, mut used) = (Vec::new(), Vec::new());
        while Instant::now() < end {
            let start = Instant::now();
            rounds += 1;
            round(&daemon, port, rounds)?;
            std::thread::sleep(ROUND.saturating_sub(start.elapsed()));
            memory.push(memory_kb(daemon.pid()?, "RssAnon")?);
            used.push(disk.used()? >> 10);
        }
        let [memory, used] = [memory, used].map(|mut samples| {
            samples.sort_unstable();
            samples[samples.len() / 2]
        });
        println!("quarter {quarter}: {rounds} rounds, median memory {memory} kB, disk {used} kB");
        quarters.push((memory, used));
    }
    let metrics = http::get_unix(&daemon.socket(), "/metrics")?.body;
    metrics
        .lines()
        .filter(|line| line.contains("starts_total{"))
        .for_each(|line| println!("{line}"));
    ensure!(quarters[3].0 <= quarters[1].0 + MEMORY_GROWTH_KB_MAX, "memory grows");
    ensure!(quarters[3].1 <= quarters[1].1 + DISK_GROWTH_KB_MAX, "disk use grows");

    // The daemon itself crashes only now, because a restart would hide a leak.
    for crash in 1..=5 {
        daemon.kill()?;
        daemon.restart()?;
        round(&daemon, port, rounds + crash)?;
    }
    Ok(())
}

/// Deploys a stack with a large config, sends it a request and removes it.
fn round(daemon: &Daemon, port: u16, number: u32) -> Result<()> {
    let stack = format!("round{number}");
    let file = format!(
        "services:
  web:
    image: web:1
    environment: [TASK={stack}]
    ports: ['{port}:80']
    configs: [large]
    deploy: {{replicas: 2}}
configs:
  large: {{file: large}}
"
    );
    std::fs::write(daemon.dir().join("stack.yml"), file)?;
    std::fs::write(daemon.dir().join("large"), vec![b'x'; 300_000])?;
    daemon.skep(&["stack", "deploy", "--detach", "-c", "stack.yml", &stack])?.ok()?;
    wait_for("a response", || http::get(port, "/"), |response| response.body.contains(&stack))?;
    daemon.skep(&["stack", "rm", &stack])?.ok().map(drop)
}
