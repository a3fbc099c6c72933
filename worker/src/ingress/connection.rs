//! Serves the HTTP connections of one listener: a published port, or the HTTP or HTTPS port of routes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::upgrade::OnUpgrade;
use hyper::{Request, Response, StatusCode, Version};
use parking_lot::Mutex;
use rustls::server::Acceptor;
use skep_api::TrustedProxies;
use skep_http::{BoxError, Service, response_body, serve_with_upgrades};
use skep_runtime::{HttpBody, HttpError, ServedBody, http_server};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor};
use tokio_util::sync::CancellationToken;

use super::balance::Locality;
use super::clients::{Client, Clients};
use super::forwarded::Source;
use super::head::{self, HEAD_BYTES_MAX, Rejection};
use super::http::{Requests, ResponseBody, own_response};
use super::response::Held;
use super::routes::Router;
use super::socket::ClientSocket;
use super::websocket::{Handshake, Tunnel};
use crate::sockets;
use crate::tasks::engine::Stream;
use crate::telemetry::traffic::Metered;

/// Enough for a handshake with retransmissions on a slow link.
const TLS_HANDSHAKE_MAX: Duration = Duration::from_secs(15);

/// Where a listener's requests go.
pub(super) enum Destination {
    Service(Requests),
    Routes(Arc<Router>, Option<TlsAcceptor>),
}

/// The HTTP server of a listener.
pub(super) struct Server {
    pub(super) destination: Destination,
    pub(super) clients: Arc<Clients>,
    pub(super) proxies: watch::Receiver<TrustedProxies>,
    pub(super) closed: CancellationToken,
}

struct Connection {
    server: Arc<Server>,
    client: Client,
    socket: ClientSocket,
    peer: SocketAddr,
    local: SocketAddr,
    /// Takes over when HTTP ends.
    tunnel: Mutex<Option<Tunnel>>,
    /// Whether the last request was HTTP/1.0, whose response can end by closing the connection.
    is_http_1_0: AtomicBool,
}

/// A request with a valid head.
struct Accepted {
    /// Each async function on its way would otherwise keep two copies of it in its future.
    request: Box<Request<HttpBody>>,
    source: Source,
    upgrade: Option<OnUpgrade>,
}

impl Destination {
    /// Whether a task on this node may get its requests.
    pub(super) fn may_be_local(&self) -> bool {
        let Self::Service(requests) = self else { return true };
        let tasks = &requests.route().targets.all;
        tasks.is_empty() || tasks.iter().any(|task| task.place == Locality::Here)
    }
}

impl Server {
    /// Serves a connection until it ends, or the listener is closed and its requests are answered.
    pub(super) async fn serve(
        self: Arc<Self>,
        stream: TcpStream,
        (peer, local): (SocketAddr, SocketAddr),
    ) {
        let (socket, client) = (ClientSocket::new(stream), self.clients.add());
        let connection = Arc::new(Connection {
            server: self,
            client,
            socket: socket.clone(),
            peer,
            local,
            tunnel: Mutex::default(),
            is_http_1_0: AtomicBool::new(false),
        });
        let _tracked = sockets::track_http();
        let served = async {
            // In a box: the state of a handshake is large, and idle connections are many.
            let opening = Box::pin(connection.server.open(socket.clone()));
            let Some(Some(stream)) = connection.unless_dismissed(opening).await else { return };
            if let Err(error) = connection.serve_http(stream).await {
                tracing::debug!(%peer, %error, "connection ended");
                let is_broken_body = error.downcast_ref().is_some_and(hyper::Error::is_user);
                if is_broken_body && connection.is_http_1_0.load(Ordering::Relaxed) {
                    // An orderly close would make the response look complete.
                    return;
                }
            }
            let tunnel = connection.tunnel.lock().take();
            if let Some(tunnel) = tunnel {
                let _active = connection.client.ask();
                Box::pin(tunnel.run(connection.server.closing())).await;
            }
            let linger = Box::pin(connection.unless_dismissed(socket.clone().linger()));
            tokio::select! { _ = linger => {}, () = connection.server.closing() => {} }
        };
        tokio::select! { biased; () = served => {}, () = when_woken(socket.abandoned()) => {} }
    }

    async fn open(&self, socket: ClientSocket) -> Option<Box<dyn Stream>> {
        match &self.destination {
            Destination::Service(requests) => {
                let meter = requests.route().targets.meter.clone();
                meter.connection();
                Some(Box::new(Metered::new(socket, meter)))
            }
            Destination::Routes(_, None) => Some(Box::new(socket)),
            Destination::Routes(router, Some(tls)) => {
                let handshake = async {
                    let hello = LazyConfigAcceptor::new(Acceptor::default(), socket);
                    let start = timeout(TLS_HANDSHAKE_MAX, hello).await??;
                    let host = start.client_hello().server_name().unwrap_or_default().to_owned();
                    router.certificates.loaded(host.trim_end_matches('.')).await;
                    timeout(TLS_HANDSHAKE_MAX, start.into_stream(tls.config().clone())).await?
                };
                let stream: std::io::Result<_> = self.closed.run_until_cancelled(handshake).await?;
                let stream = stream.inspect_err(|error| tracing::debug!(%error, "TLS failed"));
                Some(Box::new(stream.ok()?))
            }
        }
    }

    /// Completes when the listener has closed or the daemon restarts.
    async fn closing(&self) {
        self.closed.run_until_cancelled(sockets::drained()).await;
    }
}

impl Connection {
    async fn unless_dismissed<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! { biased; value = future => Some(value), () = self.client.dismissed() => None }
    }

    async fn serve_http(self: &Arc<Self>, stream: Box<dyn Stream>) -> Result<(), BoxError> {
        let connection = self.clone();
        let service: Service = Box::new(move |request| {
            let (this, asking) = (connection.clone(), connection.client.ask());
            let version = request.version();
            this.is_http_1_0.store(version == Version::HTTP_10, Ordering::Relaxed);
            if version == Version::HTTP_10 {
                this.socket.reset_unless_shut_down();
            }
            let served = ServedBody::for_request(&request);
            let accepted = this.accept(request);
            Box::pin(async move {
                let mut response = match accepted {
                    Ok(accepted) => this.respond(accepted).await,
                    Err(rejection) => reject(rejection, version),
                };
                sockets::close_if_draining(version, &mut response);
                response.map(|body| response_body(Held::new(served(body), asking)))
            })
        });
        let mut builder = http_server();
        builder.http1().half_close(true);
        builder.http2().max_header_list_size(HEAD_BYTES_MAX as u32);
        let mut http = serve_with_upgrades(&builder, stream, service);
        let interrupted = async {
            tokio::select! {
                biased;
                // A request may have arrived since the client was chosen.
                () = self.client.dismissed() => !self.client.asks(),
                () = self.server.closing() => false,
            }
        };
        let must_end = tokio::select! {
            biased;
            ended = http.as_mut() => return ended,
            must_end = when_woken(interrupted) => must_end,
        };
        if must_end {
            return Ok(());
        }
        http.as_mut().graceful_shutdown();
        http.await
    }

    fn accept(&self, mut request: Request<Incoming>) -> Result<Accepted, Rejection> {
        let upgrade = skep_runtime::is_websocket_handshake(&request)
            .then(|| hyper::upgrade::on(&mut request));
        let (mut head, body) = request.into_parts();
        head::normalize(&mut head, self.local)?;
        if upgrade.is_some() {
            head.extensions.insert(Handshake);
        }
        let is_https = matches!(self.server.destination, Destination::Routes(_, Some(_)));
        let peer = Source { addr: self.peer, is_https, is_proxied: false };
        let source = peer.resolve(&mut head, &self.server.proxies.borrow());
        let request = Request::from_parts(head, body.map_err(HttpError::from).boxed_unsync());
        Ok(Accepted { request: Box::new(request), source, upgrade })
    }

    async fn respond(&self, accepted: Accepted) -> Response<ResponseBody> {
        let Accepted { request, source, upgrade } = accepted;
        let response = match &self.server.destination {
            Destination::Service(requests) => requests.respond(request, source).await,
            Destination::Routes(router, _) => Box::pin(router.respond(*request, source)).await,
        };
        if !response.status().is_informational() {
            return response;
        }
        let Some((tunnel, response)) = upgrade.and_then(|client| Tunnel::new(client, response))
        else {
            return own_response(StatusCode::BAD_GATEWAY, "the task sent no final response\n");
        };
        *self.tunnel.lock() = Some(tunnel);
        response.map(|body| Held::new(body, None))
    }
}

/// Polls a future only when it was woken, and not with every request of its connection.
pub(super) async fn when_woken<F: Future>(future: F) -> F::Output {
    FuturesUnordered::from_iter([future]).select_next_some().await
}

fn reject((status, text): Rejection, version: Version) -> Response<ResponseBody> {
    let mut response = own_response(status, text);
    if version < Version::HTTP_2 {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}
