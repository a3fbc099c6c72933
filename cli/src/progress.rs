//! Waits for a service, with Docker's messages and outcomes (semantics part 4).
//!
//! Each poll of the service and its tasks produces output lines ([`slots`], [`job`]), and the
//! service's update status determines the outcome:
//!
//! situation | outcome
//! --- | ---
//! all tasks run, or ran once and exited with 0, and stayed so for the monitor period | `verify: Service web converged`, success
//! ... but the managers' verdict on the deploy is that they have a fault | that fault, failure
//! a migration still runs | the wait continues
//! a job's tasks are complete | `job complete`, success
//! the update is paused | `service update paused: ...`, failure
//! the rollback is paused | `service rollback paused: ...`, failure
//! an update was rolled back, and that converged | `service rolled back: ...`, failure
//! a stage waits for its promotion ([`stages`]) | a note with the command, success
//! the remaining nodes wait for their update windows or locks | a note with their number, exit code 4
//! the service cannot converge ([`stall`]) | its cause ([`cause`]), failure
//! `--timeout` expires | the pending work, with exit code 124
//! Ctrl-C | the work continues, exit code 130
//!
//! Docker's client 28 succeeds after an automatic rollback. A deploy script must see that its
//! version is not running, so here that is an error, as in earlier Docker clients.

mod cause;
mod current;
mod failure;
mod group;
mod job;
mod observe;
mod screen;
mod slots;
mod stages;
mod stall;
#[cfg(test)]
mod tests;
mod warnings;

use std::time::Instant;

use skep_api::{Mode, RestartCondition, Service, Task, TaskState, UpdateConfig, UpdateState};

use crate::args::Waiting;
use crate::error::CliError;
#[cfg(feature = "node")]
pub(crate) use cause::reason;
pub(crate) use group::{CODE_FAILED, wait_for_actions, wait_for_services};
use job::Job;
pub(crate) use screen::{Line, Screen};
use slots::Slots;

/// Above this many slots only a total is shown, as in Docker.
const SLOTS_SHOWN_MAX: u64 = 20;

/// Longer errors are truncated to fit one line, as in Docker.
const ERROR_CHARS_MAX: usize = 75;

/// The exit code when `--timeout` expires, as that of `timeout(1)`.
pub(crate) const CODE_TIMEOUT: u8 = 124;

/// The exit code when nothing has failed, but nodes still wait, as for their update windows.
pub(crate) const CODE_WAITING: u8 = 4;

/// The error if the leader's response has no verdict on `subject`.
pub(crate) fn no_verdict(subject: &str) -> CliError {
    CliError::new(format!("the leader gives no verdict on {subject}"))
        .hint("run the same release on the managers and on this client")
}

/// The awaited operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum After {
    /// A service creation or update, for which a rollback is a failure.
    Change,
    /// A requested rollback.
    Rollback,
}

/// An update's direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    Forward,
    Back,
}

/// The result of one poll of a service.
#[derive(Debug, PartialEq, Eq)]
struct Step {
    lines: Vec<Line>,
    converged: bool,
}

impl Step {
    fn going(lines: impl Into<Vec<Line>>) -> Self {
        Self { lines: lines.into(), converged: false }
    }
}

/// Completes when `--timeout` expires, if it sets a limit.
pub(crate) async fn expiry(waiting: Waiting) {
    match waiting.timeout.filter(|timeout| !timeout.is_zero()) {
        Some(timeout) => tokio::time::sleep(timeout).await,
        None => std::future::pending().await,
    }
}

/// A wait's outcome.
#[derive(Debug, PartialEq, Eq)]
enum End {
    /// No further output.
    Silent,
    /// A job is done.
    Job,
    /// The operation failed.
    Failed(String),
}

#[derive(Debug)]
enum Counter {
    Slots(Slots),
    Job(Job),
}

/// Waits for one service, without terminal or network I/O.
struct Waiter<'a> {
    called: &'a str,
    after: After,
    counter: Option<Counter>,
    stable_since: Option<Instant>,
    /// The status message of the service's rollback, if any.
    rolled_back: Option<String>,
    /// Whether another service waits for this one to complete.
    is_awaited: bool,
}

impl<'a> Waiter<'a> {
    const fn new(called: &'a str, after: After) -> Self {
        Self {
            called,
            after,
            counter: None,
            stable_since: None,
            rolled_back: None,
            is_awaited: false,
        }
    }

    /// Evaluates the service and its up-to-date tasks. Returns the output and any outcome.
    fn look(
        &mut self,
        service: &Service,
        tasks: &[Task],
        now: Instant,
    ) -> (Vec<Line>, Option<End>) {
        let mut lines = Vec::new();
        let status = service.update_status.as_ref();
        let state = status.map(|status| status.state);
        let direction = match state {
            Some(UpdateState::RollbackStarted | UpdateState::RollbackCompleted) => Direction::Back,
            _ => Direction::Forward,
        };
        if let Some(status) = status {
            match status.state {
                UpdateState::Paused => {
                    return (lines, failed("service update paused", &status.message));
                }
                UpdateState::RollbackPaused => {
                    return (lines, failed("service rollback paused", &status.message));
                }
                // It may finish before the first poll; the status then no longer gives its cause.
                UpdateState::RollbackStarted | UpdateState::RollbackCompleted
                    if self.rolled_back.is_none() =>
                {
                    let why = match self.after {
                        After::Rollback => "manually requested rollback",
                        After::Change => &status.message,
                    };
                    lines.push(Line::notice("rollback", why));
                    self.rolled_back = Some(why.to_owned());
                }
                _ => {}
            }
        }
        let counter = self.counter.get_or_insert_with(|| counter_for(service));
        let step = match counter {
            Counter::Slots(slots) => slots.step(service, tasks, direction),
            Counter::Job(job) => job.step(service, tasks),
        };
        lines.extend(step.lines);
        let end = if step.converged {
            self.stable(service, tasks, direction, now, &mut lines)
        } else {
            if self.stable_since.take().is_some() {
                lines.push(Line::notice("verify", "Detected task failure"));
            }
            None
        };
        (lines, end)
    }

    /// Ends the wait once all tasks have been running or complete for long enough.
    fn stable(
        &mut self,
        service: &Service,
        tasks: &[Task],
        direction: Direction,
        now: Instant,
        lines: &mut Vec<Line>,
    ) -> Option<End> {
        if matches!(self.counter, Some(Counter::Job(_))) {
            return Some(End::Job);
        }
        let since = *self.stable_since.get_or_insert(now);
        let config = config(service, direction);
        let left = config.monitor.saturating_sub(now.saturating_duration_since(since));
        if !left.is_zero() {
            let seconds = left.as_secs_f64().ceil() as u64;
            let text = format!("Waiting {seconds} seconds to verify that tasks are stable...");
            lines.push(Line::notice("verify", text));
            return None;
        }
        let is_migration = (self.is_awaited || service.spec.options().runs_before_update)
            && service.spec.task.restart.condition != RestartCondition::Any;
        let slots = current::by_slot(service, tasks);
        if is_migration && slots.values().any(|task| task.status.state == TaskState::Running) {
            lines.push(Line::notice("verify", "Waiting for the migration to complete..."));
            return None;
        }
        // Managers know which slots are left, and whether the tasks' nodes were online to report.
        // They also watch the last task for the whole delay, and may yet roll back.
        if current::is_updating(service) && service.replicas() != Some(0) {
            return None;
        }
        lines.push(Line::notice("verify", format!("Service {} converged", self.called)));
        match (self.after, &self.rolled_back) {
            (After::Change, Some(why)) => failed("service rolled back", why),
            _ => Some(End::Silent),
        }
    }
}

fn failed(what: &str, message: &str) -> Option<End> {
    Some(End::Failed(format!("{what}: {message}")))
}

fn counter_for(service: &Service) -> Counter {
    match service.spec.mode {
        Mode::Replicated { .. } | Mode::Global => Counter::Slots(Slots::default()),
        Mode::ReplicatedJob { max_concurrent, total_completions } => {
            Counter::Job(Job::replicated(max_concurrent, total_completions))
        }
        Mode::GlobalJob => Counter::Job(Job::global()),
    }
}

/// The config that sets the monitor period. Docker uses the update's for rollbacks too.
fn config(service: &Service, direction: Direction) -> UpdateConfig {
    let config = match direction {
        Direction::Forward => service.spec.update.as_ref(),
        Direction::Back => service.spec.rollback.as_ref(),
    };
    config.cloned().unwrap_or_default()
}

fn error_line(name: String, task: &Task) -> Line {
    let mut text = task.status.err.replace('\n', " ");
    if text.chars().count() > ERROR_CHARS_MAX {
        text = text.chars().take(ERROR_CHARS_MAX - 1).collect();
        text.push('…');
    }
    Line::notice(name, text)
}
