//! Cluster time.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// A moment in cluster time: nanoseconds since 1970, never running backwards.
///
/// A manager's "now" is the last applied entry's time plus the monotonic time since, so that every
/// manager decides alike and a wall clock that jumps moves no deadline.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Time(u64);

impl Time {
    /// The start of the count; stands for "never" in objects that were not written yet.
    pub const ZERO: Self = Self(0);

    /// A moment from its nanoseconds since 1970.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// A moment from seconds since 1970, mostly for tests.
    pub const fn from_secs(secs: u64) -> Self {
        Self(secs * 1_000_000_000)
    }

    /// Nanoseconds since 1970.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// This moment and `by` more; stops at the end of time instead of wrapping.
    #[must_use]
    pub fn after(self, by: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// How long it is from `earlier` to this moment; zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// How far a clock is from another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Skew {
    ahead_nanos: i64,
}

impl Skew {
    /// From the nanoseconds that it is ahead; fewer than none if it is behind.
    pub const fn from_nanos_ahead(ahead_nanos: i64) -> Self {
        Self { ahead_nanos }
    }

    /// The nanoseconds that it is ahead.
    pub const fn as_nanos_ahead(self) -> i64 {
        self.ahead_nanos
    }

    /// That of a clock which shows `shown` while the other one shows `right`.
    pub fn between(shown: Time, right: Time) -> Self {
        let ahead = i128::from(shown.0) - i128::from(right.0);
        let limit = if ahead < 0 { i64::MIN } else { i64::MAX };
        Self { ahead_nanos: i64::try_from(ahead).unwrap_or(limit) }
    }

    /// How far, whichever way.
    pub const fn size(self) -> Duration {
        Duration::from_nanos(self.ahead_nanos.unsigned_abs())
    }

    /// Whether it is ahead.
    pub const fn is_ahead(self) -> bool {
        self.ahead_nanos > 0
    }
}

/// RFC 3339 in UTC with up to nine digits of a second, as Docker's API writes times.
impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let moment = OffsetDateTime::from_unix_timestamp_nanos(i128::from(self.0))
            .map_err(|_| fmt::Error)?;
        f.write_str(&moment.format(&Rfc3339).map_err(|_| fmt::Error)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_as_docker_writes_them() {
        assert_eq!(Time::from_secs(1_700_000_000).to_string(), "2023-11-14T22:13:20Z");
        let late = Time::from_secs(1).after(Duration::from_nanos(5));
        assert_eq!(late.to_string(), "1970-01-01T00:00:01.000000005Z");
    }

    #[test]
    fn a_clock_is_ahead_or_behind() {
        let (early, late) = (Time::from_secs(10), Time::from_secs(17));
        let (ahead, behind) = (Skew::between(late, early), Skew::between(early, late));
        assert!(ahead.is_ahead() && !behind.is_ahead());
        assert_eq!((ahead.size(), behind.size()), (Duration::from_secs(7), Duration::from_secs(7)));
        let end = Time::from_nanos(u64::MAX);
        assert!(Skew::between(Time::ZERO, end).size() > Duration::from_secs(200 * 365 * 86_400));
    }

    #[test]
    fn arithmetic_saturates() {
        let end = Time::from_nanos(u64::MAX);
        assert_eq!(end.after(Duration::from_secs(1)), end);
        assert_eq!(Time::ZERO.since(end), Duration::ZERO);
    }
}
