//! The timing of health checks and the resulting states, by Docker's rules.
//!
//! | state     | result  | when                     | then                                       |
//! |-----------|---------|--------------------------|--------------------------------------------|
//! | any       | healthy | any                      | HEALTHY, no failures in a row              |
//! | STARTING  | failed  | within the start period  | STARTING: it does not count                |
//! | any other | failed  | any                      | one more in a row; at `retries`, UNHEALTHY |
//!
//! The first check runs one interval after the start, and each later one an interval after the
//! previous result. The start interval applies within the start period, until the first success.
//! UNHEALTHY is final: the task is then stopped (semantics part 2.1).

use skep_api::{HealthGrant, Time};

/// A task's health state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum HealthState {
    /// Not healthy yet.
    #[default]
    Starting,
    /// It passed a check and is below the failure limit.
    Healthy,
    /// It failed too often.
    Unhealthy,
}

/// The health of one run of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Health {
    /// The state.
    pub state: HealthState,
    /// Consecutive counted failures.
    pub failures: u32,
    began: Time,
    last: Time,
}

impl Health {
    /// For a run that started at `began`.
    pub fn new(began: Time) -> Self {
        Self { state: HealthState::Starting, failures: 0, began, last: began }
    }

    /// When the next check is due; never once unhealthy.
    pub fn ask_at(&self, grant: &HealthGrant) -> Option<Time> {
        let pause = match self.state {
            HealthState::Unhealthy => return None,
            HealthState::Starting if self.is_start(grant, self.last) => grant.start_interval,
            HealthState::Starting | HealthState::Healthy => grant.interval,
        };
        Some(self.last.after(pause))
    }

    /// Records the result of a check that started at `asked` and finished `now`.
    pub fn answered(&mut self, grant: &HealthGrant, is_healthy: bool, asked: Time, now: Time) {
        self.last = now;
        if is_healthy {
            self.state = HealthState::Healthy;
            self.failures = 0;
            return;
        }
        if self.state == HealthState::Starting && self.is_start(grant, asked) {
            return;
        }
        self.failures += 1;
        if self.failures >= grant.retries {
            self.state = HealthState::Unhealthy;
        }
    }

    fn is_start(&self, grant: &HealthGrant, at: Time) -> bool {
        at.since(self.began) < grant.start_period
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use skep_api::Probe;

    use super::*;

    const BEGAN: Time = Time::from_secs(1000);

    fn grant(start_period: u64) -> HealthGrant {
        let seconds = Duration::from_secs;
        HealthGrant {
            probe: Probe::Default,
            interval: seconds(30),
            timeout: seconds(10),
            retries: 3,
            start_period: seconds(start_period),
            start_interval: seconds(5),
        }
    }

    /// Runs one check per result (`+` healthy, `-` failed), each taking a second. Returns each
    /// check's time and the state after it.
    fn run(grant: &HealthGrant, answers: &str) -> String {
        let mut health = Health::new(BEGAN);
        let mut text = Vec::new();
        for answer in answers.chars() {
            let Some(asked) = health.ask_at(grant) else {
                text.push("no more".to_owned());
                break;
            };
            health.answered(grant, answer == '+', asked, asked.after(Duration::from_secs(1)));
            let state = match health.state {
                HealthState::Starting => "starting",
                HealthState::Healthy => "healthy",
                HealthState::Unhealthy => "unhealthy",
            };
            text.push(format!("{} {state} {}", asked.since(BEGAN).as_secs(), health.failures));
        }
        text.join(", ")
    }

    #[test]
    fn responses_make_a_task_healthy_or_unhealthy() {
        for (start_period, answers, expected) in [
            (0, "++", "30 healthy 0, 61 healthy 0"),
            (0, "---+", "30 starting 1, 61 starting 2, 92 unhealthy 3, no more"),
            (
                0,
                "+--+--",
                "30 healthy 0, 61 healthy 1, 92 healthy 2, 123 healthy 0, 154 healthy 1, 185 healthy 2",
            ),
            (0, "+---", "30 healthy 0, 61 healthy 1, 92 healthy 2, 123 unhealthy 3"),
            // In the start period failures do not count, and checks run more often.
            (20, "---", "5 starting 0, 11 starting 0, 17 starting 0"),
            (
                20,
                "------+",
                "5 starting 0, 11 starting 0, 17 starting 0, 23 starting 1, 54 starting 2, 85 unhealthy 3, no more",
            ),
            // The first success ends it.
            (20, "+--", "5 healthy 0, 36 healthy 1, 67 healthy 2"),
            (20, "-+-", "5 starting 0, 11 healthy 0, 42 healthy 1"),
        ] {
            assert_eq!(run(&grant(start_period), answers), expected, "{start_period} {answers}");
        }
    }
}
