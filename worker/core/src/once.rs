//! Tasks that must not restart execute at most once, also across restarts of their node.
//!
//! The shell marks each start of such a task on its disk first.
//!
//! | a task that a new process finds unfinished | |
//! |---|---|
//! | has a mark | has failed |
//! | has none, but is known to have started, as under an earlier release | has failed |
//! | ... and is a standalone server, whose mark an orderly stop deletes | starts again |

use skep_api::{Assignment, RestartCondition, TaskError, TaskState, Time, standalone};

use crate::{Ending, Run, WantedSet};

/// Docker's exit code for a container that did not outlast its daemon.
const INTERRUPTED: i32 = 255;

/// How often a node may start a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Starts {
    /// Whenever it is wanted, or its schedule says so.
    Many,
    /// Once.
    Once,
    /// Once, and again whenever its node has stopped it in order.
    Resumable,
}

impl WantedSet {
    /// How often `task` may start.
    pub fn starts(&self, task: &Assignment) -> Starts {
        let is_once =
            task.restart.as_ref().is_some_and(|it| it.condition == RestartCondition::None);
        let is_published = !task.ports.is_empty() || self.routes().contains_key(&task.service);
        let is_server = is_published && task.desired != TaskState::Complete;
        if !is_once || task.grant.schedule.is_some() {
            Starts::Many
        } else if is_server && task.grant.labels.contains_key(standalone::LABEL) {
            Starts::Resumable
        } else {
            Starts::Once
        }
    }

    /// The run of a task that this process sees for the first time. See the module's table.
    pub fn first_run(&self, task: &Assignment, is_marked: bool, now: Time) -> Run {
        let has_started = self.starts(task) == Starts::Once
            && task.status.state >= TaskState::Starting
            && task.desired < TaskState::Shutdown;
        if task.status.state.is_terminal() || !(is_marked || has_started) {
            return Run::Idle;
        }
        let why = "its node restarted before it had finished, and its restart condition is none";
        let how = Ending::Broken { code: INTERRUPTED, why: TaskError::new(why, None) };
        Run::Ended { how, at: now }
    }
}
