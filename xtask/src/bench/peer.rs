//! `cargo xtask bench peer [PART...]`: the release binary from outside, in turns with wasmtime.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use skep_tests::{Daemon, Setup, free_port, guest, http, wait_for};

use super::memory;
use super::stores::{rate, requests_per_second};
use crate::command::{self, cargo, found, repository};
use crate::{guests, install, release, soak};

const PARTS: [&str; 5] = ["requests", "calls", "start", "loops", "memory"];
const ROUNDS: usize = 5;
const CONNECTIONS: usize = 32;
/// The event of `perf`, which only root may count.
const SYSTEM_CALLS: &str = "raw_syscalls:sys_enter";
/// Memory is read at these numbers of tasks.
const TASKS: [usize; 4] = [1000, 2000, 3000, 4000];
/// Pool settings of `wasmtime serve`; the fastest counts. 256 KiB is Skep's own, 2 MiB covers the
/// stack and data of a Rust component, and 64 MiB all that a JavaScript component touches.
pub(super) const POOLS: [Pool; 5] = [
    Pool { resident: 0, pagemap_scan: false },
    Pool { resident: 256 << 10, pagemap_scan: false },
    Pool { resident: 2 << 20, pagemap_scan: false },
    Pool { resident: 2 << 20, pagemap_scan: true },
    Pool { resident: 64 << 20, pagemap_scan: true },
];
const LOOPS: [(&str, &str); 2] = [
    ("f64.floor", "(f64.store (local.get $at) (f64.floor (f64.load (local.get $at))))"),
    (
        "i8x16.swizzle",
        "(v128.store (local.get $at) (i8x16.swizzle (v128.load (local.get $at)) (v128.load (i32.const 32768))))",
    ),
];

/// How `wasmtime serve` resets an instance's memory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pool {
    resident: usize,
    pagemap_scan: bool,
}

impl fmt::Display for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scan = if self.pagemap_scan { "with" } else { "without" };
        write!(f, "keeps {} KiB resident, {scan} pagemap_scan", self.resident >> 10)
    }
}

pub(super) fn require_wasmtime() -> Result<()> {
    ensure!(
        found("wasmtime"),
        "the peer is missing: download a release of wasmtime 51, or build it as they are built, with \
         `CARGO_PROFILE_RELEASE_PANIC=abort cargo install --locked wasmtime-cli@^51`"
    );
    Ok(())
}

/// The peer's name and version. Patch releases matter: 48.0.8 ends a pagemap scan after 32 regions.
pub(super) fn version() -> Result<String> {
    let output = Command::new("wasmtime").arg("--version").output()?;
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Runs the named parts, or all of them.
pub(crate) fn run(parts: &[&str]) -> Result<()> {
    require_wasmtime()?;
    guests::build()?;
    let binary = release::build()?;
    let parts = if parts.is_empty() { &PARTS } else { parts };
    println!("medians of {ROUNDS} rounds, with their range, against {}", version()?);
    parts.iter().try_for_each(|part| match *part {
        "requests" => {
            for wasm in [guest("hello-http")?, plain()?, rust_app("axum", "app-axum.wasm")?] {
                requests(&binary, &wasm, (false, CONNECTIONS), "1.3, and 2 with axum")?;
                requests(&binary, &wasm, (true, CONNECTIONS), "0.9")?;
            }
            requests(&binary, &plain()?, (true, 1), "0.9")?;
            // Its JavaScript engine handles one request per instance: reused, the peer fails.
            requests(&binary, &hono()?, (false, CONNECTIONS), "at least 1.0")
        }
        "calls" => system_calls(&binary),
        "start" => first_start(&binary, &hono()?),
        "loops" => LOOPS.iter().try_for_each(|(name, step)| guest_loop(&binary, name, step)),
        "memory" => task_memory(&binary),
        _ => bail!("unknown part `{part}`: choose from {}", PARTS.join(", ")),
    })
}

fn requests(binary: &Path, wasm: &Path, load: (bool, usize), goal: &str) -> Result<()> {
    let (own, peer, _) = rates(binary, wasm, load, ROUNDS)?;
    let mode = if load.0 { "reused" } else { "default" };
    let name = wasm.file_stem().unwrap_or_default().display();
    report(&format!("{name}, {mode}, {} clients", load.1), &own, &peer, goal);
    Ok(())
}

/// The sorted request rates of Skep and of the fastest peer, and that peer's setting.
pub(super) fn rates(
    binary: &Path,
    wasm: &Path,
    (reuse, connections): (bool, usize),
    rounds: usize,
) -> Result<(Vec<f64>, Vec<f64>, Pool)> {
    let mut daemon = start(binary)?;
    let mut ports = vec![serve(&daemon, wasm, &format!("--label=skep.instance_reuse={reuse}"))?];
    // A reused instance is rarely reset, so the pool's settings make no difference.
    let pools = if reuse { &POOLS[..1] } else { &POOLS };
    let peers = pools.iter().map(|pool| Peer::start(wasm, reuse, *pool));
    let peers = peers.collect::<Result<Vec<_>>>()?;
    ports.extend(peers.iter().map(|peer| peer.port));
    let rate = |index: usize| requests_per_second(ports[index], "/world", connections);
    let mut rates = in_turns(ports.len(), rounds, rate)?;
    let own = rates.remove(0);
    let best = rates.into_iter().zip(pools).max_by(|a, b| middle(&a.0).total_cmp(&middle(&b.0)));
    let (peer, pool) = best.context("no peer ran")?;
    daemon.kill().map(|()| (own, peer, *pool))
}

/// Counts the system calls of all of a server's threads, with reused instances.
fn system_calls(binary: &Path) -> Result<()> {
    install::programs(&[("perf", "linux-perf")])?;
    let (mut daemon, wasm) = (start(binary)?, plain()?);
    let port = serve(&daemon, &wasm, "--label=skep.instance_reuse=true")?;
    let peer = Peer::start(&wasm, true, POOLS[0])?;
    let servers = [(daemon.pid()?, port), (peer.server.id(), peer.port)];
    let calls = in_turns(servers.len(), ROUNDS, |index| {
        let (process, port) = servers[index];
        let mut perf = Command::new("perf");
        perf.args(["stat", "-x,", "--log-fd=1", "-e", SYSTEM_CALLS, "-p", &process.to_string()]);
        perf.args(["--", "wrk", "-t1", "-d2s", &format!("-c{CONNECTIONS}")]);
        let report = command::output(perf.arg(format!("http://127.0.0.1:{port}/large")))?;
        let number = |marker: &str| {
            let line = report.lines().find(|line| line.contains(marker));
            let number = line.and_then(|line| line.trim().split([' ', ',']).next()?.parse().ok());
            number.with_context(|| format!("no number for `{marker}` in: {report}"))
        };
        let (calls, requests): (f64, f64) = (number(SYSTEM_CALLS)?, number(" requests in ")?);
        rate(&report).map(|_| calls / requests)
    })?;
    let (own, peer) = (format!("{:.1}", middle(&calls[0])), middle(&calls[1]));
    println!("{:32} Skep {own:24} wasmtime {peer:<24.1} (goal: 6)", "system calls for 32 KB");
    daemon.kill()
}

fn first_start(binary: &Path, wasm: &Path) -> Result<()> {
    let times = in_turns(2, ROUNDS, |index| {
        let mut daemon = start(binary)?;
        let mut compile = Command::new("wasmtime");
        compile.args(["compile", "-Ccache=n", "-o"]).arg(daemon.dir().join("code")).arg(wasm);
        let time = milliseconds(|| match index {
            0 => serve(&daemon, wasm, "--replicas=1").map(drop),
            _ => command::run(&mut compile),
        })?;
        daemon.kill().map(|()| time)
    })?;
    report("load to first response, ms", &times[0], &times[1], "at most 1.2");
    Ok(())
}

fn guest_loop(binary: &Path, name: &str, step: &str) -> Result<()> {
    let mut daemon = start(binary)?;
    let wasm = daemon.dir().join("loop.wasm");
    let text = format!(
        r#"(module
            (import "wasi_snapshot_preview1" "sched_yield" (func (result i32)))
            (memory (export "memory") 1)
            (func (export "_start") (local $left i32) (local $at i32)
              (local.set $left (i32.const 2000000000))
              (loop $next
                (local.set $at (i32.and (i32.add (local.get $at) (i32.const 16)) (i32.const 16383)))
                {step}
                (br_if $next (local.tee $left (i32.sub (local.get $left) (i32.const 1)))))))"#
    );
    std::fs::write(&wasm, wat::parse_str(text)?)?;
    daemon.skep(&["image", "load", "loop.wasm", "-t", "loop:1"])?.ok()?;
    let times = in_turns(2, ROUNDS, |index| {
        milliseconds(|| match index {
            0 => daemon.skep(&["run", "loop:1"])?.ok().map(drop),
            // The timeout turns on the interruption checks that Skep always has.
            _ => command::run(Command::new("wasmtime").args(["run", "-Wtimeout=600s"]).arg(&wasm)),
        })
    })?;
    report(&format!("loop of {name}, ms"), &times[0], &times[1], "at most 1.1");
    daemon.kill()
}

fn task_memory(binary: &Path) -> Result<()> {
    let mut daemon = start(binary)?;
    let port = serve(&daemon, &guest("hello-http")?, "--name=web")?;
    let mut readings = Vec::new();
    for tasks in TASKS {
        daemon.skep(&["service", "scale", &format!("web={tasks}")])?.ok()?;
        // Sequential requests go to each task in turn.
        (0..tasks).try_for_each(|_| http::get(port, "/").map(drop))?;
        readings.push((tasks as f64, memory(&daemon)?.pss_kb));
    }
    let slope = |from: (f64, f64), to: (f64, f64)| (to.1 - from.1) / (to.0 - from.0);
    let mut steps: Vec<_> = readings.windows(2).map(|pair| slope(pair[0], pair[1])).collect();
    steps.sort_by(f64::total_cmp);
    let each = slope(readings[0], readings[readings.len() - 1]);
    let own = format!("{each:.1} ({:.1} to {:.1})", steps[0], steps[steps.len() - 1]);
    println!("{:32} Skep {own:24} manager included (goal: at most 10)", "PSS per idle task, KB");
    daemon.kill()
}

pub(super) fn start(binary: &Path) -> Result<Daemon> {
    start_with(binary, Vec::new())
}

/// Starts a node with further arguments of `skep daemon`, as the manager of its own swarm.
pub(super) fn start_with(binary: &Path, args: Vec<String>) -> Result<Daemon> {
    let setup = Setup { binary: Some(binary.into()), args, ..Setup::default() };
    let daemon = Daemon::start_with(setup)?;
    daemon.init_swarm()?;
    Ok(daemon)
}

/// As [`publish`], with as much memory as the peer may take.
fn serve(daemon: &Daemon, wasm: &Path, flag: &str) -> Result<u16> {
    publish(daemon, wasm, &["--limit-memory=2g", flag])
}

/// Loads and publishes a component, and returns its port once it responds.
pub(super) fn publish(daemon: &Daemon, wasm: &Path, flags: &[&str]) -> Result<u16> {
    let port = free_port()?;
    let tag = format!("app:{port}");
    daemon.skep(&["image", "load", &wasm.to_string_lossy(), "-t", &tag])?.ok()?;
    let ports = format!("{port}:80");
    let mut create = vec!["service", "create", "-d", "-p", &ports];
    create.extend_from_slice(flags);
    create.push(&tag);
    daemon.skep(&create)?.ok()?;
    wait_for("a response", || http::get(port, "/world"), |response| response.status == 200)?;
    Ok(port)
}

/// A running server to compare with.
pub(super) struct Peer {
    pub(super) server: Child,
    pub(super) port: u16,
}

impl Peer {
    /// Starts `wasmtime serve`.
    pub(super) fn start(wasm: &Path, reuse: bool, pool: Pool) -> Result<Self> {
        let Pool { resident, pagemap_scan } = pool;
        let port = free_port()?;
        let mut serve = Command::new("wasmtime");
        serve.args(["serve", "-Scli", &format!("--addr=127.0.0.1:{port}")]);
        serve.args(["--max-instance-reuse-count", if reuse { "1000000" } else { "1" }]);
        // `auto` leaves it off on a kernel before 6.7, which lacks it.
        serve.arg(format!("-Opooling-pagemap-scan={}", if pagemap_scan { "auto" } else { "no" }));
        for (kind, most) in [("memory", resident), ("table", 64 << 10), ("async-stack", 32 << 10)] {
            serve.arg(format!("-Opooling-{kind}-keep-resident={}", resident.min(most)));
        }
        let mut peer = Self { server: serve.arg(wasm).stderr(Stdio::null()).spawn()?, port };
        let status = || match peer.server.try_wait()? {
            Some(_) => Ok(None),
            None => http::get(port, "/world").map(|response| Some(response.status)),
        };
        let status = wait_for("the peer", status, |status| status.is_none_or(|it| it == 200))?;
        ensure!(status.is_some(), "the peer exited; run it to see why: {serve:?}");
        Ok(peer)
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.server.kill().and_then(|()| self.server.wait());
    }
}

/// Measures each of `count` subjects once per round, and returns their sorted samples.
pub(super) fn in_turns(
    count: usize,
    rounds: usize,
    measure: impl Fn(usize) -> Result<f64>,
) -> Result<Vec<Vec<f64>>> {
    let mut samples = vec![Vec::new(); count];
    for index in (0..count).cycle().take(count * rounds) {
        samples[index].push(measure(index)?);
        samples[index].sort_by(f64::total_cmp);
    }
    Ok(samples)
}

/// The median of sorted samples.
pub(super) fn middle(samples: &[f64]) -> f64 {
    samples[samples.len() / 2]
}

pub(super) fn milliseconds(work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let start = Instant::now();
    work().map(|()| start.elapsed().as_secs_f64() * 1e3)
}

fn report(what: &str, own: &[f64], peer: &[f64], goal: &str) {
    let ratio = own[ROUNDS / 2] / peer[ROUNDS / 2];
    let [own, peer] = [own, peer]
        .map(|it| format!("{:.0} ({:.0} to {:.0})", it[ROUNDS / 2], it[0], it[ROUNDS - 1]));
    println!("{what:32} Skep {own:24} wasmtime {peer:24} ratio {ratio:.2} (goal: {goal})");
}

pub(super) fn plain() -> Result<PathBuf> {
    rust_app("plain", "app_plain.wasm")
}

/// Builds one of `tests/apps`, and returns the path of its `file`.
fn rust_app(name: &str, file: &str) -> Result<PathBuf> {
    let out = repository().join("target/apps");
    let build =
        ["build", "--quiet", "--locked", "--release", "--target=wasm32-wasip2", "--target-dir"];
    // Without this repository's smaller stack, as a user's build would be.
    command::run(
        cargo()
            .current_dir(repository().join("tests/apps").join(name))
            .env("RUSTFLAGS", "")
            .args(build)
            .arg(&out),
    )?;
    Ok(out.join("wasm32-wasip2/release").join(file))
}

pub(super) fn hono() -> Result<PathBuf> {
    let out = repository().join("target/apps");
    if !out.join("hono.wasm").exists() {
        soak::apps::javascript(&repository().join("tests/apps"), &out)?;
    }
    Ok(out.join("hono.wasm"))
}
