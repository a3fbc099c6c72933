//! What a member knows about its peers: their last contact, latency and observed progress. Bounded
//! by the number of members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use skep_wire::pb;
use tokio::time::Instant;

use super::rollback_detection::{ObservedProgress, Progress};
use super::timing::{HeartbeatPacer, RttEstimator, heartbeat_interval, majority};

/// The pings in flight to one peer. Heartbeats must continue while earlier responses cross a link
/// that has just become slow.
const IN_FLIGHT_MAX: u32 = 8;
/// The consecutive failed pings after which a peer gets only one at a time.
const MISSED_MAX: u32 = 10;

/// The state of all peers, and the last contact with a leader.
#[derive(Debug)]
pub(crate) struct PeerState(Mutex<State>);

#[derive(Debug)]
struct State {
    started: Instant,
    contact: Option<LeaderContact>,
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
}

impl PeerState {
    pub(crate) fn new(observed: ObservedProgress) -> Self {
        Self(Mutex::new(State {
            started: Instant::now(),
            contact: None,
            peers: BTreeMap::new(),
            observed,
            heartbeat: HeartbeatPacer::default(),
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Records contact with a leader, or a granted vote. Returns the time since the previous
    /// contact.
    pub(crate) fn record_leader_contact(&self, interval: Option<Duration>) -> Duration {
        let (mut state, at) = (self.state(), Instant::now());
        let before = state.contact.map_or(state.started, |contact| contact.at);
        let interval =
            interval.or(state.contact.map(|contact| contact.interval)).unwrap_or_default();
        state.contact = Some(LeaderContact { at, interval });
        at.saturating_duration_since(before)
    }

    /// The last contact with a leader, or the start if there was none.
    pub(crate) fn last_leader_contact(&self) -> Instant {
        let state = self.state();
        state.contact.map_or(state.started, |contact| contact.at)
    }

    /// The interval on which timeouts are based: the leader's, or the local one if that is longer.
    pub(crate) fn expected_interval(&self) -> Duration {
        let state = self.state();
        state
            .contact
            .map_or(Duration::ZERO, |contact| contact.interval)
            .max(state.heartbeat.interval())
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
            _ => peer.rtt.skip_sample(now),
        }
        (peer.reported_rtt, peer.missed, peer.reports_removal) = (reported_rtt, 0, false);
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

    /// Records whether a peer's disk is full.
    pub(crate) fn set_full_disk(&self, id: u64, free: Option<u64>) {
        self.state().peers.entry(id).or_default().full_disk = free;
    }

    /// The other members whose disks are full, with their free bytes.
    pub(crate) fn full_disks(&self) -> BTreeMap<u64, u64> {
        self.state().peers.iter().filter_map(|(id, peer)| Some((*id, peer.full_disk?))).collect()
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

    /// Records the highest typical round trip that a peer measures.
    pub(crate) fn record_reported_rtt(&self, id: u64, rtt: Duration) {
        self.state().peers.entry(id).or_default().reported_rtt = rtt;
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

    /// The typical round trip to a peer, or zero if it is unknown.
    pub(crate) fn rtt_to(&self, id: u64) -> Duration {
        let rtt = self.state().peers.get(&id).and_then(|peer| peer.rtt.typical());
        rtt.unwrap_or_default()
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

    /// Records an observation of a peer's progress.
    pub(crate) fn observe(&self, id: u64, progress: Progress) {
        self.state().observed.observe(id, progress);
    }

    /// The highest progress observed of a peer.
    pub(crate) fn progress_of(&self, id: u64) -> Option<Progress> {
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

/// The timeout of a small request on a link with this round trip. It allows for a lost packet or
/// two, and for a busy machine.
pub(crate) fn request_timeout(rtt: Duration) -> Duration {
    (heartbeat_interval(rtt) * 4).max(Duration::from_secs(1))
}

/// The timeout of a large request: that of a small one, plus the transfer time at the lowest
/// supported bandwidth.
pub(crate) fn transfer_timeout(rtt: Duration, bytes: usize) -> Duration {
    /// One megabit per second.
    const BYTES_PER_SECOND_MIN: u64 = 125_000;
    request_timeout(rtt) + Duration::from_millis(bytes as u64 * 1000 / BYTES_PER_SECOND_MIN)
}
