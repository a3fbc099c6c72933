//! The token bucket behind every rate limit. It reads no clock: the caller passes `now`.

use std::ops::Sub;
use std::time::Duration;

/// Tokens are counted in billionths, so that slow rates refill smoothly without floating point.
const PARTS_PER_TOKEN: u64 = 1_000_000_000;

/// How fast tokens return to a [`TokenBucket`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RefillRate {
    tokens: u64,
    period: Duration,
}

impl RefillRate {
    /// `tokens` in each `period`, but at least one.
    pub const fn new(tokens: u64, period: Duration) -> Self {
        Self { tokens: if tokens == 0 { 1 } else { tokens }, period }
    }

    /// `tokens` in each second, but at least one.
    pub const fn per_second(tokens: u64) -> Self {
        Self::new(tokens, Duration::from_secs(1))
    }

    fn parts_per_period(self) -> u128 {
        u128::from(self.tokens) * u128::from(PARTS_PER_TOKEN)
    }

    fn parts_in(self, elapsed: Duration) -> u64 {
        let parts = elapsed.as_nanos().saturating_mul(self.parts_per_period());
        parts.checked_div(self.period.as_nanos()).map_or(u64::MAX, saturate)
    }

    fn time_for(self, parts: u64) -> Duration {
        let nanos = u128::from(parts).saturating_mul(self.period.as_nanos());
        Duration::from_nanos(saturate(nanos.div_ceil(self.parts_per_period())))
    }
}

/// A token bucket that starts full and can be overdrawn, by up to 18 billion tokens.
///
/// It counts the tokens in use. The rate and the capacity are arguments, so a changed quota applies
/// at once. `I` is the caller's type of instant.
#[derive(Debug, Clone, Copy)]
pub struct TokenBucket<I> {
    used_parts: u64,
    /// When `used_parts` was exact.
    taken_at: Option<I>,
}

impl<I> Default for TokenBucket<I> {
    fn default() -> Self {
        Self { used_parts: 0, taken_at: None }
    }
}

impl<I: Copy + Ord + Sub<Output = Duration>> TokenBucket<I> {
    /// Takes `tokens`, whether or not the bucket has them.
    pub fn take(&mut self, tokens: u64, rate: RefillRate, now: I) {
        let parts = tokens.saturating_mul(PARTS_PER_TOKEN);
        self.used_parts = self.used_parts(rate, now).saturating_add(parts);
        // Concurrent callers can arrive out of order. No time is refilled twice.
        self.taken_at = self.taken_at.max(Some(now));
    }

    /// The tokens in use, rounded up. Zero means that the bucket is full.
    pub fn used(&self, rate: RefillRate, now: I) -> u64 {
        self.used_parts(rate, now).div_ceil(PARTS_PER_TOKEN)
    }

    /// How long it takes until no more than `tokens` are in use.
    pub fn time_until_at_most(&self, tokens: u64, rate: RefillRate, now: I) -> Duration {
        let allowed = tokens.saturating_mul(PARTS_PER_TOKEN);
        rate.time_for(self.used_parts(rate, now).saturating_sub(allowed))
    }

    fn used_parts(&self, rate: RefillRate, now: I) -> u64 {
        let elapsed = self.taken_at.map_or(Duration::ZERO, |at| now.max(at) - at);
        self.used_parts.saturating_sub(rate.parts_in(elapsed))
    }
}

fn saturate(number: u128) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_bucket_refills_at_its_rate_and_saves_nothing_beyond_full() {
        let rate = RefillRate::per_second(2);
        let mut bucket = TokenBucket::default();
        for (second, used) in [(0, 0), (2, 6), (1000, 0), (1000, 10), (999, 20), (1001, 28)] {
            assert_eq!(bucket.used(rate, SECOND * second), used, "at {second} s");
            bucket.take(10, rate, SECOND * second);
        }
    }

    #[test]
    fn a_wait_is_exactly_long_enough() {
        for (tokens, seconds) in [(1, 86_400), (3, 1), (7, 3600), (1 << 20, 1), (4_000_000_000, 60)]
        {
            let rate = RefillRate::new(tokens, SECOND * seconds);
            let mut bucket = TokenBucket::default();
            bucket.take(tokens + 5, rate, Duration::ZERO);
            assert_eq!(bucket.time_until_at_most(5, rate, Duration::ZERO), SECOND * seconds);
            let wait = bucket.time_until_at_most(4, rate, Duration::ZERO);
            assert!(bucket.used(rate, wait - Duration::from_nanos(1)) > 4, "{rate:?}");
            assert_eq!(bucket.time_until_at_most(4, rate, wait), Duration::ZERO, "{rate:?}");
        }
    }

    #[test]
    fn a_higher_rate_applies_to_tokens_that_are_already_in_use() {
        let mut bucket = TokenBucket::default();
        bucket.take(100, RefillRate::per_second(1), Duration::ZERO);
        assert_eq!(bucket.time_until_at_most(0, RefillRate::per_second(50), SECOND), SECOND);
    }

    #[test]
    fn extreme_values_saturate() {
        for tokens in [0, u64::MAX] {
            for period in [Duration::ZERO, SECOND, Duration::MAX] {
                let rate = RefillRate::new(tokens, period);
                let mut bucket = TokenBucket::default();
                bucket.take(u64::MAX, rate, SECOND);
                bucket.take(u64::MAX, rate, SECOND);
                assert_eq!(bucket.time_until_at_most(0, rate, SECOND).is_zero(), period.is_zero());
                assert!(bucket.used(rate, Duration::MAX) <= bucket.used(rate, SECOND));
            }
        }
    }
}
