//! `cargo run --release -p sim -- --seed N [--ticks T] [--seeds COUNT]`
//!
//! Runs one seed or many. A run that fails prints what happened and the command that repeats it,
//! and the exit code is 1.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a tool talks to its terminal")]

use std::cell::Cell;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use sim::{
    Report, Setting, run, run_backups, run_data, run_device, run_moves, run_operator, run_restores,
    run_schedules, run_updates, run_volumes,
};

const USAGE: &str = "\
sim [--seed N] [--seeds COUNT] [--ticks T] [--only WORLD] [--without INVARIANT] [--all] [--log]

  --seed N             the seed, or the first of them; 1 unless stated
  --seeds COUNT        how many seeds, one after the other; 1 unless stated
  --ticks T            how many ticks faults go on; 700 unless stated
  --only WORLD         `users`, `operator`, `restore`, `device`, `schedules`, `updates`, `moves`, `volumes`, `data` or `backups`; by default, users on every seed and the others on every fifth
  --without INVARIANT  leave that one out, to look past what is known; may be repeated
  --all                go on after a failure, and list the seeds that failed
  --log                print the log of every run
";

/// How many seeds run at once: one for each core of a small CI machine.
const THREADS: u64 = 2;

type Run = fn(u64, &Setting) -> Report;

/// The worlds, and the distance between the seeds that run each by default.
const WORLDS: [(&str, Run, u64); 10] = [
    ("users", run, 1),
    ("operator", run_operator, 5),
    ("restore", run_restores, 5),
    ("device", run_device, 5),
    ("updates", run_updates, 5),
    ("schedules", run_schedules, 5),
    ("moves", run_moves, 5),
    ("volumes", run_volumes, 5),
    ("data", run_data, 5),
    ("backups", run_backups, 5),
];

thread_local! {
    /// This thread's seed, for panic messages.
    static SEED: Cell<u64> = const { Cell::new(0) };
}

#[derive(Default)]
struct Args {
    seed: u64,
    seeds: u64,
    setting: Setting,
    only: Option<&'static str>,
    failures: Failures,
    log: Log,
}

#[derive(Clone, Copy, PartialEq, Default)]
enum Log {
    #[default]
    OfFailures,
    Always,
}

#[derive(Clone, Copy, PartialEq, Default)]
enum Failures {
    #[default]
    First,
    All,
}

fn main() -> ExitCode {
    let Some(args) = parse(std::env::args().skip(1)) else {
        eprint!("{USAGE}");
        return ExitCode::from(2);
    };
    let ticks = args.setting.ticks;
    let only = args.only.map(|world| format!(" --only {world}")).unwrap_or_default();
    let again =
        move |seed| format!("cargo run --release -p sim -- --seed {seed} --ticks {ticks}{only}");
    let after_panic = again.clone();
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        hook(panic);
        eprintln!("\nseed {} panicked\nagain: {}", SEED.get(), after_panic(SEED.get()));
    }));
    let failed = run_all(&args);
    let Some((seed, violation)) = failed.first_key_value() else {
        let (seeds, first) = (args.seeds, args.seed);
        println!("simulator: {seeds} seeds from {first} on, {ticks} ticks each: all hold");
        return ExitCode::SUCCESS;
    };
    if args.failures == Failures::All {
        failed.iter().for_each(|(seed, violation)| println!("seed {seed}: {violation}"));
        println!("simulator: {} of {} seeds failed", failed.len(), args.seeds);
    } else {
        if let Some(report) = run_seed(*seed, &Args { log: Log::OfFailures, ..args }) {
            eprint!("{}", report.trace);
        }
        eprintln!("\nseed {seed} failed: {violation}\nagain: {}", again(*seed));
    }
    ExitCode::FAILURE
}

/// Runs the seeds; returns those that failed, and why.
fn run_all(args: &Args) -> BTreeMap<u64, String> {
    let next = AtomicU64::new(args.seed);
    let end = args.seed.saturating_add(args.seeds);
    // Seeds after the first one that failed need not be run.
    let stop = AtomicU64::new(end);
    let failed = Mutex::new(BTreeMap::new());
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= stop.load(Ordering::Relaxed) {
                return;
            }
            SEED.set(seed);
            let Some(violation) = run_seed(seed, args).and_then(|it| it.violation) else {
                continue;
            };
            let mut failed = failed.lock();
            failed.insert(seed, violation.to_string());
            if args.failures == Failures::First {
                stop.fetch_min(seed, Ordering::Relaxed);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..THREADS.min(args.seeds) {
            scope.spawn(work);
        }
    });
    failed.into_inner()
}

/// Runs the worlds of a seed, and returns the report of the first that fails.
fn run_seed(seed: u64, args: &Args) -> Option<Report> {
    let worlds = WORLDS.iter().filter(|(name, _, step)| {
        args.only.map_or(seed.is_multiple_of(*step), |only| only == *name)
    });
    worlds.map(|(_, run, _)| run(seed, &args.setting)).find(|report| {
        if args.log == Log::Always {
            print!("{}", report.trace);
        }
        report.violation.is_some()
    })
}

fn parse(mut args: impl Iterator<Item = String>) -> Option<Args> {
    let mut parsed = Args { seed: 1, seeds: 1, ..Args::default() };
    while let Some(arg) = args.next() {
        let mut number = || args.next()?.parse::<u64>().ok();
        match arg.as_str() {
            "--seed" => parsed.seed = number()?,
            "--seeds" => parsed.seeds = number()?,
            "--ticks" => parsed.setting.ticks = number()?,
            "--only" => {
                let only = args.next()?;
                parsed.only = Some(WORLDS.iter().find(|(name, ..)| *name == only)?.0);
            }
            "--without" => parsed.setting.without.push(args.next()?),
            "--all" => parsed.failures = Failures::All,
            "--log" => parsed.log = Log::Always,
            _ => return None,
        }
    }
    Some(parsed)
}
