//! The step machine of one task (semantics part 2.1).
//!
//! | desired state        | run           | status         | step                                    |
//! |----------------------|---------------|----------------|-----------------------------------------|
//! | nothing, not listed  | active        | any            | `Stop`, then `Remove`                   |
//! | a standby task, not woken | active | any           | `Stop`                                  |
//! | a standby task, not woken | ended | any                | `Hold` at ACCEPTED, so that it can be woken again |
//! | SHUTDOWN or REMOVE   | active        | any            | `Stop`                                  |
//! | to be killed         | active        | any            | `Stop`, within the time it was given    |
//! | to be killed         | stopped, none | not ended      | report FAILED, 137                      |
//! | SHUTDOWN or REMOVE   | none          | not ended      | report SHUTDOWN                         |
//! | any                  | none          | ended          | `Wait`: it is history                   |
//! | to run               | none yet      | below ACCEPTED | report ACCEPTED                         |
//! | to run               | none yet      | below PREPARING| report PREPARING                        |
//! | to run               | none yet      | PREPARING…     | `Prepare`                               |
//! | to run               | prepared      | below READY    | report READY                            |
//! | READY                | prepared      | READY          | `Wait`: the pause point                 |
//! | more than READY      | prepared      | READY          | report STARTING                         |
//! | more than READY      | prepared      | STARTING…      | `Start`                                 |
//! | to run               | lacks a volume | any           | report why, and retry without a limit   |
//! | to run               | refused       | below STARTING | report REJECTED                         |
//! | to run               | refused       | STARTING…      | report FAILED, or retry if transient    |
//! | to run               | running       | below RUNNING  | report RUNNING                          |
//! | to run               | running       | RUNNING before this process | report RUNNING, `restarts` + 1 |
//! | to run               | running, not healthy yet | any | `Wait`: it is STARTING until it is      |
//! | to run               | running, unhealthy | any       | `Stop`                                  |
//! | any                  | stopped for being unhealthy | not ended | report FAILED                 |
//! | to run               | failed, no manager reachable, the policy allows it | RUNNING | `Wait` for the delay, then `Restart` |
//! | to run, without its secrets | active | any       | `Stop`                                 |
//! | to run, without its secrets | none, stopped | not ended | `Hold`, then `Wait`                |
//! | any                  | ended by itself | not ended    | report COMPLETE or FAILED               |
//! | any                  | stopped       | not ended      | report SHUTDOWN                         |
//!
//! The `Restart` row is specific to Skep: Swarm's agent does not restart a failed task while
//! partitioned (semantics part 8). Managers allow it per task, except under `--compat=swarm`. The
//! two rows about secrets are also Skep's: a node that starts with no manager reachable has the
//! secrets of only some services, for a limited time.

use std::time::Duration;

use skep_api::{
    Assignment, ExitInfo, RestartCondition, RestartPolicy, TaskCause, TaskError, TaskState,
    TaskStatus, Time,
};

use crate::{HealthState, Withheld, is_standby};

/// The delay before preparing again after a transient failure, as in Swarm.
pub const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The conventional exit code of a killed task: 128 plus the signal number.
const KILLED: i32 = 137;
/// How many restarts of a task are remembered for its policy's window. A policy that allows more
/// per window is unlimited on a partitioned node.
pub(crate) const RESTARTS_KEPT_MAX: usize = 1000;

/// A task's desired state.
#[derive(Debug, Clone, Copy)]
pub enum Wanted<'a> {
    /// The latest assignment.
    Listed(&'a Assignment),
    /// The same, but blocked for this reason until managers are reachable.
    Withheld(&'a Assignment, Withheld),
    /// No longer assigned: stop and forget it.
    Unlisted,
}

/// A task's observed state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observed {
    /// The managers' status when this process first received the task.
    pub stored: TaskStatus,
    /// The newest status; the shell reports it.
    pub status: TaskStatus,
    /// The state of its run.
    pub run: Run,
    /// A problem of a running task, such as a port that cannot be opened; empty if none.
    pub notice: TaskError,
    /// Its health, if it has a check.
    pub health: Option<HealthState>,
    /// The output of the last failed check.
    pub health_said: String,
    /// The grace period for stopping.
    pub stop_grace: Duration,
    /// Whether managers are reachable; updated by the shell.
    pub contact: Contact,
    /// The times of this process's local restarts, within the policy's window.
    pub restarted: Vec<Time>,
    /// Whether the run that ended last had received a request, other than a health check.
    pub has_served: bool,
}

/// Whether a node has a session with a manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Contact {
    /// It has one, so managers decide about tasks.
    #[default]
    Managed,
    /// It has none, and could not open one.
    CutOff,
}

/// The state of a task's run in this process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Run {
    /// Nothing was done yet.
    Idle,
    /// Its component is being fetched and compiled.
    Preparing,
    /// It could not be prepared or started.
    Refused {
        /// Why, for `service ps`.
        why: TaskError,
        /// Whether a retry may succeed.
        cause: Cause,
        /// The time of the failure.
        at: Time,
    },
    /// Ready to start.
    Prepared,
    /// It runs.
    Running,
    /// It was told to stop.
    Stopping,
    /// It stopped because it was told to; with its exit code if it had started.
    Stopped(Option<ExitInfo>),
    /// It exited on its own.
    Ended {
        /// The outcome.
        how: Ending,
        /// The time of the exit.
        at: Time,
    },
}

/// Whether a failure is transient.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Transient, such as an unreachable registry.
    Passing,
    /// Permanent.
    Lasting,
    /// The task's data is missing. A replacement would lack it too.
    Missing,
}

/// How a run exited on its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ending {
    /// It returned, with that code.
    Exited(i32),
    /// A trap or a limit terminated it.
    Broken {
        /// The code shown for it.
        code: i32,
        /// What happened, for `service ps`.
        why: TaskError,
    },
}

/// What to do next with a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Fetch and compile its component, collect its files; the run is then preparing.
    Prepare,
    /// Start its sandbox.
    Start,
    /// Stop its sandbox or cancel its preparation; the run is then stopping.
    Stop {
        /// The grace period.
        grace: Duration,
    },
    /// Remove its resources from the node and forget it.
    Remove,
    /// Make this its status, and report it.
    Report(TaskStatus),
    /// [`Observed::restart`] with this status, and report it: a run failed while no manager could
    /// be reached, and another one begins.
    Restart(TaskStatus),
    /// [`Observed::hold`] with this status, release what was prepared, and report it: the task
    /// waits for managers.
    Hold(TaskStatus),
    /// Wait for a new observation, or until this time.
    Wait(Option<Time>),
}

impl Observed {
    /// The initial state of a newly assigned task.
    pub fn new(task: &Assignment) -> Self {
        Self {
            stored: task.status.clone(),
            status: task.status.clone(),
            run: Run::Idle,
            notice: TaskError::default(),
            health: None,
            health_said: String::new(),
            stop_grace: task.grant.stop_grace,
            contact: Contact::default(),
            restarted: Vec::new(),
            has_served: false,
        }
    }

    /// Records that it started, with or without a health check.
    pub fn started(&mut self, is_checked: bool) {
        self.run = Run::Running;
        self.health = is_checked.then(HealthState::default);
        self.health_said.clear();
    }

    /// Records a requested stop. A task stopped for being unhealthy has failed (semantics part
    /// 2.1).
    pub fn stopped(&mut self, code: i32, now: Time) {
        self.run = match self.health {
            Some(HealthState::Unhealthy) => {
                // A request handler exits cleanly when stopped, even if unhealthy.
                let exit = if code == 0 { "" } else { &format!("non-zero exit ({code}): ") };
                let why = format!("task: {exit}unhealthy: {}", self.health_said);
                let why = TaskError::new(why, TaskCause::Unhealthy);
                Run::Ended { how: Ending::Broken { code, why }, at: now }
            }
            _ => Run::Stopped(Some(ExitInfo { code })),
        };
    }

    /// Records that a user of this node killed the run. It has failed, as if by itself.
    pub fn killed(&mut self, now: Time) {
        self.run = Run::Ended { how: Ending::Exited(KILLED), at: now };
    }

    /// The status of the current run. Unlike the reported one, it shows an exit before a restart.
    pub fn status_here(&self) -> TaskStatus {
        let end = match self.run {
            Run::Ended { at, .. } if !self.status.state.is_terminal() => ended(self, at),
            _ => None,
        };
        end.unwrap_or_else(|| TaskStatus { state: self.state_here(), ..self.status.clone() })
    }

    /// Records a local restart.
    pub fn restart(&mut self, status: TaskStatus) {
        self.restarted.push(status.at);
        let surplus = self.restarted.len().saturating_sub(RESTARTS_KEPT_MAX);
        self.restarted.drain(..surplus);
        self.status = status;
        self.run = Run::Idle;
    }

    /// Records that the task waits for managers and then starts over.
    pub fn hold(&mut self, status: TaskStatus) {
        self.status = status;
        self.run = Run::Idle;
    }

    /// Merges the managers' status of a task that the node started or held while partitioned. The
    /// more advanced state wins; a start in between is reported once.
    pub fn meet(&mut self, known: &TaskStatus) {
        let (restarts, failures) = (self.status.restarts, self.status.failures);
        if known.state > self.status.state {
            self.status = known.clone();
        }
        self.status.restarts = restarts.max(known.restarts);
        self.status.failures = failures.max(known.failures);
        self.stored = known.clone();
    }

    /// The task's current local state. The reported state only advances, so it is RUNNING for a
    /// task that is about to restart.
    pub fn state_here(&self) -> TaskState {
        match &self.run {
            _ if self.status.state.is_terminal() => self.status.state,
            Run::Idle => TaskState::Assigned,
            Run::Preparing | Run::Refused { .. } => TaskState::Preparing,
            Run::Prepared => TaskState::Ready,
            Run::Running if self.health == Some(HealthState::Starting) => TaskState::Starting,
            Run::Running | Run::Stopping => TaskState::Running,
            Run::Stopped(_) | Run::Ended { .. } => TaskState::Shutdown,
        }
    }

    /// The next state, reached without error.
    pub(crate) fn reached(&self, state: TaskState, message: &'static str, now: Time) -> TaskStatus {
        TaskStatus {
            state,
            at: now,
            message: message.into(),
            restarts: self.status.restarts,
            failures: self.status.failures,
            started_at: self.status.started_at,
            ..TaskStatus::default()
        }
    }

    /// A state with an error. It keeps the previous message, as Swarm's agent does.
    pub(crate) fn troubled(&self, state: TaskState, error: &TaskError, now: Time) -> TaskStatus {
        TaskStatus { state, at: now, exit: None, ..self.status.clone() }.with_error(error.clone())
    }
}

/// The next step of a task. See the module's table.
pub fn step(wanted: Wanted<'_>, seen: &Observed, now: Time) -> Step {
    let under_way = matches!(seen.run, Run::Preparing | Run::Running);
    let was_woken = seen.run != Run::Idle || seen.status.state > TaskState::Accepted;
    match wanted {
        _ if seen.run == Run::Stopping => Step::Wait(None),
        Wanted::Unlisted if under_way => Step::Stop { grace: seen.stop_grace },
        Wanted::Unlisted => Step::Remove,
        Wanted::Listed(task) if is_standby(task) && was_woken && !under_way => {
            Step::Hold(task.status.clone())
        }
        Wanted::Listed(task) if is_standby(task) && was_woken => {
            Step::Stop { grace: seen.stop_grace }
        }
        Wanted::Listed(task) if is_over(task) && under_way => Step::Stop { grace: seen.stop_grace },
        Wanted::Listed(Assignment { kill: Some(grace), .. }) if under_way => {
            Step::Stop { grace: *grace }
        }
        Wanted::Listed(_) | Wanted::Withheld(..) if seen.status.state.is_terminal() => {
            Step::Wait(None)
        }
        Wanted::Withheld(task, why) if !is_over(task) && !matches!(seen.run, Run::Ended { .. }) => {
            withheld(why, seen, now)
        }
        Wanted::Listed(task) | Wanted::Withheld(task, _) => {
            if let Some(step) = start_again(task, seen, now) {
                step
            } else if let Some(status) = killed(task, seen, now) {
                Step::Report(status)
            } else if let Some(status) = ended(seen, now) {
                // Also for a run that exited before it could be stopped.
                Step::Report(status)
            } else if is_over(task) {
                Step::Report(seen.reached(TaskState::Shutdown, "shutdown", now))
            } else {
                go_on(task.desired, seen, now)
            }
        }
    }
}

/// The new grace period of a stopping task that has `left` of its old one, if a later order gives it
/// less. The shell then tells its sandbox to stop again.
pub fn shortened_grace(wanted: Wanted<'_>, seen: &Observed, left: Duration) -> Option<Duration> {
    let grace = match wanted {
        _ if seen.run != Run::Stopping => None,
        Wanted::Unlisted => Some(seen.stop_grace),
        Wanted::Listed(task) | Wanted::Withheld(task, _) => {
            task.kill.into_iter().chain(is_over(task).then_some(seen.stop_grace)).min()
        }
    };
    grace.filter(|grace| *grace < left)
}

/// The step for a task that cannot run without managers. Its reported state is unchanged.
fn withheld(why: Withheld, seen: &Observed, now: Time) -> Step {
    let why = TaskError::new(why.to_string(), None);
    match seen.run {
        Run::Preparing | Run::Running => Step::Stop { grace: seen.stop_grace },
        Run::Idle if seen.status.err == why.text => Step::Wait(None),
        _ => Step::Hold(seen.troubled(seen.status.state, &why, now)),
    }
}

/// Whether managers no longer want the task or consider it ended (ORPHANED, after a long absence).
fn is_over(task: &Assignment) -> bool {
    task.desired >= TaskState::Shutdown || task.status.state.is_terminal()
}

/// A partitioned node's step for a failed run, if the policy leaves an attempt. It waits out the
/// delay first; a manager that is back by then decides as usual.
fn start_again(task: &Assignment, seen: &Observed, now: Time) -> Option<Step> {
    let has_failed = matches!(&seen.run, Run::Ended { how, .. } if how.failure().is_some());
    let on_its_own = seen.contact == Contact::CutOff && seen.status.state == TaskState::Running;
    (has_failed && on_its_own).then(|| restart_by_policy(task, seen, now))?
}

/// The step towards another run after one that ended by itself, if the task's policy allows it.
pub(crate) fn restart_by_policy(task: &Assignment, seen: &Observed, now: Time) -> Option<Step> {
    let Run::Ended { at, .. } = seen.run else { return None };
    let (policy, end) = (task.restart.as_ref()?, ended(seen, at)?);
    if is_over(task) || seen.status.state.is_terminal() || !may_restart(policy, seen, &end) {
        return None;
    }
    let due = at.after(restart_delay(policy, &seen.restarted, at));
    // As on managers, one request must not keep a server down.
    let is_urgent = end.has_served && policy.backs_off() && policy.max_attempts == 0;
    if now < due && !is_urgent {
        return Some(Step::Wait(Some(due)));
    }
    Some(Step::Restart(TaskStatus {
        exit: end.exit,
        restarts: seen.status.restarts + 1,
        failures: seen.status.failures + 1,
        ..seen.troubled(seen.status.state, &end.error(), now)
    }))
}

/// Whether the policy allows another run after one that ended with this status.
pub(crate) fn may_restart(policy: &RestartPolicy, seen: &Observed, end: &TaskStatus) -> bool {
    let by_condition = match policy.condition {
        RestartCondition::None => false,
        RestartCondition::OnFailure => end.state != TaskState::Complete,
        RestartCondition::Any => true,
    };
    by_condition && has_attempts(policy, seen, end.at)
}

/// The delay after a run that failed at `failed_at`. The default delay backs off as on managers.
pub(crate) fn restart_delay(
    policy: &RestartPolicy,
    restarts: &[Time],
    failed_at: Time,
) -> Duration {
    let Some(last) = restarts.last().filter(|_| policy.backs_off()) else {
        return policy.delay;
    };
    // The time between two restarts is a run and the delay after it. Starts that are backed off
    // fully are the maximum apart, so only a longer gap shows a run that reset the delay.
    let reset = RestartPolicy::BACKOFF_MAX + policy.delay;
    let in_loop = restarts.windows(2).rev().take_while(|pair| pair[1].since(pair[0]) < reset);
    let previous = in_loop.fold(policy.delay, |delay, _| policy.backoff(delay, Duration::ZERO));
    policy.backoff(previous, failed_at.since(*last))
}

/// Whether the policy allows another attempt after a run that failed at that moment.
fn has_attempts(policy: &RestartPolicy, seen: &Observed, failed_at: Time) -> bool {
    let made = if policy.window.is_zero() {
        seen.status.failures
    } else {
        let recent = |made: &&Time| failed_at.since(**made) < policy.window;
        seen.restarted.iter().filter(recent).count() as u64
    };
    policy.max_attempts == 0 || made < policy.max_attempts
}

/// The status of a task that a user killed: a failure, so that managers replace it. A run that
/// exited before the kill keeps its outcome.
fn killed(task: &Assignment, seen: &Observed, now: Time) -> Option<TaskStatus> {
    let spared = task.kill.is_none() || is_over(task) || matches!(seen.run, Run::Ended { .. });
    let (code, why) = Ending::Exited(KILLED).failure().filter(|_| !spared)?;
    Some(TaskStatus {
        exit: Some(ExitInfo { code }),
        ..seen.troubled(TaskState::Failed, &why, now)
    })
}

/// The status of a finished run.
fn ended(seen: &Observed, now: Time) -> Option<TaskStatus> {
    let status = match &seen.run {
        Run::Stopped(exit) => {
            TaskStatus { exit: *exit, ..seen.reached(TaskState::Shutdown, "shutdown", now) }
        }
        Run::Ended { how, .. } => match how.failure() {
            None => TaskStatus {
                exit: Some(ExitInfo { code: 0 }),
                ..seen.reached(TaskState::Complete, "finished", now)
            },
            Some((code, why)) => TaskStatus {
                exit: Some(ExitInfo { code }),
                has_served: seen.has_served && code == ExitInfo::TRAPPED,
                ..seen.troubled(TaskState::Failed, &why, now)
            },
        },
        _ => return None,
    };
    Some(status)
}

impl Ending {
    /// The exit code and message, unless it succeeded.
    pub(crate) fn failure(&self) -> Option<(i32, TaskError)> {
        match self {
            Self::Exited(0) => None,
            Self::Exited(code) => {
                let why = format!("task: non-zero exit ({code})");
                Some((*code, TaskError::new(why, TaskCause::Exited)))
            }
            Self::Broken { code, why } => Some((*code, why.clone())),
        }
    }
}

/// The next step towards RUNNING of a task that is wanted and has not ended.
fn go_on(desired: TaskState, seen: &Observed, now: Time) -> Step {
    let state = seen.status.state;
    let reached = |state, message| Step::Report(seen.reached(state, message, now));
    match &seen.run {
        Run::Idle if state < TaskState::Accepted => reached(TaskState::Accepted, "accepted"),
        Run::Idle if state == TaskState::Accepted && desired <= state => Step::Wait(None),
        Run::Idle if state < TaskState::Preparing => reached(TaskState::Preparing, "preparing"),
        Run::Idle => Step::Prepare,
        Run::Refused { why, cause, at } => refused(seen, why, *cause, *at, now),
        Run::Prepared if state < TaskState::Ready => reached(TaskState::Ready, "prepared"),
        Run::Prepared if desired <= TaskState::Ready => Step::Wait(None),
        Run::Prepared if state < TaskState::Starting => reached(TaskState::Starting, "starting"),
        Run::Prepared => Step::Start,
        Run::Running => match seen.health {
            Some(HealthState::Starting) => Step::Wait(None),
            Some(HealthState::Unhealthy) => Step::Stop { grace: seen.stop_grace },
            Some(HealthState::Healthy) | None => running(seen, now),
        },
        Run::Preparing | Run::Stopping | Run::Stopped(_) | Run::Ended { .. } => Step::Wait(None),
    }
}

/// A task that never started is rejected at once, whatever the cause, so that managers can put its
/// replacement on another node. One that ran before the node's restart belongs here: a transient
/// failure, such as a network that is not up yet, must not cost it a restart.
/// [`crate::ResumeAttempts`] limits these retries.
fn refused(seen: &Observed, why: &TaskError, cause: Cause, at: Time, now: Time) -> Step {
    let state = seen.status.state;
    let retry_at = at.after(RETRY_DELAY);
    if state < TaskState::Starting && cause != Cause::Missing {
        Step::Report(seen.troubled(TaskState::Rejected, why, now))
    } else if cause == Cause::Lasting {
        Step::Report(seen.troubled(TaskState::Failed, why, now))
    } else if seen.status.err != why.text {
        Step::Report(seen.troubled(state, why, now))
    } else if now >= retry_at {
        Step::Prepare
    } else {
        Step::Wait(Some(retry_at))
    }
}

fn running(seen: &Observed, now: Time) -> Step {
    let resumed = seen.stored.state == TaskState::Running;
    let started = seen.reached(TaskState::Running, "started", now);
    if seen.status.state < TaskState::Running {
        Step::Report(started)
    } else if resumed && seen.status.restarts == seen.stored.restarts {
        let (restarts, exit) = (seen.stored.restarts + 1, seen.status.exit);
        Step::Report(TaskStatus { restarts, exit, ..started })
    } else if seen.status.error() != seen.notice {
        // The previous run's exit status stays visible.
        let exit = seen.status.exit;
        Step::Report(TaskStatus { exit, ..seen.troubled(TaskState::Running, &seen.notice, now) })
    } else {
        Step::Wait(None)
    }
}

#[cfg(test)]
mod tests;
