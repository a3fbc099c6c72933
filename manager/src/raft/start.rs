//! Starts a member.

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
use super::network::{Network, SNAPSHOT_CHUNK_BYTES};
use super::peer_rpc::{PingKind, PingOutcome, removed};
use super::peer_state::PeerState;
use super::propose::PROPOSALS_MAX;
use super::read::Rounds;
use super::rollback_detection::ObservedProgress;
use super::timing::majority;
use super::{Group, Leadership, heartbeat};
use crate::load::Counted;
use crate::storage::{Db, DbError, LogStore, Machine, Membership, Raft, StoreReader, record};

/// How long a start may take to apply the log, which has at most about 10,000 entries.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay between a restarted member's attempts to reach its peers.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// openraft's single timeout for appends and reads, which must exceed all of Skep's. It is also two
/// thirds of the period of openraft's unused timer, which is an idle single voter's only wake-up.
const OPENRAFT_LIMIT_MS: u64 = 30_000;
/// openraft's timeout for a vote request, which must exceed Skep's.
const VOTE_LIMIT_MS: u64 = 10_000;
/// The entries that are kept behind a snapshot for slightly lagging followers; Swarm's number.
const ENTRIES_KEPT: u64 = 500;

/// Why Raft cannot start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    /// The storage failed.
    #[error(transparent)]
    Db(DbError),
    /// Raft itself failed.
    #[error("cannot start raft: {0}")]
    Raft(String),
}

/// How the member relates to its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartMode {
    /// It is already a member of an existing group.
    Restart,
    /// It is the first member of a new group.
    Bootstrap,
    /// An existing group will add it.
    Join,
}

/// The storage that openraft runs on.
struct Storage {
    db: Arc<Db>,
    log: LogStore,
    machine: Machine,
}

impl Group {
    /// Starts the member in `db`. `node` is its node and its highest supported feature level.
    ///
    /// The only member of a group is the leader when this returns, and has applied its whole log.
    /// Other existing members participate once their peers have confirmed that the disk was not
    /// rolled back.
    pub(crate) async fn start(
        db: Arc<Db>,
        reader: Arc<StoreReader>,
        dir: PathBuf,
        node: (Id<Node>, u32),
        links: Links,
        mode: StartMode,
    ) -> Result<Arc<Self>, StartError> {
        let failed = |e: &dyn std::fmt::Display| StartError::Raft(e.to_string());
        let member = db.get::<pb::Member>(record::SELF).map_err(StartError::Db)?;
        let pb::Member { id, addr } =
            member.ok_or_else(|| failed(&"the database has no member ID"))?;
        let mut log = LogStore::open(db.clone()).map_err(StartError::Db)?.purging_after_snapshot();
        let mut machine = Machine::open(db.clone(), reader.clone()).map_err(StartError::Db)?;
        let known = StorageHelper::new(&mut log, &mut machine).get_membership().await;
        let known = known.map_err(|e| failed(&e))?.effective().membership().clone();
        let observed = ObservedProgress::restore(log.stored_progress().map_err(StartError::Db)?);
        let peers = PeerState::new(observed);
        let member = Member::new(id, addr, node, links, peers, log.position());
        let group = Arc::new(Self {
            member: Arc::new(member),
            raft: OnceLock::new(),
            reader,
            dir,
            db: Arc::downgrade(&db),
            space: db.space().clone(),
            compaction: Requests::default(),
            proposal_permits: Semaphore::new(PROPOSALS_MAX),
            order: Mutex::default(),
            changes: Mutex::default(),
            rounds: Rounds::default(),
            incoming: Mutex::default(),
            leadership: watch::Sender::new(Leadership::default()),
            ready: watch::Sender::new(None),
            wake_heartbeat: Notify::new(),
            is_transferring: AtomicBool::new(false),
            stop: CancellationToken::new(),
            tasks: parking_lot::Mutex::default(),
            counted: Counted::default(),
        });
        if db.has_gap().map_err(StartError::Db)? {
            group.member.stop_participating(incomplete_snapshot());
            return Ok(group);
        }
        group.space.wait_when_full();
        let begun = group.begin(Storage { db, log, machine }, known, mode).await;
        if let Err(error) = begun {
            // Release the database before the caller retries.
            group.stop().await;
            return Err(error);
        }
        Ok(group)
    }

    async fn begin(
        self: &Arc<Self>,
        storage: Storage,
        known: Membership,
        mode: StartMode,
    ) -> Result<(), StartError> {
        let failed = |e: &dyn std::fmt::Display| StartError::Raft(e.to_string());
        let id = self.member.id;
        let alone = known.nodes().all(|(node, _)| *node == id);
        match mode {
            StartMode::Bootstrap => {
                let raft = self.participate(storage).await?;
                let members = BTreeMap::from([(id, BasicNode::new(self.member.addr()))]);
                raft.initialize(members).await.map_err(|e| failed(&e))?;
                self.lead_alone(&raft).await?;
            }
            StartMode::Restart if known.nodes().next().is_none() => {
                return Err(failed(&"this manager never joined its Raft group"));
            }
            StartMode::Restart if alone => {
                let raft = self.participate(storage).await?;
                if raft.current_leader().await.is_none() {
                    raft.trigger().elect().await.map_err(|e| failed(&e))?;
                }
                self.lead_alone(&raft).await?;
            }
            StartMode::Restart => self.spawn(verify_and_participate(self.clone(), storage, known)),
            StartMode::Join => drop(self.participate(storage).await?),
        }
        Ok(())
    }

    /// Starts Raft, the heartbeat loop and compaction.
    async fn participate(self: &Arc<Self>, storage: Storage) -> Result<Raft, StartError> {
        let Storage { db, log, machine } = storage;
        let network = Network(self.member.clone());
        let own = log.clone();
        let raft = Raft::new(self.member.id, Arc::new(config()), network, log, machine).await;
        let raft = raft.map_err(|e| StartError::Raft(e.to_string()))?;
        // This runs once per group.
        let raft = self.raft.get_or_init(|| raft).clone();
        self.spawn(heartbeat::run(self.clone(), raft.clone(), own));
        let (compactor, stop) = (Compactor::new(self.clone(), raft.clone(), db), self.stop.clone());
        self.spawn(async move {
            stop.run_until_cancelled(compactor.run()).await;
        });
        Ok(raft)
    }

    /// Waits until the only member is the leader.
    async fn lead_alone(&self, raft: &Raft) -> Result<(), StartError> {
        let failed = |e: &dyn std::fmt::Display| StartError::Raft(e.to_string());
        let led = |m: &RaftMetrics<u64, BasicNode>| {
            let applied = m.last_applied.map(|id| id.index);
            m.state == ServerState::Leader && applied == m.last_log_index
        };
        let wait = raft.wait(Some(START_TIMEOUT));
        wait.metrics(led, "become leader and apply the whole log").await.map_err(|e| failed(&e))?;
        let mut leadership = self.watch_leadership();
        let leads = leadership.wait_for(|leadership| leadership.own_term.is_some());
        match tokio::time::timeout(START_TIMEOUT, leads).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(failed(&"this manager did not become the leader")),
        }
    }
}

/// Asks the peers what they have observed of this member, and participates unless that reveals a
/// rollback. Enough of them must respond that every quorum includes one.
async fn verify_and_participate(group: Arc<Group>, storage: Storage, known: Membership) {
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
        let ping =
            async |(id, addr): &(u64, String)| (*id, group.ping(*id, addr, PingKind::Probe).await);
        let left = others.iter().filter(|(id, _)| !seen.contains(id));
        let mut responses: FuturesUnordered<_> = left.map(ping).collect();
        loop {
            let (id, outcome) = tokio::select! {
                () = group.stop.cancelled() => return,
                response = responses.next() => match response {
                    Some(response) => response,
                    None => break,
                },
            };
            if outcome != PingOutcome::Failed {
                seen.insert(id);
            }
            if majority(configs, |id| seen.contains(&id)) || !voters.contains(&me) {
                break;
            }
        }
        drop(responses);
        if group.fatal_error().borrow().is_some() {
            return;
        }
        if group.member.peers.is_removed(configs, me) {
            return group.member.stop_participating(removed());
        }
        if majority(configs, |id| seen.contains(&id)) {
            break;
        }
        tokio::select! {
            () = group.stop.cancelled() => return,
            () = tokio::time::sleep(RETRY_AFTER) => {}
        }
    }
    if let Err(error) = group.participate(storage).await {
        group.member.stop_participating(Error::internal(error.to_string()));
    }
}

fn incomplete_snapshot() -> Error {
    let message = "this manager's state is incomplete: an earlier version of Skep was interrupted \
                   while it installed a snapshot";
    Error::new(ErrorKind::FailedPrecondition, message).hint(
        "on another manager, run `skep node demote` and then `skep node promote` for this node",
    )
}

/// openraft's `validate` is skipped, because it requires an order between timers that Skep does not
/// use.
fn config() -> Config {
    Config {
        cluster_name: "skep".to_owned(),
        heartbeat_interval: OPENRAFT_LIMIT_MS,
        election_timeout_min: VOTE_LIMIT_MS,
        election_timeout_max: VOTE_LIMIT_MS + 1,
        // The `heartbeat` module replaces these.
        enable_heartbeat: false,
        enable_elect: false,
        // The `compaction` module decides, because the snapshot interval is a swarm setting that
        // can change.
        snapshot_policy: SnapshotPolicy::Never,
        snapshot_max_chunk_size: SNAPSHOT_CHUNK_BYTES as u64,
        max_in_snapshot_log_to_keep: ENTRIES_KEPT,
        ..Config::default()
    }
}
