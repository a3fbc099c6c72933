//! Decides when a request gets an instance that is [rewound](crate::host::rewind) afterwards.
//!
//! Such an instance costs more to create than one from the pool, and keeps memory while it is idle. A service therefore
//! gets them only while its requests follow each other closely, and ever more rarely if they do not last.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::instance::Export;

/// The longest pause between two requests after which the second gets such an instance.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The requests after which an instance has paid for itself.
pub(super) const WORTHWHILE_REQUESTS: u32 = 16;
/// The most requests that get ordinary instances between two attempts.
const SKIPS_MAX: u32 = 1023;
/// The part of a task's memory limit that its instances may hold beyond their logical sizes.
const SLACK_DIVISOR: u64 = 32;

/// A component that can be rewound.
pub(super) struct Rewinding {
    /// Outside the pool.
    pub(super) export: Export,
    attempts: Mutex<Attempts>,
}

#[derive(Default)]
struct Attempts {
    /// When a request last needed a new instance.
    last: Option<Instant>,
    /// The requests to skip before the next attempt, and after it.
    skips: u32,
    next_skips: u32,
}

impl Rewinding {
    pub(super) fn new(export: Export) -> Self {
        Self { export, attempts: Mutex::default() }
    }

    /// Whether the instance that is about to be created should be one to rewind.
    pub(super) fn is_wanted(&self) -> bool {
        self.attempts.lock().is_due(Instant::now())
    }

    /// An instance has served [`WORTHWHILE_REQUESTS`].
    pub(super) fn note_success(&self) {
        self.attempts.lock().forget_failures();
    }
}

impl Attempts {
    fn is_due(&mut self, now: Instant) -> bool {
        if self.last.replace(now).is_none_or(|last| now.duration_since(last) > PAUSE_MAX) {
            self.forget_failures();
            return false;
        }
        if self.skips > 0 {
            self.skips -= 1;
            return false;
        }
        (self.skips, self.next_skips) = (self.next_skips, SKIPS_MAX.min(2 * self.next_skips + 1));
        true
    }

    fn forget_failures(&mut self) {
        (self.skips, self.next_skips) = (0, 0);
    }
}

/// Whether an instance of `size` bytes, of which a new one would not need `slack`, may run while its task
/// uses `used` of its `limit`. The task's other instances are taken to be alike.
pub(super) fn may_keep_slack(slack: u64, size: u64, used: u64, limit: u64) -> bool {
    u128::from(slack) * u128::from(used) <= u128::from(size) * u128::from(limit / SLACK_DIVISOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_need_close_requests_and_become_rarer_until_one_succeeds() {
        let (mut attempts, began) = (Attempts::default(), Instant::now());
        let due = |attempts: &mut Attempts, count: usize, seconds| {
            let now = began + Duration::from_secs(seconds);
            String::from_iter((0..count).map(|_| if attempts.is_due(now) { 'x' } else { '.' }))
        };
        assert_eq!([0, 2, 4].map(|seconds| due(&mut attempts, 1, seconds)), ["."; 3]);
        assert_eq!(due(&mut attempts, 10, 5), "xx.x...x..");
        attempts.forget_failures();
        assert_eq!(due(&mut attempts, 3, 5), "xx.");
        assert_eq!(due(&mut attempts, 10_000, 5).matches('x').count(), 17);
        assert_eq!(due(&mut attempts, 3, 7), ".xx");
    }

    #[test]
    fn the_slack_of_all_instances_stays_within_a_part_of_the_limit() {
        for (slack, size, used, expected) in [
            (0, 10, 320, true),
            (10, 20, 20, true),
            (11, 20, 20, false),
            (1, 10, 100, true),
            (1, 10, 110, false),
        ] {
            assert_eq!(may_keep_slack(slack, size, used, 320), expected, "{slack} {size} {used}");
        }
    }
}
