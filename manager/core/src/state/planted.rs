//! Bugs that the simulator's own test switches on one at a time, to show that it finds them.
//!
//! Requires the feature `planted-bugs`, which no product build enables. A bug affects only the
//! calling thread, not concurrent runs.

use std::cell::Cell;

/// A bug that can be planted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A new leader starts every held task at once: the remaining delay is forgotten.
    DelayForgotten,
    /// A start-first update stops the old task together with making the new one.
    OldStopsFirst,
    /// What a task reserved is given back when it is told to stop, and again when it ended.
    FreedTwice,
    /// Routes are protected as the newest spec says, although older tasks still serve them.
    NewestRoutesOnly,
    /// An update counts a task as proven although it was lost before it ran.
    LostTaskPasses,
    /// An update stops a healthy task for a version whose image cannot be pulled.
    MissingImageStopsTask,
    /// A prune keeps only the image of each service's newest spec.
    NewestImageOnly,
    /// A rollback or an abort returns to the value that a secret had before its rotation.
    RollbackUndoesRotation,
    /// A stored registry login is kept when the service's image moves to another registry.
    LoginFollowsImage,
    /// A global service counts its tasks that are told to run, so a node whose task fails drops out.
    FailingDeviceUncounted,
    /// A new placement or reservation stops tasks at once, even if their successors fit no node.
    PlacementStopsTasks,
    /// A rollback to an earlier spec returns to the versions of its secrets.
    RollbackRevivesSecret,
    /// A prune keeps only the last two images of each service, although revisions have more.
    RevisionImagesPruned,
    /// A drain moves tasks without their volumes.
    DrainLeavesData,
    /// An unchanged deploy begins an update for the nodes that have missed the last one.
    UnchangedDeployUpdates,
    /// A restore replaces the data while the later code still runs.
    RestoreUnderRunningTasks,
    /// A restore keeps a later migration and its completion, although the data goes back.
    RestoreKeepsMigration,
    /// A service whose tasks run has no problem, even if a device has rolled its version back.
    RunningTaskHasNoProblem,
    /// A prune takes whatever could be removed by name, such as the volume of a service without tasks.
    PruneForgetsRestingServices,
}

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Plants a bug in this thread, or takes it out.
pub fn plant(bug: Option<Bug>) {
    PLANTED.set(bug);
}

pub(crate) fn is_planted(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}
