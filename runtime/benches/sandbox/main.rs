//! The sandbox's cost and its effect on neighbours: `cargo xtask bench sandbox`.
//!
//! `cargo bench -p skep-runtime -- http` runs one part of it (`start`, `memory`, `http`, `beside`,
//! `quota`). Clients, hyper and guests are in one process and share the machine's cores, so that
//! numbers of one run may be compared with each other, and with nothing else.
#![expect(clippy::print_stdout, reason = "a benchmark talks to its terminal")]
#![expect(clippy::unwrap_used, reason = "a benchmark may panic")]

mod load;
mod peer;
mod stage;

use std::sync::Arc;
use std::time::{Duration, Instant};

use skep_api::{Limits, NanoCpus};
use skep_runtime::Sandbox;

use self::load::{Load, Target, latencies, rate};
use self::peer::Peer;
use self::stage::{Bench, pss};

/// Starts whose median is taken.
const STARTS: usize = 200;
/// The duration of the load.
const SPAN: Duration = Duration::from_secs(4);
/// Rounds per compared server.
const ROUNDS: u32 = 4;
/// Closed-loop clients.
const CLIENTS: usize = 32;
/// Busy loops beside a service.
const LOOPS: usize = 4;

fn main() {
    // `cargo test --benches` starts it too, to see that it starts.
    if std::env::args().any(|arg| arg == "--test") {
        return;
    }
    let only = std::env::args().skip(1).find(|arg| !arg.starts_with('-'));
    let is_asked = |what: &str| only.as_ref().is_none_or(|only| only == what);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        println!("{:56} {:>12} {:>12}", "", "measured", "goal");
        if is_asked("start") {
            start().await;
        }
        if is_asked("memory") {
            memory().await;
        }
        if is_asked("http") {
            http().await;
        }
        if is_asked("beside") {
            beside().await;
        }
        if is_asked("quota") {
            quota().await;
        }
    });
}

fn row(what: &str, measured: String, goal: &str) {
    println!("{}", format!("{what:56} {measured:>12} {goal:>12}").trim_end());
}

async fn start() {
    let bench = Bench::new();
    let spin = bench.component("spin").await;
    let mut times = Vec::with_capacity(STARTS);
    for _ in 0..STARTS {
        let output = Arc::<stage::FirstLine>::default();
        let begin = Instant::now();
        let sandbox = bench.runtime.start(&spin, stage::plan("spin", output.clone())).unwrap();
        output.wait().await;
        times.push(begin.elapsed());
        drop(sandbox);
    }
    times.sort();
    row("start of a cached component to its first line, median", ms(times[STARTS / 2]), "1 ms");
    row("start of a cached component to its first line, p99", ms(times[STARTS * 99 / 100]), "");
}

async fn memory() {
    // Ten thousand servers need a larger `vm.max_map_count`: `cargo xtask soak tasks` starts them.
    for (guest, count, what, goal) in [
        ("hello-http", 1000, "http task", "8 KB"),
        ("hello-http", 10_000, "http task", "8 KB"),
        ("echo", 1000, "std::net server", "80 KB"),
    ] {
        let bench = Bench::new();
        // Warm up: the component's code, the engine, the threads.
        let first = bench.listening(guest).await;
        let before = pss();
        let mut tasks = Vec::with_capacity(count);
        for _ in 0..count {
            tasks.push(bench.listening(guest).await);
        }
        let each = pss().saturating_sub(before) as f64 / count as f64;
        row(&format!("memory of an idle {what}, PSS of {count}"), format!("{each:.1} KB"), goal);
        drop((first, tasks));
    }
}

async fn http() {
    let bench = Bench::new();
    let fresh = Target::Guest(bench.service().await).listen().await;
    let reused = Target::Guest(bench.reusing_service().await).listen().await;
    let mut servers = vec![
        ("plain hyper", Target::Hyper.listen().await),
        ("an instance each", fresh),
        ("instances reused", reused),
    ];
    let peers = (Peer::start("hello-http", 1), Peer::start("hello-http", 1_000_000));
    servers
        .extend(peers.0.iter().map(|peer| ("`wasmtime serve`, an instance each", peer.target())));
    servers.extend(peers.1.iter().map(|peer| ("`wasmtime serve`, reused", peer.target())));
    // Alternate, so that background load affects all equally.
    let mut rates = vec![0.0; servers.len()];
    for _ in 0..ROUNDS {
        for (sum, (_, server)) in rates.iter_mut().zip(&servers) {
            *sum += rate(server, CLIENTS, SPAN / ROUNDS).await / f64::from(ROUNDS);
        }
    }
    for (rate, (what, _)) in rates.iter().zip(&servers) {
        row(&format!("requests a second, {what}"), format!("{rate:.0}"), "");
    }
    let ratio = |of: usize, to: usize| Some(format!("{:.2}", rates.get(of)? / rates.get(to)?));
    for (what, of, to, goal) in [
        ("  an instance each, of plain hyper's", 1, 0, ""),
        ("  instances reused, of plain hyper's", 2, 0, ""),
        ("  an instance each, of `wasmtime serve`'s", 1, 3, "1.5"),
        ("  instances reused, of `wasmtime serve`'s", 2, 4, "1"),
    ] {
        row(what, ratio(of, to).unwrap_or_else(|| "not installed".to_owned()), goal);
    }
}

async fn beside() {
    let bench = Bench::new();
    let service = bench.service().await;
    let alone = rate(&Target::Guest(service.clone()), CLIENTS, SPAN).await;
    let fifth = Load { per_second: alone / 5.0, span: SPAN };
    let quiet = latencies(&Target::Guest(service.clone()), fifth).await;
    let mut loops: Vec<Sandbox> = Vec::new();
    for _ in 0..LOOPS {
        loops.push(bench.start("spin", Limits::default()).await);
    }
    let busy = latencies(&Target::Guest(service.clone()), fifth).await;
    row("p99 at a fifth of its rate, alone", ms(quiet.p99), "");
    row("p99 at a fifth of its rate, beside four busy loops", ms(busy.p99), "20 ms");
    row("  requests lost", busy.lost.to_string(), "0");
    let all = |service: &Sandbox| -> (Duration, Duration) {
        (service.cpu_time(), loops.iter().map(Sandbox::cpu_time).sum())
    };
    let before = all(&service);
    rate(&Target::Guest(service.clone()), CLIENTS, SPAN).await;
    let after = all(&service);
    let own = (after.0 - before.0).as_secs_f64();
    let others = (after.1 - before.1).as_secs_f64();
    let fair = 1.0 / (LOOPS + 1) as f64;
    let share = own / (own + others) / fair;
    row("of its fair share of CPU time when saturated", format!("{:.0} %", share * 100.0), "80 %");
}

async fn quota() {
    let bench = Bench::new();
    let limits = Limits { cpus: NanoCpus(250_000_000), ..Limits::default() };
    let spin = bench.start("spin", limits).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let (begin, before) = (Instant::now(), spin.cpu_time());
    tokio::time::sleep(SPAN).await;
    let share = (spin.cpu_time() - before).as_secs_f64() / begin.elapsed().as_secs_f64();
    row("CPUs of a task that is limited to 0.25", format!("{share:.3}"), "0.25 ± 0.02");
}

fn ms(time: Duration) -> String {
    format!("{:.2} ms", time.as_secs_f64() * 1e3)
}
