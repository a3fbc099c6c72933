//! How far members were seen to be, so that a disk that was set back is noticed.
//!
//! A member that voted or took entries must not forget it: it could vote twice in one term, or
//! help to commit other entries where acknowledged ones were. Raft relies on disks for that, and a
//! restored backup breaks it. So members tell each other what they remember of each other, and one
//! that is behind that takes no part any more.

use std::collections::BTreeMap;

use skep_wire::pb;

use crate::encode::{DecodeError, need};
use crate::storage::{LogId, Vote, log_id_from_pb, log_id_to_pb, vote_from_pb, vote_to_pb};

/// How far a member is: its vote and the end of its log, as they are on its disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) vote: Vote,
    pub(crate) last: Option<LogId>,
}

impl Progress {
    /// Whether a member that was at `seen` can't be here without its disk having been set back.
    ///
    /// Votes only rise. The end of a log may go back when a new leader cuts off what was never
    /// committed, but never while one leader leads, in what that leader wrote itself.
    pub(crate) fn is_behind(&self, seen: &Self) -> bool {
        if self.vote < seen.vote {
            return true;
        }
        let leaders_own = |last: LogId| last.leader_id == seen.vote.leader_id;
        self.vote == seen.vote
            && seen.vote.committed
            && seen.last.is_some_and(leaders_own)
            && self.last < seen.last
    }

    /// The further one of the two.
    fn further(self, other: Self) -> Self {
        if other.vote > self.vote {
            other
        } else if other.vote == self.vote {
            Self { vote: self.vote, last: self.last.max(other.last) }
        } else {
            self
        }
    }
}

impl From<&Progress> for pb::Progress {
    fn from(progress: &Progress) -> Self {
        Self {
            vote: Some(vote_to_pb(&progress.vote)),
            last: progress.last.as_ref().map(log_id_to_pb),
        }
    }
}

impl TryFrom<pb::Progress> for Progress {
    type Error = DecodeError;

    fn try_from(progress: pb::Progress) -> Result<Self, DecodeError> {
        Ok(Self {
            vote: vote_from_pb(&need(progress.vote, "vote")?),
            last: progress.last.as_ref().map(log_id_from_pb),
        })
    }
}

/// What a member remembers of the others. There are no more of them than members.
#[derive(Debug, Default)]
pub(crate) struct Recall {
    seen: BTreeMap<u64, Progress>,
    /// Not all of it is on the disk.
    news: bool,
}

impl Recall {
    /// What was on the disk. A part that can't be read is not remembered.
    pub(crate) fn restore(stored: pb::RememberedAll) -> Self {
        let read = |one: pb::Remembered| Some((one.id, one.progress?.try_into().ok()?));
        Self { seen: stored.members.into_iter().filter_map(read).collect(), news: false }
    }

    /// A member was seen there.
    pub(crate) fn saw(&mut self, id: u64, progress: Progress) {
        let before = self.seen.get(&id).copied().unwrap_or_default();
        let now = before.further(progress);
        if now != before {
            self.seen.insert(id, now);
            self.news = true;
        }
    }

    /// The furthest that a member was seen.
    pub(crate) fn of(&self, id: u64) -> Option<Progress> {
        self.seen.get(&id).copied()
    }

    /// Forgets who is no member any more: ids are never used again.
    pub(crate) fn keep(&mut self, is_member: impl Fn(u64) -> bool) {
        self.seen.retain(|id, _| is_member(*id));
    }

    /// All of it, if the disk does not have it.
    pub(crate) fn news(&mut self) -> Option<pb::RememberedAll> {
        let some = std::mem::take(&mut self.news);
        let one = |(id, progress): (&u64, &Progress)| pb::Remembered {
            id: *id,
            progress: Some(progress.into()),
        };
        some.then(|| pb::RememberedAll { members: self.seen.iter().map(one).collect() })
    }
}

#[cfg(test)]
mod tests {
    use openraft::CommittedLeaderId;

    use super::*;

    /// `(term, node, committed)` of the vote, `(term, node, index)` of the last entry.
    fn at(vote: (u64, u64, bool), last: (u64, u64, u64)) -> Progress {
        let (term, node, committed) = vote;
        let vote = if committed { Vote::new_committed(term, node) } else { Vote::new(term, node) };
        Progress { vote, last: Some(LogId::new(CommittedLeaderId::new(last.0, last.1), last.2)) }
    }

    #[test]
    fn a_disk_is_behind_what_was_seen_only_if_it_was_set_back() {
        let seen = at((2, 1, true), (2, 1, 10));
        for (name, now, behind) in [
            ("as it was", at((2, 1, true), (2, 1, 10)), false),
            ("further", at((2, 1, true), (2, 1, 11)), false),
            ("a later vote", at((3, 2, false), (2, 1, 10)), false),
            ("cut by a later leader", at((3, 2, true), (2, 1, 8)), false),
            ("an earlier vote", at((1, 1, true), (1, 1, 9)), true),
            ("the vote before it was committed", at((2, 1, false), (1, 1, 9)), true),
            ("fewer of the leader's entries", at((2, 1, true), (2, 1, 9)), true),
            ("none of the leader's entries", at((2, 1, true), (1, 1, 9)), true),
            ("nothing", Progress::default(), true),
        ] {
            assert_eq!(now.is_behind(&seen), behind, "{name}");
        }
        let voted = at((3, 2, true), (2, 1, 10));
        let cut = at((3, 2, true), (2, 1, 7));
        assert!(!cut.is_behind(&voted), "cut off by leader 3, which wrote nothing yet");
    }

    #[test]
    fn the_furthest_is_remembered_and_comes_back_from_the_disk() {
        let mut recall = Recall::default();
        recall.saw(7, at((2, 1, true), (2, 1, 10)));
        recall.saw(7, at((2, 1, true), (2, 1, 9)));
        recall.saw(8, at((1, 1, false), (1, 1, 1)));
        assert_eq!(recall.of(7), Some(at((2, 1, true), (2, 1, 10))));
        let stored = recall.news().expect("something new");
        assert!(recall.news().is_none(), "once is enough");
        let mut again = Recall::restore(stored);
        assert_eq!(again.of(7), recall.of(7));
        again.keep(|id| id == 8);
        assert_eq!((again.of(7), again.of(8)), (None, recall.of(8)));
    }
}
