//! Requests that a guest sends: HTTP/1.1 over the task's network, a connection each; encrypted where
//! the guest asks for `https`. A handler in this process is handed the request as it is.
//!
//! What a guest asks while it answers a request is part of that one's trace, unless it says another: it
//! need not know of traces.
//!
//! Redirects are returned to the guest and never followed, so a request's credentials reach only the
//! origin that the guest named.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::{HeaderMap, HeaderName};
use http::uri::{Authority, Scheme, Uri};
use http::{Method, Request, Response};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, Sleep, timeout};
use wasmtime_wasi_http::p2::bindings::http::types::ErrorCode;
#[cfg(feature = "wasi-0-3")]
use wasmtime_wasi_http::p3::bindings::http::types as p3;
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody, WasiHttpHooks};

use super::{Message, OutgoingBodies, tls};
use crate::host::scope::Internal;
use crate::host::sockets::SocketPermit;
use crate::host::task::Task;
use crate::{Answerer, Connection, NetworkError, Server};

/// How long each step may take when the guest sets no time: wasmtime's default too.
const STEP_TIMEOUT: Duration = Duration::from_secs(600);
const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;
/// How much of a body a guest writes at once. The host holds one such piece of each body until it is
/// sent on.
const BODY_CHUNK_MAX: usize = 64 << 10;

/// A connection, encrypted or not.
trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// Who a request is sent to.
enum Reached {
    Stream(Box<dyn Stream>),
    Handler(Box<dyn Answerer>),
}

type Sent = (Response<WasiBody>, Box<dyn Future<Output = Result<(), Error>> + Send>);

/// Headers that say which trace a request is part of.
const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// Receives the requests that the components of an app send to each other.
pub(crate) trait AppHandler: Send + Sync {
    /// The recipient of a request to this destination, if it exists.
    fn recipient(self: Arc<Self>, to: &Internal<'_>) -> Option<Box<dyn Answerer>>;
}

/// A guest's way to send requests.
pub(crate) struct Client {
    task: Arc<Task>,
    /// The trace that it takes part in.
    trace: HeaderMap,
    /// The bodies of its requests and responses.
    pub(crate) bodies: OutgoingBodies,
}

impl Client {
    pub(crate) fn new(task: Arc<Task>) -> Self {
        Self { task, trace: HeaderMap::new(), bodies: OutgoingBodies::default() }
    }

    /// What is sent from now on is sent because of a request with these headers.
    pub(crate) fn answers(&mut self, headers: &HeaderMap) {
        self.trace.clear();
        for name in [TRACEPARENT, TRACESTATE] {
            if let Some(value) = headers.get(&name) {
                self.trace.insert(name, value.clone());
            }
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
        if !self.trace.is_empty() && !request.headers().contains_key(TRACEPARENT) {
            request.headers_mut().extend(self.trace.clone());
        }
        let request = request.map(|body| self.bodies.track(Message::Request, body));
        let task = self.task.clone();
        Box::new(async move { send(&task, request, options.unwrap_or_default()).await })
    }
}

async fn send(
    task: &Task,
    mut request: Request<WasiBody>,
    options: RequestOptions,
) -> Result<Sent, Error> {
    let is_encrypted = request.uri().scheme() == Some(&Scheme::HTTPS);
    let authority = request.uri().authority().ok_or(Error::HttpRequestUriInvalid)?.clone();
    let permit = task.sockets.acquire().map_err(network_error)?;
    let limit = options.connect_timeout.unwrap_or(STEP_TIMEOUT);
    let reached = timeout(limit, reach(task, &authority, is_encrypted));
    let reached = reached.await.map_err(|_| Error::ConnectionTimeout)??;
    // Only a proxy is sent the whole address.
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    *request.uri_mut() = path.parse::<Uri>().map_err(|_| Error::HttpRequestUriInvalid)?;
    match reached {
        Reached::Stream(stream) => ask_over(stream, request, permit, options).await,
        Reached::Handler(handler) => ask(handler, request, permit, options).await,
    }
}

/// Has a handler in this process answer.
async fn ask(
    handler: Box<dyn Answerer>,
    request: Request<WasiBody>,
    permit: SocketPermit,
    options: RequestOptions,
) -> Result<Sent, Error> {
    let is_head = request.method() == Method::HEAD;
    let limit = options.first_byte_timeout.unwrap_or(STEP_TIMEOUT);
    let answer = timeout(limit, handler.answer(request)).await;
    let mut answer = answer.map_err(|_| Error::ConnectionReadTimeout)?;
    if is_head {
        // As on a wire, whatever the handler wrote.
        *answer.body_mut() = Empty::new().map_err(|never| match never {}).boxed_unsync();
    }
    let between = options.between_bytes_timeout.unwrap_or(STEP_TIMEOUT);
    // It counts as one of the task's sockets until all of the answer was read.
    let answer = answer.map(|body| TimedBody::new(body, between, Some(permit)).boxed_unsync());
    Ok((answer, Box::new(std::future::ready(Ok(())))))
}

async fn ask_over(
    stream: Box<dyn Stream>,
    request: Request<WasiBody>,
    permit: SocketPermit,
    options: RequestOptions,
) -> Result<Sent, Error> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // The connection must be driven while the answer's head is awaited, and then for its body.
    let mut driving = Some(Box::pin(async move {
        let _permit = permit;
        connection.await.map_err(Error::from)
    }));
    let limit = options.first_byte_timeout.unwrap_or(STEP_TIMEOUT);
    let answer = async {
        let answer = sender.send_request(request);
        tokio::pin!(answer);
        if let Some(connection) = &mut driving {
            tokio::select! {
                biased;
                answer = &mut answer => return answer.map_err(Error::from),
                result = connection => result?,
            }
        }
        driving = None;
        answer.await.map_err(Error::from)
    };
    let answer = timeout(limit, answer).await.map_err(|_| Error::ConnectionReadTimeout)??;
    let between = options.between_bytes_timeout.unwrap_or(STEP_TIMEOUT);
    let answer = answer.map(|body| TimedBody::new(body, between, None).boxed_unsync());
    Ok((
        answer,
        Box::new(async move {
            match driving {
                Some(connection) => connection.await,
                None => Ok(()),
            }
        }),
    ))
}

/// Who answers at the host and port of an authority, at the first of its addresses that takes requests.
async fn reach(task: &Task, authority: &Authority, is_encrypted: bool) -> Result<Reached, Error> {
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
            return recipient.map(Reached::Handler).ok_or(Error::DestinationNotFound);
        }
        network = &scope.egress.network;
    }
    let ips = match host.parse::<IpAddr>() {
        Ok(ip) => vec![ip],
        Err(_) => network.resolve(host).await.map_err(network_error)?,
    };
    let mut last = NetworkError::NameUnknown;
    for ip in ips {
        let at = SocketAddr::new(ip, port);
        let server = match is_encrypted {
            true => network.connect(at).await.map(Server::Connection),
            false => network.request_to(at).await,
        };
        match server {
            Ok(Server::Connection(Connection { pipe, .. })) if is_encrypted => {
                return Ok(Reached::Stream(Box::new(tls::encrypt(pipe, host).await?)));
            }
            Ok(Server::Connection(Connection { pipe, .. })) => {
                return Ok(Reached::Stream(Box::new(pipe)));
            }
            Ok(Server::Handler(handler)) => return Ok(Reached::Handler(handler)),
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

/// An answer's body whose next bytes must come in time.
struct TimedBody<B> {
    body: B,
    limit: Duration,
    late: Pin<Box<Sleep>>,
    _permit: Option<SocketPermit>,
}

impl<B> TimedBody<B> {
    fn new(body: B, limit: Duration, permit: Option<SocketPermit>) -> Self {
        Self { body, limit, late: Box::pin(tokio::time::sleep(limit)), _permit: permit }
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
            self.late.as_mut().reset(next);
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        ready!(self.late.as_mut().poll(cx));
        Poll::Ready(Some(Err(Error::ConnectionReadTimeout)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
