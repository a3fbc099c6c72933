//! Store requests over the mesh.
//!
//! A key-value call has a stream of its own, and so has a SQL connection. A request that may have
//! run is never sent again.

use std::io;
use std::pin::pin;
use std::time::Duration;

use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use skep_storage::{StoreError, StoreResult};
use skep_wire::pb;
use skep_wire::pb::store_response::Error as WireError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;

use super::sql::{Session, SessionState};
use crate::call::{
    CALL_TIME_MAX, MESSAGE_BYTES_MAX, Request, Response, check_limits, failed, time_limit,
};
use crate::host::Stream;

/// A message and the overhead of its encoding.
const FRAME_BYTES_MAX: usize = MESSAGE_BYTES_MAX + (1 << 20);
/// The fields of a message. An empty value takes two bytes to send, and at least 16 to hold.
const FIELDS_MAX: usize = FRAME_BYTES_MAX / 16;
/// Sent instead of a response's length: the call goes on, with a new time limit.
const EXTENSION: u32 = u32::MAX;
/// The time limit after an extension. The caller's ends earlier, and gives the clearer error.
const EXTENDED_TIME_MAX: Duration = CALL_TIME_MAX.saturating_add(Duration::from_secs(1));

/// The error for a request that a node does not understand, in every release.
const UNKNOWN_REQUEST: &str = "the home node needs an upgrade";

/// With an error, these values of a response's `number` give its cause. A node that does not know
/// one just reports the error. The first two say that a replicated store did not respond.
pub(crate) const REFUSED: i64 = 1;
pub(crate) const LOST: i64 = 2;
const MOVING: i64 = 3;

/// The caller's end of a session on another node.
pub(crate) struct RemoteSession {
    stream: Box<dyn Stream>,
}

impl RemoteSession {
    pub(crate) fn new(stream: Box<dyn Stream>) -> Self {
        Self { stream }
    }

    /// Makes a call, and updates `state`. The caller discards that if the call was refused.
    pub(crate) async fn call(
        &mut self,
        request: Request,
        state: &mut SessionState,
    ) -> io::Result<Response> {
        exchange(&mut self.stream, request, state).await
    }
}

/// The next request, if it is within the limits, and whether its caller accepts an [`EXTENSION`].
/// Gives `session` the state that comes with it.
pub(crate) async fn read_request(
    stream: &mut impl Stream,
    session: &mut Session,
) -> io::Result<(StoreResult<Request>, bool)> {
    let pb::StoreRequest { request, accepts_extensions, state, dependent } = read(stream).await?;
    session.state = state.map_or(session.state, Into::into);
    let request = request.or(dependent.map(Request::Sql));
    let request = request.ok_or_else(|| failed(UNKNOWN_REQUEST)).and_then(|request| {
        check_limits(&request)?;
        Ok(request)
    });
    Ok((request, accepts_extensions))
}

/// Responds to a request that has left `state`.
pub(crate) async fn write_response(
    stream: &mut impl Stream,
    response: Response,
    state: SessionState,
) -> io::Result<()> {
    write(stream, Response { state: Some(state.into()), ..response }).await
}

/// Runs a call within its time limit, and tells the caller about extensions of that.
pub(crate) async fn run_for_caller<T>(
    call: impl Future<Output = T>,
    stream: &mut impl Stream,
    accepts_extensions: bool,
) -> io::Result<T> {
    let extended = Notify::new();
    let mut call = pin!(time_limit::limit(call, EXTENDED_TIME_MAX, || extended.notify_one()));
    loop {
        tokio::select! {
            outcome = &mut call => return outcome.ok_or_else(|| io::ErrorKind::TimedOut.into()),
            () = extended.notified(), if accepts_extensions => {}
            // A caller that waits for its response sends nothing, so it has cancelled the call.
            _ = stream.read_u8() => return Err(io::ErrorKind::ConnectionAborted.into()),
        }
        stream.write_u32(EXTENSION).await?;
        stream.flush().await?;
    }
}

/// Sends a request, reads its response, and updates `state`.
pub(crate) async fn exchange(
    stream: &mut impl Stream,
    request: Request,
    state: &mut SessionState,
) -> io::Result<Response> {
    let (request, sent) = (Some(request), Some((*state).into()));
    let request =
        pb::StoreRequest { request, accepts_extensions: true, state: sent, dependent: None };
    // A home node that refuses does not read the request, but still responds.
    let _ = write(stream, request).await;
    let frame = loop {
        match stream.read_u32().await? {
            EXTENSION => time_limit::extend(),
            len => break read_frame(stream, len).await?,
        }
    };
    let mut response = Response::decode(&frame[..])?;
    *state = response.state.take().map_or(*state, Into::into);
    Ok(response)
}

pub(crate) fn from_wire(mut response: Response) -> StoreResult<Response> {
    match response.error.take() {
        None => Ok(response),
        Some(WireError::Denied(_)) => Err(StoreError::AccessDenied),
        Some(WireError::Full(message)) => Err(StoreError::Full(message)),
        Some(WireError::Other(_)) if response.number == MOVING => Err(StoreError::Moving),
        Some(WireError::Other(message)) => Err(StoreError::Other(message)),
    }
}

pub(crate) fn to_wire(outcome: StoreResult<Response>) -> Response {
    let number = if matches!(outcome, Err(StoreError::Moving)) { MOVING } else { 0 };
    let error = match outcome {
        Ok(response) => return response,
        Err(StoreError::AccessDenied) => WireError::Denied(true),
        Err(StoreError::Full(message)) => WireError::Full(message),
        Err(other) => WireError::Other(other.to_string()),
    };
    Response { error: Some(error), number, ..Response::default() }
}

pub(crate) async fn write(stream: &mut impl Stream, message: impl Message) -> io::Result<()> {
    let len = message.encoded_len();
    let mut frame = Vec::with_capacity(size_of::<u32>() + len);
    frame.extend((len as u32).to_be_bytes());
    message.encode(&mut frame)?;
    drop(message);
    stream.write_all(&frame).await?;
    stream.flush().await
}

pub(crate) async fn read<M: Message + Default>(stream: &mut impl Stream) -> io::Result<M> {
    let len = stream.read_u32().await?;
    Ok(M::decode(&read_frame(stream, len).await?[..])?)
}

/// Reads an encoded message, and checks that decoding it takes bounded memory.
async fn read_frame(stream: &mut impl Stream, len: u32) -> io::Result<Vec<u8>> {
    let len = len as usize;
    if len > FRAME_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut frame = vec![0; len];
    stream.read_exact(&mut frame).await?;
    let mut rest = &frame[..];
    for _ in 0..FIELDS_MAX {
        if rest.is_empty() {
            return Ok(frame);
        }
        let (tag, kind) = decode_key(&mut rest)?;
        skip_field(kind, tag, &mut rest, DecodeContext::default())?;
    }
    Err(io::ErrorKind::InvalidData.into())
}
