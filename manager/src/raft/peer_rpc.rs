//! The small question that members ask each other: heartbeat, measure of the link, and poll before
//! an election in one; and how it is answered.

use std::sync::Arc;
use std::time::{Duration, Instant};

use skep_api::{Error, ErrorKind};
use skep_wire::pb;
use skep_wire::pb::raft_client::RaftClient;
use tonic::{Code, Status};

use super::Group;
use super::peer_state::question_limit;
use super::rollback_detection::Progress;
use crate::encode::{DecodeError, need};

/// What members are told whom the group took out.
pub(super) const REMOVED: &str = "raft: member was removed from the cluster";
/// Why it is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Why {
    /// To see that it is there, and how far away.
    See,
    /// To tell it that this member leads, and when it tells it again.
    Lead(Duration),
    /// To find out whether it would vote for this member.
    Campaign,
}

/// What came back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Heard {
    /// An answer, and whether it would vote for this member.
    Answer { willing: bool },
    /// Nothing that counts.
    Silence,
}

/// A manager's disk was set back.
fn restored() -> Error {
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

/// The group took this manager out.
pub(super) fn removed() -> Error {
    Error::new(ErrorKind::FailedPrecondition, REMOVED).hint(
        "this manager was demoted or removed while it was offline: run `skep swarm leave --force` \
         here, then `skep swarm join` again",
    )
}

impl Group {
    /// Asks a member, and notes what the answer tells.
    pub(super) async fn ask(&self, id: u64, addr: &str, why: Why) -> Heard {
        let member = &self.member;
        let addr = &member.addresses.of(id, addr);
        let beat = if let Why::Lead(beat) = why { Some(beat) } else { None };
        let request = pb::PingRequest {
            from: member.id,
            to: id,
            own: Some((&member.progress()).into()),
            yours: member.circle.seen(id).as_ref().map(Into::into),
            heartbeat_us: beat.map(micros),
            link_us: micros(member.circle.longest()),
            campaign: why == Why::Campaign,
            addr: member.addr(),
        };
        let mut client = RaftClient::new(member.links.to(addr));
        let (asked_at, limit) = (Instant::now(), question_limit(member.circle.trip(id)));
        let answer = tokio::time::timeout(limit, client.ping(request)).await;
        let answer = match answer {
            Ok(Ok(answer)) => answer.into_inner(),
            Ok(Err(status)) if status.message() == REMOVED => {
                member.circle.disowned(id);
                member.circle.missed(id);
                return Heard::Silence;
            }
            Ok(Err(status)) => {
                tracing::debug!(id, addr, error = status.message(), "no response");
                member.circle.missed(id);
                return Heard::Silence;
            }
            Err(_) => {
                member.links.missed(addr, asked_at, Instant::now());
                member.circle.missed(id);
                return Heard::Silence;
            }
        };
        member.links.answered(addr, asked_at);
        member.circle.answered(id, asked_at, Duration::from_micros(answer.link_us));
        member.circle.set_full_disk(id, answer.full_disk_bytes);
        // Two members that both moved find each other through a third.
        for other in answer.announced.iter().filter(|other| member.circle.is_away(other.id)) {
            member.addresses.set(other.id, &other.addr);
        }
        if let Err(error) = self.learn(id, answer.own, answer.yours) {
            tracing::warn!(id, addr, %error, "cannot decode a response");
        }
        Heard::Answer { willing: answer.willing }
    }

    /// What a member says of itself and of us.
    fn learn(
        &self,
        id: u64,
        own: Option<pb::Progress>,
        ours: Option<pb::Progress>,
    ) -> Result<(), DecodeError> {
        let theirs = Progress::try_from(need(own, "own")?)?;
        self.member.circle.saw(id, theirs);
        let now = self.member.progress();
        if let Some(seen) = ours.map(Progress::try_from).transpose()?
            && now.is_behind(&seen)
        {
            self.member.give_up(restored());
        }
        if theirs.vote > now.vote && self.standing().leads.is_some() {
            // Somebody else may lead by now: an append finds out.
            self.prove_leadership();
        }
        Ok(())
    }

    /// Answers a member that asks.
    pub(super) fn answer(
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
        member.circle.told(from, Duration::from_micros(request.link_us));
        self.learn(from, request.own, request.yours)
            .map_err(|error| Status::new(Code::InvalidArgument, error.to_string()))?;
        let leads = theirs.vote.committed && theirs.vote.leader_id.node_id == from;
        if let Some(beat) = request.heartbeat_us
            && leads
            && theirs.vote >= now.vote
        {
            let silent = member.circle.heard(Some(Duration::from_micros(beat)));
            if silent > Duration::from_micros(beat) * 2 {
                self.poke.notify_one();
            }
        }
        let willing = request.campaign && self.would_vote(&theirs);
        let full_disk_bytes = self.is_own_disk_full().then(|| self.space.free());
        if full_disk_bytes.is_some() {
            self.compaction.request();
        }
        Ok(pb::PingResponse {
            own: Some((&now).into()),
            yours: member.circle.seen(from).as_ref().map(Into::into),
            link_us: micros(member.circle.longest()),
            willing,
            announced: if request.heartbeat_us.is_none() {
                member.addresses.list()
            } else {
                Vec::new()
            },
            full_disk_bytes,
        })
    }

    /// Whether this member misses a leader, and a candidate that is so far could be one.
    fn would_vote(&self, candidate: &Progress) -> bool {
        let misses = self.standing().leads.is_none() && self.member.circle.misses_leader();
        misses && self.can_vote() && candidate.last >= self.member.progress().last
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
