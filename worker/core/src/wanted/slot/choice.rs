//! Which task runs in an owned slot.
//!
//! | without managers, the newest task that may run | the slot runs |
//! |---|---|
//! | is prepared, or has run | that task; a held one after its delay |
//! | is not prepared within [`PREPARE_WAIT`] | the fallback, until it is |
//! | has ended, and an older one still runs | the older one |
//! | has ended, and its restart policy leaves an attempt | its stand-in, after the delay |
//! | has ended, and the policy leaves none | nothing |
//! | was rolled back, was rejected, or does not exist | the fallback |
//!
//! The *fallback* is the newest [established](skep_api::TaskStatus::is_established) task, or its
//! stand-in. A reboot ends a restart delay, because a device may never be up for that long.

use std::time::Duration;

use skep_api::{Assignment, Id, SlotGrant, Task, TaskState};

use super::counterpart;
use crate::step::may_restart;
use crate::{Observed, Run};

/// Loading cached code takes less, whereas a download without a link never ends.
const PREPARE_WAIT: Duration = Duration::from_secs(10);

/// What a node runs in a slot by its own decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    Task(Id<Task>),
    /// The stand-in of this task.
    StandIn(Id<Task>),
}

impl Choice {
    /// The ID under which it runs.
    pub(super) fn id(self) -> Id<Task> {
        match self {
            Self::Task(id) => id,
            Self::StandIn(original) => counterpart(original),
        }
    }
}

/// A task of an owned slot.
pub(super) struct Member<'a> {
    pub(super) task: &'a Assignment,
    pub(super) grant: &'a SlotGrant,
    pub(super) seen: &'a Observed,
}

/// The choice among `members`, which are newest first, and the delay before it applies.
pub(super) fn without_managers(
    members: &[Member<'_>],
    has_rebooted: bool,
) -> Option<(Choice, Duration)> {
    let run = |member: &Member<'_>| {
        let (choice, delay) = member.run()?;
        Some((choice, if has_rebooted { Duration::ZERO } else { delay }))
    };
    let fallback = || {
        let established = members.iter().filter(|it| it.is_established());
        run(established.min_by_key(|it| !it.is_live())?)
    };
    match members.iter().find(|it| it.is_live()) {
        Some(next) if next.is_prepared() || next.is_established() => run(next),
        Some(_) => fallback().map(|(choice, delay)| (choice, delay.max(PREPARE_WAIT))),
        None => fallback(),
    }
}

/// What remains of the node's choice once managers are back.
pub(super) fn with_managers(members: &[Member<'_>], chosen: Option<Choice>) -> Option<Choice> {
    let takes_over =
        |it: &Member<'_>| it.task.desired == TaskState::Running && it.is_live() && it.is_prepared();
    chosen.filter(|it| matches!(it, Choice::StandIn(_)) && !members.iter().any(takes_over))
}

impl Member<'_> {
    /// Whether it may run, and has not ended.
    fn is_live(&self) -> bool {
        let may_run = self.task.desired == TaskState::Running || self.grant.start_delay.is_some();
        may_run && !self.seen.status.state.is_terminal()
    }

    fn is_prepared(&self) -> bool {
        !matches!(self.seen.run, Run::Idle | Run::Preparing | Run::Refused { .. })
    }

    fn is_established(&self) -> bool {
        self.grant.is_fallback || self.seen.status.is_established()
    }

    /// How its version gets to run, if its restart policy allows that.
    fn run(&self) -> Option<(Choice, Duration)> {
        let (id, status) = (self.task.task, &self.seen.status);
        if self.is_live() {
            let delay = self.grant.start_delay.filter(|_| status.state < TaskState::Starting);
            return Some((Choice::Task(id), delay.unwrap_or_default()));
        }
        if !matches!(status.state, TaskState::Complete | TaskState::Failed) {
            return Some((Choice::StandIn(id), Duration::ZERO));
        }
        let policy = self.task.restart.as_ref()?;
        may_restart(policy, self.seen, status).then_some((Choice::StandIn(id), policy.delay))
    }
}
