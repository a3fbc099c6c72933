//! Forwards one request to an upstream, over a connection of its own.
//!
//! Of the request's address, only its path and query count. A redirect goes to the guest, which has
//! no key to take along. The node's own errors have the JSON form that API clients print.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Request, Response, StatusCode, Version};
use hyper_util::rt::TokioExecutor;
use percent_encoding::percent_decode_str;
use reqwest::Url;
use skep_api::{ServerAddress, Upstream, excerpt};
use skep_http::{ServerBuilder, Service, Upgrades, handshake, response_body};
use skep_runtime::{HttpBody, HttpError, ServerConnector};
use skep_runtime_base::Pipe;
use skep_wire::pb;
use tokio::time::{Instant, timeout};

use super::mask::Mask;
use super::{Entry, TaskUpstreams};
use crate::ingress::head::{remove_hop_by_hop, tokens};
use crate::ingress::response::plain;
use crate::tasks::engine::Stream;

/// The buffer of each direction, and so the largest head.
const BUFFER_BYTES_MAX: usize = 64 << 10;
/// For a connection, for the leader's response, and for the body of a refused request.
const WAIT_MAX: Duration = Duration::from_secs(15);
/// How long a spent budget is refused without the leader. A changed budget ends that at once.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(10);
/// With these, a server could use another method, path or host, or return an echoed key in pieces.
const DROPPED_HEADERS: &str = "expect forwarded range trailer x-forwarded-host x-http-method \
    x-http-method-override x-method-override x-original-url x-rewrite-url";

/// A response from the node itself.
struct Refusal(StatusCode, String);

/// Serves a task's connection to its upstream number `index`.
pub(super) async fn serve(task: Arc<TaskUpstreams>, index: usize, pipe: Pipe) {
    let service: Service = Box::new(move |request| {
        respond(task.clone(), index, request).map(|response| response.map(response_body)).boxed()
    });
    let mut builder = ServerBuilder::new(TokioExecutor::new()).http1_only();
    builder.http1().max_buf_size(BUFFER_BYTES_MAX).header_read_timeout(None);
    // The guest sees a failure on its own end.
    let _ = skep_http::serve(&builder, Box::new(pipe), service).await;
}

async fn respond(
    task: Arc<TaskUpstreams>,
    index: usize,
    request: Request<Incoming>,
) -> Response<HttpBody> {
    let (name, entry) = task.entries.lock()[index].clone();
    let (mut head, mut body) = request.into_parts();
    let sent = match Box::pin(prepare(&task, entry, &mut head)).await {
        Ok((stream, mask, entry)) => {
            let body = body.map_err(HttpError::from).boxed_unsync();
            Box::pin(send(stream, Request::from_parts(head, body), mask, &entry.grant.upstream))
                .await
        }
        Err(refusal) => {
            // A client that is still writing would see a broken pipe instead.
            let _ =
                timeout(WAIT_MAX, async { while let Some(Ok(_)) = body.frame().await {} }).await;
            Err(refusal)
        }
    };
    sent.unwrap_or_else(|Refusal(status, why)| {
        let message = format!("skep: upstream {name}: {why}");
        let json = serde_json::json!({"error": {"type": "skep_upstream", "message": message}});
        let mut response = plain(status, format!("{json}\n"));
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if status.is_client_error() {
            // The SDKs of OpenAI and Anthropic otherwise repeat a request after 429.
            headers.insert("x-should-retry", HeaderValue::from_static("false"));
        }
        response
    })
}

/// Checks and rewrites a request, connects, and only then spends the budget.
async fn prepare(
    task: &TaskUpstreams,
    entry: Option<Arc<Entry>>,
    head: &mut Parts,
) -> Result<(Box<dyn Stream>, Mask, Arc<Entry>), Refusal> {
    let entry =
        entry.ok_or_else(|| Refusal(StatusCode::FORBIDDEN, "it is no longer lent".into()))?;
    let upstream = &entry.grant.upstream;
    check(upstream, head)?;
    let key = entry.key.as_ref().and_then(|key| upstream.key_in(key.expose()).ok());
    let key = key.ok_or_else(|| unavailable("the managers have not sent its key to this node"))?;
    let url = rewrite(upstream, key, head).ok_or_else(|| bad_gateway("its URL is invalid"))?;
    recent_refusal(entry.refusal.lock().await.as_ref())?;
    let connected = timeout(WAIT_MAX, Box::pin(connect(task, upstream, &url))).await;
    let stream = connected.map_err(|_| {
        Refusal(StatusCode::GATEWAY_TIMEOUT, "the connection to its server timed out".into())
    })??;
    if upstream.budget.is_some() {
        let spent = timeout(WAIT_MAX, Box::pin(spend(task, &entry))).await;
        spent.map_err(|_| uncounted())??;
    }
    Ok((stream, Mask::new(key), entry))
}

fn check(upstream: &Upstream, head: &Parts) -> Result<(), Refusal> {
    let (method, path) = (head.method.as_str(), head.uri.path());
    let request = || format!("{} {}", excerpt(method), excerpt(path));
    if !is_plain(path) {
        let rule = "a path cannot have `..`, control characters or double encoding";
        return Err(Refusal(StatusCode::BAD_REQUEST, format!("{}: {rule}", request())));
    }
    if tokens(&head.headers, header::UPGRADE).any(|it| it.eq_ignore_ascii_case(b"websocket")) {
        return Err(Refusal(StatusCode::BAD_REQUEST, "WebSockets are not supported".into()));
    }
    if has_other(&head.headers, header::TRANSFER_ENCODING, b"chunked") {
        return Err(Refusal(
            StatusCode::NOT_IMPLEMENTED,
            "`Transfer-Encoding` must be `chunked`".into(),
        ));
    }
    if !upstream.allows(method, path) {
        let rules = upstream.allow.join(", ");
        let only = if rules.is_empty() { "" } else { "; it allows " };
        return Err(Refusal(
            StatusCode::FORBIDDEN,
            format!("{} is not allowed{only}{rules}", request()),
        ));
    }
    Ok(())
}

/// Whether a path stays below each of its prefixes, however a server normalises it.
fn is_plain(path: &str) -> bool {
    let Ok(decoded) = percent_decode_str(path).decode_utf8() else { return false };
    path.starts_with('/')
        && percent_decode_str(&decoded).eq(decoded.bytes())
        && !decoded.contains(char::is_control)
        && !decoded.split(['/', '\\']).any(|segment| segment.trim_start().starts_with(".."))
}

/// Addresses a request to the upstream, adds the key, and returns the upstream's URL.
fn rewrite(upstream: &Upstream, key: &str, head: &mut Parts) -> Option<Url> {
    let url = Url::parse(&upstream.url).ok()?;
    let query = head.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    head.uri =
        format!("{}{}{query}", url.path().trim_end_matches('/'), head.uri.path()).parse().ok()?;
    head.version = Version::HTTP_11;
    let headers = &mut head.headers;
    let is_chunked = headers.contains_key(header::TRANSFER_ENCODING);
    remove_hop_by_hop(headers);
    if is_chunked {
        // Without this, hyper would drop the body of a `GET`.
        headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        headers.remove(header::CONTENT_LENGTH);
    }
    headers.append(header::VIA, HeaderValue::from_static("1.1 skep"));
    for name in DROPPED_HEADERS.split(' ') {
        headers.remove(name);
        // CGI gives both spellings the same variable.
        headers.remove(name.replace('-', "_"));
    }
    headers.insert(header::HOST, url.authority().parse().ok()?);
    headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    let (name, scheme) = upstream.header_parts();
    let mut value = HeaderValue::from_str(format!("{scheme} {key}").trim_start()).ok()?;
    value.set_sensitive(true);
    headers.insert(name.parse::<HeaderName>().ok()?, value);
    Some(url)
}

async fn connect(
    task: &TaskUpstreams,
    upstream: &Upstream,
    url: &Url,
) -> Result<Box<dyn Stream>, Refusal> {
    let stream = if upstream.budget.is_some() {
        let port = url.port_or_known_default().unwrap_or_default();
        let server = ServerAddress::at(url.host_str().unwrap_or_default(), port);
        let failed =
            |why: String| bad_gateway(&format!("cannot connect to {}: {why}", url.authority()));
        let pipe = task.exit.connect_server(&server).await.map_err(failed)?;
        ServerConnector::secure(pipe, url).await.map_err(|error| failed(error.message))?
    } else {
        task.connector.connect(url).await.map_err(|error| bad_gateway(&error.message))?
    };
    Ok(Box::new(stream))
}

/// Has the leader count one request. The call is not repeated, because it may have been counted.
async fn spend(task: &TaskUpstreams, entry: &Entry) -> Result<(), Refusal> {
    let mut last = entry.refusal.lock().await;
    recent_refusal(last.as_ref())?;
    let managers = task.exit.outside.upstreams.managers.get().ok_or_else(uncounted)?;
    let mut request = pb::SpendRequestRequest::default();
    (request.task, request.upstream) = (task.task.to_string(), entry.grant.upstream.name.clone());
    let refusal = match pb::broker_client::BrokerClient::new(managers.clone())
        .spend_request(request)
        .await
    {
        Ok(response) => response.into_inner().refusal,
        Err(status) if status.code() == tonic::Code::NotFound => {
            return Err(Refusal(StatusCode::FORBIDDEN, skep_wire::from_status(&status).message));
        }
        Err(status) => {
            tracing::debug!(error = %skep_wire::from_status(&status), "cannot count a request");
            return Err(uncounted());
        }
    };
    *last = (!refusal.is_empty()).then(|| (refusal, Instant::now()));
    recent_refusal(last.as_ref())
}

fn recent_refusal(last: Option<&(String, Instant)>) -> Result<(), Refusal> {
    let recent = last.filter(|(_, at)| at.elapsed() < REFUSAL_AGE_MAX);
    recent.map_or(Ok(()), |(why, _)| Err(Refusal(StatusCode::TOO_MANY_REQUESTS, why.clone())))
}

async fn send(
    stream: Box<dyn Stream>,
    request: Request<HttpBody>,
    mask: Mask,
    upstream: &Upstream,
) -> Result<Response<HttpBody>, Refusal> {
    let failed = |error: hyper::Error| bad_gateway(&format!("its server did not respond: {error}"));
    let started =
        handshake(http1::Builder::new().max_buf_size(BUFFER_BYTES_MAX), stream, Upgrades::Refused);
    let (mut sender, connection) = started.await.map_err(failed)?;
    // It ends with the response, or when the guest closes its connection.
    tokio::spawn(skep_api::boxed(connection.map(drop)));
    let (mut head, body) = sender.send_request(request).await.map_err(failed)?.into_parts();
    if head.status == StatusCode::UNAUTHORIZED {
        // Such a response often quotes a part of the key, which no mask would find.
        return Err(Refusal(
            head.status,
            "its server does not accept the key for this request".into(),
        ));
    }
    if has_other(&head.headers, header::CONTENT_ENCODING, b"identity")
        || has_other(&head.headers, header::TRANSFER_ENCODING, b"chunked")
    {
        return Err(bad_gateway(
            "its server compressed the response unasked, which could hide the key",
        ));
    }
    if head.headers.contains_key(header::TRANSFER_ENCODING) {
        head.headers.remove(header::CONTENT_LENGTH);
    }
    remove_hop_by_hop(&mut head.headers);
    // A session could stand in for the key.
    head.headers.remove(header::SET_COOKIE);
    head.headers.remove(header::TRAILER);
    let mut headers = mask.headers(&head.headers);
    localize(upstream, &mut headers);
    // A new response, because the old one has the server's reason phrase.
    let mut response = Response::new(mask.body(body));
    (*response.status_mut(), *response.headers_mut()) = (head.status, headers);
    Ok(response)
}

/// Whether a header lists anything but `token`.
fn has_other(headers: &HeaderMap, name: HeaderName, token: &[u8]) -> bool {
    tokens(headers, name).any(|it| !it.eq_ignore_ascii_case(token))
}

/// Makes a `Location` within the upstream lead to its local name.
fn localize(upstream: &Upstream, headers: &mut HeaderMap) -> Option<()> {
    let base = Url::parse(&upstream.url).ok()?;
    let location = headers.get(header::LOCATION)?.to_str().ok()?;
    let target =
        if location.starts_with('/') { base.join(location) } else { Url::parse(location) }.ok()?;
    let local = match target.as_str().strip_prefix(base.as_str().trim_end_matches('/')) {
        Some(path) if path.starts_with('/') => format!("http://{}{path}", upstream.name),
        _ => target.to_string(),
    };
    headers.insert(header::LOCATION, local.parse().ok()?).map(drop)
}

fn bad_gateway(why: &str) -> Refusal {
    Refusal(StatusCode::BAD_GATEWAY, why.to_owned())
}

fn unavailable(why: &str) -> Refusal {
    Refusal(StatusCode::SERVICE_UNAVAILABLE, why.to_owned())
}

fn uncounted() -> Refusal {
    unavailable("the managers cannot count the request now, so it was not sent; try again")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_a_server_could_resolve_upwards_is_refused() {
        for path in ["/", "/a/b.c", "/a%2Fb", "/a...b", "/100%25", "/.well-known"] {
            assert!(is_plain(path), "{path}");
        }
        for path in [
            "*",
            "/a/..",
            "/a/%2E./b",
            "/a%2f..%2fb",
            "/a\\..\\b",
            "/a/..;/b",
            "/%252e%252e",
            "/.%09.",
            "/%c0%ae",
        ] {
            assert!(!is_plain(path), "{path}");
        }
    }

    #[test]
    fn a_request_chooses_neither_the_origin_nor_the_key() {
        let all = Upstream::parse_all(r#"{"api": {"url": "https://a.test/v1", "secret": "k"}}"#);
        let mut request = Request::get("http://b.test/x?y");
        for name in
            ["host", "authorization", "connection", "accept-encoding", "range", "x_http_method"]
        {
            request = request.header(name, "authorization");
        }
        let (mut head, ()) = request.body(()).unwrap().into_parts();
        rewrite(&all.unwrap()[0], "the-key", &mut head).unwrap();
        assert_eq!((head.uri.to_string().as_str(), head.headers.len()), ("/v1/x?y", 4));
        assert_eq!(head.headers["host"], "a.test");
        assert_eq!(head.headers["authorization"], "Bearer the-key");
        assert_eq!(head.headers["accept-encoding"], "identity");
    }
}
