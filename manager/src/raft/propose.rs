//! The one way that the store moves: a list of changes is proposed, and comes back when its entries
//! are on a majority's disks and applied here, so that who proposed reads its own writes.
//!
//! Entries are timed in the order they are written in. What can't be said to have failed is said to
//! be unknown.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::error::{ClientWriteError, Fatal};
use prost::Message;
use skep_api::{Error, ErrorKind};
use skep_manager_core::{ApplyError, Change, ENTRY_BYTES_MAX, ENTRY_CHANGES_MAX, Entry, Object};

use super::Group;
use super::timing::majority;
use crate::encode::change_to_pb;
use crate::storage::Raft;

/// How long a proposal waits for its commit; Swarm's request timeout.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(25);
/// Proposals under way at once; more wait. Each may have an entry in memory.
pub(super) const PROPOSALS_MAX: usize = 256;
/// How long it waits while no majority answers.
const MAJORITY_TIMEOUT: Duration = Duration::from_millis(2500);

/// Why a change was not made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProposeError {
    /// The store refused it: something else was written in between.
    #[error(transparent)]
    Refused(ApplyError),
    /// It is larger than an entry may be.
    #[error("a change of {bytes} bytes is larger than {ENTRY_BYTES_MAX} bytes")]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
    /// Not all managers could read it.
    #[error("this change requires feature level {needed}, but the swarm has {has}")]
    Level {
        /// What a manager must know to read it.
        needed: u32,
        /// What all of them know.
        has: u32,
    },
    /// This manager does not lead, or no majority says so. Nothing was written.
    #[error("{NO_LEADER}")]
    NoLeader,
    /// This manager stops leading. Nothing was written.
    #[error("a leadership transfer is in progress")]
    HandedOver,
    /// Nobody knows whether it was made.
    #[error(
        "no majority of the managers responded in time: the change may or may not have been applied"
    )]
    Unknown,
    /// The disk is too full to write it and still go on after that.
    #[error("no space left on device: {} MB are free, this change needs {} MB", free / 1_000_000, needed.div_ceil(1_000_000))]
    NoSpace {
        /// The bytes that are free.
        free: u64,
        /// The bytes that must be.
        needed: u64,
    },
    /// The manager stops, or its disk failed.
    #[error("the manager cannot write: {0}")]
    Stopped(String),
}

impl From<ProposeError> for Error {
    fn from(error: ProposeError) -> Self {
        let message = error.to_string();
        match error {
            ProposeError::Refused(reason) => refused(&reason),
            ProposeError::TooLarge { .. } => Self::invalid(message),
            ProposeError::Level { .. } => Self::new(ErrorKind::FailedPrecondition, message).hint(
                "the level rises automatically once all managers run the new version: `skep node ls` \
                 shows their versions",
            ),
            ProposeError::NoLeader => no_leader(),
            ProposeError::NoSpace { .. } => Self::new(ErrorKind::Unavailable, message)
                .hint("nothing was changed; free space with `skep image rm` or `skep volume rm`"),
            ProposeError::HandedOver => Self::new(ErrorKind::Unavailable, message)
                .hint("nothing was changed: try again"),
            ProposeError::Unknown => Self::new(ErrorKind::Unavailable, message)
                .hint("check whether it was applied before you retry"),
            ProposeError::Stopped(_) => Self::new(ErrorKind::Unavailable, message)
                .hint("see the manager's log; its disk may be full or damaged"),
        }
    }
}

/// What must be free on the disk beside what an entry takes: the log's own tree, and the small
/// writes that end tasks and free more.
const DISK_RESERVE: u64 = 2 << 20;
/// How many times its size an entry may take on the disk: redb writes changed pages anew, and keeps
/// the old ones until the next commit.
const DISK_FACTOR: u64 = 4;
/// A generous size for a routine entry.
const ROUTINE_BYTES: usize = 32 << 10;

/// Swarm's words.
const NO_LEADER: &str = "The swarm does not have a leader. It's possible that too few managers are \
                         online. Make sure more than half of the managers are online.";

/// What a user is told while no manager can decide anything.
pub(crate) fn no_leader() -> Error {
    Error::new(ErrorKind::Unavailable, NO_LEADER).hint(
        "tasks keep running; `skep node ls` on a manager shows which managers are down: restart \
         them, or, if more than half are permanently lost, run `skep swarm init --force-new-cluster` \
         on a remaining manager",
    )
}

impl Group {
    /// Makes the changes: in one entry if they fit, else in several, in their order, of which an
    /// early one may be made though a later one is refused. Answers the last entry's index.
    pub(crate) async fn propose(&self, changes: Vec<Change>) -> Result<u64, ProposeError> {
        check_level(&changes, self.board.view().level())?;
        let mut index = self.board.index();
        let batches = split(changes)?;
        // Checked for all entries at once, so that a full disk does not leave half a stack.
        if !batches.is_empty() && self.check_batches(&batches).is_err() {
            if !self.space.is_stalled() {
                self.compaction.request_and_wait().await;
            }
            if let Err(full) = self.check_batches(&batches) {
                // One full disk must not keep the others from going on.
                let others_go_on = self.step_aside().await;
                return Err(if others_go_on { ProposeError::HandedOver } else { full });
            }
        }
        if !batches.is_empty() {
            self.check_followers()?;
        }
        for Batch { changes, .. } in batches {
            index = self.commit(changes).await?;
        }
        Ok(index)
    }

    /// New objects must also leave room for the next snapshot. Otherwise the log could never be
    /// compacted, and removing objects would free nothing.
    fn check_batches(&self, batches: &[Batch]) -> Result<(), ProposeError> {
        let grows = batches.iter().flat_map(|batch| &batch.changes).any(|change| {
            matches!(
                change,
                Change::Create(Object::Config(_) | Object::Secret(_) | Object::Service(_))
            )
        });
        let db = self.db.upgrade().filter(|_| grows);
        let snapshot = db.map_or(0, |db| db.snapshot_bytes() + db.log_bytes());
        let bytes: usize = batches.iter().map(|batch| batch.bytes).sum();
        self.check_free(snapshot + DISK_FACTOR * bytes as u64)
    }

    /// Rejects entries of this size before the disk does.
    pub(super) fn check_room(&self, bytes: usize) -> Result<(), ProposeError> {
        self.check_free(DISK_FACTOR * bytes as u64)
    }

    /// Checks that `bytes` are free besides the reserve.
    pub(super) fn check_free(&self, bytes: u64) -> Result<(), ProposeError> {
        let (free, needed) = (self.space.free(), DISK_RESERVE + bytes);
        if free < needed { Err(ProposeError::NoSpace { free, needed }) } else { Ok(()) }
    }

    /// Rejects a change that could not commit because too many followers have full disks.
    fn check_followers(&self) -> Result<(), ProposeError> {
        let full = self.member.circle.full_disks();
        match full.values().max() {
            Some(free) if !self.has_majority_without(|id| full.contains_key(&id)) => {
                let needed = DISK_RESERVE + DISK_FACTOR * ROUTINE_BYTES as u64;
                Err(ProposeError::NoSpace { free: *free, needed })
            }
            _ => Ok(()),
        }
    }

    /// Whether a follower with a full disk stores an append anyway, because no majority can without it.
    /// A leader serves no reads until its whole log is committed. It proposes nothing new in this state,
    /// so the reserve only takes blank entries and those that were in flight.
    pub(super) fn may_use_reserve(&self, bytes: usize) -> bool {
        let full = self.member.circle.full_disks();
        self.space.free() >= DISK_FACTOR * bytes.saturating_sub(ROUTINE_BYTES) as u64
            && !self.has_majority_without(|id| id == self.member.id || full.contains_key(&id))
    }

    /// Whether the members that respond are a majority without the `excluded` ones.
    fn has_majority_without(&self, excluded: impl Fn(u64) -> bool) -> bool {
        let Some(raft) = self.raft() else { return true };
        let stored = raft.server_metrics().borrow().membership_config.clone();
        let counts = |id| !excluded(id) && !self.member.circle.is_away(id);
        majority(stored.membership().get_joint_config(), counts)
    }

    /// Whether this manager's disk is too full even for routine writes, such as a node's status.
    pub(super) fn is_own_disk_full(&self) -> bool {
        self.check_room(ROUTINE_BYTES).is_err()
    }

    /// Whether routine writes fail for lack of space, here or on too many other managers.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.is_own_disk_full() || self.check_followers().is_err()
    }

    /// The warning for users while a manager's disk is full.
    pub(crate) fn disk_warning(&self) -> Option<String> {
        self.own_disk_warning().or_else(|| {
            let (view, full) = (self.board.view(), self.member.circle.full_disks());
            let nodes = full.into_keys().filter_map(|id| view.node(self.node_of(id)?));
            let names =
                skep_manager_core::name_some(nodes.map(|node| node.description.hostname.clone()))?;
            Some(format!(
                "the disk is full on {names}: changes need space on a majority of the managers"
            ))
        })
    }

    pub(super) fn own_disk_warning(&self) -> Option<String> {
        self.is_own_disk_full().then(|| {
            format!(
                "the disk of {} is full: this manager stores no changes until space is freed; \
                 its tasks keep running",
                self.dir.display()
            )
        })
    }

    /// Refuses what [`Self::propose`] would refuse for its size or feature level.
    pub(crate) fn check_proposal(&self, changes: Vec<Change>) -> Result<(), ProposeError> {
        check_level(&changes, self.board.view().level())?;
        split(changes).map(drop)
    }

    async fn commit(&self, changes: Vec<Change>) -> Result<u64, ProposeError> {
        let raft = self.raft().ok_or(ProposeError::NoLeader)?;
        // It is never closed.
        let _place = self.places.acquire().await;
        let answer = {
            let _turn = self.order.lock().await;
            // Nothing is written that no majority would take: it could still be made much later.
            if self.is_handing_over() {
                return Err(ProposeError::HandedOver);
            }
            if self.standing().leads.is_none() {
                return Err(ProposeError::NoLeader);
            }
            let entry = Entry { time: self.board.clock.now(), changes };
            raft.client_write_ff(Arc::new(entry)).await.map_err(stopped)?
        };
        let began = Instant::now();
        let written = tokio::select! {
            written = answer => written,
            () = self.majority_lost(raft) => return Err(ProposeError::Unknown),
            () = tokio::time::sleep(COMMIT_TIMEOUT) => return Err(ProposeError::Unknown),
        };
        match written {
            Ok(Ok(written)) => {
                self.counted.commits.add(began.elapsed());
                written.data.map(|()| written.log_id.index).map_err(ProposeError::Refused)
            }
            // Another leader cut it off here, but a third member may have it, lead next, and commit
            // it after all.
            Ok(Err(
                ClientWriteError::ForwardToLeader(_) | ClientWriteError::ChangeMembershipError(_),
            ))
            // Raft stopped with the entry in its hands.
            | Err(_) => Err(ProposeError::Unknown),
        }
    }

    /// Comes back when no majority has answered anything for a while.
    async fn majority_lost(&self, raft: &Raft) {
        loop {
            let since = Instant::now();
            tokio::time::sleep(MAJORITY_TIMEOUT).await;
            let answers = {
                let metrics = raft.server_metrics();
                let metrics = metrics.borrow();
                let configs = metrics.membership_config.membership().get_joint_config();
                self.member.circle.majority_since(configs, self.member.id, since)
            };
            if !answers {
                return;
            }
        }
    }
}

/// Refuses what a manager of an older version could not read. A raise of the level itself was decided
/// by what all of them know.
fn check_level(changes: &[Change], has: u32) -> Result<(), ProposeError> {
    let others = changes.iter().filter(|change| !matches!(change, Change::Level(_)));
    match others.map(Change::level).max() {
        Some(needed) if needed > has => Err(ProposeError::Level { needed, has }),
        _ => Ok(()),
    }
}

/// What a user is told when the store refused a change: Swarm's words where it has some.
fn refused(reason: &ApplyError) -> Error {
    match reason {
        ApplyError::Stale { .. } => Error::new(ErrorKind::OutOfSequence, "update out of sequence")
            .hint("it was modified concurrently: read it again, then update"),
        ApplyError::NameTaken { .. } | ApplyError::IdTaken { .. } => Error::new(
            ErrorKind::AlreadyExists,
            format!("name conflicts with an existing object: {reason}"),
        ),
        ApplyError::Missing { .. } => Error::not_found(reason.to_string()),
        ApplyError::SpecGone { .. } | ApplyError::SpecVersionReused { .. } => {
            Error::new(ErrorKind::OutOfSequence, reason.to_string())
        }
    }
}

fn stopped(error: Fatal<u64>) -> ProposeError {
    ProposeError::Stopped(error.to_string())
}

/// The changes of one entry, and about how many bytes they are.
#[derive(Debug)]
struct Batch {
    changes: Vec<Change>,
    bytes: usize,
}

/// Cuts a list into lists that an entry can hold.
fn split(changes: Vec<Change>) -> Result<Vec<Batch>, ProposeError> {
    let mut batches: Vec<Batch> = Vec::new();
    for change in changes {
        // Its own bytes, and those of the field it is in: a key and a length.
        let size = change_to_pb(&change).encoded_len() + 8;
        if size > ENTRY_BYTES_MAX {
            return Err(ProposeError::TooLarge { bytes: size });
        }
        match batches.last_mut() {
            Some(batch)
                if batch.changes.len() < ENTRY_CHANGES_MAX
                    && batch.bytes + size <= ENTRY_BYTES_MAX =>
            {
                batch.changes.push(change);
                batch.bytes += size;
            }
            _ => batches.push(Batch { changes: vec![change], bytes: size }),
        }
    }
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use skep_api::{Config, ConfigSpec, Id, Meta};
    use skep_manager_core::{Key, Object};
    use skep_wire::pb;

    use super::*;

    fn config(bytes: usize) -> Change {
        let data = Arc::new(vec![0; bytes]);
        let spec = ConfigSpec { name: "c".to_owned(), labels: BTreeMap::new(), data };
        Change::Create(Object::Config(Config { id: Id::from_u128(1), meta: Meta::default(), spec }))
    }

    #[test]
    fn a_list_is_cut_where_an_entry_is_full_and_keeps_its_order() {
        let removals: Vec<_> =
            (0..450).map(|n| Change::Remove(Key::Task(Id::from_u128(n)))).collect();
        let lists = split(removals.clone()).expect("fits");
        assert_eq!(
            lists.iter().map(|batch| batch.changes.len()).collect::<Vec<_>>(),
            [200, 200, 50]
        );
        let all: Vec<Change> = lists.into_iter().flat_map(|batch| batch.changes).collect();
        assert_eq!(all, removals);

        let lists = split((0..5).map(|_| config(600_000)).collect()).expect("fits");
        assert_eq!(lists.iter().map(|batch| batch.changes.len()).collect::<Vec<_>>(), [2, 2, 1]);
        for list in lists {
            let changes = list.changes.iter().map(change_to_pb).collect();
            let entry = pb::Entry { time: u64::MAX, changes, level: 1 };
            assert!(entry.encoded_len() <= ENTRY_BYTES_MAX + 16);
        }
        assert!(split(Vec::new()).is_ok_and(|lists| lists.is_empty()));
    }

    #[test]
    fn what_older_managers_cant_read_waits_for_the_level() {
        let changes = [config(1), Change::Level(9)];
        assert!(check_level(&changes, 1).is_ok(), "a raise is no use of the level");
        let refused = check_level(&changes, 0).map_err(Error::from).expect_err("refused");
        assert_eq!(refused.message, "this change requires feature level 1, but the swarm has 0");
    }

    #[test]
    fn a_change_larger_than_an_entry_is_refused() {
        let error = split(vec![config(ENTRY_BYTES_MAX)]).expect_err("too large");
        assert!(error.to_string().ends_with("bytes is larger than 1572864 bytes"), "{error}");
    }
}
