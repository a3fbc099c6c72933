//! Moments in time, and the difference between two clocks.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// A moment in nanoseconds since 1970: either swarm time or a date.
///
/// Swarm time is the last applied entry's time plus the monotonic time since. It never goes back,
/// so a clock that is set moves no delay. A date follows the calendar (docs/swarm/clocks.md).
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

    /// Parses RFC 3339 with any offset. Moments outside the years 1970 to 2554 saturate.
    pub fn parse_rfc3339(text: &str) -> Option<Self> {
        let nanos = OffsetDateTime::parse(text, &Rfc3339).ok()?.unix_timestamp_nanos();
        Some(Self(u64::try_from(nanos.max(0)).unwrap_or(u64::MAX)))
    }

    /// Parses seconds since 1970 with an optional fraction, such as `1700000000.5`. Saturates.
    pub fn parse_unix(text: &str) -> Option<Self> {
        let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
        if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let nanos = format!("{fraction:0<9}")[..9].parse().ok()?;
        Some(Self::ZERO.after(Duration::new(seconds.parse().ok()?, nanos)))
    }

    /// RFC 3339 with all nine digits of a second, so that log lines stay aligned, as in Docker.
    pub fn fixed_width(self) -> String {
        let text = self.to_string();
        let text = text.trim_end_matches('Z');
        let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
        format!("{seconds}.{fraction:0<9}Z")
    }

    /// Nanoseconds since 1970.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Adds `by`, saturating.
    #[must_use]
    pub fn after(self, by: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// The time since `earlier`; zero if that is later.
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
    /// From the nanoseconds that it is ahead; negative if it is behind.
    pub const fn from_nanos_ahead(ahead_nanos: i64) -> Self {
        Self { ahead_nanos }
    }

    /// The nanoseconds that it is ahead.
    pub const fn as_nanos_ahead(self) -> i64 {
        self.ahead_nanos
    }

    /// The skew of a clock that shows `shown` when the reference shows `right`.
    pub fn between(shown: Time, right: Time) -> Self {
        let ahead = i128::from(shown.0) - i128::from(right.0);
        let limit = if ahead < 0 { i64::MIN } else { i64::MAX };
        Self { ahead_nanos: i64::try_from(ahead).unwrap_or(limit) }
    }

    /// The absolute offset.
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

    #[test]
    fn timestamps_have_one_width() {
        assert_eq!(Time::from_secs(1).fixed_width(), "1970-01-01T00:00:01.000000000Z");
        assert_eq!(Time::from_nanos(1_500_000_000).fixed_width(), "1970-01-01T00:00:01.500000000Z");
    }

    #[test]
    fn times_are_parsed_strictly_and_saturate() {
        let (hour, end) = (Some(Time::from_secs(3600)), Some(Time::from_nanos(u64::MAX)));
        for (text, time) in [
            ("1970-01-01T01:00:00Z", hour),
            ("1970-01-01T03:00:00+02:00", hour),
            ("1969-01-01T00:00:00Z", Some(Time::ZERO)),
            ("9999-01-01T00:00:00Z", end),
            ("2026-13-45T99:00:00Z", None),
            ("yesterday", None),
        ] {
            assert_eq!(Time::parse_rfc3339(text), time, "{text}");
        }
        for (text, time) in [
            ("3600", hour),
            ("0.0000000059", Some(Time::from_nanos(5))),
            ("1700000000000", end),
            ("1.+5", None),
            ("1.é", None),
            ("", None),
        ] {
            assert_eq!(Time::parse_unix(text), time, "{text}");
        }
        for nanos in [0, 5, 951_782_400_000_000_000, 1_795_226_468_391_514_516] {
            let time = Time::from_nanos(nanos);
            assert_eq!(Time::parse_rfc3339(&time.to_string()), Some(time));
        }
    }
}
