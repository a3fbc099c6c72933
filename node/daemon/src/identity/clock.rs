//! The clock for validating certificates.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;
use skep_api::Time;

use crate::clock::{self, CHECK_EVERY, Steps};

/// How far the time must advance before it is stored again. This bounds how long after its expiry a
/// device without a clock may accept a certificate.
const STORE_AFTER: Duration = Duration::from_secs(3600);
/// How far the confirmed time may be ahead of the date before it counts as wrong.
pub(super) const AHEAD_MAX: Duration = Duration::from_secs(60);

/// The later of the wall clock and the last time that a handshake confirmed.
pub(crate) struct ValidationClock {
    wall: Box<dyn Fn() -> Time + Send + Sync>,
    /// The last confirmed time, in nanoseconds since 1970.
    seen: AtomicU64,
    /// The last confirmed time that was returned for storing.
    stored: AtomicU64,
}

impl ValidationClock {
    /// A clock whose last confirmed time is `seen`.
    pub(super) fn new(seen: Time) -> Self {
        Self::with(seen, clock::wall)
    }

    /// The same, with a given wall clock.
    pub(super) fn with(seen: Time, wall: impl Fn() -> Time + Send + Sync + 'static) -> Self {
        let [seen, stored] = [(); 2].map(|()| AtomicU64::new(seen.as_nanos()));
        Self { wall: Box::new(wall), seen, stored }
    }

    /// The current time.
    pub(super) fn now(&self) -> Time {
        (self.wall)().max(Time::from_nanos(self.seen.load(Ordering::Relaxed)))
    }

    /// What the machine's clock shows.
    pub(super) fn wall(&self) -> Time {
        (self.wall)()
    }

    /// Starts to watch the machine's clock for steps.
    pub(super) fn steps(&self) -> Steps {
        Steps::new(self.wall(), Instant::now())
    }

    /// Returns at the next step. Cancel-safe.
    pub(super) async fn stepped(&self, steps: &mut Steps) {
        while !steps.read(self.wall(), Instant::now()) {
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Forgets a confirmed time that is well after `date`, which managers vouch for. Returns whether
    /// there was one.
    pub(super) fn lower_to(&self, date: Time) -> bool {
        let is_ahead = self.seen.load(Ordering::Relaxed) > date.after(AHEAD_MAX).as_nanos();
        if is_ahead {
            self.seen.store(date.as_nanos(), Ordering::Relaxed);
            self.stored.store(date.as_nanos(), Ordering::Relaxed);
        }
        is_ahead
    }

    /// Confirms the current time after a mutual handshake. A clock that is far ahead fails every
    /// handshake, so its time is never remembered. Returns the time if it is due to be stored.
    pub(super) fn confirm(&self) -> Option<Time> {
        let now = self.now();
        self.seen.fetch_max(now.as_nanos(), Ordering::Relaxed);
        let stored = self.stored.load(Ordering::Relaxed);
        let due = now >= Time::from_nanos(stored).after(STORE_AFTER);
        // Only one of several concurrent callers stores it.
        let mine = due
            && self
                .stored
                .compare_exchange(stored, now.as_nanos(), Ordering::Relaxed, Ordering::Relaxed)
                .is_ok();
        mine.then_some(now)
    }
}

impl fmt::Debug for ValidationClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JudgedClock").field("seen", &self.seen).finish_non_exhaustive()
    }
}

impl TimeProvider for ValidationClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(self.now().since(Time::ZERO)))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn the_time_is_the_later_of_the_wall_clock_and_the_confirmed_time() {
        let wall = Arc::new(AtomicU64::new(1000));
        let at = wall.clone();
        let show = move || Time::from_secs(at.load(Ordering::Relaxed));
        let clock = ValidationClock::with(Time::from_secs(5000), show);
        assert_eq!(clock.now(), Time::from_secs(5000), "the clock is behind");
        assert_eq!(clock.confirm(), None, "that is stored already");
        wall.store(6000, Ordering::Relaxed);
        assert_eq!((clock.now(), clock.confirm()), (Time::from_secs(6000), None));
        wall.store(5000 + 3600, Ordering::Relaxed);
        assert_eq!(clock.confirm(), Some(Time::from_secs(8600)));
        assert_eq!(clock.confirm(), None, "once an hour");
        wall.store(0, Ordering::Relaxed);
        assert_eq!(clock.now(), Time::from_secs(8600), "a clock that goes back is not believed");
        let shown = clock.current_time().map(|time| time.as_secs());
        assert_eq!(shown, Some(8600));
        assert!(!clock.lower_to(Time::from_secs(8590)));
        assert!(clock.lower_to(Time::from_secs(5000)));
        assert_eq!(clock.now(), Time::from_secs(5000), "managers can lower it");
    }
}
