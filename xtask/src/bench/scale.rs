//! The last part of `cargo xtask bench apps`: SQL and compilation at one and at ten times a size.

use std::fs;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use anyhow::{Result, anyhow};
use skep_tests::Daemon;

use super::apps::{CONNECTIONS, Table};
use super::peer::{in_turns, middle, milliseconds, start};
use super::stores::requests_per_second;

/// The functions of the smaller module, and the steps of each: a megabyte of code.
const FUNCTIONS: usize = 2200;
const STEPS: usize = 32;
const SAMPLE_PERIOD: Duration = Duration::from_millis(50);

type Figures = Vec<(&'static str, f64)>;

pub(super) fn run(binary: &Path, rounds: usize) -> Result<()> {
    compare("SQL", binary, |daemon, factor| sql(daemon, factor * Table::ROWS, rounds))?;
    compare("compilation", binary, |daemon, factor| compile(daemon, factor * FUNCTIONS))
}

/// Measures each size on a new node.
fn compare(
    title: &str,
    binary: &Path,
    measure: impl Fn(&Daemon, usize) -> Result<Figures>,
) -> Result<()> {
    let at = |factor| -> Result<Figures> {
        let mut daemon = start(binary)?;
        let (mut figures, peak_mb) = with_peak_memory(daemon.pid()?, || measure(&daemon, factor))?;
        figures.push(("peak RSS of the node and its processes, MB", peak_mb));
        daemon.kill().map(|()| figures)
    };
    let small = at(1)?;
    let large = at(10)?;
    println!("\n{title:60} {:>8} {:>10} {:>7}", "once", "ten times", "ratio");
    for ((what, small), (_, large)) in small.into_iter().zip(large) {
        println!("  {what:58} {small:>8.0} {large:>10.0} {:>7.2}", large / small);
    }
    Ok(())
}

fn sql(daemon: &Daemon, rows: usize, rounds: usize) -> Result<Figures> {
    let table = Table::create(daemon, rows)?;
    let sum = format!("Value::Integer({})", 100 * rows);
    let scan_ms = milliseconds(|| table.expect("SELECT sum(length(v)) FROM t", &sum))?;
    let paths = [table.read.as_str(), Table::INSERT];
    let rate = |index: usize| requests_per_second(table.port, paths[index], CONNECTIONS);
    let rates = in_turns(paths.len(), rounds, rate)?;
    table.check_inserts(&rates[1])?;
    Ok(vec![
        ("rows", rows as f64),
        ("filling the table, ms", table.fill_ms),
        ("scanning it, ms", scan_ms),
        ("reads of a random row per second", middle(&rates[0])),
        ("inserts per second", middle(&rates[1])),
    ])
}

fn compile(daemon: &Daemon, functions: usize) -> Result<Figures> {
    let file = daemon.dir().join("code.wasm");
    let run = |version: usize| -> Result<f64> {
        let tag = format!("code:{version}");
        fs::write(&file, module(functions, version))?;
        milliseconds(|| {
            daemon.skep(&["image", "load", "code.wasm", "-t", &tag])?.ok()?;
            daemon.skep(&["run", &tag])?.ok().map(drop)
        })
    };
    let first_ms = run(0)?;
    let second_ms = run(1)?;
    Ok(vec![
        ("size of the module, kB", file.metadata()?.len() as f64 / 1000.0),
        ("loading and running it, ms", first_ms),
        ("the same after one function has changed, ms", second_ms),
    ])
}

/// A command whose functions all differ. Only the first depends on `version`, and only that runs.
/// It is written as bytes, because parsing this much text would take longer than the benchmark.
fn module(functions: usize, version: usize) -> Vec<u8> {
    let mut code = number(functions).to_vec();
    for function in 0..functions {
        let seed = if function == 0 { functions + version } else { function };
        // One local of type `i32`.
        let mut body = b"\x01\x01\x7f".to_vec();
        for step in 0..STEPS {
            // Returns if `local = load(local) ^ CONSTANT` is not zero.
            body.extend(b"\x20\x00\x28\x02\x00\x41");
            body.extend(number(seed + step));
            body.extend(b"\x73\x22\x00\x0d\x00");
        }
        body.push(0x0b);
        code.extend(number(body.len()));
        code.extend(body);
    }
    let types_of_functions = [&number(functions)[..], &vec![0; functions]].concat();
    let sections: [(u8, &[u8]); 6] = [
        (1, b"\x02\x60\x00\x00\x60\x00\x01\x7f"),
        (2, b"\x01\x16wasi_snapshot_preview1\x0bsched_yield\x00\x01"),
        (3, &types_of_functions),
        (5, b"\x01\x00\x01"),
        (7, b"\x02\x06memory\x02\x00\x06_start\x00\x01"),
        (10, &code),
    ];
    let mut module = b"\0asm\x01\0\0\0".to_vec();
    for (id, content) in sections {
        module.push(id);
        module.extend(number(content.len()));
        module.extend_from_slice(content);
    }
    module
}

/// A number below 2^27 in LEB128, padded so that it is the same with and without a sign.
fn number(value: usize) -> [u8; 4] {
    [0, 7, 14, 21].map(|shift| ((value >> shift) as u8 & 0x7f) | if shift < 21 { 0x80 } else { 0 })
}

/// Also returns the largest resident memory, in MB, of a process and its children during `work`.
fn with_peak_memory<T>(process: u32, work: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
    let (running, ended) = mpsc::channel::<()>();
    let sampler = std::thread::spawn(move || {
        let mut peak_kb = resident_kb(process);
        while ended.recv_timeout(SAMPLE_PERIOD) == Err(RecvTimeoutError::Timeout) {
            peak_kb = peak_kb.max(resident_kb(process));
        }
        peak_kb
    });
    let outcome = work();
    drop(running);
    let peak_kb = sampler.join().map_err(|_| anyhow!("the memory could not be sampled"))?;
    Ok((outcome?, peak_kb as f64 / 1000.0))
}

/// A process that has just exited counts as zero.
fn resident_kb(process: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let own =
        status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next());
    let threads = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    let children = threads.flat_map(|thread| fs::read_to_string(thread.path().join("children")));
    let children = String::from_iter(children);
    let children = children.split_whitespace().flat_map(str::parse::<u32>).map(resident_kb);
    own.and_then(|kb| kb.parse().ok()).unwrap_or(0) + children.sum::<u64>()
}
