//! How the steps of a task in an owned slot differ from those of [`step`].
//!
//! | the task | step |
//! |---|---|
//! | is held, and the node has chosen it | as if it were to run |
//! | runs beside a chosen one that has taken over | as if it were to stop |
//! | would start beside another run, unless managers started both and it has no serial port | `Wait` |
//! | is monitored, and has been healthy for that long | report it as confirmed |
//! | is monitored, and fails | report it as rolled back, never `Restart` |
//! | is monitored, and its version was just rolled back | the same, without a run |
//! | otherwise ends in any way, and no manager is reachable | `Restart`, by its policy |
//! | is a stand-in that cannot be prepared | `Prepare` again after [`STAND_IN_RETRY`] |

use std::borrow::Cow;
use std::time::Duration;

use skep_api::{Assignment, Id, RestartCondition, Task, TaskState, TaskStatus, Time, Verdict};

use super::{Choice, OwnedSlot, WantedSet, has_sandbox};
use crate::step::restart_by_policy;
use crate::{Cause, Contact, Observed, Run, Step, Wanted, step};

/// No manager replaces a stand-in, and the cause may pass, such as a port that is still closing.
const STAND_IN_RETRY: Duration = Duration::from_secs(2);

impl WantedSet {
    /// The next step of a task, unless `seen` does not know it. `date` is the time of
    /// [`Self::wanted`], and `now` that of [`step`].
    pub fn step<'a>(
        &self,
        id: Id<Task>,
        (date, now): (Time, Time),
        seen: impl Fn(Id<Task>) -> Option<&'a Observed>,
    ) -> Option<Step> {
        let (own, wanted) = (seen(id)?, self.wanted(id, date));
        let (Wanted::Listed(assigned), Some(slot)) = (wanted, self.slot_of(id)) else {
            let next = step(wanted, own, now);
            return Some(match (next, own.status.verdict) {
                // Managers have withdrawn the grant, but still wait for the verdict.
                (Step::Wait(None), Some(Verdict::Unconfirmed))
                    if own.state_here() == TaskState::Running && own.run == Run::Running =>
                {
                    confirm(own)
                }
                (next, verdict) => with_verdict(next, |_| verdict),
            });
        };
        let task = slot.directed(assigned);
        let original = self.original_of(id);
        let monitor = self.slot_grant(id).and_then(|it| Some((it.version, it.monitor?)));
        let is_unconfirmed = own.status.verdict == Some(Verdict::Unconfirmed);
        let next = if let Some(original) = original {
            stand_in(&task, own, seen(original), now)
        } else if is_unconfirmed || (monitor.is_some() && own.status.state < TaskState::Running) {
            slot.monitored(&task, own, monitor, now)
        } else {
            let restart = restart_by_policy(&task, own, now);
            let restart = restart.filter(|_| own.contact == Contact::CutOff);
            let next = restart.unwrap_or_else(|| step(Wanted::Listed(&task), own, now));
            with_verdict(next, |_| own.status.verdict)
        };
        let may_overlap = assigned.desired == TaskState::Running
            && self.original_of(id).is_none()
            && assigned.grant.devices.is_empty();
        let is_in_the_way = |other: Id<Task>| {
            let is_known = self.task(other).is_some() && self.original_of(other).is_none();
            !(may_overlap && is_known) && seen(other).is_some_and(has_sandbox)
        };
        let others = slot.tasks.iter().chain(slot.active.keys()).copied();
        let waits =
            next == Step::Start && others.chain(slot.chosen.map(Choice::id)).any(is_in_the_way);
        Some(if waits { Step::Wait(None) } else { next })
    }
}

impl OwnedSlot {
    /// `task` with the desired state that follows from the node's choice.
    fn directed<'a>(&self, task: &'a Assignment) -> Cow<'a, Assignment> {
        let is_chosen = self.chosen.map(Choice::id) == Some(task.task);
        let desired = match task.desired {
            TaskState::Ready if is_chosen => TaskState::Running,
            TaskState::Running if !is_chosen && self.has_taken_over => TaskState::Shutdown,
            _ => return Cow::Borrowed(task),
        };
        Cow::Owned(Assignment { desired, ..task.clone() })
    }

    /// The step of a task that is not confirmed. `monitor` is its version and its period.
    fn monitored(
        &self,
        task: &Assignment,
        seen: &Observed,
        monitor: Option<(u64, Duration)>,
        now: Time,
    ) -> Step {
        let (version, period) = monitor.unzip();
        let healthy_since = self.active.get(&task.task).copied().flatten();
        let confirm_at = healthy_since.map(|since| since.after(period.unwrap_or_default()));
        let failed = self.rolled_back.as_ref().filter(|(failed, _)| Some(*failed) == version);
        let unrestarted = Observed { contact: Contact::Managed, ..seen.clone() };
        let next = match (step(Wanted::Listed(task), &unrestarted, now), failed) {
            (Step::Prepare | Step::Start, Some((_, error))) => {
                Step::Report(seen.troubled(TaskState::Failed, error, now))
            }
            (Step::Wait(None), _) if seen.run == Run::Running => match confirm_at {
                Some(at) if at <= now => return confirm(seen),
                at => Step::Wait(at),
            },
            (next, _) => next,
        };
        let must_keep_running =
            task.restart.as_ref().is_some_and(|it| it.condition == RestartCondition::Any);
        let is_transient =
            matches!(seen.run, Run::Refused { cause, .. } if cause != Cause::Lasting);
        with_verdict(next, |state| match state {
            _ if state < TaskState::Starting => None,
            _ if task.kill.is_some() || is_transient => Some(Verdict::Unconfirmed),
            TaskState::Complete if !must_keep_running => Some(Verdict::Confirmed),
            TaskState::Complete | TaskState::Failed | TaskState::Rejected => {
                Some(Verdict::RolledBack)
            }
            _ => Some(Verdict::Unconfirmed),
        })
    }
}

fn stand_in(task: &Assignment, seen: &Observed, original: Option<&Observed>, now: Time) -> Step {
    let attempts = original.map_or(0, |it| {
        let has_exited = matches!(it.status.state, TaskState::Complete | TaskState::Failed);
        it.status.failures + u64::from(has_exited)
    });
    match &seen.run {
        _ if seen.status.failures < attempts => {
            Step::Report(TaskStatus { failures: attempts, ..seen.status.clone() })
        }
        // It was chosen again while it stopped.
        Run::Stopped(_) => Step::Hold(seen.status.clone()),
        Run::Refused { why, .. } if seen.status.err != why.text => {
            Step::Report(seen.troubled(seen.status.state, why, now))
        }
        Run::Refused { at, .. } => match at.after(STAND_IN_RETRY) {
            due if due <= now => Step::Prepare,
            due => Step::Wait(Some(due)),
        },
        _ => restart_by_policy(task, seen, now)
            .unwrap_or_else(|| step(Wanted::Listed(task), seen, now)),
    }
}

fn confirm(seen: &Observed) -> Step {
    Step::Report(seen.status.clone().with_verdict(Verdict::Confirmed))
}

/// Adds the verdict for its state to a report.
fn with_verdict(step: Step, verdict: impl Fn(TaskState) -> Option<Verdict>) -> Step {
    match step {
        Step::Report(status) => Step::Report(match verdict(status.state) {
            Some(verdict) => status.with_verdict(verdict),
            None => status,
        }),
        other => other,
    }
}
