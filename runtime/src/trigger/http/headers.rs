//! The headers that tell a handler about the client.

use std::fmt::Write;
use std::net::SocketAddr;

use bytes::Bytes;
use http::header::{CONNECTION, FORWARDED, HeaderMap, HeaderName, HeaderValue, UPGRADE};

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
/// The length of `Forwarded` for the longest IPv6 address and HTTPS.
const FORWARDED_BYTES_MAX: usize = 59;
/// Headers that proxies set. A client's own are removed, because it could forge them.
static SPOOFABLE: [HeaderName; 6] = [
    FORWARDED,
    FORWARDED_FOR,
    HeaderName::from_static("x-forwarded-host"),
    HeaderName::from_static("x-forwarded-port"),
    FORWARDED_PROTO,
    HeaderName::from_static("x-real-ip"),
];

/// A request extension: the node has set the forwarding headers, and a handler leaves them as they are.
#[derive(Debug, Clone, Copy)]
pub struct Forwarded;

impl Forwarded {
    /// Replaces the forwarding headers of a request, and marks it.
    pub fn set(request: &mut http::request::Parts, client: SocketAddr, scheme: &'static str) {
        set_forwarded(&mut request.headers, client, scheme);
        request.extensions.insert(Self);
    }
}

/// Whether a request opens a WebSocket. Other upgrades are ignored: after `h2c`, requests would
/// bypass the routes.
pub fn is_websocket_handshake<B>(request: &http::Request<B>) -> bool {
    let has = |name, token: &[u8]| {
        let lines = request.headers().get_all(name).into_iter();
        let mut tokens = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
        tokens.any(|found| found.trim_ascii().eq_ignore_ascii_case(token))
    };
    has(UPGRADE, b"websocket")
        && has(CONNECTION, b"upgrade")
        && request.method() == http::Method::GET
        && request.version() == http::Version::HTTP_11
}

/// Sets the hop-by-hop headers of a WebSocket's request or response.
pub fn set_websocket_headers(headers: &mut HeaderMap) {
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
}

/// Whether the client used HTTPS, once the forwarding headers are set.
pub(super) fn is_https(headers: &HeaderMap) -> bool {
    headers.get(FORWARDED_PROTO).is_some_and(|scheme| scheme == "https")
}

/// Writes the client's address and the scheme where handlers look for them.
pub(super) fn set_forwarded(headers: &mut HeaderMap, peer: SocketAddr, scheme: &'static str) {
    // Comparing the names is cheaper than hashing them, and most requests have none of these.
    if headers.keys().any(|name| SPOOFABLE.contains(name)) {
        SPOOFABLE.iter().for_each(|name| drop(headers.remove(name)));
    }
    let ip = peer.ip().to_canonical();
    let (open, close) = if ip.is_ipv6() { ("\"[", "]\"") } else { ("", "") };
    let mut text = String::with_capacity(FORWARDED_BYTES_MAX);
    text.extend(["for=", open]);
    let start = text.len();
    // Writing to a string cannot fail.
    let _ = write!(text, "{ip}");
    let address = start..text.len();
    text.extend([close, ";proto=", scheme]);
    let text = Bytes::from(text);
    let address = text.slice(address);
    let values = [(FORWARDED, text), (FORWARDED_FOR, address), (FORWARDED_PROTO, scheme.into())];
    for (name, value) in values {
        // Addresses and schemes consist of visible ASCII.
        if let Ok(value) = HeaderValue::from_maybe_shared(value) {
            headers.insert(name, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_forge_its_address() {
        for (peer, forwarded, plain) in [
            ("192.0.2.7:99", "for=192.0.2.7;proto=http", "192.0.2.7"),
            ("[2001:db8::1]:99", "for=\"[2001:db8::1]\";proto=http", "2001:db8::1"),
            ("[::ffff:192.0.2.7]:99", "for=192.0.2.7;proto=http", "192.0.2.7"),
        ] {
            let mut headers = HeaderMap::new();
            for name in &SPOOFABLE {
                headers.append(name, HeaderValue::from_static("127.0.0.1"));
                headers.append(name, HeaderValue::from_static("10.0.0.1"));
            }
            set_forwarded(&mut headers, peer.parse().unwrap(), "http");
            assert_eq!(headers.len(), 3);
            assert_eq!(headers[FORWARDED], forwarded);
            assert_eq!(headers["x-forwarded-for"], plain);
            assert_eq!(headers["x-forwarded-proto"], "http");
        }
    }
}
