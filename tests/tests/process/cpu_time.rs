//! The CPU time of processes, as the kernel counts it.

use std::process::Command;

use anyhow::{Context, Result};
use skep_tests::{Finished, run};

use crate::pages::LIMIT;

/// The time so far of all threads of a process.
pub(crate) fn cpu_seconds(pid: u32) -> Result<f64> {
    seconds(&std::fs::read_to_string(format!("/proc/{pid}/stat"))?, OWN)
}

/// Runs a shell command that `prepare` sets up, and also returns its time.
pub(crate) fn timed(command: &str, prepare: impl Fn(&mut Command)) -> Result<(Finished, f64)> {
    let stat = tempfile::NamedTempFile::new()?;
    let script = format!("{command}; code=$?; cat /proc/$$/stat > \"$0\"; exit $code");
    let mut shell = Command::new("sh");
    prepare(shell.args(["-c", &script]).arg(stat.path()));
    let finished = run(&mut shell, b"", LIMIT)?;
    let stat = std::fs::read_to_string(stat.path())?;
    Ok((finished, seconds(&stat, CHILDREN)?))
}

/// Where a user time and a system time follow each other, counted from the end of the name.
const OWN: usize = 11;
const CHILDREN: usize = 13;

fn seconds(stat: &str, first: usize) -> Result<f64> {
    let fields = stat.rsplit_once(')').context("no process status")?.1.split_whitespace();
    let ticks = fields.skip(first).take(2).map(str::parse::<f64>).sum::<Result<f64, _>>()?;
    Ok(ticks / rustix::param::clock_ticks_per_second() as f64)
}
