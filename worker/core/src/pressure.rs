//! Detects which limits are throttling a running task.
//!
//! A throttled task looks like a broken one. It is sampled every few seconds, and a notice is set
//! or cleared only after two equal samples in a row, because each change costs the managers a
//! write.

use std::time::Duration;

use skep_api::{Limits, Time};

/// The consecutive samples needed for a change.
const SEEN_MIN: u8 = 2;

/// A run's cumulative usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// The CPU time of its guests.
    pub cpu: Duration,
    /// Whether it waits to write more output.
    pub waits_to_write: bool,
    /// The number of rejected requests.
    pub refused: u64,
}

/// The state of one run.
#[derive(Debug, Default)]
pub struct Pressure {
    last: Option<(Time, Usage)>,
    cpu: Cause,
    output: Cause,
    requests: Cause,
}

#[derive(Debug, Default)]
struct Cause {
    is_said: bool,
    differs: u8,
}

impl Cause {
    fn see(&mut self, there: bool) -> bool {
        self.differs = if there == self.is_said { 0 } else { self.differs + 1 };
        if self.differs >= SEEN_MIN {
            *self = Self { is_said: there, differs: 0 };
        }
        self.is_said
    }
}

impl Pressure {
    /// Samples the run and describes what throttles it; empty if nothing.
    pub fn look(&mut self, now: Time, usage: Usage, limits: &Limits) -> String {
        let Some((before, last)) = self.last.replace((now, usage)) else { return String::new() };
        let passed = now.since(before).as_nanos();
        let used = usage.cpu.saturating_sub(last.cpu).as_nanos();
        // 90 % of its limit: quotas are enforced over longer periods than one sample.
        let allowed = passed * u128::from(limits.cpus.0) / 1_000_000_000;
        let is_full = limits.cpus.0 > 0 && passed > 0 && used * 10 >= allowed * 9;
        let mut said = Vec::new();
        if self.cpu.see(is_full) {
            said.push(format!("throttled by its limit of {} CPUs", limits.cpus));
        }
        if self.output.see(usage.waits_to_write) {
            said.push("throttled by its log rate limit".to_owned());
        }
        if self.requests.see(usage.refused > last.refused) {
            said.push("rejecting requests: its queue is full".to_owned());
        }
        said.join("; ")
    }
}

#[cfg(test)]
mod tests {
    use skep_api::NanoCpus;

    use super::*;

    /// The notice after each sample, ten seconds apart.
    fn said(limit: u64, looks: &[Usage]) -> Vec<String> {
        let limits = Limits { cpus: NanoCpus(limit), ..Limits::default() };
        let mut pressure = Pressure::default();
        let times = (0..).step_by(10).map(Time::from_secs);
        times.zip(looks).map(|(now, usage)| pressure.look(now, *usage, &limits)).collect()
    }

    fn cpu(seconds: f64) -> Usage {
        Usage { cpu: Duration::from_secs_f64(seconds), ..Usage::default() }
    }

    #[test]
    fn a_condition_is_set_and_cleared_after_two_observations() {
        let looks = [0.0, 5.0, 9.6, 14.5, 14.6, 19.5, 19.6, 19.7].map(cpu);
        let held = "throttled by its limit of 0.5 CPUs";
        assert_eq!(said(500_000_000, &looks), ["", "", held, held, held, held, held, ""]);
        assert_eq!(said(0, &looks), [""; 8], "without a limit nothing holds it back");
        assert_eq!(said(4_000_000_000, &looks), [""; 8]);
    }

    #[test]
    fn output_and_requests_hold_back_too() {
        let waits = Usage { waits_to_write: true, ..Usage::default() };
        let refuses = |refused| Usage { refused, ..waits };
        let all = said(0, &[waits, waits, waits, refuses(1), refuses(2), refuses(2), refuses(2)]);
        let output = "throttled by its log rate limit";
        let both = format!("{output}; rejecting requests: its queue is full");
        assert_eq!(all, ["", "", output, output, both.as_str(), both.as_str(), output]);
    }
}
