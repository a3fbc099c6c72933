//! WebSocket connections through published ports and routes. Each gets its own connection to a task.

use http_body_util::BodyExt;
use hyper::upgrade::OnUpgrade;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use skep_runtime::{HttpBody, Pipe, set_websocket_headers};
use tokio::io::{AsyncWriteExt, copy, split};

use super::balance::{LoadGuard, Target};
use super::request::{NoResponse, empty, request_over};
use crate::fabric::{Fabric, TaskConnection};
use crate::mesh::Origin;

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
        Ok((TaskConnection::Pipe(pipe), turn)) => Ok((request_over(pipe, request).await?, turn)),
        Ok((TaskConnection::Stream(stream), turn)) => {
            Ok((request_over(stream, request).await?, turn))
        }
        Ok((TaskConnection::Http(permit), turn)) => {
            let (near, far) = Pipe::pair();
            tokio::spawn(permit.serve_forwarded(Box::new(far), origin.addr()));
            Ok((request_over(near, request).await?, turn))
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

    /// Copies both ways until the task closes or either side fails.
    pub(super) async fn run(self) {
        let (Ok(client), Ok(task)) = (self.client.await, self.task.await) else { return };
        let (mut from_client, mut to_client) = split(TokioIo::new(client));
        let (mut from_task, mut to_task) = split(TokioIo::new(task));
        let inbound = async {
            let _ = copy(&mut from_client, &mut to_task).await;
            let _ = to_task.shutdown().await;
            std::future::pending::<()>().await;
        };
        tokio::select! { () = inbound => {}, _ = copy(&mut from_task, &mut to_client) => {} }
        let _ = to_client.shutdown().await;
    }
}
