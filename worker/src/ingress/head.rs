//! Validates and normalises a request's head on the node that receives it, as RFC 9110, 9112 and 9113
//! require. A task therefore sees the same request through every node.

use std::net::{Ipv6Addr, SocketAddr};

use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode, Version};

/// The largest head. It leaves room for forwarding headers within the 128 KiB of `wasi:http`.
pub(super) const HEAD_BYTES_MAX: usize = 112 << 10;
/// The memory that a header takes besides its text, which `wasi:http` counts too.
const HEADER_OVERHEAD_BYTES: usize = 80;

/// The status and body of the response to an invalid request.
pub(super) type Rejection = (StatusCode, &'static str);

/// Leaves `head` with exactly one valid `Host` and no hop-by-hop header. `local` is the address that
/// the client connected to.
pub(super) fn normalize(head: &mut Parts, local: SocketAddr) -> Result<(), Rejection> {
    let size = |(name, value): (&HeaderName, &HeaderValue)| {
        name.as_str().len() + value.len() + HEADER_OVERHEAD_BYTES
    };
    if head.headers.iter().map(size).sum::<usize>() > HEAD_BYTES_MAX {
        return Err((StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "the headers exceed 112 KiB\n"));
    }
    if head.method == Method::CONNECT {
        return Err((StatusCode::NOT_IMPLEMENTED, "CONNECT is not supported\n"));
    }
    let path = head.uri.path();
    if !(path.starts_with('/') || (path == "*" && head.method == Method::OPTIONS)) {
        return Err((StatusCode::BAD_REQUEST, "the request target is invalid\n"));
    }
    // hyper has checked that the last coding is `chunked`.
    match tokens(&head.headers, header::TRANSFER_ENCODING).count() {
        0 => {}
        1 => drop(head.headers.remove(header::CONTENT_LENGTH)),
        _ => return Err((StatusCode::NOT_IMPLEMENTED, "the transfer coding must be `chunked`\n")),
    }
    let host = host(head, local)
        .ok_or((StatusCode::BAD_REQUEST, "the request needs exactly one valid Host header\n"))?;
    remove_hop_by_hop(&mut head.headers);
    head.headers.insert(header::HOST, host);
    if head.version == Version::HTTP_2 {
        join_cookies(&mut head.headers);
    }
    Ok(())
}

/// Removes the headers that concern one connection, including those that `Connection` names.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let is_hop_by_hop = |name: &&HeaderName| {
        matches!(
            name.as_str(),
            "connection"
                | "keep-alive"
                | "proxy-authorization"
                | "proxy-connection"
                | "te"
                | "transfer-encoding"
                | "upgrade"
        )
    };
    let named =
        tokens(headers, header::CONNECTION).filter_map(|name| HeaderName::from_bytes(name).ok());
    let names: Vec<_> = headers.keys().filter(is_hop_by_hop).cloned().chain(named).collect();
    for name in names {
        headers.remove(name);
    }
}

/// The elements of a comma-separated header, across all its lines.
pub(crate) fn tokens(
    headers: &HeaderMap,
    name: HeaderName,
) -> impl DoubleEndedIterator<Item = &[u8]> {
    let lines = headers.get_all(name).into_iter();
    let tokens = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    tokens.map(<[u8]>::trim_ascii).filter(|token| !token.is_empty())
}

/// The host of a valid `HOST[:PORT]`.
pub(super) fn without_port(authority: &str) -> Option<&str> {
    let split = authority.rsplit_once(':').filter(|_| !authority.ends_with(']'));
    let (host, port) = split.unwrap_or((authority, ""));
    let is_valid = match host.strip_prefix('[') {
        Some(literal) => literal.strip_suffix(']')?.parse::<Ipv6Addr>().is_ok(),
        None => host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)),
    };
    let has_valid_port = port.is_empty() || (port.parse::<u16>().is_ok() && !port.starts_with('+'));
    (is_valid && has_valid_port && !host.is_empty()).then_some(host)
}

fn host(head: &Parts, local: SocketAddr) -> Option<HeaderValue> {
    let mut lines = head.headers.get_all(header::HOST).into_iter();
    let stated = lines.next();
    let is_valid = match stated {
        Some(host) => lines.next().is_none() && without_port(host.to_str().ok()?).is_some(),
        None => head.version != Version::HTTP_11,
    };
    match (head.uri.authority(), stated) {
        _ if !is_valid => None,
        (Some(target), Some(host))
            if head.version == Version::HTTP_2
                && !host.as_bytes().eq_ignore_ascii_case(target.as_str().as_bytes()) =>
        {
            None
        }
        (Some(target), _) => without_port(target.as_str()).and(target.as_str().parse().ok()),
        (None, None) if head.version == Version::HTTP_10 => local.to_string().parse().ok(),
        (None, stated) => stated.cloned(),
    }
}

/// HTTP/2 clients may send each cookie separately, but applications expect one header.
fn join_cookies(headers: &mut HeaderMap) {
    let cookies: Vec<_> =
        headers.get_all(header::COOKIE).into_iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(header::COOKIE, joined);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_is_a_name_or_an_address_with_an_optional_port() {
        for (authority, host) in
            [("A.test:80", "A.test"), ("a:", "a"), ("[::1]", "[::1]"), ("[::1]:1", "[::1]")]
        {
            assert_eq!(without_port(authority), Some(host));
        }
        for authority in
            ["", ":80", "a b", "a/b", "u@a", "a:b", "a:+1", "a:65536", "::1", "[a]", "a,b"]
        {
            assert_eq!(without_port(authority), None, "{authority}");
        }
    }

    #[test]
    fn an_http2_head_gets_one_host_and_one_cookie_header() {
        let request = hyper::Request::get("https://a.test/").version(Version::HTTP_2);
        let request = request.header("cookie", "a=1").header("cookie", "b=2").body(()).unwrap();
        let (mut head, local) = (request.into_parts().0, ([127, 0, 0, 1], 80).into());
        normalize(&mut head, local).unwrap();
        assert_eq!(head.headers["host"], "a.test");
        assert_eq!(head.headers["cookie"], "a=1; b=2");
        head.headers.insert("host", HeaderValue::from_static("b.test"));
        assert_eq!(normalize(&mut head, local).unwrap_err().0, StatusCode::BAD_REQUEST);
    }
}
