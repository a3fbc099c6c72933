//! Origin checks for the web UI.
//!
//! Browsers send cookies with requests from any port of the same host, and a foreign name can be
//! pointed at this address (DNS rebinding). So a request must name the web UI's host, by an address
//! or the configured name, and a mutating request must originate from that host and port.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use axum::middleware::Next;
use axum::response::Response;
use skep_api::{Error, ErrorKind, Remote, WebUiSettings};

use crate::failure::Failure;

/// Where the web UI is served.
#[derive(Debug, Clone)]
pub struct Place {
    /// Its allowed host name, besides `localhost` and any address.
    pub name: Option<String>,
    /// How browsers reach it.
    pub transport: Transport,
}

/// How browsers reach the web UI.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// `http`
    Clear,
    /// `https`
    Tls,
}

/// The HTTPS port at which a browser reached the swarm's host name, and so reaches routes.
#[derive(Clone, Copy)]
pub(crate) struct HostedPort(pub(crate) u16);

/// Headers of every response: no framing, and no external resources except the editor's preview.
/// That frame cannot navigate to the web UI's origin, because no response may be framed.
const HEADERS: [(HeaderName, &str); 7] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
         connect-src 'self'; frame-src http: https:; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    // Otherwise a preview under the same domain shares the editor's thread, and can block it.
    (HeaderName::from_static("origin-agent-cluster"), "?1"),
];

pub(crate) async fn harden(request: Request, next: Next) -> Response {
    let mut response = next.run(request).await;
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

pub(crate) async fn check_origin(
    State(place): State<Arc<Place>>,
    request: Request,
    next: Next,
) -> Result<Response, Failure> {
    match refused(&place, request.method(), request.headers()) {
        None => Ok(next.run(request).await),
        Some(why) => Err(Error::new(ErrorKind::PermissionDenied, why).into()),
    }
}

/// Like [`check_origin`], for requests whose host the receiving node checked. Tenants' sites may
/// share its domain, so only the exact origin counts.
pub(crate) async fn hosted(mut request: Request, next: Next) -> Result<Response, Failure> {
    let headers = request.headers();
    let own = host(headers).map(|host| format!("https://{host}"));
    if let Some(why) = foreign(request.method(), headers, |from| Some(from) == own.as_deref()) {
        return Err(Error::new(ErrorKind::PermissionDenied, why).into());
    }
    let client = headers.get(WebUiSettings::CLIENT_HEADER).and_then(|value| value.to_str().ok());
    let remote = Remote(client.unwrap_or_default().into());
    let port = HostedPort(port(headers).unwrap_or(443));
    request.extensions_mut().insert(remote);
    request.extensions_mut().insert(port);
    Ok(next.run(request).await)
}

/// Why a request is not from the web UI, if it is not.
fn refused(place: &Place, method: &Method, headers: &HeaderMap) -> Option<String> {
    let Some(host) = host(headers) else { return Some("the request has no Host".to_owned()) };
    let name = host.host().trim_start_matches('[').trim_end_matches(']');
    let known = name == "localhost"
        || name.parse::<IpAddr>().is_ok()
        || place.name.as_ref().is_some_and(|stated| stated.eq_ignore_ascii_case(name));
    if !known {
        return Some(format!(
            "the Host must be an IP address or the name in --ui-addr, got {name:?}"
        ));
    }
    foreign(method, headers, |from| {
        from.split_once("://").is_some_and(|(_, of)| of == host.as_str())
    })
}

/// The reason to refuse a request that may come from another origin.
fn foreign(method: &Method, headers: &HeaderMap, is_own: impl Fn(&str) -> bool) -> Option<String> {
    let origin = headers.get(header::ORIGIN);
    if origin.is_none() && matches!(*method, Method::GET | Method::HEAD) {
        return None;
    }
    let from = origin.and_then(|origin| origin.to_str().ok()).unwrap_or("nowhere");
    (!is_own(from))
        .then(|| format!("cross-origin requests are refused, this one came from {from:?}"))
}

/// The port that a request was sent to, as its sender names it.
pub(crate) fn port(headers: &HeaderMap) -> Option<u16> {
    host(headers)?.port_u16()
}

fn host(headers: &HeaderMap) -> Option<Authority> {
    headers.get(header::HOST)?.to_str().ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_hosts_and_other_pages_are_kept_out() {
        let place = Place { name: Some("skep.example".to_owned()), transport: Transport::Clear };
        let is_let_in = |method: Method, host: &str, origin: Option<&str>| {
            let mut headers = HeaderMap::new();
            headers.insert(header::HOST, host.parse().expect("a value"));
            if let Some(origin) = origin {
                headers.insert(header::ORIGIN, origin.parse().expect("a value"));
            }
            refused(&place, &method, &headers).is_none()
        };
        for host in
            ["127.0.0.1:2378", "localhost:2378", "[::1]:2378", "192.0.2.1", "Skep.example:1"]
        {
            assert!(is_let_in(Method::GET, host, None), "{host}");
            assert!(is_let_in(Method::POST, host, Some(&format!("http://{host}"))), "{host}");
            assert!(!is_let_in(Method::POST, host, None), "{host}: no page sends that");
        }
        for host in ["evil.example:2378", "localhost.evil.example", "skep.example.evil", ""] {
            assert!(!is_let_in(Method::GET, host, None), "{host}: DNS rebinding");
        }
        for origin in ["http://127.0.0.1:3000", "https://evil.example", "null"] {
            assert!(!is_let_in(Method::POST, "127.0.0.1:2378", Some(origin)), "{origin}");
            assert!(!is_let_in(Method::GET, "127.0.0.1:2378", Some(origin)), "{origin}");
        }
        assert!(refused(&place, &Method::GET, &HeaderMap::new()).is_some());
    }
}
