//! The errors of a group.

use skep_raft::LeaderError;

use crate::ENTRY_BYTES_MAX;

/// Why an operation on a group failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// This member does not lead in the given term. Nothing was written.
    #[error("this node does not lead the replicated stores")]
    NotLeader,
    /// The term ended first. The entry may or may not be committed.
    #[error(
        "the leader of the replicated stores changed: the write may or may not have been applied"
    )]
    Unknown,
    /// The entry has this many bytes, which exceeds [`ENTRY_BYTES_MAX`].
    #[error("an entry of {0} bytes is larger than {ENTRY_BYTES_MAX} bytes")]
    TooLarge(usize),
    /// A disk is full, read-only or failing.
    #[error("{0}")]
    Disk(String),
    /// The directory belongs to the group with this ID.
    #[error("the replication log belongs to another group, {0:032x}")]
    OtherGroup(u128),
    /// The directory is damaged, or older than the other members remember.
    #[error("the replication log is damaged: {0}")]
    Damaged(String),
    /// The group has removed this member.
    #[error("this node no longer holds copies of the replicated stores")]
    Removed,
    /// A membership change is incomplete, and can be repeated.
    #[error("{0}")]
    Membership(String),
    /// The member has stopped.
    #[error("replication has stopped on this node")]
    Stopped,
}

impl GroupError {
    pub(crate) fn from_shell(error: LeaderError) -> Self {
        match error {
            LeaderError::NoLeader | LeaderError::Transferring => Self::NotLeader,
            LeaderError::Stopped(_) => Self::Stopped,
            other => Self::Membership(other.to_string()),
        }
    }
}
