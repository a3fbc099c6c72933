//! The cause in a task's stored status.

use super::{capture, look_up, matches_any};
use crate::{Detail, Error, NodeConditions, TaskState, TaskStatus};

/// Why a task waits or has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskCause {
    /// It would exceed a quota of its tenant.
    Quota,
    /// It waits for the node that has its volumes.
    Volume,
    /// It lacks resources, a port or a place on a node, which other tasks may release.
    Occupied,
    /// Its node no longer meets its constraints.
    Evicted,
    /// Its image does not exist.
    NoSuchImage,
    /// Its node's disk has a condition.
    Disk,
    /// It exited by itself, with a code other than 0.
    Exited,
    /// It reached its own memory limit.
    OutOfMemory,
    /// It reached the memory limit for all tasks of its node.
    NodeOutOfMemory,
    /// It failed its health check.
    Unhealthy,
}

/// Begins the error of a task that ran, which may have written part of the rest itself.
const RAN: &str = "task: ";
/// A status has no field for the hint.
const HINT: &str = "; hint: ";

const ENDINGS: &[(&str, TaskCause)] = &[
    ("non-zero exit (%)", TaskCause::Exited),
    ("non-zero exit (%): unhealthy: *", TaskCause::Unhealthy),
    ("unhealthy: *", TaskCause::Unhealthy),
    ("out of memory (limit * for all tasks of this node together)*", TaskCause::NodeOutOfMemory),
    ("out of memory (limit *)", TaskCause::OutOfMemory),
];

const OBSTACLES: &[(&str, TaskCause)] = &[
    ("quota `%` exceeded for tenant *", TaskCause::Quota),
    ("waiting for volume *", TaskCause::Volume),
    ("port % is in use by service %", TaskCause::Occupied),
    ("all ports of tenant % are in use", TaskCause::Occupied),
    ("No such image: *", TaskCause::NoSuchImage),
    ("* (the node's disk is %)", TaskCause::Disk),
];

/// The scheduler's filters that depend on other tasks.
const OCCUPIED: &[&str] = &[
    "insufficient resources on % node%",
    "serial port already in use on % node%",
    "host-mode port already in use on % node%",
    "max replicas per node limit exceed",
];

impl Error {
    /// Its text in a task's status. A value in the message cannot pass for the hint, or for a
    /// condition of a healthy disk.
    pub fn to_task_error(&self, conditions: &NodeConditions) -> String {
        let mut message = self.message.replace(HINT, ", hint: ");
        if !conditions.current().iter().any(|condition| condition.is_of_disk()) {
            message = message.replace("(the node's disk is ", "(a node's disk is ");
        }
        let hint = self.hint.as_ref().map(|hint| format!("{HINT}{hint}")).unwrap_or_default();
        conditions.explain_if_related(&message) + &hint
    }
}

impl TaskStatus {
    /// The cause of its error, if it is a known one.
    pub fn cause(&self) -> Option<TaskCause> {
        if self.state == TaskState::Rejected
            && self.message == "task rejected by constraint enforcer"
        {
            return Some(TaskCause::Evicted);
        }
        let (error, _) = self.error_and_hint()?;
        if let Some(ending) = error.strip_prefix(RAN) {
            return look_up(ENDINGS, ending);
        }
        let is_occupied = match capture("no suitable node (*)", error) {
            Some(filters) => filters.split("; ").any(|filter| matches_any(OCCUPIED, filter)),
            None => matches_any(OCCUPIED, error),
        };
        if is_occupied { Some(TaskCause::Occupied) } else { look_up(OBSTACLES, error) }
    }

    /// Whether it ran out of memory that it shares with other tasks: its tenant's or its node's.
    pub fn lacked_shared_memory(&self) -> bool {
        let detail = self.err.strip_prefix(RAN).and_then(Detail::of);
        matches!(detail, Some(Detail::OutOfMemory(_)))
            || self.cause() == Some(TaskCause::NodeOutOfMemory)
    }

    /// The first line of its error, and the node's hint in it.
    pub fn error_and_hint(&self) -> Option<(&str, Option<&str>)> {
        let line = self.err.lines().next()?;
        let parts = line.split_once(HINT).filter(|_| !line.starts_with(RAN));
        Some(parts.map_or((line, None), |(error, hint)| (error, Some(hint))))
    }
}
