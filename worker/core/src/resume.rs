//! How long a task that managers count as running may fail to start again.
//!
//! The reported state only advances, so a task stays RUNNING while its node restarts it. Once
//! managers are reachable, they must learn that it does not run, so that they can replace it.

use std::time::Duration;

use skep_api::{TaskState, Time};

use crate::{Cause, Contact, Observed, Run, Step};

/// As long as managers wait for a node that restarts.
const RETRY_PERIOD: Duration = Duration::from_secs(30);

/// The resets that an unconfirmed version may cause. One or two may well be power cuts.
const RESETS_MAX: u64 = 2;

/// Why an unconfirmed version must not start again, after its node went down during that many runs.
pub fn reset_failure(resets: u64) -> Option<String> {
    (resets > RESETS_MAX).then(|| {
        format!("the node was reset {resets} times in a row before it confirmed this version")
    })
}

impl Observed {
    /// Whether the task is reported as running, but has yet to run again.
    pub fn is_resuming(&self) -> bool {
        self.status.state == TaskState::Running && self.state_here() != TaskState::Running
    }
}

/// A task's consecutive failures to prepare or start while managers are reachable.
#[derive(Debug, Clone, Copy, Default)]
pub struct ResumeAttempts {
    failing_since: Option<Time>,
}

impl ResumeAttempts {
    /// The `usual` step, or a failure in place of a retry after 30 s. The failure keeps the task's
    /// verdict, because its version is not to blame.
    ///
    /// A task that [is covered](crate::WantedSet::is_covered_by_stand_in) has no limit: managers do
    /// not know a stand-in, and they withdraw it if the slot's task fails without a replacement.
    pub fn step(&mut self, seen: &Observed, is_covered: bool, usual: Step, now: Time) -> Step {
        let is_counted = seen.status.state == TaskState::Running
            && seen.contact == Contact::Managed
            && !is_covered;
        match &seen.run {
            Run::Refused { why, at, cause } if is_counted && *cause != Cause::Missing => {
                let since = *self.failing_since.get_or_insert(now);
                if usual == Step::Prepare && *at >= since.after(RETRY_PERIOD) {
                    return Step::Report(seen.troubled(TaskState::Failed, why, now));
                }
            }
            Run::Preparing | Run::Prepared if is_counted => {}
            _ => self.failing_since = None,
        }
        usual
    }
}

#[cfg(test)]
mod tests {
    use skep_api::{TaskError, TaskStatus, Verdict};

    use super::*;

    fn refused(second: u64) -> Observed {
        let status = TaskStatus { state: TaskState::Running, ..TaskStatus::default() };
        let (why, at) = (TaskError::new("no registry", None), Time::from_secs(second));
        Observed {
            has_served: false,
            stored: TaskStatus::default(),
            status: status.with_verdict(Verdict::Unconfirmed),
            run: Run::Refused { why, cause: Cause::Passing, at },
            notice: TaskError::default(),
            health: None,
            health_said: String::new(),
            stop_grace: Duration::ZERO,
            contact: Contact::Managed,
            restarted: Vec::new(),
        }
    }

    /// The step at `last`, after a failure at 100 s and the observation `between`.
    fn step_after(between: &Observed, is_covered: bool, last: u64) -> Step {
        let mut attempts = ResumeAttempts::default();
        let mut step = |seen: &Observed, second| {
            attempts.step(seen, is_covered, Step::Prepare, Time::from_secs(second))
        };
        assert_eq!(step(&refused(100), 100), Step::Prepare);
        assert_eq!(step(between, 110), Step::Prepare);
        step(&refused(last), last)
    }

    #[test]
    fn a_task_fails_after_thirty_seconds_and_its_version_is_not_rolled_back() {
        for run in [Run::Preparing, Run::Prepared] {
            let between = Observed { run, ..refused(110) };
            assert_eq!(step_after(&between, false, 129), Step::Prepare);
            let Step::Report(status) = step_after(&between, false, 130) else {
                panic!("the task is retried");
            };
            assert_eq!((status.state, status.err.as_str()), (TaskState::Failed, "no registry"));
            assert_eq!(status.verdict, Some(Verdict::Unconfirmed));
        }
    }

    #[test]
    fn the_period_begins_again_after_a_run_a_pause_or_a_disconnection() {
        let starting = TaskStatus { state: TaskState::Starting, ..TaskStatus::default() };
        for between in [
            Observed { run: Run::Running, ..refused(110) },
            Observed { run: Run::Idle, ..refused(110) },
            Observed { run: Run::Preparing, contact: Contact::CutOff, ..refused(110) },
            Observed { contact: Contact::CutOff, ..refused(110) },
            Observed { status: starting, ..refused(110) },
        ] {
            assert_eq!(step_after(&between, false, 900), Step::Prepare, "{between:?}");
        }
    }

    #[test]
    fn a_task_that_a_stand_in_covers_is_retried_without_a_limit() {
        assert_eq!(step_after(&refused(110), true, 900), Step::Prepare);
    }
}
