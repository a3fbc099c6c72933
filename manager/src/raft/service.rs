//! The server side of Raft's RPCs. The caller must be a manager, and may act only as its own
//! member.

use std::io::Cursor;
use std::sync::Arc;

use openraft::Snapshot;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest};
use prost::Message;
use skep_api::{Caller, NodeRole};
use skep_wire::{pb, to_status};
use tonic::{Code, Request, Response, Status};

use super::Group;
use super::peer_rpc::REMOVED;
use super::rollback_detection::Progress;
use crate::encode::{DecodeError, need};
use crate::level;
use crate::storage::{
    Raft, SnapshotMeta, Vote, log_entry_from_pb, log_id_from_pb, log_id_to_pb,
    snapshot_meta_from_pb, vote_from_pb, vote_to_pb,
};

/// The largest snapshot, which is assembled in memory. A million tasks need less.
const SNAPSHOT_BYTES_MAX: usize = 2 << 30;

/// The service between members. Cheap to clone.
#[derive(Clone)]
pub(crate) struct RaftService(pub(crate) Arc<Group>);

/// The chunks of a snapshot that have arrived.
pub(super) struct Incoming {
    from: u64,
    id: String,
    bytes: Vec<u8>,
}

impl Group {
    /// Checks that the caller may act as member `from`, and that this is member `to`.
    fn check(&self, caller: Option<Caller>, from: u64, to: u64) -> Result<(), Status> {
        let Some(Caller::Node(peer)) = caller else {
            return Err(Status::permission_denied(
                "Permission denied: only managers may send this request",
            ));
        };
        if peer.role != NodeRole::Manager {
            return Err(Status::permission_denied(
                "Permission denied: only managers may send this request",
            ));
        }
        if to != self.member.id {
            let me = self.member.id;
            return Err(Status::failed_precondition(format!(
                "raft: this is member {me:x}, not {to:x}"
            )));
        }
        let view = self.reader.view();
        let seat = view.node(peer.node).and_then(|node| node.seat.as_ref());
        if seat.is_some_and(|seat| seat.raft_id == from) {
            return Ok(());
        }
        // The local store may not list a member that has just joined.
        match self.node_of(from) {
            Some(node) if node != peer.node => Err(Status::permission_denied(format!(
                "Permission denied: node {} is not raft member {from:x}",
                peer.node
            ))),
            _ => Ok(()),
        }
    }

    /// The Raft instance, unless this member is not participating.
    fn active_raft(&self) -> Result<&Raft, Status> {
        if let Some(fatal_error) = &*self.member.fatal_error().borrow() {
            return Err(to_status(fatal_error));
        }
        self.raft().ok_or_else(|| Status::unavailable("raft: the manager is starting"))
    }

    /// Decodes a vote, which must name its sender as the leader.
    fn leader_vote(from: u64, vote: Option<pb::Vote>) -> Result<Vote, Status> {
        let vote = vote_from_pb(&need(vote, "vote").map_err(|e| unreadable(&e))?);
        if vote.committed && vote.leader_id.node_id == from {
            Ok(vote)
        } else {
            Err(Status::invalid_argument("raft: the sender is not the leader"))
        }
    }

    async fn append(&self, request: pb::AppendRequest) -> Result<pb::AppendResponse, Status> {
        let raft = self.active_raft()?;
        let vote = Self::leader_vote(request.from, request.vote)?;
        let mut full = None;
        if !request.entries.is_empty() {
            let known = self.member.check_level(level::of_entries(&request.entries));
            known.map_err(|error| to_status(&error))?;
            full = self
                .check_entry_space(request.encoded_len())
                .inspect_err(|_| self.compaction.request())
                .err()
                .filter(|_| !self.may_use_reserve(request.encoded_len()));
        }
        // A member that cannot store the entries must still learn the leader, to forward calls to
        // it.
        let taken = if full.is_some() { Vec::new() } else { request.entries };
        let entries = taken.into_iter().map(log_entry_from_pb);
        let rpc = AppendEntriesRequest {
            vote,
            prev_log_id: request.prev.as_ref().map(log_id_from_pb),
            entries: entries.collect::<Result<_, _>>().map_err(|e| unreadable(&e))?,
            leader_commit: request.committed.as_ref().map(log_id_from_pb),
        };
        let answer = raft.append_entries(rpc).await.map_err(|e| stopped(&e))?;
        if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
            self.member.peers.record_leader_contact(None);
            if let Some(full) = full {
                return Err(Status::resource_exhausted(full.to_string()));
            }
        }
        use pb::append_response::{Answer, Conflict, Success};
        let answer = match answer {
            AppendEntriesResponse::Success => Answer::Success(Success { matching: None }),
            AppendEntriesResponse::PartialSuccess(to) => {
                Answer::Success(Success { matching: to.as_ref().map(log_id_to_pb) })
            }
            AppendEntriesResponse::Conflict => Answer::Conflict(Conflict {}),
            AppendEntriesResponse::HigherVote(vote) => Answer::Higher(vote_to_pb(&vote)),
        };
        Ok(pb::AppendResponse { answer: Some(answer) })
    }

    async fn vote(&self, request: pb::VoteRequest) -> Result<pb::VoteResponse, Status> {
        let raft = self.active_raft()?;
        let vote = vote_from_pb(&need(request.vote, "vote").map_err(|e| unreadable(&e))?);
        let last = request.last.as_ref().map(log_id_from_pb);
        if self.has_removed(request.from, &Progress { vote, last }) {
            return Err(Status::permission_denied(REMOVED));
        }
        if vote.committed || vote.leader_id.node_id != request.from {
            return Err(Status::invalid_argument(
                "raft: a pre-vote must name its sender as candidate",
            ));
        }
        let own = self.member.progress();
        let leads = self.leadership().own_term.is_some();
        if !request.handed_over && (leads || !self.member.peers.has_lost_leader()) {
            return Ok(pb::VoteResponse {
                vote: Some(vote_to_pb(&own.vote)),
                granted: false,
                last: own.last.as_ref().map(log_id_to_pb),
            });
        }
        end_lease(raft, vote, own.vote).await?;
        let rpc = VoteRequest::new(vote, last);
        let answer = raft.vote(rpc).await.map_err(|e| stopped(&e))?;
        if answer.vote_granted {
            self.member.peers.record_leader_contact(None);
        }
        Ok(pb::VoteResponse {
            vote: Some(vote_to_pb(&answer.vote)),
            granted: answer.vote_granted,
            last: answer.last_log_id.as_ref().map(log_id_to_pb),
        })
    }

    async fn receive(&self, chunk: pb::SnapshotChunk) -> Result<pb::SnapshotAnswer, Status> {
        let raft = self.active_raft()?;
        let vote = Self::leader_vote(chunk.from, chunk.vote)?;
        let meta = need(chunk.meta, "meta").and_then(snapshot_meta_from_pb);
        let meta = meta.map_err(|e| unreadable(&e))?;
        let own = self.member.progress().vote;
        if own > vote {
            return Ok(pb::SnapshotAnswer { vote: Some(vote_to_pb(&own)), expected: None });
        }
        self.member.peers.record_leader_contact(None);
        let mut incoming = self.incoming.lock().await;
        let (from, id) = (chunk.from, &meta.snapshot_id);
        if !incoming.as_ref().is_some_and(|part| part.from == from && part.id == *id) {
            *incoming = Some(Incoming { from, id: id.clone(), bytes: Vec::new() });
        }
        let Some(parts) = incoming.as_mut() else { return Err(Status::internal("no snapshot")) };
        let received = parts.bytes.len();
        if chunk.offset != received as u64 {
            let expected = Some(received as u64);
            return Ok(pb::SnapshotAnswer { vote: Some(vote_to_pb(&vote)), expected });
        }
        if received + chunk.data.len() > SNAPSHOT_BYTES_MAX {
            *incoming = None;
            return Err(Status::resource_exhausted(format!(
                "raft: the snapshot is larger than {SNAPSHOT_BYTES_MAX} bytes"
            )));
        }
        if let Err(full) = self.check_free((received + chunk.data.len()) as u64) {
            self.compaction.request();
            return Err(Status::resource_exhausted(full.to_string()));
        }
        parts.bytes.extend_from_slice(&chunk.data);
        if !chunk.done {
            return Ok(pb::SnapshotAnswer { vote: Some(vote_to_pb(&vote)), expected: None });
        }
        let bytes = incoming.take().map(|parts| parts.bytes).unwrap_or_default();
        let known = self.member.check_level(level::of_snapshot(&bytes));
        known.map_err(|error| to_status(&error))?;
        let snapshot = Snapshot { meta, snapshot: Box::new(Cursor::new(bytes)) };
        let answer = raft.install_full_snapshot(vote, snapshot).await;
        let answer = answer.map_err(|e| Status::unavailable(format!("raft: {e}")))?;
        Ok(pb::SnapshotAnswer { vote: Some(vote_to_pb(&answer.vote)), expected: None })
    }

    /// Handles a leadership transfer by starting an election at once.
    async fn campaign(&self, request: pb::CampaignRequest) -> Result<(), Status> {
        let raft = self.active_raft()?;
        let vote = Self::leader_vote(request.from, request.vote)?;
        if self.member.progress().vote != vote {
            return Err(Status::failed_precondition("raft: only the leader may start a transfer"));
        }
        self.check_entry_space(0).map_err(|error| Status::resource_exhausted(error.to_string()))?;
        self.member.accept_transfer();
        raft.trigger().elect().await.map_err(|e| Status::unavailable(format!("raft: {e}")))
    }
}

/// Ends the lease of the current leader, so that openraft can grant a vote.
///
/// openraft rejects votes for a fixed time after any contact with a leader. The caller has already
/// decided from the heartbeats that the leader is lost. This grants nothing: the candidate's log is
/// checked in the vote request that follows. It works by installing an empty snapshot, which is
/// never newer than the local state.
async fn end_lease(raft: &Raft, vote: Vote, own: Vote) -> Result<(), Status> {
    if !(own.committed && vote > own) {
        return Ok(());
    }
    let meta = SnapshotMeta { last_log_id: None, ..SnapshotMeta::default() };
    let nothing = Snapshot { meta, snapshot: Box::new(Cursor::new(Vec::new())) };
    let answer = raft.install_full_snapshot(vote, nothing).await;
    answer.map(drop).map_err(|e| Status::unavailable(format!("raft: {e}")))
}

fn unreadable(error: &DecodeError) -> Status {
    Status::new(Code::InvalidArgument, format!("raft: {error}"))
}

fn stopped(error: &openraft::error::RaftError<u64>) -> Status {
    Status::unavailable(format!("raft: {error}"))
}

fn caller<T>(request: &Request<T>) -> Option<Caller> {
    request.extensions().get::<Caller>().copied()
}

#[tonic::async_trait]
impl pb::raft_server::Raft for RaftService {
    async fn append(
        &self,
        request: Request<pb::AppendRequest>,
    ) -> Result<Response<pb::AppendResponse>, Status> {
        let caller = caller(&request);
        let request = request.into_inner();
        self.0.check(caller, request.from, request.to)?;
        self.0.append(request).await.map(Response::new)
    }

    async fn vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteResponse>, Status> {
        let caller = caller(&request);
        let request = request.into_inner();
        self.0.check(caller, request.from, request.to)?;
        self.0.vote(request).await.map(Response::new)
    }

    async fn install_snapshot(
        &self,
        request: Request<pb::SnapshotChunk>,
    ) -> Result<Response<pb::SnapshotAnswer>, Status> {
        let caller = caller(&request);
        let request = request.into_inner();
        self.0.check(caller, request.from, request.to)?;
        self.0.receive(request).await.map(Response::new)
    }

    async fn ping(
        &self,
        request: Request<pb::PingRequest>,
    ) -> Result<Response<pb::PingResponse>, Status> {
        let caller = caller(&request);
        let request = request.into_inner();
        self.0.check(caller, request.from, request.to)?;
        self.0.handle_ping(request).map(Response::new)
    }

    async fn campaign(
        &self,
        request: Request<pb::CampaignRequest>,
    ) -> Result<Response<pb::CampaignResponse>, Status> {
        let caller = caller(&request);
        let request = request.into_inner();
        self.0.check(caller, request.from, request.to)?;
        self.0.campaign(request).await?;
        Ok(Response::new(pb::CampaignResponse {}))
    }
}
