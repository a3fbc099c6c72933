//! Whether a backup continues its predecessor or starts a *branch*, and what follows from that.
//!
//! A node keeps a *receipt* beside its data: the last backup that the data contains. It writes the
//! receipt before it completes an upload, so a crash leaves the receipt ahead of the target and never
//! behind it. Before a snapshot, the node declares its [`Origin`], and the leader records any branch
//! before it responds.
//!
//! | the data | its next backup |
//! |---|---|
//! | was restored, moved or imported | continues |
//! | has the receipt of the newest backup, or of a later one | continues |
//! | has an earlier receipt: a reverted disk, or one of two clones | branches |
//! | has lost commits, or all its files | branches |
//! | has no receipt, although the newest backup's data had one | branches |
//! | takes the name of a removed store, or the place of a lost node's data | branches |
//! | is in a store group that was recovered from one copy | branches |
//!
//! | whatever its age, retention keeps | until |
//! |---|---|
//! | the last backup before a branch, and the last sound one | one retention period after the branch is accepted |
//! | the last sound backup, and the last proven one | there is a newer one |

use serde::{Deserialize, Serialize};
use skep_api::Time;

#[cfg(feature = "planted-bugs")]
use crate::planted::DataBug;

/// A snapshot, and the number of its logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Point {
    /// The snapshot's place in its set.
    pub ordinal: u64,
    /// Its date, which tells it from a snapshot of another set.
    pub time: Time,
    /// The number of logs.
    pub sequence: u64,
}

/// What a node knows about the past of its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// It keeps no receipt: the store is replicated, or the disk is full.
    Untracked,
    /// It has no receipt yet.
    New,
    /// The same, for a volume without files or a store that its node has created.
    Empty,
    /// It has this receipt.
    After(Point),
    /// A restore has just written it.
    Restored,
    /// It has lost commits since its receipt, or another program has changed it.
    Altered,
    /// It had files at its receipt, and has none now.
    Emptied,
}

/// What the swarm's state says about the data, compared with that of the newest backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// It is the same store or volume.
    Same,
    /// The store was moved, imported or adopted.
    Placed,
    /// The store was removed, and created again.
    Recreated,
    /// The store group was recovered.
    Recovered,
    /// The backup is that of a lost node.
    OtherNode,
}

/// The newest backup.
#[derive(Debug, Clone, Copy)]
pub struct Head {
    /// How far it reaches.
    pub point: Point,
    /// How the present data relates to it.
    pub relation: Relation,
    /// Whether its node kept a receipt. Releases up to 0.4.0 keep none.
    pub is_tracked: bool,
    /// Whether it is known to hold any data.
    pub has_data: bool,
}

/// Why a branch began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The receipt is older than the backup.
    Reverted,
    /// See [`Origin::Altered`].
    Altered,
    /// See [`Origin::Emptied`].
    Emptied,
    /// Other data has taken the name.
    Replaced,
    /// See [`Relation::Recovered`].
    Recovered,
}

/// The end of a history that later backups do not continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Branch {
    /// The ordinal of the last snapshot before it.
    pub after: u64,
    /// The last ordinal of the set when an administrator accepted it.
    pub accepted: Option<u64>,
}

/// What is known about a snapshot with its logs.
#[derive(Debug, Clone, Copy, Default)]
pub struct Backup {
    /// Its place in its set.
    pub ordinal: u64,
    /// Whether it has no known damage or flaw.
    pub is_sound: bool,
    /// Whether it was restored as a check.
    pub is_proven: bool,
}

/// What a restore does with the backup that it has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Choice {
    /// It uses it.
    Use,
    /// It uses it, and names the branch that it is on.
    Warn(Branch),
    /// The user must choose a side of this branch.
    Refuse(Branch),
}

impl Point {
    /// A point with these fields.
    pub fn new(ordinal: u64, time: Time, sequence: u64) -> Self {
        Self { ordinal, time, sequence }
    }

    /// Whether both are in one generation.
    pub fn has_snapshot_of(self, other: Self) -> bool {
        (self.ordinal, self.time) == (other.ordinal, other.time)
    }

    /// A later snapshot is one whose upload failed, or that the target has lost.
    fn contains(self, head: Self) -> bool {
        #[cfg(feature = "planted-bugs")]
        if DataBug::IgnoresLogs.is_planted() && self.has_snapshot_of(head) {
            return true;
        }
        match self.has_snapshot_of(head) {
            true => self.sequence >= head.sequence,
            false => self.ordinal > head.ordinal && self.time >= head.time,
        }
    }
}

impl Head {
    /// A tracked backup that holds data.
    pub fn new(point: Point, relation: Relation) -> Self {
        Self { point, relation, is_tracked: true, has_data: true }
    }

    /// Why data of this origin does not continue the backup. See the module's first table.
    pub fn branch(self, origin: Origin) -> Option<Cause> {
        match (origin, self.relation) {
            (Origin::Restored, _) => None,
            (Origin::Altered, _) => Some(Cause::Altered),
            (Origin::Emptied, _) => Some(Cause::Emptied),
            (Origin::After(receipt), _) => {
                (!receipt.contains(self.point)).then_some(Cause::Reverted)
            }
            (_, Relation::Recovered) => Some(Cause::Recovered),
            (_, Relation::Recreated | Relation::OtherNode) | (Origin::Empty, Relation::Placed) => {
                Some(Cause::Replaced)
            }
            (_, Relation::Placed) | (Origin::Untracked, _) => None,
            (Origin::New, _) => self.is_tracked.then_some(Cause::Replaced),
            (Origin::Empty, _) => (self.is_tracked || self.has_data).then_some(Cause::Replaced),
        }
    }
}

impl Cause {
    /// Each cause, with its stored name and the end of a sentence about a store or volume.
    const ALL: [(Self, &'static str, &'static str); 5] = [
        (Self::Reverted, "reverted", "lacks changes that its backup has"),
        (Self::Altered, "altered", "lost writes on its disk, or was changed by another program"),
        (Self::Emptied, "emptied", "lost all its files"),
        (Self::Replaced, "replaced", "started again without its earlier data"),
        (Self::Recovered, "recovered", "was recovered from one copy, which may lack writes"),
    ];

    /// Its stored name.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    /// The inverse of [`Self::name`].
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|it| it.1 == name).map(|it| it.0)
    }

    /// What happened to the store or volume.
    pub fn describe(self) -> &'static str {
        Self::ALL[self as usize].2
    }
}

impl Branch {
    /// A branch with these fields.
    pub fn new(after: u64, accepted: Option<u64>) -> Self {
        Self { after, accepted }
    }

    /// Whether it waits for an administrator's decision.
    pub fn is_open(self) -> bool {
        self.accepted.is_none()
    }

    /// Whether it can be accepted, given the `newest` snapshot of its data. Until it has its own, a
    /// further loss would pass for the accepted one.
    pub fn can_be_accepted(self, newest: u64) -> bool {
        newest > self.after
    }
}

/// The ordinals that the module's second table keeps. `series` is oldest first, and the retention
/// period begins at the ordinal `horizon`.
pub fn held(series: &[Backup], branches: &[Branch], horizon: u64) -> Vec<u64> {
    let last = |fits: &dyn Fn(&Backup) -> bool| series.iter().rfind(|it| fits(it));
    let mut held = vec![last(&|it| it.is_sound), last(&|it| it.is_proven)];
    held.push(last(&|it| it.is_proven && it.is_sound));
    #[cfg(feature = "planted-bugs")]
    let branches = if DataBug::ExpiresPredecessor.is_planted() { &[] } else { branches };
    for branch in branches.iter().filter(|it| it.accepted.is_none_or(|at| at >= horizon)) {
        held.push(last(&|it| it.ordinal <= branch.after));
        held.push(last(&|it| it.ordinal <= branch.after && it.is_sound));
    }
    held.into_iter().flatten().map(|it| it.ordinal).collect()
}

/// Whether retention deletes the snapshot `ordinal`, whose series continues with `successor`.
pub fn is_expired(ordinal: u64, successor: u64, horizon: u64, held: &[u64]) -> bool {
    successor <= horizon && !held.contains(&ordinal)
}

/// Decides about a restore of the snapshot `ordinal`, which the user may have chosen by its time.
pub fn choose(ordinal: u64, branches: &[Branch], is_chosen: bool) -> Choice {
    let earlier = branches.iter().filter(|it| it.is_open() && it.after < ordinal);
    match earlier.min_by_key(|it| it.after) {
        None => Choice::Use,
        Some(branch) if is_chosen => Choice::Warn(*branch),
        Some(branch) => Choice::Refuse(*branch),
    }
}

/// The status of a store or volume that needs an administrator.
pub fn fault(
    is_damaged: bool,
    branches: &[Branch],
    has_failed_check: bool,
    has_flaws: bool,
) -> Option<&'static str> {
    let is_branched = branches.iter().any(|it| it.is_open());
    [
        (is_damaged, "Damaged"),
        (is_branched, "Branched"),
        (has_failed_check, "Unusable"),
        (has_flaws, "Incomplete"),
    ]
    .into_iter()
    .find_map(|(applies, word)| applies.then_some(word))
}

#[cfg(test)]
mod tests {
    use super::Relation::{OtherNode, Placed, Recovered, Recreated, Same};
    use super::*;

    fn point(ordinal: u64, secs: u64, sequence: u64) -> Point {
        Point::new(ordinal, Time::from_secs(secs), sequence)
    }

    #[test]
    fn a_backup_continues_or_branches_as_the_table_says() {
        let after = |ordinal, secs, sequence| Origin::After(point(ordinal, secs, sequence));
        for (why, origin, relation, expected) in [
            ("a restart", after(5, 50, 3), Same, ""),
            ("a crash during a log", after(5, 50, 4), Same, ""),
            ("a crash during a snapshot", after(9, 90, 0), Same, ""),
            ("one log back", after(5, 50, 2), Same, "reverted"),
            ("a clone", after(4, 40, 99), Same, "reverted"),
            ("a disk from an earlier set", after(99, 10, 0), Same, "reverted"),
            ("a rejoin", after(5, 50, 3), OtherNode, ""),
            ("an old copy is adopted", after(4, 40, 0), Placed, "reverted"),
            ("a move", Origin::New, Placed, ""),
            ("a restore elsewhere", Origin::Restored, OtherNode, ""),
            ("the group's next leader", Origin::Untracked, Same, ""),
            ("a recovery", Origin::Untracked, Recovered, "recovered"),
            ("a new replicated store", Origin::Untracked, Recreated, "replaced"),
            ("a reinstalled node", Origin::New, OtherNode, "replaced"),
            ("a new volume", Origin::New, Same, "replaced"),
            ("lost frames", Origin::Altered, Placed, "altered"),
            ("deleted files", Origin::Emptied, Same, "emptied"),
        ] {
            let cause = Head::new(point(5, 50, 3), relation).branch(origin);
            assert_eq!(cause.map_or("", Cause::name), expected, "{why}");
            assert_eq!(Cause::parse(expected), cause);
        }
    }

    #[test]
    fn the_history_of_an_earlier_release_continues_unless_its_files_are_gone() {
        let head = Head { is_tracked: false, ..Head::new(point(5, 50, 3), Same) };
        assert_eq!(head.branch(Origin::New), None);
        assert_eq!(head.branch(Origin::Empty), Some(Cause::Replaced));
        assert_eq!(Head { has_data: false, ..head }.branch(Origin::Empty), None);
    }

    #[test]
    fn retention_keeps_predecessors_and_the_last_good_backups() {
        // From ordinal 1: `s` is sound, `p` is also proven, and `x` is damaged.
        for (script, branch, kept) in [
            ("ssss", None, &[4][..]),
            ("ppss", None, &[2, 4]),
            ("ssxx", None, &[2]),
            ("ssss", Some((2, None)), &[2, 4]),
            ("sxss", Some((2, None)), &[1, 2, 4]),
            ("ssss", Some((2, Some(9))), &[2, 4]),
            ("ssss", Some((2, Some(8))), &[4]),
        ] {
            let backup =
                |(ordinal, it)| Backup { ordinal, is_sound: it != 'x', is_proven: it == 'p' };
            let series = Vec::from_iter((1..).zip(script.chars()).map(backup));
            let held = held(&series, branch.map(|it| Branch::new(it.0, it.1)).as_slice(), 9);
            let found = Vec::from_iter((1..=4).filter(|it| !is_expired(*it, it + 1, 9, &held)));
            assert_eq!(found, kept, "{script} {branch:?}");
        }
    }

    #[test]
    fn an_open_branch_is_reported_and_never_restored_silently() {
        let branches = [Branch::new(7, None), Branch::new(4, None), Branch::new(2, Some(3))];
        assert_eq!(choose(4, &branches, false), Choice::Use);
        assert_eq!(choose(8, &branches, false), Choice::Refuse(branches[1]));
        assert_eq!(choose(8, &branches, true), Choice::Warn(branches[1]));
        assert_eq!(fault(false, &branches, true, true), Some("Branched"));
        assert_eq!(fault(false, &branches[2..], false, true), Some("Incomplete"));
        assert_eq!(fault(false, &branches[2..], false, false), None);
    }
}
