//! The limit on the rate of a task's output.

use std::time::Duration;

use skep_api::{RefillRate, TokenBucket};
use tokio::time::Instant;

/// The bytes per second that a task may write to its outputs on average. This is far more than
/// anyone reads, and far less than would wear out a disk or occupy a core.
pub const LOG_RATE_MAX: u64 = 1 << 20;
/// The bytes that a task may write at once after a silence: enough for its start-up messages.
pub const LOG_BURST_MAX: u64 = 4 << 20;
/// The cost of a line besides its text, for the timestamp and origin that are stored with it.
pub(crate) const LINE_COST: u64 = 64;

const REFILL: RefillRate = RefillRate::per_second(LOG_RATE_MAX);

/// A task's output allowance. A write is accepted whole and paid for afterwards.
#[derive(Debug, Default)]
pub(crate) struct Rate(TokenBucket<Instant>);

impl Rate {
    pub(crate) fn take(&mut self, bytes: u64, now: Instant) {
        self.0.take(bytes, REFILL, now);
    }

    /// How long the next write must wait, if at all.
    pub(crate) fn wait(&self, now: Instant) -> Option<Duration> {
        let wait = self.0.time_until_at_most(LOG_BURST_MAX - 1, REFILL, now);
        (!wait.is_zero()).then_some(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_free_and_the_rest_comes_at_its_rate() {
        let mut rate = Rate::default();
        let start = Instant::now();
        let mut now = start;
        let mut written = 0_u64;
        while now - start < Duration::from_secs(60) {
            match rate.wait(now) {
                Some(pause) => now += pause,
                None => {
                    rate.take(64 << 10, now);
                    written += 64 << 10;
                }
            }
        }
        let expected = LOG_BURST_MAX + 60 * LOG_RATE_MAX;
        assert!(written.abs_diff(expected) <= 128 << 10, "{written} is not {expected}");
    }

    #[test]
    fn silence_saves_up_no_more_than_a_burst() {
        let mut rate = Rate::default();
        let start = Instant::now();
        for now in [start, start + Duration::from_secs(3600)] {
            assert_eq!(rate.wait(now), None);
            rate.take(LOG_BURST_MAX, now);
            assert!(rate.wait(now).is_some());
        }
    }

    #[test]
    fn a_wait_is_as_long_as_it_must_be() {
        let mut rate = Rate::default();
        let now = Instant::now();
        rate.take(LOG_BURST_MAX + LOG_RATE_MAX / 2, now);
        let pause = rate.wait(now).expect("it is overdrawn");
        assert!(rate.wait(now + pause - Duration::from_micros(10)).is_some());
        assert_eq!(rate.wait(now + pause), None);
    }
}
