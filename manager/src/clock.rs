//! A manager's two clocks.
//!
//! Swarm time is the time of the last applied entry, plus the monotonic time since. It never goes
//! back, and ignores the machine's calendar clock: only [`crate::timekeeper`] relates the two.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::{Mutex, MutexGuard};
use skep_api::Time;
use tokio::time::Instant;

/// The source of swarm time, and of the machine's date.
#[derive(Debug)]
pub(crate) struct Clock {
    swarm: Mutex<Since>,
    /// Tests set this calendar clock, which pauses with tokio's.
    #[cfg(test)]
    wall: Mutex<Since>,
}

/// A time, and the instant at which it applied.
#[derive(Debug, Clone, Copy)]
struct Since {
    time: Time,
    at: Instant,
}

impl Since {
    fn at(self, now: Instant) -> Time {
        self.time.after(now.saturating_duration_since(self.at))
    }
}

impl Clock {
    /// Starts swarm time at `time`.
    pub(crate) fn start(time: Time) -> Self {
        let at = Instant::now();
        Self {
            swarm: Mutex::new(Since { time, at }),
            #[cfg(test)]
            wall: Mutex::new(Since { time: wall(), at }),
        }
    }

    /// What the machine's calendar clock shows.
    #[cfg(not(test))]
    pub(crate) fn wall(&self) -> Time {
        wall()
    }

    #[cfg(test)]
    pub(crate) fn wall(&self) -> Time {
        self.wall.lock().at(Instant::now())
    }

    #[cfg(test)]
    pub(crate) fn set_wall(&self, time: Time) {
        *self.wall.lock() = Since { time, at: Instant::now() };
    }

    /// The current swarm time.
    pub(crate) fn now(&self) -> Time {
        self.since().at(Instant::now())
    }

    /// Advances the clock to at least the time of an applied entry.
    pub(crate) fn saw(&self, time: Time) {
        let mut since = self.since();
        let at = Instant::now();
        *since = Since { time: since.at(at).max(time), at };
    }

    /// How long it is until `time`.
    pub(crate) fn until(&self, time: Time) -> Duration {
        time.since(self.now())
    }

    fn since(&self) -> MutexGuard<'_, Since> {
        self.swarm.lock()
    }
}

/// What the machine's calendar clock shows.
pub(crate) fn wall() -> Time {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Time::ZERO.after(since)
}

/// Waits for `wait`, or forever if it is `None`.
pub(crate) async fn sleep(wait: Option<Duration>) {
    match wait {
        Some(wait) => tokio::time::sleep(wait).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_the_wall_clock_does_not_move_swarm_time() {
        let clock = Clock::start(Time::from_secs(100));
        for date in [0, 1_000_000_000] {
            clock.set_wall(Time::from_secs(date));
            assert!((Time::from_secs(100)..Time::from_secs(200)).contains(&clock.now()));
        }
    }

    #[test]
    fn now_follows_entries_and_never_runs_backwards() {
        let clock = Clock::start(Time::from_secs(100));
        let before = clock.now();
        clock.saw(Time::from_secs(50));
        assert!(clock.now() >= before, "an older entry moves nothing");
        clock.saw(Time::from_secs(200));
        assert!(clock.now() >= Time::from_secs(200));
        assert!(clock.now() < Time::from_secs(300));
        assert_eq!(clock.until(Time::from_secs(150)), Duration::ZERO);
        assert!(clock.until(Time::from_secs(10_000)) > Duration::from_secs(9000));
    }

    #[test]
    fn time_continues_between_entries() {
        let at = Instant::now();
        let since = Since { time: Time::from_secs(5), at };
        let later = at + Duration::from_secs(3);
        assert_eq!(since.at(later), Time::from_secs(8));
        assert_eq!(Since { time: Time::from_secs(5), at: later }.at(at), Time::from_secs(5));
    }
}
