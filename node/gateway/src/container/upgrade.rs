//! Responses that take over the connection, for a command's or a container's standard streams.

use std::io;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use skep_wire::task_stream::pieces;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use crate::logs::{STDERR, STDOUT, framed, stream_type};
use crate::version::RequestedVersion;

/// The output that waits for a client that did not request an upgrade.
const BODY_BYTES_MAX: usize = 64 << 10;
/// How long a client may send input after the output's end.
const DRAIN_MAX: Duration = Duration::from_secs(5);

pub(super) type Upgrade = Option<Extension<OnUpgrade>>;

/// The client's connection.
pub(super) struct Streams {
    pub(super) input: Box<dyn AsyncRead + Send + Unpin>,
    pub(super) output: Output,
}

pub(super) struct Output {
    writer: Box<dyn AsyncWrite + Send + Unpin>,
    /// A terminal's output has no frames.
    is_raw: bool,
}

/// Has `serve` use the connection after the response's head. Without an upgrade, the output is the
/// response's body, and there is no input.
pub(super) fn respond<F: Future<Output = ()> + Send + 'static>(
    (upgrade, version): (Upgrade, RequestedVersion),
    is_raw: bool,
    serve: impl FnOnce(Streams) -> F + Send + 'static,
) -> Response {
    let content_type = [(header::CONTENT_TYPE, stream_type(version, is_raw))];
    let Some(Extension(upgrade)) = upgrade else {
        let (near, far) = tokio::io::duplex(BODY_BYTES_MAX);
        tokio::spawn(serve(Streams::new(tokio::io::empty(), near, is_raw)));
        return (content_type, Body::from_stream(pieces(far))).into_response();
    };
    tokio::spawn(async move {
        if let Ok(connection) = upgrade.await {
            let (reader, writer) = tokio::io::split(TokioIo::new(connection));
            serve(Streams::new(reader, writer, is_raw)).await;
        }
    });
    let upgraded = [(header::CONNECTION, "Upgrade"), (header::UPGRADE, "tcp")];
    (StatusCode::SWITCHING_PROTOCOLS, content_type, upgraded).into_response()
}

impl Streams {
    pub(super) fn new(
        input: impl AsyncRead + Send + Unpin + 'static,
        writer: impl AsyncWrite + Send + Unpin + 'static,
        is_raw: bool,
    ) -> Self {
        Self { input: Box::new(input), output: Output { writer: Box::new(writer), is_raw } }
    }

    /// Closing with unread input would reset the connection, and could discard the last output.
    pub(super) async fn close(mut self) {
        let _ = self.output.writer.shutdown().await;
        let mut sink = tokio::io::sink();
        let _ = tokio::time::timeout(DRAIN_MAX, tokio::io::copy(&mut self.input, &mut sink)).await;
    }
}

impl Output {
    /// Writing no data shows whether the client is still there, which a read cannot tell once the
    /// client has ended its input.
    pub(super) async fn write(&mut self, stderr: bool, data: &[u8]) -> io::Result<()> {
        let kind = if stderr { STDERR } else { STDOUT };
        match (self.is_raw, data) {
            (true, []) => drop(self.writer.write(data).await?),
            (true, _) => self.writer.write_all(data).await?,
            (false, _) => self.writer.write_all(&framed(kind, data)).await?,
        }
        self.writer.flush().await
    }

    /// Shows the client why its command failed, unless it has left.
    pub(super) async fn report(&mut self, message: &str) {
        let end = if self.is_raw { "\r\n" } else { "\n" };
        let line = message.replace(char::is_control, " ") + end;
        let _ = self.write(true, line.as_bytes()).await;
    }
}
