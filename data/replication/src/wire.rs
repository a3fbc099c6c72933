//! The messages between members. A stream carries one request at a time, followed by its response.
//! Each is protobuf, preceded by its length as four big-endian bytes.

use std::io;

use bytes::Bytes;
use prost::{Message, Oneof};
use skep_wire::pb;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::Stream;
use crate::entry::Record;

/// The largest message, which leaves room above the largest append.
const MESSAGE_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Request {
    /// The sender's group ID, big-endian.
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) group: Vec<u8>,
    #[prost(oneof = "Call", tags = "2, 3, 4, 5, 6, 7, 8")]
    pub(crate) call: Option<Call>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Call {
    /// Asks for the receiver's member ID.
    #[prost(message, tag = "2")]
    Identify(Identify),
    #[prost(message, tag = "3")]
    Ping(pb::PingRequest),
    #[prost(message, tag = "4")]
    Vote(pb::VoteRequest),
    #[prost(message, tag = "5")]
    Campaign(pb::CampaignRequest),
    #[prost(message, tag = "6")]
    Append(Append),
    /// If the receiver wants the snapshot, the state machines take over the stream.
    #[prost(message, tag = "7")]
    OfferSnapshot(SnapshotHeader),
    /// Has Raft continue from a snapshot whose content the receiver already holds.
    #[prost(message, tag = "8")]
    AdoptSnapshot(SnapshotHeader),
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Identify {}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Append {
    #[prost(uint64, tag = "1")]
    pub(crate) from: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) to: u64,
    #[prost(message, optional, tag = "3")]
    pub(crate) vote: Option<pb::Vote>,
    #[prost(message, optional, tag = "4")]
    pub(crate) prev: Option<pb::LogId>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) entries: Vec<Record>,
    #[prost(message, optional, tag = "6")]
    pub(crate) committed: Option<pb::LogId>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SnapshotHeader {
    #[prost(uint64, tag = "1")]
    pub(crate) from: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) to: u64,
    #[prost(message, optional, tag = "3")]
    pub(crate) vote: Option<pb::Vote>,
    #[prost(message, optional, tag = "4")]
    pub(crate) meta: Option<pb::SnapshotMeta>,
    /// Whether a majority holds the state without the receiver.
    #[prost(bool, tag = "5")]
    pub(crate) is_redundant: bool,
}

/// Holds an error, or the fields that belong to the call.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Response {
    #[prost(string, optional, tag = "1")]
    pub(crate) error: Option<String>,
    #[prost(uint64, tag = "2")]
    pub(crate) id: u64,
    #[prost(message, optional, tag = "3")]
    pub(crate) ping: Option<pb::PingResponse>,
    /// Taken out of `ping`, because held nodes read and write it here.
    #[prost(string, optional, tag = "4")]
    pub(crate) disk_fault: Option<String>,
    #[prost(message, optional, tag = "5")]
    pub(crate) vote: Option<pb::VoteResponse>,
    #[prost(message, optional, tag = "6")]
    pub(crate) append: Option<pb::AppendResponse>,
    #[prost(bool, tag = "7")]
    pub(crate) wants_snapshot: bool,
    /// The receiver's vote after it was asked to adopt a snapshot.
    #[prost(message, optional, tag = "8")]
    pub(crate) own_vote: Option<pb::Vote>,
    /// With `ping`: the receiver's [`crate::CopyFault`].
    #[prost(bool, tag = "20")]
    pub(crate) is_damaged: bool,
    #[prost(bool, tag = "21")]
    pub(crate) lacks_room: bool,
}

/// Encodes a message with its length.
pub(crate) fn frame(message: &impl Message) -> Vec<u8> {
    let length = message.encoded_len();
    let mut frame = Vec::with_capacity(4 + length);
    frame.extend_from_slice(&(length as u32).to_be_bytes());
    message.encode_raw(&mut frame);
    frame
}

pub(crate) async fn write(stream: &mut Box<dyn Stream>, frame: &[u8]) -> io::Result<()> {
    stream.write_all(frame).await?;
    stream.flush().await
}

/// Reads one message and nothing beyond it.
pub(crate) async fn read<M: Message + Default>(stream: &mut Box<dyn Stream>) -> io::Result<M> {
    let length = stream.read_u32().await? as usize;
    if length > MESSAGE_BYTES_MAX {
        let message =
            format!("a message of {length} bytes is larger than {MESSAGE_BYTES_MAX} bytes");
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    M::decode(Bytes::from(body)).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}
