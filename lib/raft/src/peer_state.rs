//! What a member knows about its peers: their last contact, latency and observed progress. Bounded
//! by the number of members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use skep_api::CollectMap;
use skep_wire::pb;
use tokio::time::Instant;

use crate::rollback_detection::{ObservedProgress, Progress};
use crate::timing::{HeartbeatPacer, RttEstimator, lease, majority, request_timeout};
use crate::{DiskFault, Vote};

/// The pings in flight to one peer. Heartbeats must continue while earlier responses cross a link
/// that has just become slow.
const IN_FLIGHT_MAX: u32 = 8;
/// The consecutive failed pings after which a peer gets only one at a time.
const MISSED_MAX: u32 = 10;
/// The lowest supported bandwidth: one megabit per second.
const BYTES_PER_SECOND_MIN: u64 = 125_000;
/// The time to sync a vote, which precedes the response. It is generous because a busy disk must
/// not prevent an election, and a candidate does not wait for missing votes.
const VOTE_SYNC_TIMEOUT: Duration = Duration::from_secs(8);
/// The consecutive syncs between the start of an election and the winner's first heartbeat: its own
/// vote, a voter's, its committed vote and its first entry, and two for a rival candidate.
const SYNCS_PER_ELECTION: u32 = 6;
/// The longest that slow disks may prolong an election.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(60);

/// The state of all peers, and the last contact with a leader.
#[derive(Debug)]
pub struct PeerState(Mutex<State>);

#[derive(Debug)]
struct State {
    started: Instant,
    contact: Option<LeaderContact>,
    /// The vote of the newest leader that has sent a heartbeat.
    announced_leader: Option<Vote>,
    /// The vote of the newest leader that any peer has followed.
    newest_leader: Option<Vote>,
    /// When this member last became a candidate or began to vote, unless it has heard a leader since.
    election_at: Option<Instant>,
    /// When a peer last pinged this member.
    pinged_at: Option<Instant>,
    peers: BTreeMap<u64, Peer>,
    observed: ObservedProgress,
    heartbeat: HeartbeatPacer,
}

/// A message from the leader, or from a candidate that has this member's vote.
#[derive(Debug, Clone, Copy)]
struct LeaderContact {
    at: Instant,
    /// The announced interval until the next heartbeat.
    interval: Duration,
}

#[derive(Debug, Default)]
struct Peer {
    acknowledged_at: Option<Instant>,
    rtt: RttEstimator,
    /// The highest typical round trip that the peer itself measures.
    reported_rtt: Duration,
    /// Its consecutive failed pings.
    missed: u32,
    /// Its pings in flight.
    in_flight: u32,
    /// Whether it reported this member as removed.
    reports_removal: bool,
    /// Its free bytes, if its disk is full.
    full_disk: Option<u64>,
    disk_fault: Option<DiskFault>,
}

impl PeerState {
    pub(crate) fn new(observed: ObservedProgress) -> Self {
        Self(Mutex::new(State {
            started: Instant::now(),
            contact: None,
            announced_leader: None,
            newest_leader: None,
            election_at: None,
            pinged_at: None,
            peers: BTreeMap::new(),
            observed,
            heartbeat: HeartbeatPacer::default(),
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Records a request from the leader, or a granted vote.
    pub fn record_leader_contact(&self) {
        let mut state = self.state();
        let interval = state.contact.map(|contact| contact.interval).unwrap_or_default();
        state.contact = Some(LeaderContact { at: Instant::now(), interval });
    }

    /// Records a leader's heartbeat. Returns whether that leader is new, or had been lost.
    pub(crate) fn record_heartbeat(&self, vote: Vote, interval: Duration) -> bool {
        let was_lost = self.has_lost_leader();
        let mut state = self.state();
        if Some(vote) < state.announced_leader {
            return false;
        }
        state.contact = Some(LeaderContact { at: Instant::now(), interval });
        state.election_at = None;
        state.announced_leader.replace(vote) != Some(vote) || was_lost
    }

    /// Records that this member becomes a candidate, or begins to vote for one.
    pub(crate) fn record_election(&self) {
        self.state().election_at = Some(Instant::now());
    }

    /// Whether an election may still be waiting for disks whose syncs take `sync_time`. Another would
    /// cancel it, and on slow disks none would ever finish.
    pub(crate) fn is_electing(&self, sync_time: Duration) -> bool {
        let limit = (sync_time * SYNCS_PER_ELECTION).min(ELECTION_TIME_MAX);
        self.state().election_at.is_some_and(|at| at.elapsed() < limit)
    }

    /// The vote of the newest leader that has sent a heartbeat.
    pub(crate) fn announced_leader(&self) -> Option<Vote> {
        self.state().announced_leader
    }

    /// The last contact with a leader, or the start if there was none.
    pub(crate) fn last_leader_contact(&self) -> Instant {
        let state = self.state();
        state.contact.map_or(state.started, |contact| contact.at)
    }

    /// The interval on which timeouts are based: the leader's, or the local one if that is longer.
    pub fn expected_interval(&self) -> Duration {
        let state = self.state();
        state
            .contact
            .map_or(Duration::ZERO, |contact| contact.interval)
            .max(state.heartbeat.interval())
    }

    /// The timeout of a small request.
    pub fn request_timeout(&self) -> Duration {
        request_timeout(self.expected_interval())
    }

    /// The timeout of a request of `bytes`.
    pub fn transfer_timeout(&self, bytes: usize) -> Duration {
        self.request_timeout() + Duration::from_millis(bytes as u64 * 1000 / BYTES_PER_SECOND_MIN)
    }

    /// The timeout of a vote request.
    pub fn vote_timeout(&self) -> Duration {
        self.request_timeout() + VOTE_SYNC_TIMEOUT
    }

    /// Whether two heartbeats are overdue.
    pub(crate) fn has_lost_leader(&self) -> bool {
        self.last_leader_contact().elapsed() >= self.expected_interval() * 2
    }

    /// Reserves a ping to a peer if its limit allows. The caller must then call
    /// [`Self::finish_ping`].
    pub(crate) fn try_start_ping(&self, id: u64) -> bool {
        let mut state = self.state();
        let peer = state.peers.entry(id).or_default();
        let is_allowed = peer.in_flight < if peer.missed > MISSED_MAX { 1 } else { IN_FLIGHT_MAX };
        peer.in_flight += u32::from(is_allowed);
        is_allowed
    }

    /// Releases a reserved ping, whatever its outcome.
    pub(crate) fn finish_ping(&self, id: u64) {
        if let Some(peer) = self.state().peers.get_mut(&id) {
            peer.in_flight = peer.in_flight.saturating_sub(1);
        }
    }

    /// Records a peer's response to a ping.
    pub(crate) fn record_response(&self, id: u64, sent_at: Instant, reported_rtt: Duration) {
        let (mut state, now) = (self.state(), Instant::now());
        let peer = state.peers.entry(id).or_default();
        // A response proves only what was true when the ping was sent.
        peer.acknowledged_at = peer.acknowledged_at.max(Some(sent_at));
        match peer.missed {
            0 => peer.rtt.record(sent_at, now),
            _ => peer.rtt.record_late(sent_at, now),
        }
        peer.reported_rtt = reported_rtt;
        peer.missed = 0;
        peer.reports_removal = false;
    }

    /// Records that a peer reported this member as removed.
    pub(crate) fn record_removal(&self, id: u64) {
        self.state().peers.entry(id).or_default().reports_removal = true;
    }

    /// Whether a majority of the peers report `me` as removed.
    pub(crate) fn is_removed(&self, configs: &[BTreeSet<u64>], me: u64) -> bool {
        let state = self.state();
        let reports_removal = |id| state.peers.get(&id).is_some_and(|peer| peer.reports_removal);
        let peers = |ids: &BTreeSet<u64>| ids.iter().copied().filter(|id| *id != me).collect();
        let configs: Vec<BTreeSet<u64>> = configs.iter().map(peers).collect();
        majority(&configs, reports_removal)
    }

    /// Records the state of a peer's disk: its free bytes if it is full, and its fault.
    pub(crate) fn record_disk(&self, id: u64, free: Option<u64>, fault: Option<DiskFault>) {
        let mut state = self.state();
        let peer = state.peers.entry(id).or_default();
        peer.full_disk = free;
        peer.disk_fault = fault;
    }

    /// The other members whose disks are full, with their free bytes.
    pub fn full_disks(&self) -> BTreeMap<u64, u64> {
        self.state()
            .peers
            .iter()
            .filter_map(|(id, peer)| Some((*id, peer.full_disk?)))
            .collect_map()
    }

    /// The other members whose disks store nothing at present.
    pub fn disk_faults(&self) -> BTreeMap<u64, DiskFault> {
        self.state()
            .peers
            .iter()
            .filter_map(|(id, peer)| Some((*id, peer.disk_fault?)))
            .collect_map()
    }

    /// Records a failed ping.
    pub(crate) fn record_failure(&self, id: u64) {
        let mut state = self.state();
        let peer = state.peers.entry(id).or_default();
        peer.missed = peer.missed.saturating_add(1);
    }

    /// Whether a peer has failed more than [`MISSED_MAX`] consecutive pings.
    pub(crate) fn is_unreachable(&self, id: u64) -> bool {
        self.state().peers.get(&id).is_some_and(|peer| peer.missed > MISSED_MAX)
    }

    /// Records a ping from a peer, and the highest typical round trip that the peer measures.
    pub(crate) fn record_request(&self, id: u64, rtt: Duration) {
        let mut state = self.state();
        state.pinged_at = Some(Instant::now());
        state.peers.entry(id).or_default().reported_rtt = rtt;
    }

    /// When a peer last pinged this member.
    pub(crate) fn pinged_at(&self) -> Option<Instant> {
        self.state().pinged_at
    }

    /// The highest typical round trip from this member.
    pub(crate) fn highest_rtt(&self) -> Duration {
        let state = self.state();
        state.peers.values().filter_map(|peer| peer.rtt.typical()).max().unwrap_or_default()
    }

    /// Updates and returns the heartbeat interval, from the slowest link between any two members.
    pub(crate) fn update_interval(&self) -> Duration {
        let own = self.highest_rtt();
        let mut state = self.state();
        let reported_rtt =
            state.peers.values().map(|peer| peer.reported_rtt).max().unwrap_or_default();
        state.heartbeat.update(own.max(reported_rtt), Instant::now())
    }

    /// Whether a majority, counting `me`, responded to pings that were sent at `since` or later.
    pub(crate) fn majority_since(
        &self,
        configs: &[BTreeSet<u64>],
        me: u64,
        since: Instant,
    ) -> bool {
        let state = self.state();
        let acknowledged_at = |id| state.peers.get(&id).and_then(|peer| peer.acknowledged_at);
        majority(configs, |id| id == me || acknowledged_at(id).is_some_and(|at| at >= since))
    }

    /// The peers that responded to pings that were sent at `since` or later.
    pub(crate) fn responded_since(&self, since: Instant) -> BTreeSet<u64> {
        let state = self.state();
        let is = |peer: &Peer| peer.acknowledged_at.is_some_and(|at| at >= since);
        state.peers.iter().filter(|(_, peer)| is(peer)).map(|(id, _)| *id).collect()
    }

    /// The peers that responded within the last lease.
    pub fn responded_recently(&self) -> BTreeSet<u64> {
        let since = Instant::now().checked_sub(lease(self.expected_interval()));
        let started = self.state().started;
        self.responded_since(since.unwrap_or(started))
    }

    /// Whether the peers that respond and have working disks are a majority without `me`.
    pub(crate) fn can_replace(&self, configs: &[BTreeSet<u64>], me: u64) -> bool {
        let responding = self.responded_recently();
        let faulty = self.disk_faults();
        majority(configs, |id| id != me && responding.contains(&id) && !faulty.contains_key(&id))
    }

    /// Whether a peer has followed a later leader than that of `vote`.
    pub(crate) fn is_superseded(&self, vote: Vote) -> bool {
        self.state().newest_leader.is_some_and(|newest| newest.leader_id > vote.leader_id)
    }

    /// Records an observation of a peer's progress.
    pub fn observe(&self, id: u64, progress: Progress) {
        let mut state = self.state();
        if progress.vote.committed && Some(progress.vote) > state.newest_leader {
            state.newest_leader = Some(progress.vote);
        }
        state.observed.observe(id, progress);
    }

    /// The highest progress observed of a peer.
    pub fn progress_of(&self, id: u64) -> Option<Progress> {
        self.state().observed.of(id)
    }

    /// The progress of all peers, if it has changed since the last call.
    pub(crate) fn take_unsaved_progress(&self) -> Option<pb::RememberedAll> {
        self.state().observed.take_unsaved()
    }

    /// Forgets former members.
    pub(crate) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        let mut state = self.state();
        state.peers.retain(|id, _| is_member(*id));
        state.observed.retain(is_member);
    }
}
