//! The segments of a generation's snapshot.

use skep_storage::StoreResult;
use skep_wal::Segment;

use crate::capture::Follower;

/// The rounds that a snapshot adds to its first. Each has only the pages that changed during the
/// one before it.
const CATCH_UP_ROUNDS_MAX: u32 = 3;

/// Yields segments of which only the last is a commit.
pub(crate) struct Snapshot<'a> {
    follower: &'a mut Follower,
    /// The first segment of a further round.
    ahead: Option<Segment>,
    rounds_left: u32,
}

impl<'a> Snapshot<'a> {
    /// The store as it is now, which gives the earliest state to restore.
    pub(crate) fn as_of_start(follower: &'a mut Follower) -> Self {
        Self { follower, ahead: None, rounds_left: 0 }
    }

    /// The store as it will be at the end of the upload. A restore prefers the newest snapshot, so
    /// an older state would hide the writes that the previous generation logs meanwhile.
    pub(crate) fn as_of_end(follower: &'a mut Follower) -> Self {
        Self { follower, ahead: None, rounds_left: CATCH_UP_ROUNDS_MAX }
    }

    pub(crate) async fn next(&mut self) -> StoreResult<Segment> {
        let segment = match self.ahead.take() {
            Some(segment) => segment,
            None => self.follower.next().await?,
        };
        if segment.is_commit() && self.rounds_left > 0 {
            self.rounds_left -= 1;
            self.ahead = self.follower.poll().await?;
        }
        Ok(if self.ahead.is_some() { segment.without_commit() } else { segment })
    }
}
