//! When a failed export is sent again, as the OTLP/HTTP specification describes.

use std::time::{Duration, SystemTime};

use reqwest::StatusCode;

/// The first delay without a `Retry-After`. It doubles with each failure, up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The longest `Retry-After` that is honoured, so that one bad header cannot end all exports.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

/// Whether a request that got this status may be repeated.
pub(super) fn is_retryable(status: StatusCode) -> bool {
    matches!(status.as_u16(), 429 | 502 | 503 | 504)
}

/// Parses a `Retry-After` header: seconds, or an HTTP date.
pub(super) fn retry_after(value: &str, now: SystemTime) -> Option<Duration> {
    let date = || httpdate::parse_http_date(value).ok()?.duration_since(now).ok();
    value.parse().ok().map(Duration::from_secs).or_else(date)
}

/// The delay after `earlier_failures` failures and this one. `jitter`, a random number, lengthens
/// the backoff by up to a quarter so that nodes do not retry in step.
pub(super) fn delay(earlier_failures: u32, retry_after: Option<Duration>, jitter: u32) -> Duration {
    let backoff = (BACKOFF_MIN * 2_u32.saturating_pow(earlier_failures)).min(BACKOFF_MAX);
    match retry_after {
        Some(requested) => requested.clamp(BACKOFF_MIN, RETRY_AFTER_MAX),
        None => backoff + backoff * (jitter % 251) / 1000,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_wins_over_the_backoff() {
        for (failures, header, jitter, millis) in [
            (0, "", 0, 1000),
            (2, "soon", 250, 5000),
            (99, "", 0, 30_000),
            (0, "10", 250, 10_000),
            (0, "0", 0, 1000),
            (0, "Thu, 01 Jan 1970 00:01:30 GMT", 0, 90_000),
            (0, "99999999999", 0, 3_600_000),
        ] {
            let requested = retry_after(header, SystemTime::UNIX_EPOCH);
            assert_eq!(delay(failures, requested, jitter).as_millis(), millis, "{header}");
        }
    }
}
