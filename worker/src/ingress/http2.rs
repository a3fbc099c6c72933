//! HTTP/2 without TLS (h2c) to services that listen on a socket, as gRPC servers need.
//!
//! The node that receives the request speaks HTTP/2 to the task itself, so the task's node only passes
//! bytes. Each request has its own connection, whose peer is the client, as with HTTP/1.1.

use http_body_util::BodyExt;
use hyper::client::conn::http2::Builder;
use hyper::header::{CONTENT_TYPE, HOST, HeaderValue, TE};
use hyper::{Request, Response, StatusCode, Uri, Version};
use hyper_util::rt::{TokioExecutor, TokioIo};
use skep_runtime::{HttpBody, HttpError, UploadWatch};

use super::balance::{LoadGuard, Target};
use super::head::HEAD_BYTES_MAX;
use super::request::{NoResponse, copy, is_repeatable};
use super::response::plain;
use crate::fabric::{Fabric, TaskConnection};
use crate::mesh::Origin;
use crate::tasks::engine::Stream;

/// What the node buffers of one request in each direction. hyper's defaults are megabytes.
const WINDOW_BYTES_MAX: u32 = 256 << 10;

/// Sends a request to a task on any node.
pub(super) async fn send(
    fabric: &Fabric,
    target: &Target,
    port: u16,
    origin: Origin,
    request: Request<HttpBody>,
) -> Result<(Response<HttpBody>, LoadGuard), NoResponse> {
    let (stream, turn): (Box<dyn Stream>, _) = match fabric.reach(target, port, origin).await {
        Ok((TaskConnection::Pipe(pipe), turn)) => (Box::new(pipe), turn),
        Ok((TaskConnection::Stream(stream), turn)) => (stream, turn),
        Ok((TaskConnection::Http(_), _)) => {
            return fabric.ask(target, port, origin, Box::new(request)).await;
        }
        Err(_) => return Err(NoResponse::Refused(Box::new(request))),
    };
    let response = exchange(stream, request).await;
    Ok((response.inspect_err(|_| fabric.loads().refused(target))?, turn))
}

async fn exchange(
    stream: Box<dyn Stream>,
    request: Request<HttpBody>,
) -> Result<Response<HttpBody>, NoResponse> {
    let Some(uri) = absolute_uri(&request) else {
        return Ok(plain(StatusCode::URI_TOO_LONG, "the request target is too long\n"));
    };
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .initial_stream_window_size(WINDOW_BYTES_MAX)
        .initial_connection_window_size(WINDOW_BYTES_MAX)
        .max_send_buf_size(WINDOW_BYTES_MAX as usize)
        .max_header_list_size(HEAD_BYTES_MAX as u32);
    let Ok((mut sender, connection)) = builder.handshake(TokioIo::new(stream)).await else {
        return Err(NoResponse::Refused(Box::new(request)));
    };
    // It ends with the stream, or when either end goes away.
    tokio::spawn(skep_api::boxed(connection));
    let repeat = is_repeatable(&request).then(|| Box::new(copy(&request)));
    let (mut head, body) = request.into_parts();
    head.uri = uri;
    head.version = Version::HTTP_2;
    head.headers.remove(HOST);
    // gRPC servers require it, and it was removed with the other hop-by-hop headers.
    head.headers.insert(TE, HeaderValue::from_static("trailers"));
    // Like a WebSocket, a gRPC stream may be silent for as long as its deadline allows.
    let media_type = head.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let (body, upload) = if media_type.is_some_and(|it| it.starts_with(b"application/grpc")) {
        (body, None)
    } else {
        let (body, upload) = UploadWatch::start(body, None);
        (body, Some(upload))
    };
    match sender.send_request(Request::from_parts(head, body)).await {
        Ok(mut response) => {
            *response.version_mut() = Version::HTTP_11;
            let response = response.map(|body| body.map_err(HttpError::from).boxed_unsync());
            Ok(match upload {
                Some(upload) => upload.responded(response),
                None => response,
            })
        }
        Err(_) if upload.as_ref().is_some_and(UploadWatch::has_expired) => {
            Ok(plain(StatusCode::REQUEST_TIMEOUT, "the upload is too slow\n"))
        }
        Err(error) => {
            tracing::debug!(%error, "a task did not respond over HTTP/2");
            Err(NoResponse::Lost(repeat))
        }
    }
}

/// HTTP/2 carries the host in `:authority`. The scheme is that of this connection.
fn absolute_uri(request: &Request<HttpBody>) -> Option<Uri> {
    let host = request.headers().get(HOST)?.as_bytes();
    let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
    Uri::builder().scheme("http").authority(host).path_and_query(target).build().ok()
}
