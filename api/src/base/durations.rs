//! Histograms of durations.

use std::ops::AddAssign;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bucket bounds in microseconds, each a little over twice the previous one. They range from
/// a cached response to a download over a slow link.
pub const DURATION_BOUNDS_US: [u64; 14] = [
    500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 10_000_000, 60_000_000,
];
/// The last bucket counts durations above all bounds.
const BUCKETS: usize = DURATION_BOUNDS_US.len() + 1;

/// A lock-free concurrent histogram. Each sample costs two additions.
#[derive(Debug, Default)]
pub struct Durations {
    counts: [AtomicU64; BUCKETS],
    nanos: AtomicU64,
}

/// A snapshot of a histogram.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DurationCounts {
    /// Samples per bucket: at most the matching bound in [`DURATION_BOUNDS_US`], and above the
    /// previous one.
    pub counts: [u64; BUCKETS],
    /// The sum of all samples.
    pub sum: Duration,
}

impl Durations {
    /// Records a sample.
    pub fn add(&self, took: Duration) {
        let micros = took.as_micros();
        let bucket = DURATION_BOUNDS_US.partition_point(|bound| u128::from(*bound) < micros);
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    /// Takes a snapshot.
    pub fn read(&self) -> DurationCounts {
        DurationCounts {
            counts: std::array::from_fn(|bucket| self.counts[bucket].load(Ordering::Relaxed)),
            sum: Duration::from_nanos(self.nanos.load(Ordering::Relaxed)),
        }
    }
}

impl DurationCounts {
    /// The number of samples.
    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }
}

impl AddAssign for DurationCounts {
    fn add_assign(&mut self, other: Self) {
        self.counts.iter_mut().zip(other.counts).for_each(|(count, more)| *count += more);
        self.sum += other.sum;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_duration_is_counted_once_below_the_first_bound_that_holds_it() {
        let durations = Durations::default();
        for micros in [0, 500, 501, 60_000_000, 60_000_001] {
            durations.add(Duration::from_micros(micros));
        }
        let mut read = durations.read();
        assert_eq!((read.counts[0], read.counts[1]), (2, 1));
        assert_eq!((read.counts[BUCKETS - 2], read.counts[BUCKETS - 1]), (1, 1));
        assert_eq!(read.sum, Duration::from_micros(120_001_002));
        read += read;
        assert_eq!((read.total(), read.counts[0]), (10, 4));
    }
}
