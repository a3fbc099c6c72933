//! Passes requests for the web UI's host to the managers.
//!
//! They travel on a connection of their own, so that browsers cannot delay heartbeats. Only the
//! headers that the web UI reads are passed on: managers trust some others when a node sends them.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures_util::StreamExt;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::header::{
    ACCEPT_ENCODING, CONTENT_TYPE, COOKIE, HOST, HeaderMap, HeaderName, HeaderValue, ORIGIN,
};
use hyper::{Request, Response, StatusCode, Version};
use parking_lot::RwLock;
use skep_api::WebUiSettings;
use skep_runtime::{HttpBody, HttpError};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::client::GrpcService;
use tonic::transport::Channel;

use crate::ingress::forwarded::Source;
use crate::ingress::http::{ResponseBody, own_response};
use crate::ingress::response::Held;

/// Open requests. A browser holds two, and each is a stream between managers too.
const REQUESTS_MAX: usize = 8192;
/// The target and headers together. A manager closes a connection whose heads exceed 16 KiB.
const HEAD_BYTES_MAX: usize = 8 << 10;
const PASSED_ON: [HeaderName; 5] =
    [HOST, ORIGIN, CONTENT_TYPE, ACCEPT_ENCODING, HeaderName::from_static("last-event-id")];

/// The web UI's host and the way to the managers.
#[derive(Default)]
pub(in crate::ingress) struct WebUi {
    /// Spares routes the lock while there is no host.
    has_host: AtomicBool,
    /// The token ends the host's event streams, which would otherwise delay the node's stop.
    host: RwLock<(String, CancellationToken)>,
    managers: OnceLock<(Channel, Arc<Semaphore>)>,
}

impl WebUi {
    pub(in crate::ingress) fn connect(&self, managers: Channel) {
        self.managers.get_or_init(|| (managers, Arc::new(Semaphore::new(REQUESTS_MAX))));
    }

    /// Sets the host, which is empty for none. Returns whether it changed.
    pub(in crate::ingress) fn set_host(&self, host: &str) -> bool {
        let mut current = self.host.write();
        let is_changed = current.0 != host;
        if is_changed {
            self.has_host.store(!host.is_empty(), Ordering::Relaxed);
            current.1.cancel();
            *current = (host.to_owned(), CancellationToken::new());
        }
        is_changed
    }

    pub(super) fn has_host(&self) -> bool {
        self.has_host.load(Ordering::Relaxed)
    }

    pub(super) fn is_at(&self, host: &str) -> bool {
        self.has_host() && self.host.read().0 == host
    }

    pub(super) async fn respond(
        &self,
        request: Request<HttpBody>,
        source: Source,
    ) -> Response<ResponseBody> {
        if !source.is_https {
            return own_response(StatusCode::FORBIDDEN, "the web UI is served only over HTTPS\n");
        }
        let Some(request) = for_managers(request, source) else {
            let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
            return own_response(status, "the request target and headers exceed 8 KiB\n");
        };
        self.send(request).await.unwrap_or_else(|| {
            let text = "the web UI cannot reach the swarm's managers; try again in a moment\n";
            own_response(StatusCode::SERVICE_UNAVAILABLE, text)
        })
    }

    async fn send(&self, request: Request<tonic::body::Body>) -> Option<Response<ResponseBody>> {
        let (mut managers, requests) = self.managers.get()?.clone();
        let permit = requests.try_acquire_owned().ok()?;
        let unset = self.host.read().1.clone();
        poll_fn(|context| GrpcService::poll_ready(&mut managers, context)).await.ok()?;
        let (head, body) = GrpcService::call(&mut managers, request).await.ok()?.into_parts();
        // Managers refuse in gRPC's terms, for example while there is no leader.
        if head.headers.contains_key("grpc-status") {
            return None;
        }
        let body = Held::new(body.map_err(|_| HttpError::HttpResponseIncomplete), permit);
        let is_events = head.headers.get(CONTENT_TYPE).is_some_and(|it| it == "text/event-stream");
        let body = if is_events {
            let end = async move { unset.run_until_cancelled(crate::sockets::drained()).await };
            StreamBody::new(BodyStream::new(body).take_until(end)).boxed_unsync()
        } else {
            body.boxed_unsync()
        };
        Some(Response::from_parts(head, Held::new(body, None)))
    }
}

/// `None` if the head is too large.
fn for_managers(request: Request<HttpBody>, source: Source) -> Option<Request<tonic::body::Body>> {
    let (head, body) = request.into_parts();
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    let mut headers = HeaderMap::new();
    for name in PASSED_ON {
        headers.extend(head.headers.get(&name).map(|value| (name.clone(), value.clone())));
    }
    headers.extend(own_cookies(&head.headers).map(|cookies| (COOKIE, cookies)));
    let client = source.addr.ip().to_canonical().to_string();
    headers.insert(WebUiSettings::CLIENT_HEADER, client.parse().ok()?);
    let size = target.len() + head.method.as_str().len();
    if size + headers.values().map(HeaderValue::len).sum::<usize>() > HEAD_BYTES_MAX {
        return None;
    }
    let mut request = Request::new(tonic::body::Body::new(body));
    *request.uri_mut() = format!("{}{target}", WebUiSettings::PATH).parse().ok()?;
    *request.method_mut() = head.method;
    *request.version_mut() = Version::HTTP_2;
    *request.headers_mut() = headers;
    Some(request)
}

/// The cookies that only this host can have set. Sites under the same domain can add any others.
fn own_cookies(headers: &HeaderMap) -> Option<HeaderValue> {
    let lines = headers.get_all(COOKIE).into_iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let own = pairs.map(<[u8]>::trim_ascii).filter(|pair| pair.starts_with(b"__Host-"));
    let joined = own.collect::<Vec<_>>().join(&b"; "[..]);
    HeaderValue::from_bytes(&joined).ok().filter(|cookies| !cookies.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ingress::request::empty;

    #[test]
    fn managers_get_only_the_headers_and_cookies_of_the_web_ui() {
        let addr = ([192, 0, 2, 1], 1).into();
        let source = Source { addr, is_https: true, is_proxied: false };
        let request = Request::get("/api/live?key=1")
            .header("host", "ui.test")
            .header("cookie", format!("a={}; __Host-skep-0=b", "x".repeat(HEAD_BYTES_MAX)))
            .header("accept-encoding", "gzip")
            .header("skep-caller", "local")
            .header("skep-client", "192.0.2.2");
        let passed = for_managers(request.body(empty()).unwrap(), source).unwrap();
        assert_eq!(passed.uri(), "/skep.v2.WebUiPages/api/live?key=1");
        assert_eq!(
            format!("{:?}", passed.headers()),
            r#"{"host": "ui.test", "accept-encoding": "gzip", "cookie": "__Host-skep-0=b", "skep-client": "192.0.2.1"}"#
        );
        let long = Request::get(format!("/{}", "x".repeat(HEAD_BYTES_MAX)));
        assert!(for_managers(long.body(empty()).unwrap(), source).is_none());
    }
}
