//! Determines a request's client: the connection's peer, or the client that a trusted proxy names.

use std::net::{IpAddr, SocketAddr};

use hyper::header::{FORWARDED, HeaderMap, HeaderName};
use hyper::http::request::Parts;
use skep_api::TrustedProxies;
use skep_runtime::Forwarded;

use super::head::tokens;

/// Headers that reach the service unchanged if a trusted proxy sent them.
const PASSED_ON: [&str; 2] = ["x-forwarded-host", "x-forwarded-port"];

/// The origin of a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Source {
    pub(super) addr: SocketAddr,
    pub(super) is_https: bool,
    pub(super) is_proxied: bool,
}

impl Source {
    /// Returns the origin of a request that `self` sent, and rewrites its forwarding headers.
    pub(super) fn resolve(mut self, head: &mut Parts, proxies: &TrustedProxies) -> Self {
        let mut kept = Vec::new();
        if proxies.contains(self.addr.ip()) {
            self.is_proxied = true;
            self.follow(&head.headers, proxies);
            kept.extend(PASSED_ON.map(|name| (name, head.headers.remove(name))));
            kept.push(("x-real-ip", self.addr.ip().to_string().parse().ok()));
        }
        Forwarded::set(head, self.addr, self.scheme());
        let kept = kept.into_iter();
        head.headers
            .extend(kept.filter_map(|(name, value)| Some((HeaderName::from_static(name), value?))));
        self
    }

    pub(super) fn scheme(self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }

    /// Walks the hops from the nearest. Entries before the first untrusted address may be forged.
    fn follow(&mut self, headers: &HeaderMap, proxies: &TrustedProxies) {
        let list = |name: &'static str| -> Vec<&str> {
            tokens(headers, HeaderName::from_static(name)).rev().map(text).collect()
        };
        let (mut hops, mut schemes) = (list("x-forwarded-for"), list("x-forwarded-proto"));
        if hops.is_empty() {
            hops = parameters(headers, "for");
            if schemes.is_empty() {
                schemes = parameters(headers, "proto");
            }
        }
        if hops.is_empty() {
            hops = list("x-real-ip");
        }
        let mut scheme = schemes.first();
        for (index, ip) in hops.into_iter().map_while(address).enumerate() {
            self.addr.set_ip(ip);
            scheme = schemes.get(index).or(scheme);
            if !proxies.contains(ip) {
                break;
            }
        }
        match scheme.map(|scheme| scheme.to_ascii_lowercase()).as_deref() {
            Some("https" | "wss") => self.is_https = true,
            Some("http" | "ws") => self.is_https = false,
            _ => {}
        }
    }
}

/// One parameter of each element of `Forwarded` (RFC 7239), nearest hop first.
fn parameters<'a>(headers: &'a HeaderMap, name: &str) -> Vec<&'a str> {
    let values = tokens(headers, FORWARDED).rev().map(|element| {
        let mut pairs = text(element).split(';').filter_map(|pair| pair.trim().split_once('='));
        pairs
            .find(|(key, _)| key.eq_ignore_ascii_case(name))
            .map_or("", |(_, value)| value.trim_matches('"'))
    });
    values.collect()
}

fn address(text: &str) -> Option<IpAddr> {
    let with_port = text.parse::<SocketAddr>().map(|addr| addr.ip());
    Some(with_port.or_else(|_| text.trim_matches(['[', ']']).parse()).ok()?.to_canonical())
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_trusted_hops_can_name_the_client() {
        let proxies = TrustedProxies::try_from("10.0.0.0/8".to_owned()).unwrap();
        let both = "x-forwarded-for: 192.0.2.5\nx-forwarded-proto: HTTPS";
        for (peer, headers, expected) in [
            ("192.0.2.1", both, "for=192.0.2.1;proto=http"),
            ("10.0.0.1", both, "for=192.0.2.5;proto=https"),
            ("10.0.0.1", "", "for=10.0.0.1;proto=http"),
            (
                "10.0.0.1",
                "x-forwarded-for: 10.6.6.6, 192.0.2.5:1\nx-forwarded-for: 10.0.0.2",
                "for=192.0.2.5;proto=http",
            ),
            ("10.0.0.1", "x-forwarded-for: 192.0.2.6, unknown", "for=10.0.0.1;proto=http"),
            (
                "10.0.0.1",
                "x-forwarded-for: 192.0.2.5\nx-forwarded-proto: https, http",
                "for=192.0.2.5;proto=http",
            ),
            (
                "10.0.0.1",
                "x-forwarded-for: 192.0.2.5\nforwarded: for=192.0.2.6;proto=https",
                "for=192.0.2.5;proto=http",
            ),
            (
                "10.0.0.1",
                "forwarded: For=\"[2001:db8::1]\";proto=https, for=10.0.0.2;proto=http",
                "for=\"[2001:db8::1]\";proto=https",
            ),
            ("10.0.0.1", "x-real-ip: 192.0.2.5", "for=192.0.2.5;proto=http"),
        ] {
            let mut request = hyper::Request::get("/").header("x-forwarded-host", "a.test");
            for (name, value) in headers.lines().filter_map(|line| line.split_once(": ")) {
                request = request.header(name, value);
            }
            let mut head = request.body(()).unwrap().into_parts().0;
            let addr = SocketAddr::new(peer.parse().unwrap(), 1);
            Source { addr, is_https: false, is_proxied: false }.resolve(&mut head, &proxies);
            assert_eq!(head.headers[FORWARDED], expected, "{headers}");
            assert_eq!(head.headers.contains_key("x-forwarded-host"), peer == "10.0.0.1");
        }
    }
}
