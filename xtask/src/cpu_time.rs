//! The CPU time of the programs that each thread has run.
//!
//! The parts of a test run overlap, so their wall times do not say which one is expensive.

use std::cell::Cell;
use std::process::{Child, ExitStatus};
use std::time::Duration;
use std::{fs, io};

use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use rustix::time::{ClockId, clock_gettime};

thread_local! {
    static USED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The sum that [`wait`] and [`add`] have counted on this thread.
pub(crate) fn of_this_thread() -> Duration {
    USED.get()
}

/// Counts time that another thread has measured for this one.
pub(crate) fn add(time: Duration) {
    USED.set(USED.get() + time);
}

/// Waits for a child, and counts its CPU time and that of the descendants that it has waited for.
pub(crate) fn wait(child: &mut Child) -> io::Result<ExitStatus> {
    // A child keeps its entry in `/proc` until it is reaped.
    let exited = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    rustix::io::retry_on_intr(|| waitid(WaitId::Pid(Pid::from_child(child)), exited))?;
    add(Stat::read(&child.id().to_string()).map_or(Duration::ZERO, |stat| stat.cpu));
    child.wait()
}

/// The age and the CPU time of this process. `cargo run` replaces itself with the task, so both
/// include the task's own build.
pub(crate) fn of_this_process() -> Option<(Duration, Duration)> {
    let stat = Stat::read("self")?;
    let now = Duration::try_from(clock_gettime(ClockId::Boottime)).ok()?;
    Some((now.saturating_sub(stat.started), stat.cpu))
}

/// The CPU time of a running process.
pub(crate) fn of_process(id: u32) -> Option<Duration> {
    Stat::read(&id.to_string()).map(|stat| stat.cpu)
}

#[derive(Debug, PartialEq, Eq)]
struct Stat {
    /// In user and kernel mode, with that of the children that it has waited for.
    cpu: Duration,
    /// Since the boot.
    started: Duration,
}

impl Stat {
    fn read(process: &str) -> Option<Self> {
        let text = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
        Self::parse(&text, rustix::param::clock_ticks_per_second())
    }

    fn parse(text: &str, ticks_per_second: u64) -> Option<Self> {
        // The second field is the program's name, which can contain anything.
        let fields = Vec::from_iter(text.rsplit_once(')')?.1.split_whitespace());
        let time = |number: usize| {
            let ticks: u64 = fields.get(number - 3)?.parse().ok()?;
            Some(Duration::from_millis(ticks * 1000 / ticks_per_second))
        };
        Some(Self { cpu: (14..=17).map(time).sum::<Option<_>>()?, started: time(22)? })
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn the_times_of_a_process_and_of_its_children_are_added() {
        let text = "7 (a) b) Z 1 7 7 0 -1 4194304 90 0 0 0 100 20 300 4 20 0 1 0 5000 0 0";
        let expected = Stat { cpu: Duration::from_millis(4240), started: Duration::from_secs(50) };
        assert_eq!(Stat::parse(text, 100), Some(expected));
    }

    #[test]
    fn a_grandchild_counts_and_the_status_is_kept() -> io::Result<()> {
        // The kernel ends the loop once it has used a second.
        let script = "sh -c 'ulimit -c 0; ulimit -t 1; while :; do :; done' 2>/dev/null; exit 3";
        let status = wait(&mut Command::new("sh").args(["-c", script]).spawn()?)?;
        assert_eq!(status.code(), Some(3));
        assert!(of_this_thread() > Duration::from_millis(500), "{:?}", of_this_thread());
        Ok(())
    }
}
