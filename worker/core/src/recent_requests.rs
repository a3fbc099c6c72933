//! Decides whether a running task fails most of its requests.
//!
//! Only further requests change the verdict, so a broken task does not recover by being idle.

use skep_api::RequestOutcomes;

/// The weight of all earlier samples, in requests. It lets a few requests outweigh a long history.
const HISTORY_MAX: f64 = 8.0;
/// Fewer failures than this are stray ones.
const FAILED_MIN: f64 = 3.0;

/// The latest requests of one run.
#[derive(Debug, Default)]
pub struct RecentRequests {
    sampled: RequestOutcomes,
    failed: f64,
    total: f64,
}

impl RecentRequests {
    /// Adds a sample of the run's cumulative counts.
    pub fn sample(&mut self, all: RequestOutcomes) {
        let before = std::mem::replace(&mut self.sampled, all);
        self.total += all.total.saturating_sub(before.total) as f64;
        self.failed += all.failed.saturating_sub(before.failed) as f64;
        if self.total > HISTORY_MAX {
            self.failed *= HISTORY_MAX / self.total;
            self.total = HISTORY_MAX;
        }
    }

    /// Whether more than half of them have failed.
    pub fn are_failing(&self) -> bool {
        self.failed >= FAILED_MIN && self.failed * 2.0 > self.total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_requests_decide() {
        let cases: [(_, &[(u64, u64)], _); 7] = [
            ("stray failures", &[(2, 2)], false),
            ("rare requests", &[(1, 1), (2, 2), (3, 3)], true),
            ("half", &[(512, 1024)], false),
            ("most", &[(600, 1000)], true),
            ("idle since", &[(50, 50), (50, 50), (50, 50)], true),
            ("after a good month", &[(0, 9_000_000), (10, 9_000_010)], true),
            ("recovered", &[(9_000_000, 9_000_000), (9_000_000, 9_000_010)], false),
        ];
        for (name, samples, expected) in cases {
            let mut recent = RecentRequests::default();
            for (failed, total) in samples {
                recent.sample(RequestOutcomes::new(*failed, *total));
            }
            assert_eq!(recent.are_failing(), expected, "{name}");
        }
    }
}
