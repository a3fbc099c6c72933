//! The machine's calendar clock: whether it is set, and when it steps.

use std::convert::Infallible;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use skep_api::membership::{CLOCK_STEP_MIN, is_clock_set};
use skep_api::{NodeCondition, NodeConditions, Skew, Time};

/// How often the clock is read while something waits for it.
pub(crate) const CHECK_EVERY: Duration = Duration::from_secs(1);

/// What the clock shows.
pub(crate) fn wall() -> Time {
    Time::ZERO.after(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Reports the node's clock as wrong until it has been set. Managers report all other errors.
pub(crate) async fn report_unset(conditions: &NodeConditions) -> Infallible {
    if !is_clock_set(wall()) {
        tracing::warn!(date = %wall(), "this machine's clock is not set");
        let _raised = conditions.raise(NodeCondition::ClockWrong);
        while !is_clock_set(wall()) {
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }
    std::future::pending().await
}

/// Detects steps of a clock by comparing it with elapsed time. A suspend looks like a step forward.
#[derive(Debug)]
pub(crate) struct Steps {
    last: (Time, Instant),
    steady_since: Instant,
}

impl Steps {
    /// Starts with a clock that shows `date` at `now`.
    pub(crate) fn new(date: Time, now: Instant) -> Self {
        Self { last: (date, now), steady_since: now }
    }

    /// Whether the clock has stepped since it was last read.
    pub(crate) fn read(&mut self, date: Time, now: Instant) -> bool {
        let (last, at) = std::mem::replace(&mut self.last, (date, now));
        let has_stepped = Skew::between(date, last.after(now - at)).size() >= CLOCK_STEP_MIN;
        if has_stepped || !is_clock_set(date) {
            self.steady_since = now;
        }
        has_stepped
    }

    /// For how long the clock had been set and had not stepped, when it was last read.
    pub(crate) fn steady_for(&self) -> Duration {
        self.last.1 - self.steady_since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_steady_from_its_last_step_on_and_never_while_unset() {
        const TODAY: u64 = 1_800_000_000;
        let start = Instant::now();
        let mut steps = Steps::new(Time::ZERO, start);
        for (elapsed, date, expected) in [
            (10, 10, (false, 0)),
            (20, TODAY, (true, 0)),
            (30, TODAY + 11, (false, 10)),
            (40, TODAY + 21, (false, 20)),
            (50, TODAY + 21, (true, 0)),
            (60, TODAY + 31, (false, 10)),
        ] {
            let now = start + Duration::from_secs(elapsed);
            let has_stepped = steps.read(Time::from_secs(date), now);
            assert_eq!((has_stepped, steps.steady_for().as_secs()), expected, "after {elapsed} s");
        }
    }
}
