//! The ping between members, which serves as heartbeat, latency probe and pre-vote.

use std::sync::Arc;
use std::time::Duration;

use skep_api::{Error, ErrorCode, ErrorKind, Result, essential_task};
use skep_wire::pb;
use tokio::time::{Instant, timeout, timeout_at};

use crate::{DiskFault, Failure, Progress, RaftTypes, Shell};

/// How long a ping that has timed out may still be answered. On a link that has just become slow,
/// only such late responses can raise the timeouts.
const LATE_RESPONSE_LIMIT: Duration = Duration::from_secs(10);

/// The purpose of a ping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PingKind {
    /// Checks that the peer is reachable, and measures the round trip.
    Probe,
    /// Asserts this member's leadership, and announces the interval until the next heartbeat.
    Heartbeat(Duration),
    /// Asks whether the peer would vote for this member.
    PreVote,
}

/// The outcome of a ping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PingOutcome {
    /// The peer responded. `willing` says whether it granted a pre-vote.
    Response { willing: bool },
    /// A timeout or an error.
    Failed,
}

/// The error that a removed member receives.
pub(crate) fn removed() -> Error {
    Error::new(ErrorKind::PermissionDenied, Failure::Removed.to_string())
        .with_code(ErrorCode::MemberRemoved)
}

impl<C: RaftTypes> Shell<C> {
    /// Pings a peer and records what its response reveals.
    pub(crate) async fn ping(self: &Arc<Self>, id: u64, addr: &str, kind: PingKind) -> PingOutcome {
        let addr = self.addresses.of(id, addr);
        let interval = if let PingKind::Heartbeat(interval) = kind { Some(interval) } else { None };
        let request = pb::PingRequest {
            from: self.id,
            to: id,
            own: Some((&self.progress()).into()),
            yours: self.peers.progress_of(id).as_ref().map(Into::into),
            heartbeat_us: interval.map(micros),
            link_us: micros(self.peers.highest_rtt()),
            campaign: kind == PingKind::PreVote,
            addr: self.addr(),
        };
        let sent_at = Instant::now();
        let mut call = {
            let shell = self.clone();
            let addr = addr.clone();
            Box::pin(async move { shell.host.ping(&addr, request).await })
        };
        let outcome = timeout(self.peers.request_timeout(), &mut call).await;
        match outcome {
            Ok(Ok(reply)) => return self.record_reply(id, sent_at, reply),
            Ok(Err(error)) if error.code == Some(ErrorCode::MemberRemoved) => {
                self.peers.record_removal(id);
            }
            Ok(Err(error)) => tracing::debug!(id, addr, %error, "no response"),
            Err(_) => {
                self.host.record_timeout(&addr, sent_at);
                let shell = self.clone();
                tokio::spawn(essential_task(async move {
                    let late = timeout_at(sent_at + LATE_RESPONSE_LIMIT, call);
                    if let Some(Ok(Ok(reply))) = shell.stop.run_until_cancelled(late).await {
                        shell.record_reply(id, sent_at, reply);
                    }
                }));
            }
        }
        self.peers.record_failure(id);
        PingOutcome::Failed
    }

    fn record_reply(&self, id: u64, sent_at: Instant, response: pb::PingResponse) -> PingOutcome {
        if let Err(error) = self.compare_progress(id, response.own, response.yours) {
            tracing::warn!(id, %error, "cannot decode a response");
        }
        self.peers.record_response(id, sent_at, Duration::from_micros(response.link_us));
        let disk_fault = response.disk_fault.map(|name| DiskFault::from_name(&name));
        self.peers.record_disk(id, response.full_disk_bytes, disk_fault);
        // Two members that both moved find each other through a third.
        for other in response.announced.iter().filter(|other| self.peers.is_unreachable(other.id)) {
            self.addresses.set(other.id, &other.addr);
        }
        PingOutcome::Response { willing: response.willing }
    }

    /// Processes a peer's report of its own progress and of this member's.
    fn compare_progress(
        &self,
        id: u64,
        own: Option<pb::Progress>,
        ours: Option<pb::Progress>,
    ) -> Result<()> {
        let theirs = decode(own)?;
        self.peers.observe(id, theirs);
        let now = self.progress();
        if ours.is_some() && now.is_behind(&decode(ours)?) {
            self.fail(Failure::RolledBack);
        }
        let was_leader = now.vote.committed && now.vote.leader_id.node_id == self.id;
        if theirs.vote > now.vote && was_leader {
            self.verify_leadership();
        }
        Ok(())
    }

    /// Sends an empty append, which reveals whether this member is still the leader.
    fn verify_leadership(&self) {
        let Ok(raft) = self.active_raft().cloned() else { return };
        tokio::spawn(skep_api::boxed(async move {
            // This fails only after Raft has stopped, which its metrics report.
            let _ = raft.trigger().heartbeat().await;
        }));
    }

    /// Responds to a ping, whose sender the caller has authenticated.
    pub fn handle_ping(&self, request: pb::PingRequest) -> Result<pb::PingResponse> {
        let from = request.from;
        let theirs = decode(request.own)?;
        let now = self.progress();
        if self.has_removed(from, &theirs) {
            return Err(removed());
        }
        self.addresses.set(from, &request.addr);
        self.peers.record_request(from, Duration::from_micros(request.link_us));
        self.compare_progress(from, request.own, request.yours)?;
        let leads = theirs.vote.committed && theirs.vote.leader_id.node_id == from;
        if let Some(interval) = request.heartbeat_us
            && leads
            && theirs.vote >= now.vote
            && self.peers.record_heartbeat(theirs.vote, Duration::from_micros(interval))
        {
            self.wake_heartbeat.notify_one();
        }
        let is_heartbeat = request.heartbeat_us.is_some();
        Ok(pb::PingResponse {
            own: Some((&now).into()),
            yours: self.peers.progress_of(from).as_ref().map(Into::into),
            link_us: micros(self.peers.highest_rtt()),
            willing: request.campaign && self.would_vote(&theirs),
            announced: if is_heartbeat { Vec::new() } else { self.addresses.list() },
            full_disk_bytes: self.host.full_disk(),
            disk_fault: self.disk.fault().map(|fault| fault.name().to_owned()),
        })
    }

    /// Whether to grant a pre-vote: this member has lost the leader and is ready to vote, and the
    /// candidate's log is up to date.
    fn would_vote(&self, candidate: &Progress) -> bool {
        let has_lost_leader = self.leadership().own_term.is_none() && self.peers.has_lost_leader();
        has_lost_leader && self.is_ready_for_election() && candidate.last >= self.progress().last
    }
}

fn decode(progress: Option<pb::Progress>) -> Result<Progress> {
    progress.and_then(Progress::decode).ok_or_else(|| Error::invalid("raft: a vote is missing"))
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
