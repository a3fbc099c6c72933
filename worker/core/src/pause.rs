//! The steps of a task while its node replaces one of its volumes.
//!
//! | the task | step |
//! |---|---|
//! | has ended, or is to end | the usual one |
//! | is a running job, which would repeat its work | the usual one; the restore waits |
//! | is preparing or running | `Stop` |
//! | is stopped or prepared | `Hold`, which releases the volume |
//! | is idle | `Wait` |
//!
//! Its reported state stays, so managers replace nothing, and the usual step starts it again. No pause is
//! stored, so none outlasts the node's process.

use std::time::Duration;

use skep_api::{TaskError, TaskState};

use crate::{Observed, Run, Step, Wanted};

/// The longest grace period for a pause. The task serves no new client meanwhile.
pub const PAUSE_GRACE_MAX: Duration = Duration::from_secs(60);

/// The next step of a paused task. A run that this has stopped stays paused until it is idle.
pub fn step_paused(wanted: Wanted<'_>, seen: &Observed, usual: Step) -> Step {
    let Wanted::Listed(task) = wanted else { return usual };
    let is_wanted = (TaskState::Ready..TaskState::Shutdown).contains(&task.desired);
    let has_ended = task.status.state.is_terminal() || seen.status.state.is_terminal();
    if !is_wanted || has_ended || task.kill.is_some() {
        return usual;
    }
    match seen.run {
        Run::Running if task.desired == TaskState::Complete => usual,
        Run::Stopping | Run::Ended { .. } => usual,
        Run::Preparing | Run::Running => Step::Stop { grace: seen.stop_grace.min(PAUSE_GRACE_MAX) },
        Run::Stopped(Some(_)) if seen.status.state == TaskState::Running => {
            let mut status = seen.status.clone();
            // Cron runs are assigned to one start of a task.
            status.restarts += 1;
            let why = "restarting, because one of its volumes is being restored";
            Step::Hold(status.with_error(TaskError::new(why, None)))
        }
        Run::Stopped(_) | Run::Prepared | Run::Refused { .. } => Step::Hold(seen.status.clone()),
        Run::Idle => Step::Wait(None),
    }
}
