//! Sizes ranges so that a heartbeat on the same connection never waits long behind one.

use std::time::Duration;

use super::RANGE_BYTES_MAX;

/// The first range takes half a second at 64 kbit/s.
const FIRST_BYTES: u32 = 4 << 10;
/// Below this length, headers would dominate.
const RANGE_BYTES_MIN: u32 = 2 << 10;
/// The time that a range should take on a link with low latency.
const TARGET_MIN: Duration = Duration::from_millis(500);
/// The time that it should take at most: well below the timeouts of heartbeats and keep-alives.
const TARGET_MAX: Duration = Duration::from_millis(1500);

pub(super) struct Pacer {
    pub(super) length: u32,
    /// An upper estimate of the round-trip time.
    fastest: Duration,
}

impl Pacer {
    pub(super) fn new() -> Self {
        Self { length: FIRST_BYTES, fastest: TARGET_MAX }
    }

    /// Adapts to the time that the last range took.
    pub(super) fn observe(&mut self, took: Duration) {
        self.fastest = self.fastest.min(took);
        let target = (self.fastest * 4).clamp(TARGET_MIN, TARGET_MAX);
        let length = f64::from(self.length) * target.div_duration_f64(took).min(2.0);
        self.length = (length as u32).clamp(RANGE_BYTES_MIN, RANGE_BYTES_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_use_most_of_a_link_without_holding_it_for_long() {
        for (bits_per_second, round_trip) in [(64e3, 0.3), (256e3, 0.05), (1e6, 0.6), (1e9, 0.001)]
        {
            let (mut pacer, mut utilisation) = (Pacer::new(), 0.0);
            for _ in 0..30 {
                let sending = f64::from(pacer.length) * 8.0 / bits_per_second;
                assert!(sending < TARGET_MAX.as_secs_f64(), "{bits_per_second}: {sending} s");
                utilisation = sending / (sending + round_trip);
                pacer.observe(Duration::from_secs_f64(sending + round_trip));
            }
            assert!(utilisation > 0.55, "{bits_per_second}: {utilisation}");
        }
    }
}
