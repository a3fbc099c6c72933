//! A guest's outgoing requests: HTTP/1.1 over the task's network, one connection each, with TLS for
//! `https`. A handler in this process receives the request directly, and gRPC uses HTTP/2.
//!
//! A request that a guest sends while it handles another joins that one's trace, unless it names its
//! own. The guest therefore need not know about traces.
//!
//! Redirects are returned to the guest and never followed, so a request's credentials reach only the
//! origin that the guest named.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::{HeaderMap, HeaderName, HeaderValue};
use http::uri::{Authority, Scheme, Uri};
use http::{Method, Request, Response};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1;
use skep_http::{Stream, Upgrades, handshake};
use tokio::time::{Instant, Sleep, timeout};
use wasmtime_wasi_http::p2::bindings::http::types::ErrorCode;
#[cfg(feature = "wasi-0-3")]
use wasmtime_wasi_http::p3::bindings::http::types as p3;
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody, WasiHttpHooks};

use super::{Message, OutgoingBodies, grpc, tls};
use crate::host::network::destinations_of;
use crate::host::otel::Span;
use crate::host::scope::Internal;
use crate::host::sockets::SocketPermit;
use crate::host::task::Task;
use crate::{Answerer, Connection, NetworkError, Server};

/// The timeout of each step if the guest sets none; also wasmtime's default.
const STEP_TIMEOUT: Duration = Duration::from_secs(600);
const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;
/// How much of a body a guest writes at once. The host buffers one such chunk per body.
pub(super) const BODY_CHUNK_MAX: usize = 64 << 10;
/// How many of a guest's open spans are remembered, the innermost ones. A guest need not end them.
const OPEN_SPANS_MAX: usize = 64;

/// The recipient of a request.
enum Recipient {
    Stream(Box<dyn Stream>),
    Handler(Box<dyn Answerer>),
}

pub(super) type Sent = (Response<WasiBody>, Box<dyn Future<Output = Result<(), Error>> + Send>);

/// The headers that identify a request's trace.
const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// Receives the requests that the components of an app send to each other.
pub(crate) trait AppHandler: Send + Sync {
    /// The recipient of a request to this destination, if it exists.
    fn recipient(self: Arc<Self>, to: &Internal<'_>) -> Option<Box<dyn Answerer>>;
}

/// Sends a guest's requests.
pub(crate) struct Client {
    task: Arc<Task>,
    /// That of the request that the guest is handling.
    pub(crate) trace: Trace,
    #[cfg(feature = "wasi-0-3")]
    pub(super) callers: super::callers::Callers,
    /// The bodies of its requests and responses.
    pub(crate) bodies: OutgoingBodies,
}

/// The trace of one incoming request.
#[derive(Default)]
pub(crate) struct Trace {
    /// The request's trace headers.
    headers: HeaderMap,
    /// The `traceparent` of each span that the guest has open, the innermost last.
    spans: Vec<HeaderValue>,
}

impl Trace {
    /// The trace of the request with these headers.
    pub(crate) fn of(request: &HeaderMap) -> Self {
        let mut trace = Self::default();
        for name in [TRACEPARENT, TRACESTATE] {
            if let Some(value) = request.get(&name) {
                trace.headers.insert(name, value.clone());
            }
        }
        trace
    }

    /// The trace of an event that came with these headers, and is handled within this span.
    pub(crate) fn within(span: &Span, sender: &HeaderMap) -> Self {
        let mut trace = Self::of(sender);
        if let Some(header) = span.traceparent() {
            trace.headers.insert(TRACEPARENT, header);
        }
        trace
    }

    pub(super) fn is_empty(&self) -> bool {
        self.headers.is_empty() && self.spans.is_empty()
    }
}

impl Client {
    pub(crate) fn new(task: Arc<Task>) -> Self {
        Self {
            task,
            trace: Trace::default(),
            #[cfg(feature = "wasi-0-3")]
            callers: Default::default(),
            bodies: OutgoingBodies::default(),
        }
    }

    /// The `traceparent` and `tracestate` of the request that the guest is handling, or empty text.
    pub(crate) fn outer_trace(&self) -> (&str, &str) {
        let headers = &self.trace.headers;
        let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
        (text(TRACEPARENT).unwrap_or_default(), text(TRACESTATE).unwrap_or_default())
    }

    /// The `traceparent` of the guest's innermost span, or else of its request, or empty text.
    pub(crate) fn parent(&self) -> &str {
        let header = self.trace.spans.last().or_else(|| self.trace.headers.get(TRACEPARENT));
        header.and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Makes one of the guest's own spans the parent of its requests, until it leaves that span.
    pub(crate) fn enter_span(&mut self, traceparent: &str) {
        let spans = &mut self.trace.spans;
        if spans.len() == OPEN_SPANS_MAX {
            spans.remove(0);
        }
        spans.extend(HeaderValue::from_str(traceparent).ok());
    }

    pub(crate) fn leave_span(&mut self, traceparent: &str) {
        self.trace.spans.retain(|open| open != traceparent);
    }

    /// Adds the guest's trace to one of its requests, and opens the request's span.
    pub(crate) fn trace_request<B>(&self, request: &mut Request<B>) -> Span {
        let is_own = self.task.spans.is_some() && request.headers().contains_key(TRACEPARENT);
        self.add_trace(request.headers_mut());
        Span::of_request(&self.task, request, is_own)
    }

    /// Makes a request part of the guest's trace, unless it names its own.
    pub(crate) fn add_trace(&self, headers: &mut HeaderMap) {
        if self.trace.is_empty() || headers.contains_key(TRACEPARENT) {
            return;
        }
        headers.extend(self.trace.headers.clone());
        if let Some(innermost) = self.trace.spans.last() {
            headers.insert(TRACEPARENT, innermost.clone());
        }
    }
}

impl WasiHttpHooks for Client {
    fn default_scheme(&mut self) -> Option<Scheme> {
        Some(Scheme::HTTP)
    }

    fn p2_outgoing_body_chunk_size(&mut self) -> usize {
        BODY_CHUNK_MAX
    }

    #[cfg(feature = "wasi-0-3")]
    fn p3_outgoing_body_chunk_size(&mut self) -> usize {
        BODY_CHUNK_MAX
    }

    fn p2_error_from_hyper(&mut self, error: &hyper::Error) -> ErrorCode {
        if error.is_incomplete_message() {
            ErrorCode::HttpResponseIncomplete
        } else {
            ErrorCode::HttpProtocolError
        }
    }

    #[cfg(feature = "wasi-0-3")]
    fn p3_error_from_hyper(&mut self, error: &hyper::Error) -> p3::ErrorCode {
        if error.is_incomplete_message() {
            p3::ErrorCode::HttpResponseIncomplete
        } else {
            p3::ErrorCode::HttpProtocolError
        }
    }

    fn send_request(
        &mut self,
        mut request: Request<WasiBody>,
        options: Option<RequestOptions>,
        _reading: Box<dyn Future<Output = Result<(), Error>> + Send>,
    ) -> Box<dyn Future<Output = Result<Sent, Error>> + Send> {
        let span = self.trace_request(&mut request);
        let request = request.map(|body| self.bodies.track(Message::Request, body));
        let task = self.task.clone();
        Box::new(async move {
            let sent = send(&task, request, options.unwrap_or_default()).await;
            span.end_request(sent.as_ref().map(|(response, _)| response));
            sent
        })
    }
}

pub(super) async fn send(
    task: &Task,
    mut request: Request<WasiBody>,
    options: RequestOptions,
) -> Result<Sent, Error> {
    let is_encrypted = request.uri().scheme() == Some(&Scheme::HTTPS);
    let authority = request.uri().authority().ok_or(Error::HttpRequestUriInvalid)?.clone();
    let permit = task.sockets.acquire().map_err(network_error)?;
    let limit = options.connect_timeout.unwrap_or(STEP_TIMEOUT);
    let is_grpc = grpc::is_grpc(request.headers());
    let protocol = if is_grpc { "h2" } else { "http/1.1" };
    let connected = timeout(limit, connect(task, &authority, is_encrypted, protocol));
    let connected = match connected.await.map_err(|_| Error::ConnectionTimeout)?? {
        Recipient::Stream(stream) if is_grpc => {
            let limit = options.first_byte_timeout.unwrap_or(STEP_TIMEOUT);
            let response = timeout(limit, Box::pin(grpc::call(stream, request))).await;
            return Ok(timed(
                response.map_err(|_| Error::ConnectionReadTimeout)??,
                permit,
                &options,
            ));
        }
        other => other,
    };
    // Only a proxy is sent the absolute URL.
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    *request.uri_mut() = path.parse::<Uri>().map_err(|_| Error::HttpRequestUriInvalid)?;
    match connected {
        Recipient::Stream(stream) => send_over(stream, request, permit, options).await,
        Recipient::Handler(handler) => send_to_handler(handler, request, permit, options).await,
    }
}

/// Sends a request to a handler in this process.
async fn send_to_handler(
    handler: Box<dyn Answerer>,
    request: Request<WasiBody>,
    permit: SocketPermit,
    options: RequestOptions,
) -> Result<Sent, Error> {
    let is_head = request.method() == Method::HEAD;
    let limit = options.first_byte_timeout.unwrap_or(STEP_TIMEOUT);
    let response = timeout(limit, handler.answer(request)).await;
    let mut response = response.map_err(|_| Error::ConnectionReadTimeout)?;
    if is_head {
        // As over a connection, the response has no body, whatever the handler wrote.
        *response.body_mut() = Empty::new().map_err(|never| match never {}).boxed_unsync();
    }
    Ok(timed(response, permit, &options))
}

/// A response that needs no connection to be polled.
fn timed(response: Response<WasiBody>, permit: SocketPermit, options: &RequestOptions) -> Sent {
    let between = options.between_bytes_timeout.unwrap_or(STEP_TIMEOUT);
    // It counts as one of the task's sockets until the whole response has been read.
    let response = response.map(|body| TimedBody::new(body, between, Some(permit)).boxed_unsync());
    (response, Box::new(std::future::ready(Ok(()))))
}

async fn send_over(
    stream: Box<dyn Stream>,
    request: Request<WasiBody>,
    permit: SocketPermit,
    options: RequestOptions,
) -> Result<Sent, Error> {
    let (mut sender, connection) =
        handshake(&http1::Builder::new(), stream, Upgrades::Refused).await?;
    // The connection must be polled while the response's head is awaited, and then for its body.
    let mut driving = Some(Box::pin(async move {
        let _permit = permit;
        connection.await.map_err(Error::from)
    }));
    let limit = options.first_byte_timeout.unwrap_or(STEP_TIMEOUT);
    let response = async {
        let response = sender.send_request(request);
        tokio::pin!(response);
        if let Some(connection) = &mut driving {
            tokio::select! {
                biased;
                response = &mut response => return response.map_err(Error::from),
                result = connection => result?,
            }
        }
        driving = None;
        response.await.map_err(Error::from)
    };
    let mut response =
        timeout(limit, response).await.map_err(|_| Error::ConnectionReadTimeout)??;
    super::collapse_content_length(response.headers_mut());
    let between = options.between_bytes_timeout.unwrap_or(STEP_TIMEOUT);
    let response = response.map(|body| TimedBody::new(body, between, None).boxed_unsync());
    Ok((
        response,
        Box::new(async move {
            match driving {
                Some(connection) => connection.await,
                None => Ok(()),
            }
        }),
    ))
}

/// Connects to the first address of an authority that accepts requests.
async fn connect(
    task: &Task,
    authority: &Authority,
    is_encrypted: bool,
    protocol: &'static str,
) -> Result<Recipient, Error> {
    let port = authority.port_u16().unwrap_or(if is_encrypted { HTTPS_PORT } else { HTTP_PORT });
    let host = authority.host();
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let mut network = &task.network;
    if let Some(scope) = &task.scope {
        let host = host.to_ascii_lowercase();
        let scheme = if is_encrypted { "https" } else { "http" };
        scope.egress.check(scheme, &host, port).map_err(|_| Error::HttpRequestDenied)?;
        if let Some(to) = Internal::of(&host) {
            let app = task.app_handler.get().and_then(Weak::upgrade);
            let recipient = app.and_then(|app| app.recipient(&to));
            return recipient.map(Recipient::Handler).ok_or(Error::DestinationNotFound);
        }
        network = &scope.egress.network;
    }
    let ips = destinations_of(&**network, host).await.map_err(network_error)?;
    let mut last = NetworkError::NameUnknown;
    for ip in ips {
        let at = SocketAddr::new(ip, port);
        let server = match is_encrypted {
            true => network.connect(at).await.map(Server::Connection),
            false => network.request_to(at).await,
        };
        match server {
            Ok(Server::Connection(Connection { pipe, .. })) if is_encrypted => {
                let encrypted = tls::encrypt(pipe, host, port, protocol, task).await?;
                return Ok(Recipient::Stream(Box::new(encrypted)));
            }
            Ok(Server::Connection(Connection { pipe, .. })) => {
                return Ok(Recipient::Stream(Box::new(pipe)));
            }
            Ok(Server::Handler(handler)) => return Ok(Recipient::Handler(handler)),
            Err(error) => last = error,
        }
    }
    Err(network_error(last))
}

fn network_error(error: NetworkError) -> Error {
    match error {
        NetworkError::NameUnknown | NetworkError::NameUnavailable => {
            Error::DnsError { rcode: Some("NXDOMAIN".into()), info_code: None }
        }
        NetworkError::AccessDenied => Error::DestinationIpProhibited,
        NetworkError::ConnectionRefused => Error::ConnectionRefused,
        NetworkError::ConnectionReset => Error::ConnectionTerminated,
        NetworkError::TimedOut => Error::ConnectionTimeout,
        NetworkError::LimitReached => Error::ConnectionLimitReached,
        NetworkError::Unreachable
        | NetworkError::AddressInUse
        | NetworkError::AddressNotBindable
        | NetworkError::NotSupported => Error::DestinationUnavailable,
    }
}

/// A response body with a timeout between its frames.
struct TimedBody<B> {
    body: B,
    limit: Duration,
    deadline: Pin<Box<Sleep>>,
    _permit: Option<SocketPermit>,
}

impl<B> TimedBody<B> {
    fn new(body: B, limit: Duration, permit: Option<SocketPermit>) -> Self {
        Self { body, limit, deadline: Box::pin(tokio::time::sleep(limit)), _permit: permit }
    }
}

impl<B: Body<Data = Bytes, Error: Into<Error>> + Unpin> Body for TimedBody<B> {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            let next = Instant::now() + self.limit;
            self.deadline.as_mut().reset(next);
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        ready!(self.deadline.as_mut().poll(cx));
        Poll::Ready(Some(Err(Error::ConnectionReadTimeout)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
