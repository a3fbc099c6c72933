//! The heartbeat loop: a leader sends heartbeats, and a follower detects their absence.
//!
//! | situation | action |
//! |---|---|
//! | only member | none; no timer runs |
//! | leader with a quorum | send heartbeats; start the leader's duties once the log is applied |
//! | leader whose lease has expired | stop heartbeats and the leader's duties |
//! | follower that receives heartbeats | probe the other voters' latency once a second |
//! | follower whose election timeout has expired | pre-vote, then campaign if a majority agrees |
//! | learner, or no longer participating | none |
//!
//! A partitioned member fails its pre-votes and keeps its term, so its return does not depose the
//! leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::metrics::RaftServerMetrics;
use openraft::{BasicNode, LogIdOptionExt, ServerState};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::peer_rpc::{PingKind, PingOutcome, removed};
use super::peer_state::request_timeout;
use super::timing::{HEARTBEAT, election_timeout, lease, majority};
use super::{Group, Leader, Leadership};
use crate::crypt::random;
use crate::storage::{LogStore, Raft, Vote};

/// The interval between a follower's latency probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between pings to an unreachable peer.
const UNREACHABLE_INTERVAL: Duration = Duration::from_secs(1);
/// How long the peers' progress may wait for an append before it is written separately.
const SAVE_PROGRESS_WITHIN: Duration = Duration::from_secs(10);

type Server = RaftServerMetrics<u64, BasicNode>;

/// Runs until the group stops.
pub(super) async fn run(group: Arc<Group>, raft: Raft, log: LogStore) {
    let (fatal_error, now) = (group.member.fatal_error(), Instant::now());
    let mut state = HeartbeatLoop {
        server: raft.server_metrics(),
        fatal_error,
        background: JoinSet::new(),
        term: None,
        announced_interval: HEARTBEAT,
        due: now,
        campaigned_at: now,
        elections: 0,
        progress_saved_at: now,
        jitter: jitter(),
        group,
        raft,
        log,
    };
    loop {
        let wake = state.tick().await;
        tokio::select! {
            () = state.group.stop.cancelled() => return,
            changed = state.server.changed() => if changed.is_err() {
                return state.end();
            },
            // The sender lives as long as the group.
            _ = state.fatal_error.changed() => {}
            () = state.group.wake_heartbeat.notified() => {}
            () = until(wake) => {}
        }
    }
}

struct HeartbeatLoop {
    group: Arc<Group>,
    raft: Raft,
    log: LogStore,
    server: watch::Receiver<Server>,
    fatal_error: watch::Receiver<Option<skep_api::Error>>,
    /// The pings in flight, and other background work of this loop.
    background: JoinSet<()>,
    /// The vote that made this member the leader, and when it did.
    term: Option<(Vote, Instant)>,
    /// The heartbeat interval that was last announced to the peers.
    announced_interval: Duration,
    /// When the next pings are due. The last heartbeat announced this time.
    due: Instant,
    /// When this member last campaigned.
    campaigned_at: Instant,
    /// Its elections since it last heard from a leader.
    elections: u32,
    /// When the peers' progress was last written.
    progress_saved_at: Instant,
    /// Randomises the current election timeout.
    jitter: u32,
}

/// Another member.
struct Peer {
    id: u64,
    addr: String,
    is_voter: bool,
}

impl HeartbeatLoop {
    /// Does what is due, and returns when to run again if no event comes first.
    async fn tick(&mut self) -> Option<Instant> {
        while self.background.try_join_next().is_some() {}
        let server = self.server.borrow_and_update().clone();
        let me = self.group.member.id;
        let membership = server.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let others: Vec<Peer> = membership
            .nodes()
            .filter(|(id, _)| **id != me)
            .map(|(id, node)| Peer {
                id: *id,
                addr: node.addr.clone(),
                is_voter: voters.contains(id),
            })
            .collect();
        self.group.member.peers.retain(|id| membership.get_node(&id).is_some());
        self.group.member.addresses.retain(|id| id == me || membership.get_node(&id).is_some());
        if self.group.member.peers.is_removed(membership.get_joint_config(), me) {
            self.group.member.stop_participating(removed());
        }
        self.track_term(&server);
        self.publish(&server);
        if others.is_empty() || self.fatal_error.borrow().is_some() {
            return None;
        }
        self.save_progress();
        if let Some((_, since)) = self.term {
            Some(self.lead(&server, &others, since))
        } else if voters.contains(&me) {
            Some(self.follow(&server, &others).await)
        } else {
            None
        }
    }

    /// Detects the start and end of this member's leadership. At the start, waits in the background
    /// until the log is applied.
    fn track_term(&mut self, server: &Server) {
        let leads = server.state == ServerState::Leader;
        let vote = leads.then_some(server.vote);
        if self.term.map(|(vote, _)| vote.leader_id) == vote.map(|vote| vote.leader_id) {
            return;
        }
        self.term = vote.map(|vote| (vote, Instant::now()));
        self.group.ready.send_replace(None);
        if let Some(vote) = vote {
            // Rejects other candidates from now on.
            self.group.member.peers.record_leader_contact(None);
            self.due = Instant::now();
            self.background.spawn(ready(self.group.clone(), self.raft.clone(), vote));
        }
    }

    /// Whether a majority acknowledged pings that were sent in this term and within the lease.
    fn has_lease(&self, server: &Server) -> bool {
        let Some((_, since)) = self.term else { return false };
        let peers = &self.group.member.peers;
        let oldest = Instant::now().checked_sub(lease(peers.expected_interval())).unwrap_or(since);
        let configs = server.membership_config.membership().get_joint_config();
        peers.majority_since(configs, self.group.member.id, since.max(oldest))
    }

    /// Publishes the current leadership to the rest of the manager.
    fn publish(&self, server: &Server) {
        let (group, me) = (&self.group, &self.group.member);
        if self.fatal_error.borrow().is_some() {
            return group.publish(Leadership::default());
        }
        let ready = *group.ready.borrow();
        let own_term = self
            .term
            .filter(|(vote, _)| self.has_lease(server) && ready == Some(vote.leader_id))
            .map(|(vote, _)| vote.leader_id.term);
        let leader = match (self.term, server.current_leader) {
            (Some(_), _) => own_term.is_some().then(|| Leader { id: me.id, addr: me.addr() }),
            (None, Some(id)) if id != me.id && !me.peers.has_lost_leader() => {
                let node = server.membership_config.membership().get_node(&id);
                node.map(|node| Leader { id, addr: me.addresses.of(id, &node.addr) })
            }
            _ => None,
        };
        group.publish(Leadership { leader, own_term });
    }

    fn lead(&mut self, server: &Server, others: &[Peer], since: Instant) -> Instant {
        let peers = &self.group.member.peers;
        let (interval, now) = (peers.update_interval(), Instant::now());
        if now < self.due {
            return self.due;
        }
        if self.announced_interval != interval {
            tracing::info!(
                ?interval,
                "adjusted the heartbeat interval to the slowest manager link"
            );
            self.announced_interval = interval;
        }
        // Without a quorum, send no heartbeats: the others must be able to elect a leader that has
        // one.
        let may_lead = self.has_lease(server) || now.duration_since(since) < lease(interval);
        // The same applies while Raft waits for disk space.
        let kind = if may_lead && !self.group.space.is_stalled() {
            PingKind::Heartbeat(interval)
        } else {
            PingKind::Probe
        };
        for peer in others {
            self.ping(peer, kind);
        }
        self.due = now + interval;
        self.due
    }

    async fn follow(&mut self, server: &Server, others: &[Peer]) -> Instant {
        let now = Instant::now();
        if now >= self.due {
            // The heartbeat interval follows the links between all voters, since any may be the
            // next leader.
            self.group.member.peers.update_interval();
            for peer in others.iter().filter(|peer| peer.is_voter) {
                self.ping(peer, PingKind::Probe);
            }
            self.due = now + PROBE_INTERVAL;
        }
        if self.group.member.peers.last_leader_contact() > self.campaigned_at {
            self.elections = 0;
        }
        if now >= self.election_deadline() {
            self.campaign(server, others).await;
            self.campaigned_at = Instant::now();
            self.jitter = jitter();
        }
        let wake = self.election_deadline().min(self.due);
        // After two missed heartbeats, calls are no longer forwarded to that leader.
        let peers = &self.group.member.peers;
        let missed_at = peers.last_leader_contact() + peers.expected_interval() * 2;
        if missed_at > now { wake.min(missed_at) } else { wake }
    }

    fn election_deadline(&self) -> Instant {
        let peers = &self.group.member.peers;
        peers.last_leader_contact().max(self.campaigned_at)
            + election_timeout(peers.expected_interval(), self.jitter, self.elections)
    }

    /// Holds a pre-vote, and starts an election if a majority has lost the leader too.
    async fn campaign(&mut self, server: &Server, others: &[Peer]) {
        let (group, me) = (&self.group, self.group.member.id);
        #[cfg(test)]
        group.member.pre_votes.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let limit = request_timeout(group.member.peers.highest_rtt());
        let configs = server.membership_config.membership().get_joint_config();
        let mut responses: FuturesUnordered<_> = others
            .iter()
            .filter(|peer| peer.is_voter)
            .map(|peer| async {
                (peer.id, group.ping(peer.id, &peer.addr, PingKind::PreVote).await)
            })
            .collect();
        let mut willing = BTreeSet::from([me]);
        let poll = async {
            while let Some((id, outcome)) = responses.next().await {
                if outcome == (PingOutcome::Response { willing: true }) {
                    willing.insert(id);
                }
                if majority(configs, |id| willing.contains(&id)) {
                    return;
                }
            }
        };
        tokio::select! {
            () = group.stop.cancelled() => return,
            // Another member was elected, or is a candidate.
            _ = self.server.changed() => {
                self.server.mark_changed();
                return;
            }
            _ = tokio::time::timeout(limit, poll) => {}
        }
        if majority(configs, |id| willing.contains(&id)) && group.member.peers.has_lost_leader() {
            tracing::info!(id = me, "no heartbeat from the leader; starting an election");
            // This fails only after Raft has stopped, which its metrics report.
            let _ = self.raft.trigger().elect().await;
            self.elections += 1;
        }
    }

    fn ping(&mut self, peer: &Peer, kind: PingKind) {
        if !self.group.member.peers.try_start_ping(peer.id) {
            return;
        }
        let (group, id, addr) = (self.group.clone(), peer.id, peer.addr.clone());
        self.background.spawn(async move {
            let outcome = group.ping(id, &addr, kind).await;
            if outcome == PingOutcome::Failed && group.member.peers.is_unreachable(id) {
                tokio::time::sleep(UNREACHABLE_INTERVAL).await;
            }
            group.member.peers.finish_ping(id);
            if matches!(kind, PingKind::Heartbeat(_)) {
                // This may have completed a quorum.
                group.heartbeat_acknowledged();
            }
        });
    }

    /// Queues the peers' progress for the next append, or writes it separately if none comes.
    fn save_progress(&mut self) {
        if let Some(progress) = self.group.member.peers.take_unsaved_progress() {
            self.log.queue_progress(progress);
        }
        if self.progress_saved_at.elapsed() >= SAVE_PROGRESS_WITHIN && !self.group.is_disk_full() {
            self.progress_saved_at = Instant::now();
            // Heartbeats must not wait for the database, which a snapshot can hold for seconds.
            let log = self.log.clone();
            self.background.spawn(async move {
                if let Err(error) = log.flush_progress().await {
                    tracing::warn!(%error, "cannot store the other managers' Raft progress");
                }
            });
        }
    }

    /// Handles the end of Raft.
    fn end(&self) {
        self.group.publish(Leadership::default());
        if let Err(fatal) = &self.raft.metrics().borrow().running_state
            && !self.group.stop.is_cancelled()
        {
            let message = format!("raft stopped: {fatal}");
            self.group.member.stop_participating(
                skep_api::Error::internal(message)
                    .hint("see the manager's log; its disk may be full or damaged"),
            );
        }
    }
}

/// Marks the leader as ready once its first entry, and so every earlier one, is applied.
async fn ready(group: Arc<Group>, raft: Raft, vote: Vote) {
    let mut metrics = raft.metrics();
    let mut goal = None;
    loop {
        {
            let now = metrics.borrow_and_update();
            let leads = now.state == ServerState::Leader;
            if leads && now.vote.leader_id == vote.leader_id && goal.is_none() {
                goal = Some(now.last_log_index);
            }
            if goal.is_some_and(|goal| now.last_applied.index() >= goal) {
                break;
            }
            if goal.is_some() && !leads {
                return;
            }
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
    group.ready.send_replace(Some(vote.leader_id));
    group.wake_heartbeat.notify_one();
}

fn jitter() -> u32 {
    // This cannot fail in practice: the manager's key needed random numbers too.
    random().map(u32::from_le_bytes).unwrap_or_default()
}

async fn until(wake: Option<Instant>) {
    match wake {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
