//! The web UI's cost for a large swarm: `cargo xtask bench page`.
//!
//! A real manager serves the web UI for 50 simulated nodes with 1,000 tasks, some of which keep
//! failing and being replaced. It is all one process; the manager's threads are named, to separate
//! their CPU time from that of nodes and viewers.
#![expect(clippy::print_stdout, reason = "a benchmark talks to its terminal")]
#![expect(clippy::unwrap_used, reason = "a benchmark may panic")]

mod swarm;
mod viewer;

use std::fs;
use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Runtime};

use self::swarm::Swarm;
use self::viewer::Viewer;

/// The measurement period.
const SPAN: Duration = Duration::from_secs(20);
/// The time to reach a steady state.
const SETTLE: Duration = Duration::from_secs(5);
const VIEWERS: usize = 10;

/// The name of the manager's threads.
const MANAGER: &str = "manager";

fn main() {
    // `cargo test --benches` starts it too, to see that it starts.
    if std::env::args().any(|arg| arg == "--test") {
        return;
    }
    let runtime =
        |name| Builder::new_multi_thread().thread_name(name).enable_all().build().unwrap();
    let (managers, nodes): (Runtime, Runtime) = (runtime(MANAGER), runtime("nodes"));
    let swarm = Swarm::start(&managers, &nodes);
    println!("{} tasks run on {} nodes", swarm::TASKS, swarm::NODES);

    let (before, changes) = costs(&swarm);
    let viewers: Vec<Viewer> = (0..VIEWERS).map(|_| Viewer::look(&swarm.page())).collect();
    let (watched, _) = costs(&swarm);
    drop(viewers);
    let (after, _) = costs(&swarm);
    // The swarm's history grows meanwhile, which raises the baseline.
    let alone = (before + after) / 2.0;

    let line =
        |what: &str, measured: String, goal: &str| println!("{what:52} {measured:>10} {goal:>10}");
    let share = |share: f64| format!("{:.1} %", share * 100.0);
    line("", "measured".to_owned(), "goal");
    line("tasks placed, started, ended and forgotten a second", format!("{changes:.0}"), "100");
    line("the manager's share of a core, nobody looks", share(alone), "");
    line(&format!("  more for {VIEWERS} viewers"), share(watched - alone), "5 %");
    match idle(&swarm) {
        Some(idle) => line("a browser's main thread is idle", share(idle), "50 %"),
        None => println!("there is no browser here, or nothing that drives one"),
    }
}

/// The manager's share of a core, and task events per second.
fn costs(swarm: &Swarm) -> (f64, f64) {
    std::thread::sleep(SETTLE);
    let look = || (Instant::now(), cpu(), swarm.events.load(Ordering::Relaxed));
    let (start, cpu, events) = look();
    std::thread::sleep(SPAN);
    let (end, cpu_then, events_then) = look();
    let span = (end - start).as_secs_f64();
    ((cpu_then - cpu).as_secs_f64() / span, (events_then - events) as f64 / span)
}

/// The CPU time of the manager's threads.
fn cpu() -> Duration {
    let threads = fs::read_dir("/proc/self/task").unwrap().flatten().map(|thread| thread.path());
    let of_manager = threads.filter(|thread| {
        fs::read_to_string(thread.join("comm")).is_ok_and(|name| name.trim() == MANAGER)
    });
    let nanos = of_manager.filter_map(|thread| {
        let stat = fs::read_to_string(thread.join("schedstat")).ok()?;
        stat.split(' ').next()?.parse::<u64>().ok()
    });
    Duration::from_nanos(nanos.sum())
}

/// The idle fraction of a browser that shows the web UI.
fn idle(swarm: &Swarm) -> Option<f64> {
    let repository = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
    let mut browser = Command::new("node");
    browser.arg(format!("{repository}/tests/browser/idle.mjs")).arg(swarm.page());
    let shown = browser.env("PACKAGES", format!("{repository}/target/browser")).output().ok()?;
    String::from_utf8_lossy(&shown.stdout).trim().parse().ok()
}
