//! A worker's decisions, as pure functions: the next step of a task, and what a message of the
//! assignments stream changes.
//!
//! This crate has no effects. [`step`] compares a task's desired and observed state and returns the
//! next action; the shell performs it, records the result, and repeats until it gets
//! [`Step::Wait`]. [`WantedSet`] holds the node's assignments as typed items and reports which
//! tasks a message affects. A node caches it for starts without a manager. It also decides what runs
//! in the slots that the node owns, so shells get their steps through [`WantedSet::step`].
//!
//! Invariants:
//! - a task's reported state only advances, and a task that ended is never restarted;
//! - at most one run of a task is active;
//! - a run that managers no longer list is stopped before its resources are removed.
//!
//! It uses no clock, file, sandbox or connection.

mod health;
mod log_retention;
mod once;
mod pause;
mod pressure;
mod recent_requests;
mod resume;
mod schedules;
mod step;
mod update_locks;
mod wanted;

pub use health::{Health, HealthState};
pub use log_retention::{LOG_AGE_MAX, RetainedLog, expired_logs};
pub use once::Starts;
pub use pause::{PAUSE_GRACE_MAX, step_paused};
pub use pressure::{Pressure, Usage};
pub use recent_requests::RecentRequests;
pub use resume::{ResumeAttempts, reset_failure};
pub use schedules::{RunJournal, Schedules, SettledRuns};
pub use step::{
    Cause, Contact, Ending, Observed, RETRY_DELAY, Run, Step, Wanted, shortened_grace, step,
};
pub use update_locks::UpdateLocks;
pub use wanted::{Affected, Kept, RECALL_AFTER, WantedSet, Withheld, is_standby};
