//! Store requests over the mesh.
//!
//! A key-value call has a stream of its own, and so has a SQL connection. A request that may have
//! run is never sent again.

use std::io;
use std::pin::pin;
use std::time::Duration;

use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use skep_api::Detail;
use skep_storage::{StoreError, StoreResult};
use skep_wire::pb;
use skep_wire::pb::store_response::Error as WireError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;

use super::sql::released::{GUARD_FAILED, call_guarded};
use super::sql::{STATE_LOST, Session, SessionState};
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

/// Further fields of a request or a response, which older nodes skip.
#[derive(Clone, Message)]
pub(crate) struct Options {
    /// Whether the caller understands [`EXTENSION`].
    #[prost(bool, tag = "1000")]
    pub(crate) accepts_extensions: bool,
    /// That of the guest's connection before the request, or after the response.
    #[prost(message, optional, tag = "1001")]
    state: Option<SessionState>,
    /// Replaces a request that must not run without `state`, so that an older node refuses it.
    #[prost(message, optional, tag = "1002")]
    dependent: Option<pb::SqlStatement>,
}

/// The caller's end of a session on another node.
pub(crate) struct RemoteSession {
    stream: Box<dyn Stream>,
    /// The state from earlier sessions that the node has not taken over. Set by the first call.
    missing: Option<SessionState>,
    /// Whether the node has reported a state, and so restores it too.
    restores: bool,
}

impl Options {
    pub(crate) fn with_state(state: SessionState) -> Self {
        Self { accepts_extensions: true, state: Some(state), dependent: None }
    }
}

impl RemoteSession {
    pub(crate) fn new(stream: Box<dyn Stream>) -> Self {
        Self { stream, missing: None, restores: false }
    }

    /// Makes a call, and updates `state`. The caller discards that if the call was refused.
    pub(crate) async fn call(
        &mut self,
        request: Request,
        state: &mut SessionState,
    ) -> io::Result<Response> {
        let missing = self.missing.get_or_insert(*state);
        let text = if let Request::Sql(sql) = &request { sql.text.clone() } else { String::new() };
        let is_lost = missing.is_needed_by(&text);
        let is_dependent =
            !self.restores && (is_lost || state.needs_mark(&text) || state.is_needed_by(&text));
        let (request, dependent) = match request {
            Request::Sql(sql) if is_dependent => (None, Some(sql)),
            request => (Some(request), None),
        };
        let options = Options { dependent: dependent.clone(), ..Options::with_state(*state) };
        let (mut response, reported) = exchange(&mut self.stream, request, options).await?;
        if let Some(reported) = reported {
            (*state, *missing, self.restores) = (reported, SessionState::default(), true);
            return Ok(response);
        }
        // Nodes up to 0.3.0 report no state, and give a cause only as text.
        let mut has_run = dependent.is_none();
        if let Some(sql) = dependent
            .filter(|_| Detail::of(error_text(&response)) == Some(Detail::UnknownStoreRequest))
        {
            if !is_lost {
                (response, has_run) =
                    call_guarded(&mut self.stream, sql, state, response.in_transaction).await?;
            }
            if is_lost || error_text(&response).contains(GUARD_FAILED) {
                response.error = Some(WireError::Other(STATE_LOST.to_owned()));
                return Ok(response);
            }
        }
        if Detail::of(error_text(&response)) == Some(Detail::StoreMoving) {
            response.number = MOVING;
        } else if has_run {
            state.infer(missing, &text, &response);
        }
        Ok(response)
    }
}

fn error_text(response: &Response) -> &str {
    match &response.error {
        Some(WireError::Other(text)) => text,
        _ => "",
    }
}

/// The next request, if it is within the limits. Gives `session` the state that comes with it.
pub(crate) async fn read_request(
    stream: &mut impl Stream,
    session: &mut Session,
) -> io::Result<(StoreResult<Request>, Options)> {
    let len = stream.read_u32().await?;
    let frame = read_frame(stream, len).await?;
    let pb::StoreRequest { request } = Message::decode(&frame[..])?;
    let mut options = Options::decode(&frame[..])?;
    session.state = options.state.unwrap_or(session.state);
    let request = request.or(options.dependent.take().map(Request::Sql));
    let request = request.ok_or_else(|| failed(UNKNOWN_REQUEST)).and_then(|request| {
        check_limits(&request)?;
        if let (Request::Sql(sql), None) = (&request, options.state) {
            session.check_released_call(&sql.text)?;
        }
        Ok(request)
    });
    Ok((request, options))
}

/// Responds to a request that had `options` and has left `state`.
pub(crate) async fn write_response(
    stream: &mut impl Stream,
    mut response: Response,
    options: &Options,
    state: SessionState,
) -> io::Result<()> {
    // Only an open transaction keeps an older node from going on in a new session.
    response.in_transaction |= options.state.is_none() && state.affects_statements();
    let fields = Options { state: Some(state), ..Options::default() }.encode_to_vec();
    write_with(stream, response, &fields).await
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

/// Sends a request, and reads its response and the state that it has left.
pub(crate) async fn exchange(
    stream: &mut impl Stream,
    request: Option<Request>,
    options: Options,
) -> io::Result<(Response, Option<SessionState>)> {
    // A home node that refuses does not read the request, but still responds.
    let _ = write_with(stream, pb::StoreRequest { request }, &options.encode_to_vec()).await;
    let frame = loop {
        match stream.read_u32().await? {
            EXTENSION => time_limit::extend(),
            len => break read_frame(stream, len).await?,
        }
    };
    Ok((Response::decode(&frame[..])?, Options::decode(&frame[..])?.state))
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
    write_with(stream, message, &[]).await
}

/// Writes a message with further encoded fields.
async fn write_with(
    stream: &mut impl Stream,
    message: impl Message,
    fields: &[u8],
) -> io::Result<()> {
    let len = message.encoded_len() + fields.len();
    let mut frame = Vec::with_capacity(size_of::<u32>() + len);
    frame.extend((len as u32).to_be_bytes());
    message.encode(&mut frame)?;
    frame.extend_from_slice(fields);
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
