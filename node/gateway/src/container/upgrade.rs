//! Responses that take over the connection, for a command's or a container's standard streams.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::time::Duration;

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::{FutureExt, StreamExt, stream};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use skep_wire::pb;
use skep_wire::task_stream::{INPUT_BYTES_MAX, TaskStream, pieces};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

use crate::failure::Failure;
use crate::logs::{STDERR, STDOUT, SYSTEM_ERROR, framed, stream_type};
use crate::version::RequestedVersion;

/// The output that waits for a client that did not request an upgrade.
const BODY_BYTES_MAX: usize = 64 << 10;
/// How long a client may send input after the output's end.
const DRAIN_MAX: Duration = Duration::from_secs(5);
/// How often a client that gets no output is checked.
const PROBE_PERIOD: Duration = Duration::from_secs(1);
/// Docker's SDK for Python loses the output that it reads together with the response's head.
const PYTHON_PAUSE: Duration = Duration::from_millis(100);

/// The pause for each byte of output that a client has left behind: about the rate limit of a log.
const DISCARD_PAUSE: Duration = Duration::from_micros(1);

/// How a client wants to get its streams.
pub(crate) struct Upgrade {
    connection: Option<OnUpgrade>,
    is_python: bool,
}

/// The output that a client has requested.
#[derive(Clone, Copy, Default)]
pub(super) struct Format {
    /// A terminal's output has no frames.
    pub(super) is_raw: bool,
    pub(super) stdout: bool,
    pub(super) stderr: bool,
    /// Whether empty frames check that a client without output is still there.
    pub(super) is_probed: bool,
}

/// What an attached client sends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Input {
    Nothing,
    /// They are also delivered after the client has closed the connection.
    Bytes,
    Keys,
}

/// The client's connection.
pub(super) struct Streams {
    input: Box<dyn AsyncRead + Send + Unpin>,
    pub(super) output: Output,
}

pub(super) struct Output {
    writer: Box<dyn AsyncWrite + Send + Unpin>,
    format: Format,
}

impl<S: Send + Sync> FromRequestParts<S> for Upgrade {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let agent = parts.headers.get(header::USER_AGENT);
        let is_python = agent.is_some_and(|it| it.as_bytes().starts_with(b"docker-sdk-python"));
        Ok(Self { connection: parts.extensions.remove(), is_python })
    }
}

impl Upgrade {
    pub(super) fn has_input(&self) -> bool {
        self.connection.is_some()
    }
}

/// Has `serve` use the connection after the response's head. Without an upgrade, the output is the
/// response's body, and there is no input.
pub(super) fn respond<F: Future<Output = ()> + Send + 'static>(
    (upgrade, version): (Upgrade, RequestedVersion),
    format: Format,
    serve: impl FnOnce(Streams) -> F + Send + 'static,
) -> Response {
    let content_type = [(header::CONTENT_TYPE, stream_type(version, format.is_raw))];
    let Upgrade { connection: Some(upgrade), is_python } = upgrade else {
        let (near, far) = tokio::io::duplex(BODY_BYTES_MAX);
        tokio::spawn(serve(Streams::new(tokio::io::empty(), near, format)));
        return (content_type, Body::from_stream(pieces(far))).into_response();
    };
    tokio::spawn(async move {
        let Ok(connection) = upgrade.await else {
            // The client has left already, so each write fails.
            let (closed, _) = tokio::io::duplex(1);
            return serve(Streams::new(tokio::io::empty(), closed, format)).await;
        };
        let (reader, mut writer) = tokio::io::split(TokioIo::new(connection));
        // This has the daemon watch the connection. A failure shows again at the next write.
        drop(writer.write(&[]).await);
        if is_python {
            tokio::time::sleep(PYTHON_PAUSE).await;
        }
        serve(Streams::new(reader, writer, format)).await;
    });
    let upgraded = [(header::CONNECTION, "Upgrade"), (header::UPGRADE, "tcp")];
    (StatusCode::SWITCHING_PROTOCOLS, content_type, upgraded).into_response()
}

impl Streams {
    pub(super) fn new(
        input: impl AsyncRead + Send + Unpin + 'static,
        writer: impl AsyncWrite + Send + Unpin + 'static,
        format: Format,
    ) -> Self {
        Self { input: Box::new(input), output: Output { writer: Box::new(writer), format } }
    }

    /// Connects the client to `stream` until that ends or breaks. The outer failure is that of a client
    /// that has left.
    pub(super) async fn relay(
        &mut self,
        stream: TaskStream,
        kind: Input,
    ) -> Result<Result<pb::TaskStreamEnd, Failure>, Failure> {
        // A terminal's input ends only when the client is gone.
        let hangup =
            (kind == Input::Keys).then(|| Err(io::Error::other("the terminal was closed")));
        let input = match kind {
            Input::Nothing => stream::empty().boxed(),
            _ => pieces(&mut self.input).chain(stream::iter(hangup)).boxed(),
        };
        let (texts, mut received) = mpsc::channel(1);
        let printing = async {
            let printed = self.output.print(&mut received).await;
            if kind == Input::Bytes {
                discard(&mut received).await;
            }
            printed
        };
        // A failed relay lets the last frame be completed.
        match tokio::try_join!(stream.relay(input, texts).map(Ok), printing)?.0 {
            // The client's input could not be read.
            Err(status) if status.code() == tonic::Code::Aborted => Err(status.into()),
            ended => Ok(ended.map_err(Failure::from)),
        }
    }

    /// Connects the client to a command until that ends or is lost. If the client leaves first, the
    /// command's input ends and its output is discarded.
    pub(super) async fn relay_command(
        &mut self,
        stream: TaskStream,
        has_input: bool,
    ) -> Result<pb::TaskStreamEnd, Failure> {
        let Self { input, output } = self;
        // Each half of the connection is dropped once it has no use, which frees the listener's place.
        let (read, unread) = if has_input { (Some(input), None) } else { (None, Some(input)) };
        let input = stream::unfold(read, |read| async move {
            let (reader, mut piece) = (read?, Vec::with_capacity(INPUT_BYTES_MAX));
            if reader.read_buf(&mut piece).await.is_ok_and(|count| count > 0) {
                return Some((Ok(piece), Some(reader)));
            }
            *reader = Box::new(tokio::io::empty());
            None
        })
        .boxed();
        let (texts, mut received) = mpsc::channel(1);
        let printing = async {
            if output.print(&mut received).await.is_err() {
                output.writer = Box::new(tokio::io::sink());
                if let Some(reader) = unread {
                    *reader = Box::new(tokio::io::empty());
                }
                discard(&mut received).await;
            }
        };
        tokio::join!(stream.relay(input, texts), printing).0.map_err(Failure::from)
    }

    /// Closing with unread input would reset the connection, and could discard the last output.
    pub(super) async fn close(mut self) {
        let _ = self.output.writer.shutdown().await;
        let mut sink = tokio::io::sink();
        let _ = tokio::time::timeout(DRAIN_MAX, tokio::io::copy(&mut self.input, &mut sink)).await;
    }
}

impl Output {
    fn is_requested(&self, stderr: bool) -> bool {
        if stderr { self.format.stderr } else { self.format.stdout }
    }

    /// Drops the data of a stream that the client has not requested: Docker's has no writer for it.
    async fn write(&mut self, stderr: bool, data: &[u8]) -> Result<(), Failure> {
        match (self.is_requested(stderr), self.format.is_raw) {
            (false, _) => Ok(()),
            (true, true) => self.send(data).await,
            (true, false) => self.send(&framed(if stderr { STDERR } else { STDOUT }, data)).await,
        }
    }

    /// Writes bytes that already have the client's format.
    pub(super) async fn send(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.writer.write_all(bytes).await.map_err(left)?;
        self.writer.flush().await.map_err(left)
    }

    async fn print(&mut self, texts: &mut mpsc::Receiver<pb::CommandText>) -> Result<(), Failure> {
        let requested = [false, true].map(|stderr| self.is_requested(stderr));
        loop {
            // Output that the client has not requested must not keep it from being checked.
            let next = async {
                loop {
                    match texts.recv().await {
                        Some(text) if !requested[usize::from(text.stderr)] => {}
                        next => return next,
                    }
                }
            };
            let Some(text) = self.unless_left(next).await? else { return Ok(()) };
            self.write(text.stderr, &text.data).await?;
        }
    }

    /// Waits for `work`, unless the client leaves. A read cannot tell that once the client has ended
    /// its input. An empty write can, and an empty frame has a closed TCP socket respond.
    pub(super) async fn unless_left<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        let mut work = pin!(work);
        loop {
            if let Ok(result) = tokio::time::timeout(PROBE_PERIOD, &mut work).await {
                return Ok(result);
            }
            self.writer.write(&[]).await.map(drop).map_err(left)?;
            if self.format.is_probed {
                self.write(!self.format.stdout, &[]).await?;
            }
        }
    }

    /// Makes the client's read fail. A terminal has no frame for that.
    pub(super) async fn fail(&mut self, message: &str) {
        match self.format.is_raw {
            true => self.report(message).await,
            false => drop(self.send(&framed(SYSTEM_ERROR, message.as_bytes())).await),
        }
    }

    /// Shows the client why its command failed, unless it has left.
    pub(super) async fn report(&mut self, message: &str) {
        let end = if self.format.is_raw { "\r\n" } else { "\n" };
        let line = message.replace(char::is_control, " ") + end;
        let _ = self.write(self.format.stderr, line.as_bytes()).await;
    }
}

async fn discard(texts: &mut mpsc::Receiver<pb::CommandText>) {
    while let Some(text) = texts.recv().await {
        tokio::time::sleep(DISCARD_PAUSE * text.data.len() as u32).await;
    }
}

fn left(_: io::Error) -> Failure {
    Failure::invalid("the client has left")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_gets_frames_only_of_its_streams_until_it_leaves() {
        let (near, mut far) = tokio::io::duplex(64);
        let format = Format { stderr: true, is_probed: true, ..Format::default() };
        let mut output = Streams::new(tokio::io::empty(), near, format).output;
        output.write(false, b"unwanted").await.unwrap();
        let client = async move {
            let mut frame = [1; 8];
            far.read_exact(&mut frame).await.unwrap();
            assert_eq!(frame, [STDERR, 0, 0, 0, 0, 0, 0, 0]);
        };
        let (waited, ()) = tokio::join!(output.unless_left(std::future::pending::<()>()), client);
        assert!(waited.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_is_not_probed_gets_no_empty_frames() {
        let (near, mut far) = tokio::io::duplex(1024);
        let format = Format { stdout: true, ..Format::default() };
        let mut output = Streams::new(tokio::io::empty(), near, format).output;
        output.unless_left(tokio::time::sleep(PROBE_PERIOD * 100)).await.unwrap();
        drop(output);
        assert_eq!(far.read_to_end(&mut Vec::new()).await.unwrap(), 0);
    }
}
