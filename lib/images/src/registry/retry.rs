//! Backing off from a registry that is busy or limits the request rate.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use reqwest::Response;
use reqwest::header::RETRY_AFTER;

/// How often a request is repeated. Tasks are restarted, so a long outage is handled there.
pub(super) const RETRIES_MAX: u32 = 4;
/// The longest that one request waits in all. A longer wait becomes an error that users can see.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The longest `Retry-After` that is obeyed, so that a wrong one does not need a restart.
const HOLD_MAX: Duration = Duration::from_secs(3600);
/// How many repositories can be on hold at once: far more than a node pulls from.
const HOLDS_MAX: usize = 1024;

/// The attempts made for one request.
#[derive(Default)]
pub(super) struct Attempts {
    retries: u32,
    waited: Duration,
    /// Whether the last attempt had fresh credentials.
    pub(super) authorized: bool,
}

impl Attempts {
    /// The pause before the next attempt, or `None` to give up.
    pub(super) fn next_pause(&mut self, requested: Option<Duration>) -> Option<Duration> {
        let backoff = Duration::from_millis(100 << self.retries.min(RETRIES_MAX));
        let pause = requested.unwrap_or_default().max(backoff);
        self.retries += 1;
        self.waited += pause;
        self.authorized = false;
        (self.retries <= RETRIES_MAX && self.waited <= WAIT_MAX).then_some(pause)
    }
}

/// The time that a response asks the client to wait.
pub(super) fn retry_after(response: &Response) -> Option<Duration> {
    parse_delay(response.headers().get(RETRY_AFTER)?.to_str().ok()?, SystemTime::now())
}

fn parse_delay(text: &str, now: SystemTime) -> Option<Duration> {
    let delay = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(now).unwrap_or_default(),
    };
    Some(delay.min(HOLD_MAX))
}

/// The repositories that must not be contacted for a while.
#[derive(Default)]
pub(super) struct Holds(Mutex<BTreeMap<String, Instant>>);

impl Holds {
    pub(super) fn set(&self, key: String, delay: Duration) {
        let mut holds = self.0.lock();
        let now = Instant::now();
        holds.retain(|_, until| *until > now);
        if holds.len() < HOLDS_MAX {
            holds.insert(key, now + delay);
        }
    }

    pub(super) fn remaining(&self, key: &str) -> Option<Duration> {
        let holds = self.0.lock();
        holds.get(key)?.checked_duration_since(Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(10);
        for (text, seconds) in [
            ("7", Some(7)),
            ("18446744073709551615", Some(3600)),
            ("Thu, 01 Jan 1970 00:01:00 GMT", Some(50)),
            ("Thu, 01 Jan 1970 00:00:00 GMT", Some(0)),
            ("soon", None),
        ] {
            assert_eq!(parse_delay(text, now), seconds.map(Duration::from_secs), "{text}");
        }
    }
}
