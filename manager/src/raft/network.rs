//! How openraft reaches the other members: its requests over gRPC, and their answers.
//!
//! Every request has a limit of its own here, by what it carries and how far it goes; openraft's
//! one limit for all is set beyond them.

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::error::{
    Fatal, InstallSnapshotError, NetworkError, PayloadTooLarge, RPCError, RaftError,
    ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, BasicNode, OptionalSend, Snapshot};
use prost::Message;
use skep_wire::pb;
use skep_wire::pb::raft_client::RaftClient;
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::member::Member;
use super::peer_state::{question_limit, transfer_limit};
use super::rollback_detection::Progress;
use crate::encode::{DecodeError, need};
use crate::storage::{
    APPEND_BYTES_MAX, Types, Vote, log_entry_to_pb, log_id_from_pb, log_id_to_pb,
    snapshot_meta_to_pb, vote_from_pb, vote_to_pb,
};

/// What a message of a snapshot carries.
pub(super) const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// Time to read a whole snapshot and keep it, behind its last part: as long as a start may take.
const INSTALL_LIMIT: Duration = Duration::from_secs(60);
/// Time to write a vote down, which is answered only then: a busy disk must not keep a group without a
/// leader, and nobody waits for a vote that does not come.
const VOTE_WRITTEN: Duration = Duration::from_secs(4);
/// Waits between two tries to reach a member; the last one again and again.
const BACKOFF_MS: [u64; 5] = [20, 50, 100, 200, 500];

type Rpc<T> = Result<T, RPCError<u64, BasicNode, RaftError<u64>>>;

/// Makes the way to a member.
pub(super) struct Peers(pub(super) Arc<Member>);

/// The way to a member.
pub(super) struct Peer {
    member: Arc<Member>,
    id: u64,
    addr: String,
}

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
enum NoAnswer {
    /// It took too long.
    #[error("manager {0} did not respond within {1:?}")]
    Slow(String, Duration),
    /// It said no, or could not be reached.
    #[error("manager {0}: {1}")]
    Refused(String, String),
    /// It said something else.
    #[error("manager {0} sent an invalid response: {1}")]
    Garbled(String, String),
}

impl NoAnswer {
    fn rpc<E: std::error::Error>(&self) -> RPCError<u64, BasicNode, E> {
        // Never one of the errors that openraft tries again after at once.
        RPCError::Unreachable(Unreachable::new(self))
    }
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Peer {
        Peer { member: self.0.clone(), id: target, addr: node.addr.clone() }
    }
}

impl Peer {
    fn client(&self) -> RaftClient<Channel> {
        RaftClient::new(self.member.links.to(&self.current_addr()))
    }

    fn current_addr(&self) -> String {
        self.member.addresses.of(self.id, &self.addr)
    }

    /// Waits for an answer as long as it may take.
    async fn answer<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, NoAnswer> {
        let asked_at = Instant::now();
        match tokio::time::timeout(limit, call).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => {
                Err(NoAnswer::Refused(self.addr.clone(), status.message().to_owned()))
            }
            Err(_) => {
                self.member.links.missed(&self.current_addr(), asked_at, Instant::now());
                Err(NoAnswer::Slow(self.addr.clone(), limit))
            }
        }
    }

    fn garbled(&self, error: &DecodeError) -> NoAnswer {
        NoAnswer::Garbled(self.addr.clone(), error.to_string())
    }

    fn trip(&self) -> Duration {
        self.member.circle.trip(self.id)
    }
}

/// How many of the entries one append carries.
fn fitting(entries: &[pb::LogEntry]) -> usize {
    let mut bytes = 0;
    let fits = entries.iter().take_while(|entry| {
        bytes += entry.encoded_len();
        bytes <= APPEND_BYTES_MAX
    });
    fits.count().max(1)
}

impl RaftNetwork<Types> for Peer {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Rpc<AppendEntriesResponse<u64>> {
        let entries: Vec<_> = rpc.entries.iter().map(log_entry_to_pb).collect();
        let fits = fitting(&entries);
        if fits < entries.len() {
            return Err(PayloadTooLarge::new_entries_hint(fits as u64).into());
        }
        let last = rpc.entries.last().map(|entry| entry.log_id).or(rpc.prev_log_id);
        let request = pb::AppendRequest {
            from: self.member.id,
            to: self.id,
            vote: Some(vote_to_pb(&rpc.vote)),
            prev: rpc.prev_log_id.as_ref().map(log_id_to_pb),
            entries,
            committed: rpc.leader_commit.as_ref().map(log_id_to_pb),
        };
        let limit = transfer_limit(self.trip(), request.encoded_len());
        let mut client = self.client();
        let answer = self.answer(limit, client.append(request)).await.map_err(|e| e.rpc())?;
        use pb::append_response::Answer;
        match need(answer.answer, "answer").map_err(|e| self.garbled(&e).rpc())? {
            Answer::Success(pb::append_response::Success { matching: None }) => {
                // It is on the member's disk: what it must never come back without.
                self.member.circle.saw(self.id, Progress { vote: rpc.vote, last });
                Ok(AppendEntriesResponse::Success)
            }
            Answer::Success(pb::append_response::Success { matching }) => {
                let matching = matching.as_ref().map(log_id_from_pb);
                Ok(AppendEntriesResponse::PartialSuccess(matching))
            }
            Answer::Conflict(_) => Ok(AppendEntriesResponse::Conflict),
            Answer::Higher(vote) => Ok(AppendEntriesResponse::HigherVote(vote_from_pb(&vote))),
        }
    }

    async fn install_snapshot(
        &mut self,
        _rpc: InstallSnapshotRequest<Types>,
        _option: RPCOption,
    ) -> Result<
        InstallSnapshotResponse<u64>,
        RPCError<u64, BasicNode, RaftError<u64, InstallSnapshotError>>,
    > {
        // Only openraft's own `full_snapshot` calls it, in whose place is ours.
        let error = AnyError::error("snapshots are sent by `full_snapshot`");
        Err(RPCError::Network(NetworkError::from(error)))
    }

    async fn vote(&mut self, rpc: VoteRequest<u64>, _option: RPCOption) -> Rpc<VoteResponse<u64>> {
        let request = pb::VoteRequest {
            from: self.member.id,
            to: self.id,
            vote: Some(vote_to_pb(&rpc.vote)),
            last: rpc.last_log_id.as_ref().map(log_id_to_pb),
            handed_over: self.member.was_handed_over(),
        };
        let limit = question_limit(self.trip()) + VOTE_WRITTEN;
        let mut client = self.client();
        let answer = self.answer(limit, client.vote(request)).await.map_err(|e| e.rpc())?;
        let vote = need(answer.vote, "vote").map_err(|e| self.garbled(&e).rpc())?;
        let last = answer.last.as_ref().map(log_id_from_pb);
        Ok(VoteResponse::new(vote_from_pb(&vote), last, answer.granted))
    }

    /// Sends a snapshot part by part, and goes on where it was when the link is back, until it is
    /// there or the leader has another reason to stop.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<Types, Fatal<u64>>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            answer = self.send_snapshot(vote, &snapshot) => Ok(SnapshotResponse::new(answer)),
        }
    }

    fn backoff(&self) -> Backoff {
        let last = BACKOFF_MS.last().copied().unwrap_or_default();
        let waits = BACKOFF_MS.into_iter().chain(std::iter::repeat(last));
        Backoff::new(waits.map(Duration::from_millis))
    }
}

impl Peer {
    /// Comes back with the member's vote when it has the snapshot, or votes for somebody else.
    async fn send_snapshot(&self, vote: Vote, snapshot: &Snapshot<Types>) -> Vote {
        let bytes = snapshot.snapshot.get_ref();
        let (mut at, mut backoff) = (0, self.backoff());
        loop {
            match self.send_chunk(vote, snapshot, at).await {
                Ok(Sent::Done(theirs)) => return theirs,
                Ok(Sent::Next(next)) => {
                    (at, backoff) = (next.min(bytes.len()), self.backoff());
                }
                Err(error) => {
                    tracing::debug!(%error, at, "a snapshot chunk was not delivered");
                    tokio::time::sleep(backoff.next().unwrap_or_default()).await;
                }
            }
        }
    }

    async fn send_chunk(
        &self,
        vote: Vote,
        snapshot: &Snapshot<Types>,
        at: usize,
    ) -> Result<Sent, NoAnswer> {
        let bytes = snapshot.snapshot.get_ref();
        let end = bytes.len().min(at + SNAPSHOT_CHUNK_BYTES);
        let done = end == bytes.len();
        let chunk = pb::SnapshotChunk {
            from: self.member.id,
            to: self.id,
            vote: Some(vote_to_pb(&vote)),
            meta: Some(snapshot_meta_to_pb(&snapshot.meta)),
            offset: at as u64,
            data: bytes.get(at..end).unwrap_or_default().to_vec(),
            done,
        };
        let install = if done { INSTALL_LIMIT } else { Duration::ZERO };
        let limit = transfer_limit(self.trip(), end - at) + install;
        let mut client = self.client();
        let answer = self.answer(limit, client.install_snapshot(chunk)).await?;
        let theirs = need(answer.vote, "vote").map_err(|e| self.garbled(&e))?;
        let theirs = vote_from_pb(&theirs);
        Ok(match answer.expected {
            _ if theirs > vote => Sent::Done(theirs),
            Some(next) => Sent::Next(usize::try_from(next).unwrap_or(usize::MAX)),
            None if done => Sent::Done(theirs),
            None => Sent::Next(end),
        })
    }
}

/// What came of a part of a snapshot.
enum Sent {
    /// The member has all of it, or follows another leader.
    Done(Vote),
    /// It needs the part that begins there.
    Next(usize),
}
