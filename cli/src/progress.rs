//! Waiting for a service, in Docker's words and with its ends (semantics part 4).
//!
//! What is shown follows from what is read: each look at the service and its tasks becomes lines
//! ([`slots`], [`job`]), and the service's update status says how it ends:
//!
//! situation | end
//! --- | ---
//! all tasks run, or ran once and exited with 0, and stayed so for the monitor's time | `verify: Service web converged`, well
//! a job's tasks are complete | `job complete`, well
//! the update is paused | `service update paused: ...`, badly
//! the rollback is paused | `service rollback paused: ...`, badly
//! an update was rolled back, and that converged | `service rolled back: ...`, badly
//! a stage waits for its promotion ([`stages`]) | a note with the command, well
//! the service cannot converge ([`stall`]) | its cause ([`cause`]), badly
//! `--timeout` expires | what is still waited for, with exit code 124
//! Ctrl-C | the work goes on, well
//!
//! Docker's client 28 ends well after an automatic rollback. A script that deploys must see that
//! what it deployed does not run, so here that is an error, as it was in its earlier versions.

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

use std::time::Instant;

use skep_api::{Mode, Service, Task, UpdateConfig, UpdateState};

use crate::args::Waiting;
#[cfg(feature = "node")]
pub(crate) use cause::reason;
pub(crate) use group::{wait_for_actions, wait_for_services};
use job::Job;
pub(crate) use screen::{Line, Screen};
use slots::Slots;

/// More slots than that are told as a sum only, as Docker does.
const SLOTS_SHOWN_MAX: u64 = 20;

/// Longer errors are cut so that a line stays a line, as Docker does.
const ERROR_CHARS_MAX: usize = 75;

/// The exit code when `--timeout` expires, as that of `timeout(1)`.
pub(crate) const CODE_TIMEOUT: u8 = 124;

/// What is waited for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum After {
    /// A service that was created or changed: a rollback of it is a failure.
    Change,
    /// A rollback that was asked for.
    Rollback,
}

/// Which way an update goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Forward,
    Back,
}

/// What one look at a service came to.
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

/// How waiting ends.
#[derive(Debug, PartialEq, Eq)]
enum End {
    /// Nothing more is to be said.
    Silent,
    /// A job is done.
    Job,
    /// It did not go as it was wanted.
    Failed(String),
}

#[derive(Debug)]
enum Counter {
    Slots(Slots),
    Job(Job),
}

/// Waits for one service; knows nothing of screens and connections.
struct Waiter<'a> {
    called: &'a str,
    after: After,
    counter: Option<Counter>,
    stable_since: Option<Instant>,
    /// What the service's rollback said for itself, once there is one.
    rolled_back: Option<String>,
}

impl<'a> Waiter<'a> {
    const fn new(called: &'a str, after: After) -> Self {
        Self { called, after, counter: None, stable_since: None, rolled_back: None }
    }

    /// Looks at the service and its tasks that are up to date: what to show, and the end if it has
    /// come.
    fn look(
        &mut self,
        service: &Service,
        tasks: &[Task],
        now: Instant,
    ) -> (Vec<Line>, Option<End>) {
        let mut lines = Vec::new();
        let status = service.update_status.as_ref();
        let state = status.map(|status| status.state);
        let way = match state {
            Some(UpdateState::RollbackStarted | UpdateState::RollbackCompleted) => Way::Back,
            _ => Way::Forward,
        };
        if let Some(status) = status {
            match status.state {
                UpdateState::Paused => {
                    return (lines, failed("service update paused", &status.message));
                }
                UpdateState::RollbackPaused => {
                    return (lines, failed("service rollback paused", &status.message));
                }
                // It may be over before the first look; then the status no longer says why it began.
                UpdateState::RollbackStarted | UpdateState::RollbackCompleted
                    if self.rolled_back.is_none() =>
                {
                    let why = match self.after {
                        After::Rollback => "manually requested rollback",
                        After::Change => &status.message,
                    };
                    lines.push(Line::told("rollback", why));
                    self.rolled_back = Some(why.to_owned());
                }
                _ => {}
            }
        }
        let counter = self.counter.get_or_insert_with(|| counter_for(service));
        let step = match counter {
            Counter::Slots(slots) => slots.step(service, tasks, way),
            Counter::Job(job) => job.step(service, tasks),
        };
        lines.extend(step.lines);
        let end = if step.converged {
            self.stable(service, way, now, &mut lines)
        } else {
            if self.stable_since.take().is_some() {
                lines.push(Line::told("verify", "Detected task failure"));
            }
            None
        };
        (lines, end)
    }

    /// All tasks run, or are complete: the end, if it was so for long enough.
    fn stable(
        &mut self,
        service: &Service,
        way: Way,
        now: Instant,
        lines: &mut Vec<Line>,
    ) -> Option<End> {
        if matches!(self.counter, Some(Counter::Job(_))) {
            return Some(End::Job);
        }
        let since = *self.stable_since.get_or_insert(now);
        let config = config(service, way);
        let left = config.monitor.saturating_sub(now.saturating_duration_since(since));
        if !left.is_zero() {
            let seconds = left.as_secs_f64().ceil() as u64;
            let text = format!("Waiting {seconds} seconds to verify that tasks are stable...");
            lines.push(Line::told("verify", text));
            return None;
        }
        // Managers know which slots are left, and whether the tasks' nodes were online to report. A
        // replicated service does not wait out a long delay after its last task.
        let is_delayed = !config.delay.is_zero() && config.delay >= config.monitor;
        if current::is_updating(service)
            && service.replicas().is_none_or(|replicas| replicas > 0 && !is_delayed)
        {
            return None;
        }
        lines.push(Line::told("verify", format!("Service {} converged", self.called)));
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

/// The config that says how long tasks are watched. Docker takes the update's for rollbacks too.
fn config(service: &Service, way: Way) -> UpdateConfig {
    let config = match way {
        Way::Forward => service.spec.update.as_ref(),
        Way::Back => service.spec.rollback.as_ref(),
    };
    config.cloned().unwrap_or_default()
}

fn error_line(name: String, task: &Task) -> Line {
    let mut text = task.status.err.replace('\n', " ");
    if text.chars().count() > ERROR_CHARS_MAX {
        text = text.chars().take(ERROR_CHARS_MAX - 1).collect();
        text.push('…');
    }
    Line::told(name, text)
}
