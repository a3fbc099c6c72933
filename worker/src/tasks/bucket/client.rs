//! HTTP/1.1 to a bucket over a task's network. reqwest can only open the node's own sockets.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use reqwest::{Body, Request, Response, Url};
use skep_api::{Error, ErrorKind, Result};
use skep_backup::SendRequest;
use skep_runtime::{Plan, ServerConnector, Stream};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// A task's connections. Each download needs one, with its buffers in the daemon.
const CONNECTIONS_MAX: usize = 128;
const BUFFER_BYTES_MAX: usize = 128 << 10;
/// The connections that stay open for later requests.
const KEPT_MAX: usize = 4;
/// After this long, a server or a NAT may have forgotten a connection.
const IDLE_TIME_MAX: Duration = Duration::from_secs(15);

struct Client {
    connector: ServerConnector,
    connections: Arc<Semaphore>,
    /// Each with its authority and its last use. It is ready once its last response has been read.
    kept: Mutex<Vec<(http1::SendRequest<Body>, String, Instant)>>,
}

pub(super) fn sender(plan: &Plan) -> SendRequest {
    let client = Arc::new(Client {
        connector: ServerConnector::new(plan, "the bucket"),
        connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        kept: Mutex::default(),
    });
    Arc::new(move |request| client.clone().send(request).boxed())
}

impl Client {
    async fn send(self: Arc<Self>, mut request: Request) -> Result<Response> {
        let url = request.url().clone();
        let mut outgoing = hyper::Request::builder()
            .method(request.method().clone())
            .uri(format!("{}?{}", url.path(), url.query().unwrap_or_default()))
            .header(HOST, url.authority())
            .body(request.body_mut().take().unwrap_or_default())
            .map_err(failed)?;
        outgoing.headers_mut().extend(std::mem::take(request.headers_mut()));
        let mut sender = match self.reuse(&url) {
            Some(sender) => sender,
            None => Box::pin(self.connect(&url)).await?,
        };
        let response = sender.send_request(outgoing).await.map_err(failed)?;
        let mut kept = self.kept.lock();
        kept.insert(0, (sender, url.authority().to_owned(), Instant::now()));
        kept.truncate(KEPT_MAX);
        Ok(response.map(Body::wrap).into())
    }

    fn reuse(&self, url: &Url) -> Option<http1::SendRequest<Body>> {
        let mut kept = self.kept.lock();
        kept.retain(|(sender, _, used)| !sender.is_closed() && used.elapsed() < IDLE_TIME_MAX);
        let at =
            kept.iter().position(|(sender, to, _)| sender.is_ready() && to == url.authority())?;
        Some(kept.remove(at).0)
    }

    async fn connect(&self, url: &Url) -> Result<http1::SendRequest<Body>> {
        let permit = self.connections.clone().try_acquire_owned().map_err(|_| {
            failed(format!("the task has {CONNECTIONS_MAX} transfers, which is the limit"))
        })?;
        let stream = TokioIo::new(Box::new(self.connector.connect(url).await?) as Box<dyn Stream>);
        let handshake = http1::Builder::new().max_buf_size(BUFFER_BYTES_MAX).handshake(stream);
        let (sender, connection) = handshake.await.map_err(failed)?;
        // Its failure also fails the request or the body.
        tokio::spawn(skep_api::boxed(connection.map(move |_| drop(permit))));
        Ok(sender)
    }
}

fn failed(why: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Unavailable, format!("a request to the bucket failed: {why}"))
}
