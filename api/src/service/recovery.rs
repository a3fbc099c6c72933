//! How a service recovers from failures: crash-loop back-off, and staying on a disconnected node.

use std::time::Duration;

use crate::{RestartPolicy, ServiceSpec};

impl RestartPolicy {
    /// The service label that marks a delay as stated although it equals the default. It lacks the
    /// `skep.` prefix in stored specs and in the manual.
    pub const FIXED_DELAY_LABEL: &'static str = "io.skep.fixed-restart-delay";
    /// The longest back-off. It limits a crash loop to 144 restarts a day, which spares flash.
    pub const BACKOFF_MAX: Duration = Duration::from_secs(600);

    /// Whether the delay equals the default, which is the only delay that backs off.
    pub fn has_default_delay(&self) -> bool {
        self.delay == Self::default().delay
    }

    /// Whether a node that applies this policy backs off.
    pub fn backs_off(&self) -> bool {
        self.has_default_delay() && !self.has_fixed_delay
    }

    /// The delay after a run that was delayed by `previous` and lasted for `ran`. It doubles until
    /// starts are [`Self::BACKOFF_MAX`] apart, so a run of that length resets it.
    pub fn backoff(&self, previous: Duration, ran: Duration) -> Duration {
        previous.saturating_mul(2).min(Self::BACKOFF_MAX.saturating_sub(ran)).max(self.delay)
    }
}

impl ServiceSpec {
    /// Whether the service leaves its restart delay to Skep.
    pub fn backs_off(&self) -> bool {
        self.task.restart.has_default_delay()
            && self.labels.get(RestartPolicy::FIXED_DELAY_LABEL).is_none_or(|v| v == "false")
    }

    /// Records that the user stated the spec's restart delay.
    pub fn fix_restart_delay(&mut self) {
        if self.task.restart.has_default_delay() {
            self.labels.insert(RestartPolicy::FIXED_DELAY_LABEL.to_owned(), "true".to_owned());
        } else {
            self.labels.remove(RestartPolicy::FIXED_DELAY_LABEL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_delay_backs_off_and_only_if_it_is_not_fixed() {
        let default = RestartPolicy::default();
        let fixed = RestartPolicy { has_fixed_delay: true, ..default.clone() };
        // The form of a fixed delay in an assignment cache from below feature level 11.
        let delay = default.delay + Duration::from_nanos(1);
        let cached = RestartPolicy { delay, ..default.clone() };
        assert_eq!([default, fixed, cached].map(|it| it.backs_off()), [true, false, false]);
    }
}
