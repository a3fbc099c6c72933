//! The server side of the group's requests.

use std::io;

use openraft::raft::AppendEntriesRequest;
use prost::Message;
use skep_api::{Error, Result};
use skep_raft::codec::log_id_from_pb;
use skep_raft::leader_vote;
use skep_wire::pb;

use crate::Stream;
use crate::entry::Record;
use crate::links::{need, unavailable};
use crate::member::Member;
use crate::space::SMALL_BYTES_MAX;
use crate::wire::{self, Append, Call, Request, Response};

/// The committed bytes that may wait to be applied. Beyond this, a follower takes no entries, so
/// that its log does not grow without bound behind a slow state machine.
const UNAPPLIED_BYTES_MAX: u64 = 128 << 20;

impl Member {
    /// Serves the requests of the authenticated peer `from`, until the stream ends or this member
    /// stops.
    pub(crate) async fn serve(&self, from: &str, mut stream: Box<dyn Stream>) -> io::Result<()> {
        let stop = &self.shell.stop;
        while let Some(request) = stop.run_until_cancelled(wire::read(&mut stream)).await {
            let response = match self.admit(from, request?) {
                Ok(Call::OfferSnapshot(header)) => {
                    return self.receive_snapshot(header, stream).await;
                }
                Ok(call) => self.respond(call).await,
                Err(error) => Err(error),
            };
            let frame = wire::frame(&response.unwrap_or_else(refusal));
            stop.run_until_cancelled(wire::write(&mut stream, &frame)).await.transpose()?;
        }
        Ok(())
    }

    /// Checks that the request is for this member, and that its sender acts only as itself.
    fn admit(&self, from: &str, request: Request) -> Result<Call> {
        if request.group != self.links.group_id.to_be_bytes() {
            return Err(unavailable("this node is a member of another group"));
        }
        let call = need(request.call, "call")?;
        let (sender, receiver) = match &call {
            Call::Identify(_) => return Ok(call),
            Call::Ping(ping) if ping.addr != from => {
                return Err(Error::invalid(format!("{from} announced the address {}", ping.addr)));
            }
            Call::Ping(ping) => (ping.from, ping.to),
            Call::Vote(vote) => (vote.from, vote.to),
            Call::Campaign(campaign) => (campaign.from, campaign.to),
            Call::Append(append) => (append.from, append.to),
            Call::OfferSnapshot(header) | Call::AdoptSnapshot(header) => (header.from, header.to),
        };
        if receiver != self.shell.id {
            return Err(unavailable(format!(
                "this is member {:x}, not {receiver:x}",
                self.shell.id
            )));
        }
        // The local log may not list a member that has joined since.
        match self.membership().get_node(&sender) {
            Some(node) if node.addr != from => {
                Err(Error::invalid(format!("{from} is not member {sender:x}")))
            }
            _ => Ok(call),
        }
    }

    async fn respond(&self, call: Call) -> Result<Response> {
        let mut response = Response::default();
        match call {
            Call::Identify(_) => {
                if let Some(failure) = self.shell.fatal_error().borrow().clone() {
                    return Err(failure);
                }
                response.id = self.shell.id;
            }
            Call::Ping(request) => {
                let mut ping = self.shell.handle_ping(request)?;
                response.disk_fault = ping.disk_fault.take();
                response.ping = Some(ping);
                let faults = self.faults.lock();
                response.is_damaged = faults.is_damaged;
                response.lacks_room = faults.shortage.is_some();
            }
            Call::Vote(request) => response.vote = Some(self.shell.handle_vote(request).await?),
            Call::Campaign(request) => self.shell.handle_campaign(request).await?,
            Call::Append(request) => response.append = Some(self.append(request).await?),
            Call::OfferSnapshot(header) | Call::AdoptSnapshot(header) => {
                response.own_vote = Some(self.adopt_snapshot(header).await?);
            }
        }
        Ok(response)
    }

    async fn append(&self, request: Append) -> Result<pb::AppendResponse> {
        self.shell.active_raft()?;
        let vote = leader_vote(request.from, request.vote)?;
        let bytes: usize = request.entries.iter().map(Message::encoded_len).sum();
        if bytes > SMALL_BYTES_MAX {
            self.check_room().await?;
        }
        let rpc = AppendEntriesRequest {
            vote,
            prev_log_id: request.prev.as_ref().map(log_id_from_pb),
            entries: need(request.entries.into_iter().map(Record::into_entry).collect(), "log_id")?,
            leader_commit: request.committed.as_ref().map(log_id_from_pb),
        };
        let before = self.log.progress().last;
        let response = self.shell.handle_append(rpc).await?;
        if self.log.progress().last > before {
            // This leader's log reaches back far enough.
            self.faults.lock().shortage = None;
        }
        Ok(response)
    }

    async fn check_room(&self) -> Result<()> {
        if self.log.unapplied_bytes() > UNAPPLIED_BYTES_MAX {
            return Err(unavailable("this member is still applying earlier entries"));
        }
        self.log.measure_free_space().await;
        if self.refuses_data() {
            return Err(unavailable("this member's disk is full"));
        }
        Ok(())
    }
}

pub(crate) fn refusal(error: Error) -> Response {
    Response { error: Some(error.message), ..Response::default() }
}
