//! The ping between members, which serves as heartbeat, latency probe and pre-vote.

use std::sync::Arc;
use std::time::Duration;

use skep_api::{Error, ErrorKind};
use skep_wire::pb;
use skep_wire::pb::raft_client::RaftClient;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::Group;
use super::peer_state::request_timeout;
use super::rollback_detection::Progress;
use crate::encode::{DecodeError, need};

/// The error that a removed member receives.
pub(super) const REMOVED: &str = "raft: member was removed from the cluster";
/// The purpose of a ping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PingKind {
    /// Checks that the peer is reachable, and measures the round trip.
    Probe,
    /// Asserts this member's leadership, and announces the interval until the next heartbeat.
    Heartbeat(Duration),
    /// Asks whether the peer would vote for this member.
    PreVote,
}

/// The outcome of a ping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PingOutcome {
    /// The peer responded. `willing` says whether it granted a pre-vote.
    Response { willing: bool },
    /// A timeout or an error.
    Failed,
}

/// The error of a manager whose disk was rolled back.
fn rolled_back() -> Error {
    Error::new(
        ErrorKind::FailedPrecondition,
        "this manager's data is older than the other managers' record of it: \
         its disk was restored from a backup or a copy",
    )
    .hint(
        "it no longer participates, because it could undo committed writes: run `skep swarm leave \
         --force` here, then `skep swarm join` again",
    )
}

/// The error of a manager that was removed from the group.
pub(super) fn removed() -> Error {
    Error::new(ErrorKind::FailedPrecondition, REMOVED).hint(
        "this manager was demoted or removed while it was offline: run `skep swarm leave --force` \
         here, then `skep swarm join` again",
    )
}

impl Group {
    /// Pings a peer and records what its response reveals.
    pub(super) async fn ping(&self, id: u64, addr: &str, kind: PingKind) -> PingOutcome {
        let member = &self.member;
        let addr = &member.addresses.of(id, addr);
        let interval = if let PingKind::Heartbeat(interval) = kind { Some(interval) } else { None };
        let request = pb::PingRequest {
            from: member.id,
            to: id,
            own: Some((&member.progress()).into()),
            yours: member.peers.progress_of(id).as_ref().map(Into::into),
            heartbeat_us: interval.map(micros),
            link_us: micros(member.peers.highest_rtt()),
            campaign: kind == PingKind::PreVote,
            addr: member.addr(),
        };
        let mut client = RaftClient::new(member.links.to(addr));
        let (sent_at, limit) = (Instant::now(), request_timeout(member.peers.rtt_to(id)));
        let response = tokio::time::timeout(limit, client.ping(request)).await;
        let response = match response {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) if status.message() == REMOVED => {
                member.peers.record_removal(id);
                member.peers.record_failure(id);
                return PingOutcome::Failed;
            }
            Ok(Err(status)) => {
                tracing::debug!(id, addr, error = status.message(), "no response");
                member.peers.record_failure(id);
                return PingOutcome::Failed;
            }
            Err(_) => {
                member.links.record_timeout(addr, sent_at, Instant::now());
                member.peers.record_failure(id);
                return PingOutcome::Failed;
            }
        };
        member.links.record_response(addr, sent_at);
        member.peers.record_response(id, sent_at, Duration::from_micros(response.link_us));
        member.peers.set_full_disk(id, response.full_disk_bytes);
        // Two members that both moved find each other through a third.
        for other in response.announced.iter().filter(|other| member.peers.is_unreachable(other.id))
        {
            member.addresses.set(other.id, &other.addr);
        }
        if let Err(error) = self.compare_progress(id, response.own, response.yours) {
            tracing::warn!(id, addr, %error, "cannot decode a response");
        }
        PingOutcome::Response { willing: response.willing }
    }

    /// Processes a peer's report of its own progress and of this member's.
    fn compare_progress(
        &self,
        id: u64,
        own: Option<pb::Progress>,
        ours: Option<pb::Progress>,
    ) -> Result<(), DecodeError> {
        let theirs = Progress::try_from(need(own, "own")?)?;
        self.member.peers.observe(id, theirs);
        let now = self.member.progress();
        if let Some(seen) = ours.map(Progress::try_from).transpose()?
            && now.is_behind(&seen)
        {
            self.member.stop_participating(rolled_back());
        }
        if theirs.vote > now.vote && self.leadership().own_term.is_some() {
            // Another member may be the leader by now. An append will tell.
            self.verify_leadership();
        }
        Ok(())
    }

    /// Responds to a ping.
    pub(super) fn handle_ping(
        self: &Arc<Self>,
        request: pb::PingRequest,
    ) -> Result<pb::PingResponse, Status> {
        let (member, from) = (&self.member, request.from);
        let missing = || Status::invalid_argument("PingRequest.own is missing");
        let theirs = request.own.ok_or_else(missing)?;
        let theirs = Progress::try_from(theirs)
            .map_err(|error| Status::new(Code::InvalidArgument, error.to_string()))?;
        let now = member.progress();
        if self.has_removed(from, &theirs) {
            return Err(Status::permission_denied(REMOVED));
        }
        member.addresses.set(from, &request.addr);
        member.peers.record_reported_rtt(from, Duration::from_micros(request.link_us));
        self.compare_progress(from, request.own, request.yours)
            .map_err(|error| Status::new(Code::InvalidArgument, error.to_string()))?;
        let leads = theirs.vote.committed && theirs.vote.leader_id.node_id == from;
        if let Some(interval) = request.heartbeat_us
            && leads
            && theirs.vote >= now.vote
        {
            let silent = member.peers.record_leader_contact(Some(Duration::from_micros(interval)));
            if silent > Duration::from_micros(interval) * 2 {
                self.wake_heartbeat.notify_one();
            }
        }
        let willing = request.campaign && self.would_vote(&theirs);
        let full_disk_bytes = self.is_own_disk_full().then(|| self.space.free());
        if full_disk_bytes.is_some() {
            self.compaction.request();
        }
        Ok(pb::PingResponse {
            own: Some((&now).into()),
            yours: member.peers.progress_of(from).as_ref().map(Into::into),
            link_us: micros(member.peers.highest_rtt()),
            willing,
            announced: if request.heartbeat_us.is_none() {
                member.addresses.list()
            } else {
                Vec::new()
            },
            full_disk_bytes,
        })
    }

    /// Whether to grant a pre-vote: this member has lost the leader, and the candidate's log is up
    /// to date.
    fn would_vote(&self, candidate: &Progress) -> bool {
        let has_lost_leader =
            self.leadership().own_term.is_none() && self.member.peers.has_lost_leader();
        has_lost_leader && self.can_vote() && candidate.last >= self.member.progress().last
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
