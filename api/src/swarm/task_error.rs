//! The error in a task's status: a text for users, and its meaning for programs.

use crate::{Error, ErrorCode, NodeConditions, TaskStatus};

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
    /// Its node downloads its image.
    Downloading,
    /// Its node compiles its image.
    Compiling,
    /// Its image does not exist.
    NoSuchImage,
    /// Its node's disk has a condition.
    Disk,
    /// It does not listen on the target of its published port.
    WrongTarget,
    /// It exited by itself, with a code other than 0.
    Exited,
    /// It reached its own memory limit.
    OutOfMemory,
    /// It reached the memory quota of its tenant.
    TenantOutOfMemory,
    /// It reached the memory limit for all tasks of its node.
    NodeOutOfMemory,
    /// It failed its health check.
    Unhealthy,
}

/// The fields of a [`TaskStatus`] that describe its error. The default is no error.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TaskError {
    /// [`TaskStatus::err`].
    pub text: String,
    /// [`TaskStatus::cause`].
    pub cause: Option<TaskCause>,
    /// [`TaskStatus::hint`].
    pub hint: Option<String>,
    /// [`TaskStatus::closed_ports`].
    pub closed_ports: Vec<u16>,
}

/// Separates an error from its hint in the text.
const HINT: &str = "; hint: ";

impl TaskError {
    /// An error without a hint.
    pub fn new(text: impl Into<String>, cause: impl Into<Option<TaskCause>>) -> Self {
        Self { text: text.into(), cause: cause.into(), ..Self::default() }
    }

    /// The error of a task that a node with these conditions could not prepare or start.
    pub fn of_node(error: &Error, conditions: &NodeConditions) -> Self {
        let mut text = conditions.explain_if_related(&error.message);
        let mut of_disk = conditions.current().into_iter().filter(|it| it.is_of_disk());
        let cause = if error.code == Some(ErrorCode::NoSuchImage) {
            Some(TaskCause::NoSuchImage)
        } else {
            let is_explained = of_disk.any(|it| text.ends_with(&format!(" (the node's {it})")));
            is_explained.then_some(TaskCause::Disk)
        };
        text.extend(error.hint.iter().flat_map(|hint| [HINT, hint]));
        Self { hint: error.hint.clone(), ..Self::new(text, cause) }
    }
}

impl TaskStatus {
    /// Its error.
    pub fn error(&self) -> TaskError {
        let (hint, closed_ports) = (self.hint.clone(), self.closed_ports.clone());
        TaskError { text: self.err.clone(), cause: self.cause, hint, closed_ports }
    }

    /// This status with another error.
    pub fn with_error(self, TaskError { text, cause, hint, closed_ports }: TaskError) -> Self {
        Self { err: text, cause, hint, closed_ports, ..self }
    }

    /// Whether it ran out of memory that it shares with other tasks: its tenant's or its node's.
    pub fn lacked_shared_memory(&self) -> bool {
        matches!(self.cause, Some(TaskCause::TenantOutOfMemory | TaskCause::NodeOutOfMemory))
    }

    /// The first line of its error without the hint, and the first line of the hint.
    pub fn error_and_hint(&self) -> Option<(&str, Option<&str>)> {
        let hint = self.hint.as_deref();
        let error = hint.and_then(|hint| self.err.strip_suffix(hint)?.strip_suffix(HINT));
        Some((error.unwrap_or(&self.err).lines().next()?, hint.and_then(|it| it.lines().next())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_in_a_tasks_error_forges_neither_a_hint_nor_a_cause() {
        let conditions = NodeConditions::default();
        let status =
            |error| TaskStatus::default().with_error(TaskError::of_node(&error, &conditions));
        for value in ["a; hint: b", "a (the node's disk is full)", "No such image: a"] {
            let status = status(Error::not_found(format!("the registry said: {value}")));
            assert_eq!((status.cause, status.error_and_hint().unwrap().1), (None, None), "{value}");
        }
        let hinted = status(Error::invalid("no").hint("create `a; hint: b`"));
        assert_eq!(hinted.err, "no; hint: create `a; hint: b`");
        assert_eq!(hinted.error_and_hint(), Some(("no", Some("create `a; hint: b`"))));
        let missing = status(Error::no_such_image("web:1").hint("load it"));
        assert_eq!(missing.cause, Some(TaskCause::NoSuchImage));
        let _full = conditions.raise(crate::NodeCondition::DiskFull);
        let explained = Error::internal(conditions.explain("cannot write"));
        assert_eq!(status(explained).cause, Some(TaskCause::Disk));
    }
}
