//! The steps of a standing task. It is reported as READY once it is prepared, and as RUNNING from its
//! first run on. Between runs it holds nothing.

use std::time::Duration;

use skep_api::{Assignment, TaskError, TaskState, Time};

use super::job::Member;
use crate::{HealthState, Run, Step, Wanted, step};

/// Managers would only replace a task that cannot be prepared with an equal one.
const PREPARE_RETRY: Duration = Duration::from_secs(30);

/// What a standing task does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Order {
    #[default]
    Rest,
    Run,
    End,
}

/// The next step, or `None` for the usual one. `note` is the error that the task's status shows.
pub(super) fn next(member: &Member<'_>, order: Order, note: &str, now: Time) -> Option<Step> {
    let (seen, state) = (member.seen, member.seen.status.state);
    let note = &TaskError::new(note, None);
    let show = |error: &TaskError, until| match seen.status.err == error.text {
        true => Step::Wait(until),
        false => Step::Report(seen.troubled(state, error, now)),
    };
    let stop = Step::Stop { grace: seen.stop_grace };
    Some(match (order, &seen.run) {
        (_, Run::Stopping) => Step::Wait(None),
        (Order::Rest | Order::End, Run::Ended { .. } | Run::Stopped(_)) => {
            Step::Hold(seen.status.clone())
        }
        (Order::End, _) => {
            let task = Assignment { desired: TaskState::Shutdown, ..member.task.clone() };
            step(Wanted::Listed(&task), seen, now)
        }
        (_, Run::Refused { why, at, .. }) if state < TaskState::Ready => {
            let retry_at = at.after(PREPARE_RETRY);
            if retry_at <= now { Step::Prepare } else { show(why, Some(retry_at)) }
        }
        _ if state < TaskState::Ready => return None,
        (Order::Rest, Run::Idle) => show(note, None),
        (Order::Rest, Run::Preparing | Run::Running) => stop,
        (Order::Rest, _) => Step::Hold(seen.status.clone()),
        (Order::Run, Run::Idle) => Step::Prepare,
        (Order::Run, Run::Prepared) => Step::Start,
        (Order::Run, Run::Running) if seen.health == Some(HealthState::Unhealthy) => stop,
        (Order::Run, Run::Running) if state < TaskState::Running => {
            Step::Report(seen.reached(TaskState::Running, "runs on its schedule", now))
        }
        (Order::Run, Run::Running) if !seen.notice.text.is_empty() => show(&seen.notice, None),
        (Order::Run, _) => show(note, None),
    })
}
