//! Streams to other members. Each request has a stream to itself, so that no heartbeat waits behind
//! an append.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{Error, ErrorCode, ErrorKind, Result};

use crate::wire::{self, Call, Request, Response};
use crate::{Stream, Transport};

/// The idle streams that are kept per peer: for a ping, an append, a read and one to spare.
const IDLE_STREAMS_MAX: usize = 4;
/// More than a group has members. Beyond this, the streams of former members are dropped.
const PEERS_MAX: usize = 32;

/// A pool of streams.
pub(crate) struct Links {
    pub(crate) group_id: u128,
    transport: Arc<dyn Transport>,
    idle: Mutex<BTreeMap<String, Vec<Box<dyn Stream>>>>,
}

impl Links {
    pub(crate) fn new(group_id: u128, transport: Arc<dyn Transport>) -> Self {
        Self { group_id, transport, idle: Mutex::default() }
    }

    /// Sends a request, and waits up to `limit` for its response.
    pub(crate) async fn call_within(
        &self,
        limit: Duration,
        addr: &str,
        call: Call,
    ) -> Result<Response> {
        tokio::time::timeout(limit, self.call(addr, call)).await.unwrap_or_else(|_| {
            self.forget(addr);
            Err(unavailable(format!("no response within {limit:?}")))
        })
    }

    /// Sends a request, and waits for its response.
    pub(crate) async fn call(&self, addr: &str, call: Call) -> Result<Response> {
        let (stream, response) = self.open(addr, call).await?;
        let mut idle = self.idle.lock();
        if idle.len() >= PEERS_MAX {
            idle.clear();
        }
        let streams = idle.entry(addr.to_owned()).or_default();
        if streams.len() < IDLE_STREAMS_MAX {
            streams.push(stream);
        }
        accepted(response)
    }

    /// Sends a request, and returns its stream with the response.
    pub(crate) async fn open(&self, addr: &str, call: Call) -> Result<(Box<dyn Stream>, Response)> {
        let group = self.group_id.to_be_bytes().to_vec();
        let frame = wire::frame(&Request { group, call: Some(call) });
        let idle = self.idle.lock().get_mut(addr).and_then(Vec::pop);
        if let Some(stream) = idle {
            match exchange(stream, &frame).await {
                Ok(done) => return Ok(done),
                // The peer may have restarted. Raft tolerates a repeated request.
                Err(_) => self.forget(addr),
            }
        }
        let stream = self.transport.connect(addr).await.map_err(unavailable)?;
        exchange(stream, &frame).await.map_err(unavailable)
    }

    /// Drops the idle streams to a peer, which may be dead.
    pub(crate) fn forget(&self, addr: &str) {
        self.idle.lock().remove(addr);
    }

    pub(crate) fn clear(&self) {
        self.idle.lock().clear();
    }
}

async fn exchange(
    mut stream: Box<dyn Stream>,
    frame: &[u8],
) -> io::Result<(Box<dyn Stream>, Response)> {
    wire::write(&mut stream, frame).await?;
    let response = wire::read(&mut stream).await?;
    Ok((stream, response))
}

/// The response, unless it is a refusal.
pub(crate) fn accepted(mut response: Response) -> Result<Response> {
    match response.error.take() {
        // This protocol has no field for a code.
        Some(message) if message == skep_raft::Failure::Removed.to_string() => {
            Err(unavailable(message).with_code(ErrorCode::MemberRemoved))
        }
        Some(message) => Err(unavailable(message)),
        None => Ok(response),
    }
}

/// A required part of a message.
pub(crate) fn need<T>(part: Option<T>, name: &str) -> Result<T> {
    part.ok_or_else(|| Error::invalid(format!("a message lacks `{name}`")))
}

pub(crate) fn unavailable(reason: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Unavailable, reason.to_string())
}
