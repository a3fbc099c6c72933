//! How a member begins to take part.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::{BasicNode, Config, RaftMetrics, ServerState, SnapshotPolicy, StorageHelper};
use skep_api::{Error, ErrorKind, Id, Node};
use skep_wire::pb;
use tokio::sync::{Mutex, Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::compaction::{Compactor, Requests};
use super::links::Links;
use super::member::Member;
use super::network::{Peers, SNAPSHOT_CHUNK_BYTES};
use super::peer_rpc::{Heard, Why, removed};
use super::peer_state::Circle;
use super::propose::PROPOSALS_MAX;
use super::read::Rounds;
use super::rollback_detection::Recall;
use super::timing::majority;
use super::{Group, Standing, heartbeat};
use crate::load::Counted;
use crate::storage::{Board, Db, DbError, LogStore, Machine, Membership, Raft, record};

/// How long a start may take until the log is applied; a log has at most some 10,000 entries.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Between two times that a member which was away asks the others about itself.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// openraft's one limit for appends and reads, beyond all of ours; and two thirds of the time
/// between two looks at its timers, which have nothing to do: a lone voter wakes up this seldom
/// when nothing happens.
const OPENRAFT_LIMIT_MS: u64 = 30_000;
/// openraft's limit for asking for a vote; ours are below.
const VOTE_LIMIT_MS: u64 = 10_000;
/// Log entries kept behind a snapshot for followers that are a little late; Swarm's number.
const ENTRIES_KEPT: u64 = 500;

/// Why raft does not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    /// The storage.
    #[error(transparent)]
    Db(DbError),
    /// Raft itself.
    #[error("cannot start raft: {0}")]
    Raft(String),
}

/// Whether the group is there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Seat {
    /// It is: this is one of its members.
    Taken,
    /// It is not: this is its first member.
    Founding,
    /// It is, and will take this one in.
    Joining,
}

/// The parts that openraft is made of.
struct Parts {
    db: Arc<Db>,
    log: LogStore,
    machine: Machine,
}

impl Group {
    /// Takes the seat that `db` knows of. A `Founding` one founds a group of its own; who is alone
    /// in its group leads when this comes back, with all of its log applied. Everybody else takes
    /// part once the others have seen that its disk was not set back. `node` is the one that it is on,
    /// and the latest feature level that it knows.
    pub(crate) async fn start(
        db: Arc<Db>,
        board: Arc<Board>,
        dir: PathBuf,
        node: (Id<Node>, u32),
        links: Links,
        seat: Seat,
    ) -> Result<Arc<Self>, StartError> {
        let failed = |e: &dyn std::fmt::Display| StartError::Raft(e.to_string());
        let member = db.get::<pb::Member>(record::SELF).map_err(StartError::Db)?;
        let pb::Member { id, addr } =
            member.ok_or_else(|| failed(&"the database has no member ID"))?;
        let mut log = LogStore::open(db.clone()).map_err(StartError::Db)?.purging_after_snapshot();
        let mut machine = Machine::open(db.clone(), board.clone()).map_err(StartError::Db)?;
        let known = StorageHelper::new(&mut log, &mut machine).get_membership().await;
        let known = known.map_err(|e| failed(&e))?.effective().membership().clone();
        let recall = Recall::restore(log.remembered().map_err(StartError::Db)?);
        let circle = Circle::new(recall);
        let member = Member::new(id, addr, node, links, circle, log.known());
        let group = Arc::new(Self {
            member: Arc::new(member),
            raft: OnceLock::new(),
            board,
            dir,
            db: Arc::downgrade(&db),
            space: db.space().clone(),
            compaction: Requests::default(),
            places: Semaphore::new(PROPOSALS_MAX),
            order: Mutex::default(),
            changes: Mutex::default(),
            rounds: Rounds::default(),
            incoming: Mutex::default(),
            standing: watch::Sender::new(Standing::default()),
            ready: watch::Sender::new(None),
            poke: Notify::new(),
            handing: AtomicBool::new(false),
            stop: CancellationToken::new(),
            tasks: parking_lot::Mutex::default(),
            counted: Counted::default(),
        });
        if db.has_gap().map_err(StartError::Db)? {
            group.member.give_up(incomplete_snapshot());
            return Ok(group);
        }
        group.space.wait_when_full();
        let begun = group.begin(Parts { db, log, machine }, known, seat).await;
        if let Err(error) = begun {
            // What it holds is let go of before anybody tries again.
            group.stop().await;
            return Err(error);
        }
        Ok(group)
    }

    async fn begin(
        self: &Arc<Self>,
        parts: Parts,
        known: Membership,
        seat: Seat,
    ) -> Result<(), StartError> {
        let failed = |e: &dyn std::fmt::Display| StartError::Raft(e.to_string());
        let id = self.member.id;
        let alone = known.nodes().all(|(node, _)| *node == id);
        match seat {
            Seat::Founding => {
                let raft = self.take_part(parts).await?;
                let members = BTreeMap::from([(id, BasicNode::new(self.member.addr()))]);
                raft.initialize(members).await.map_err(|e| failed(&e))?;
                self.lead_alone(&raft).await?;
            }
            Seat::Taken if known.nodes().next().is_none() => {
                return Err(failed(&"this manager never joined its Raft group"));
            }
            Seat::Taken if alone => {
                let raft = self.take_part(parts).await?;
                if raft.current_leader().await.is_none() {
                    raft.trigger().elect().await.map_err(|e| failed(&e))?;
                }
                self.lead_alone(&raft).await?;
            }
            Seat::Taken => self.spawn(come_back(self.clone(), parts, known)),
            Seat::Joining => drop(self.take_part(parts).await?),
        }
        Ok(())
    }

    /// Starts raft, and listens.
    async fn take_part(self: &Arc<Self>, parts: Parts) -> Result<Raft, StartError> {
        let Parts { db, log, machine } = parts;
        let peers = Peers(self.member.clone());
        let own = log.clone();
        let raft = Raft::new(self.member.id, Arc::new(config()), peers, log, machine).await;
        let raft = raft.map_err(|e| StartError::Raft(e.to_string()))?;
        // It is set once.
        let raft = self.raft.get_or_init(|| raft).clone();
        self.spawn(heartbeat::pulse(self.clone(), raft.clone(), own));
        let (compactor, stop) = (Compactor::new(self.clone(), raft.clone(), db), self.stop.clone());
        self.spawn(async move {
            stop.run_until_cancelled(compactor.run()).await;
        });
        Ok(raft)
    }

    /// Waits until a group of one leads.
    async fn lead_alone(&self, raft: &Raft) -> Result<(), StartError> {
        let failed = |e: &dyn std::fmt::Display| StartError::Raft(e.to_string());
        let led = |m: &RaftMetrics<u64, BasicNode>| {
            let applied = m.last_applied.map(|id| id.index);
            m.state == ServerState::Leader && applied == m.last_log_index
        };
        let wait = raft.wait(Some(START_TIMEOUT));
        wait.metrics(led, "become leader and apply the whole log").await.map_err(|e| failed(&e))?;
        let mut standing = self.watch_standing();
        let leads = standing.wait_for(|standing| standing.leads.is_some());
        match tokio::time::timeout(START_TIMEOUT, leads).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(failed(&"this manager did not become the leader")),
        }
    }
}

/// Asks the others what they saw of this member, and takes part if they saw no more than its disk
/// has. Enough of them must answer that nothing could be decided without one of them.
async fn come_back(group: Arc<Group>, parts: Parts, known: Membership) {
    let me = group.member.id;
    let configs: &[BTreeSet<u64>] = known.get_joint_config();
    let voters: BTreeSet<u64> = known.voter_ids().collect();
    let others: Vec<(u64, String)> = known
        .nodes()
        .filter(|(id, _)| **id != me && voters.contains(id))
        .map(|(id, node)| (*id, node.addr.clone()))
        .collect();
    let mut seen = BTreeSet::from([me]);
    loop {
        let ask = async |(id, addr): &(u64, String)| (*id, group.ask(*id, addr, Why::See).await);
        let left = others.iter().filter(|(id, _)| !seen.contains(id));
        let mut answers: FuturesUnordered<_> = left.map(ask).collect();
        loop {
            let (id, heard) = tokio::select! {
                () = group.stop.cancelled() => return,
                answer = answers.next() => match answer {
                    Some(answer) => answer,
                    None => break,
                },
            };
            if heard != Heard::Silence {
                seen.insert(id);
            }
            if majority(configs, |id| seen.contains(&id)) || !voters.contains(&me) {
                break;
            }
        }
        drop(answers);
        if group.trouble().borrow().is_some() {
            return;
        }
        if group.member.circle.is_disowned(configs, me) {
            return group.member.give_up(removed());
        }
        if majority(configs, |id| seen.contains(&id)) {
            break;
        }
        tokio::select! {
            () = group.stop.cancelled() => return,
            () = tokio::time::sleep(ASK_AGAIN) => {}
        }
    }
    if let Err(error) = group.take_part(parts).await {
        group.member.give_up(Error::internal(error.to_string()));
    }
}

fn incomplete_snapshot() -> Error {
    let message = "this manager's state is incomplete: an earlier version of Skep was interrupted \
                   while it installed a snapshot";
    Error::new(ErrorKind::FailedPrecondition, message).hint(
        "on another manager, run `skep node demote` and then `skep node promote` for this node",
    )
}

/// Not checked by openraft's `validate`: it wants timers that are never used here to be in order.
fn config() -> Config {
    Config {
        cluster_name: "skep".to_owned(),
        heartbeat_interval: OPENRAFT_LIMIT_MS,
        election_timeout_min: VOTE_LIMIT_MS,
        election_timeout_max: VOTE_LIMIT_MS + 1,
        // Ours: see `heartbeat`.
        enable_heartbeat: false,
        enable_elect: false,
        // Ours: the interval is a setting of the cluster, which may change.
        snapshot_policy: SnapshotPolicy::Never,
        snapshot_max_chunk_size: SNAPSHOT_CHUNK_BYTES as u64,
        max_in_snapshot_log_to_keep: ENTRIES_KEPT,
        ..Config::default()
    }
}
