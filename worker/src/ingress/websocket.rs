//! WebSocket connections through published ports and routes. Each gets its own connection to a task.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::upgrade::OnUpgrade;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use skep_runtime::{HttpBody, HttpError, send_websocket_frames, set_websocket_headers};
use skep_runtime_base::Pipe;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, copy, split};
use tokio_util::sync::CancellationToken;

use super::balance::{LoadGuard, Target};
use super::request::{NoResponse, empty, request_over};
use crate::fabric::{Fabric, TaskConnection};
use crate::mesh::Origin;

/// How long the close frames may delay a listener's end or a restart of the daemon.
const CLOSING_MAX: Duration = Duration::from_secs(1);
/// Each idle connection holds a buffer of this size.
const READ_BYTES_MAX: usize = 8 << 10;

/// Marks an opening handshake, whose upgrade headers are removed with the other hop-by-hop headers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Handshake;

/// An accepted handshake.
pub(super) struct Tunnel {
    client: OnUpgrade,
    task: OnUpgrade,
    /// Counts the connection as open with its task.
    _response_body: HttpBody,
}

/// Sends a handshake over a connection of its own, on whichever node the task runs.
pub(super) async fn send(
    fabric: &Fabric,
    target: &Target,
    port: u16,
    origin: Origin,
    request: Request<HttpBody>,
) -> Result<(Response<HttpBody>, LoadGuard), NoResponse> {
    match fabric.reach(target, port, origin).await {
        Ok((TaskConnection::Pipe(pipe), turn)) => {
            Ok((request_over(Box::new(pipe), request).await?, turn))
        }
        Ok((TaskConnection::Stream(stream), turn)) => {
            Ok((request_over(stream, request).await?, turn))
        }
        Ok((TaskConnection::Http(permit), turn)) => {
            let (near, far) = Pipe::pair();
            tokio::spawn(skep_api::boxed(permit.serve_forwarded(Box::new(far), origin.addr())));
            Ok((request_over(Box::new(near), request).await?, turn))
        }
        Err(_) => Err(NoResponse::Refused(Box::new(request))),
    }
}

impl Tunnel {
    /// Splits a task's 101 response into the tunnel and the response for the client.
    pub(super) fn new(
        client: OnUpgrade,
        response: Response<super::http::ResponseBody>,
    ) -> Option<(Self, Response<HttpBody>)> {
        let (mut head, body) = response.into_parts();
        let task = head.extensions.remove()?;
        set_websocket_headers(&mut head.headers);
        let tunnel = Self { client, task, _response_body: body.boxed_unsync() };
        Some((tunnel, Response::from_parts(head, empty())))
    }

    /// Copies both ways until the task closes or either side fails. After `closing`, the client gets a
    /// close frame.
    pub(super) async fn run(self, closing: impl Future<Output = ()>) {
        let (Ok(client), Ok(task)) = (self.client.await, self.task.await) else { return };
        let (mut from_client, mut to_client) = split(TokioIo::new(client));
        let (from_task, mut to_task) = split(TokioIo::new(task));
        let inbound = async {
            let _ = copy(&mut from_client, &mut to_task).await;
            let _ = to_task.shutdown().await;
            std::future::pending::<()>().await;
        };
        let stop = CancellationToken::new();
        let outbound = async {
            send_websocket_frames(body_of(from_task), &mut to_client, &stop).await;
            let _ = to_client.shutdown().await;
        };
        let expired = async {
            closing.await;
            stop.cancel();
            tokio::time::sleep(CLOSING_MAX).await;
        };
        tokio::select! { () = inbound => {}, () = outbound => {}, () = expired => {} }
    }
}

fn body_of(task: impl AsyncRead + Unpin + Send + 'static) -> HttpBody {
    let chunks =
        stream::try_unfold((task, vec![0; READ_BYTES_MAX]), async |(mut task, mut buffer)| {
            let count =
                task.read(&mut buffer).await.map_err(|_| HttpError::ConnectionTerminated)?;
            let frame = Frame::data(Bytes::copy_from_slice(&buffer[..count]));
            Ok((count > 0).then_some((frame, (task, buffer))))
        });
    StreamBody::new(chunks.fuse()).boxed_unsync()
}
