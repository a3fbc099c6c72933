//! The steps that give a store new data or a new home. A conversion is a move to or from the group.
//!
//! | step | next | if the leader stops after it |
//! |---|---|---|
//! | `Reserve` | `Import` or `Transfer` | nothing has changed |
//! | `Create`, `Import` | `Load` for the group, else `Commit` | the files stay unclaimed |
//! | `Load` | `Commit` | the same |
//! | `Transfer` | `Commit` | the old home reports its fence, and serves again |
//! | `Commit` | `AwaitName`, unless the store is empty | the old home's report settles the old data |
//! | `AwaitName` | `Delete` of the old data, which a failure skips | the same |
//! | `Commit`, refused | `Delete` of the new data | the files stay unclaimed |
//! | `Commit`, with an unknown result; any other failure | `Done` | |
//!
//! So data exists before a record points at it, and is deleted only once no record can. New data has
//! a new ID, and its home serves it only when a record lists it. No step is stored: a new leader
//! learns all that it needs from the record and the nodes' reports.
//!
//! New data gets its name with its home's next table. Until then the old data is kept, because after a
//! restore only a name on a disk keeps a forgotten store from starting empty.
//!
//! The leader answers a reported fence by rewriting the record, and only then lets the old home serve
//! again. A move commits only if the record's version is unchanged, so exactly one side wins.

use skep_api::{Error, ErrorKind, Id, Result, StoreGroup, StoreHome, StoreRecord};

use crate::refused;

/// Where the data comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The store starts empty.
    Empty,
    /// A user's file, which replaces this data, if any.
    Upload(Option<StoreRecord>),
    /// The store's current home, which keeps serving until the end of the transfer.
    Home(StoreRecord),
}

/// What the leader does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Reserve what the tenant's disk quota leaves at the new home.
    Reserve,
    /// Create empty files on the node that serves the new home.
    Create,
    /// Unpack the user's file on that node.
    Import,
    /// Have the same node move those files into the group.
    Load,
    /// Relay the pages of this data, until its home has fenced it and the new home has synced them.
    Transfer(StoreRecord),
    /// Write the record. Only then end the old home's job, since it reports its fence afterwards.
    Commit,
    /// Wait until the store's data has its name on the disk. A failure does not undo the commit.
    AwaitName,
    /// Delete this data. A failure only leaves unused files.
    Delete(StoreRecord),
    /// Return this result.
    Done(Result<()>),
}

/// A placement in progress.
#[derive(Debug, Clone)]
pub struct Placement {
    /// Where the data comes from.
    pub source: Source,
    /// The store's new record.
    pub to: StoreRecord,
    group: Option<Id<StoreGroup>>,
    step: Step,
    result: Result<()>,
}

impl Placement {
    /// Begins a placement while the swarm has this `group`.
    pub fn new(source: Source, to: StoreRecord, group: Option<&StoreGroup>) -> Self {
        let step = if source == Source::Empty { Step::Create } else { Step::Reserve };
        Self { source, to, group: group.map(|group| group.id), step, result: Ok(()) }
    }

    /// The record that the new one replaces.
    pub fn replaced(&self) -> Option<StoreRecord> {
        match self.source {
            Source::Empty => None,
            Source::Upload(replaced) => replaced,
            Source::Home(from) => Some(from),
        }
    }

    /// The step that is due.
    pub fn step(&self) -> Step {
        self.step.clone()
    }

    /// Takes the outcome of that step.
    pub fn advance(&mut self, outcome: Result<()>) {
        self.step = match (&self.step, outcome) {
            (Step::Done(_), _) => return,
            (Step::Delete(_), _) | (Step::AwaitName, Err(_)) => Step::Done(self.result.clone()),
            (Step::Commit, Ok(())) if self.source == Source::Empty => Step::Done(Ok(())),
            (Step::Commit, Ok(())) => Step::AwaitName,
            (Step::AwaitName, Ok(())) => self.replaced().map_or(Step::Done(Ok(())), Step::Delete),
            (Step::Commit, Err(error)) if is_refusal(&error) => {
                self.result = Err(error);
                Step::Delete(self.to)
            }
            (_, Err(error)) => Step::Done(Err(error)),
            (Step::Reserve, Ok(())) => match self.source {
                Source::Empty => Step::Create,
                Source::Upload(_) => Step::Import,
                Source::Home(from) => Step::Transfer(from),
            },
            (Step::Create | Step::Import, Ok(())) => match self.to.home {
                StoreHome::Group => Step::Load,
                StoreHome::Node(_) => Step::Commit,
            },
            (Step::Load | Step::Transfer(_), Ok(())) => Step::Commit,
        };
    }

    /// Refuses the commit if the group was recovered or replaced since the start. It may then lack
    /// the new data, or the fence of the old.
    pub fn check_group(&self, group: Option<&StoreGroup>) -> Result<()> {
        #[cfg(feature = "planted-bugs")]
        if crate::planted::DataBug::IgnoresRecovery.is_planted() {
            return Ok(());
        }
        let leaves = matches!(self.source, Source::Home(from) if from.is_replicated());
        if (leaves || self.to.is_replicated()) && self.group != group.map(|group| group.id) {
            let message = "the group of replicated stores was recovered meanwhile";
            return Err(refused(message).hint("try again"));
        }
        Ok(())
    }
}

/// Whether a write has certainly failed. After any other error, it may still be committed.
pub fn is_refusal(error: &Error) -> bool {
    use ErrorKind::{AlreadyExists, FailedPrecondition, NotFound, PermissionDenied};
    #[cfg(feature = "planted-bugs")]
    if crate::planted::DataBug::DeletesAfterUnknownCommit.is_planted() {
        return true;
    }
    matches!(error.kind, AlreadyExists | FailedPrecondition | NotFound | PermissionDenied)
}

#[cfg(test)]
mod tests {
    use super::Step::{AwaitName, Commit, Create, Delete, Done, Import, Load, Reserve, Transfer};
    use super::*;

    fn records() -> [StoreRecord; 2] {
        [StoreHome::Node(Id::from_u128(1)), StoreHome::Group]
            .map(|home| StoreRecord { id: Id::from_u128(2), home })
    }

    #[test]
    fn data_is_deleted_only_once_no_record_can_point_at_it() {
        let [node, group] = records();
        let unknown = Err(Error::new(ErrorKind::Unavailable, "no leader"));
        let (moved, imported) = (Source::Home(node), Source::Upload(Some(node)));
        for (source, to, commit, steps) in [
            (Source::Empty, node, Ok(()), vec![Create, Commit]),
            (Source::Empty, group, Err(refused("no")), vec![Create, Load, Commit, Delete(group)]),
            (imported, group, Ok(()), vec![Reserve, Import, Load, Commit, AwaitName, Delete(node)]),
            (moved, group, Ok(()), vec![Reserve, Transfer(node), Commit, AwaitName, Delete(node)]),
            (Source::Upload(None), node, Ok(()), vec![Reserve, Import, Commit, AwaitName]),
            (moved, group, unknown, vec![Reserve, Transfer(node), Commit]),
        ] {
            let mut placement = Placement::new(source, to, None);
            for step in steps {
                assert_eq!(placement.step(), step);
                placement.advance(if step == Commit { commit.clone() } else { Ok(()) });
            }
            assert_eq!(placement.step(), Done(commit));
        }
    }

    #[test]
    fn the_old_data_is_kept_if_the_new_data_gets_no_name() {
        let [node, group] = records();
        let mut placement = Placement::new(Source::Home(node), group, None);
        (0..3).for_each(|_| placement.advance(Ok(())));
        assert_eq!(placement.step(), AwaitName);
        placement.advance(Err(refused("no name")));
        assert_eq!(placement.step(), Done(Ok(())));
    }

    #[test]
    fn a_recovery_cancels_each_placement_that_relies_on_the_group() {
        let [node, group] = records();
        let [before, after] = [1, 2].map(|id| StoreGroup::new(Id::from_u128(id)));
        for (source, to, is_cancelled) in [
            (Source::Empty, group, true),
            (Source::Upload(None), group, true),
            (Source::Home(node), group, true),
            (Source::Home(group), node, true),
            (Source::Upload(Some(group)), node, false),
            (Source::Home(node), node, false),
        ] {
            let placement = Placement::new(source, to, Some(&before));
            assert_eq!(placement.check_group(Some(&before)), Ok(()));
            assert_eq!(placement.check_group(Some(&after)).is_err(), is_cancelled, "{placement:?}");
        }
    }
}
