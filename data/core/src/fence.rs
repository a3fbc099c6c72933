//! The fence of a moving store: the record of its successor, stored with the old data.
//!
//! | fence | the move's job | step |
//! |---|---|---|
//! | none | | serve |
//! | set | is running | withhold; a report would cancel the move |
//! | set | has ended, or belonged to an earlier process or leader | withhold, and report it |
//!
//! The rules are the same for a node, which syncs the fence to its disk, and for the group's leader,
//! which commits it to the log and so binds every later leader.

use skep_api::{Id, StoreRecord};

/// The state of the job that sends a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Job {
    /// The managers' leader may be about to commit its move.
    Running,
    /// There is none, or it has ended.
    Absent,
}

/// What a home does with a store that managers list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Accept calls.
    Serve,
    /// Accept none, and leave the fence out of reports.
    Withhold,
    /// Accept none, and ask managers to settle the move to this successor.
    Report(StoreRecord),
}

impl Step {
    /// The fence that a report shows.
    pub fn reported(self) -> Option<StoreRecord> {
        match self {
            Self::Report(successor) => Some(successor),
            Self::Serve | Self::Withhold => None,
        }
    }
}

/// The step for a store with this `fence`.
pub fn next_step(fence: Option<StoreRecord>, job: Job) -> Step {
    match (fence, job) {
        (None, _) => Step::Serve,
        #[cfg(feature = "planted-bugs")]
        _ if crate::planted::DataBug::HidesFence.is_planted() => Step::Withhold,
        (Some(_), Job::Running) => Step::Withhold,
        (Some(successor), Job::Absent) => Step::Report(successor),
    }
}

/// Whether the cancellation of the move to `successor` lifts `fence`. A late response cannot lift the
/// fence of a later move, which has another successor.
pub fn is_lifted(fence: Option<StoreRecord>, successor: Id<StoreRecord>) -> bool {
    fence.is_some_and(|to| to.id == successor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fence_is_reported_after_its_job_and_lifted_only_for_its_own_move() {
        let to =
            StoreRecord { id: Id::from_u128(1), home: skep_api::StoreHome::Node(Id::from_u128(2)) };
        let steps = |fence| [Job::Running, Job::Absent].map(|job| next_step(fence, job));
        assert_eq!(steps(None), [Step::Serve; 2]);
        assert_eq!(steps(Some(to)), [Step::Withhold, Step::Report(to)]);
        assert_eq!([1, 3].map(|id| is_lifted(Some(to), Id::from_u128(id))), [true, false]);
    }
}
