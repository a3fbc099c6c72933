//! Bugs that the simulator's own test switches on for one thread, to show that it finds them.

use std::cell::Cell;

/// A bug that can be planted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataBug {
    /// The old home of a moving store writes no fence.
    SkipsFence,
    /// A node never reports a fence.
    HidesFence,
    /// New data is deleted although its record may have been committed.
    DeletesAfterUnknownCommit,
    /// A placement is committed although the group was recovered meanwhile.
    IgnoresRecovery,
    /// A store's record and a concurrent change of the group do not conflict.
    RacesWithGroup,
    /// After a restore, a first use does not wait for the nodes' reports.
    SkipsSurvey,
    /// A disk that went back within a generation continues its backup.
    IgnoresLogs,
    /// Retention deletes the last backup before a branch.
    ExpiresPredecessor,
}

thread_local! {
    static PLANTED: Cell<Option<DataBug>> = const { Cell::new(None) };
}

impl DataBug {
    /// Runs `work` with this bug.
    pub fn during<T>(self, work: impl FnOnce() -> T) -> T {
        PLANTED.set(Some(self));
        let outcome = work();
        PLANTED.set(None);
        outcome
    }

    /// Whether this thread has the bug.
    pub fn is_planted(self) -> bool {
        PLANTED.get() == Some(self)
    }
}
