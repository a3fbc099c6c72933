//! How fast a task's lines may come: a token bucket, as a pure piece.

use std::time::Duration;

/// How much a task writes to its outputs in a second, over time. Far more than anybody reads, and
/// far less than would wear a disk out or keep a core busy.
pub const LOG_RATE_MAX: u64 = 1 << 20;
/// How much it may write at once after it was silent: a start's worth of messages.
pub const LOG_BURST_MAX: u64 = 4 << 20;
/// What a line costs besides its bytes: where it is kept it has a time and a place.
pub(crate) const LINE_COST: u64 = 64;

/// What is left of a task's allowance. Moments are durations since some beginning.
#[derive(Debug)]
pub(crate) struct Rate {
    /// May be below zero: a write is taken whole and paid for later.
    left: i64,
    refilled: Duration,
}

impl Rate {
    pub(crate) fn new() -> Self {
        Self { left: LOG_BURST_MAX as i64, refilled: Duration::ZERO }
    }

    /// Takes what was written.
    pub(crate) fn take(&mut self, size: u64) {
        self.left = self.left.saturating_sub_unsigned(size);
    }

    /// How long to wait before the next write; none if it may come now.
    pub(crate) fn wait(&mut self, now: Duration) -> Option<Duration> {
        let passed = now.saturating_sub(self.refilled);
        let earned = passed.as_nanos() * u128::from(LOG_RATE_MAX) / 1_000_000_000;
        if earned > 0 {
            // What is not yet worth a byte stays.
            let spent = earned * 1_000_000_000 / u128::from(LOG_RATE_MAX);
            let spent = Duration::from_nanos(u64::try_from(spent).unwrap_or(u64::MAX));
            let earned = i64::try_from(earned).unwrap_or(i64::MAX);
            self.left = self.left.saturating_add(earned).min(LOG_BURST_MAX as i64);
            self.refilled = now.min(self.refilled + spent);
        }
        if self.left > 0 {
            return None;
        }
        let owed = u128::from(self.left.unsigned_abs()) + 1;
        let nanos = (owed * 1_000_000_000).div_ceil(u128::from(LOG_RATE_MAX));
        Some(Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_free_and_the_rest_comes_at_its_rate() {
        let mut rate = Rate::new();
        assert_eq!(rate.wait(Duration::ZERO), None);
        // Within a minute, written as fast as it may.
        let (mut now, mut written) = (Duration::ZERO, 0_u64);
        while now < Duration::from_secs(60) {
            match rate.wait(now) {
                Some(pause) => now += pause,
                None => {
                    rate.take(64 << 10);
                    written += 64 << 10;
                }
            }
        }
        let expected = LOG_BURST_MAX + 60 * LOG_RATE_MAX;
        assert!(written.abs_diff(expected) <= 128 << 10, "{written} is not {expected}");
    }

    #[test]
    fn silence_saves_up_no_more_than_a_burst() {
        let mut rate = Rate::new();
        rate.take(LOG_BURST_MAX);
        assert!(rate.wait(Duration::ZERO).is_some());
        assert_eq!(rate.wait(Duration::from_secs(3600)), None);
        rate.take(LOG_BURST_MAX);
        assert!(rate.wait(Duration::from_secs(3600)).is_some());
    }

    #[test]
    fn a_wait_is_as_long_as_it_must_be() {
        let mut rate = Rate::new();
        rate.take(LOG_BURST_MAX + LOG_RATE_MAX / 2);
        let pause = rate.wait(Duration::ZERO).expect("it owes something");
        assert!(rate.wait(pause - Duration::from_micros(10)).is_some());
        assert_eq!(rate.wait(pause), None);
    }
}
