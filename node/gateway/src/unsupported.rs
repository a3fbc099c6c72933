//! Unsupported Docker endpoints return 501 and the equivalent command. Other paths return 404.

use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use http_body_util::BodyExt;

use crate::failure::Failure;

/// A request of Docker's API, and the command of `skep` that does the same.
struct Endpoint {
    method: &'static str,
    /// `*` stands for one part of a path, `**` for several.
    path: &'static str,
    instead: &'static str,
}

const fn known(method: &'static str, path: &'static str, instead: &'static str) -> Endpoint {
    Endpoint { method, path, instead }
}

const KNOWN: [Endpoint; 19] = [
    known("POST", "/networks/*/connect", "skep service update --network-add"),
    known("POST", "/networks/*/disconnect", "skep service update --network-rm"),
    known("PUT", "/volumes/*", ""),
    known("GET", "/images/search", ""),
    known("POST", "/build", "cargo build --target wasm32-wasip2"),
    known("POST", "/commit", ""),
    known("POST", "/session", ""),
    known("POST", "/containers/*/pause", "skep service scale"),
    known("POST", "/containers/*/unpause", "skep service scale"),
    known("POST", "/containers/*/rename", ""),
    known("POST", "/containers/*/update", "skep service update"),
    known("GET", "/containers/*/attach/ws", "skep service logs -f"),
    known("GET", "/containers/*/top", ""),
    known("GET", "/containers/*/changes", ""),
    known("GET", "/containers/*/export", ""),
    known("POST", "/plugins/pull", ""),
    known("POST", "/plugins/**/enable", ""),
    known("POST", "/plugins/**/disable", ""),
    known("DELETE", "/plugins/**", ""),
];

/// The bytes drained from a refused request: a config of full size (1 MB) in base64. Go's client
/// writes all of its request before it reads the response, and would report a broken pipe.
const REFUSED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The router's fallback.
pub(crate) async fn answer(request: Request) -> Failure {
    let (parts, body) = request.into_parts();
    drain(body).await;
    refuse(parts.method.as_str(), parts.uri.path())
}

async fn drain(mut body: Body) {
    let mut read = 0;
    while let Some(Ok(frame)) = body.frame().await {
        read += frame.data_ref().map_or(0, |data| data.len());
        if read > REFUSED_BYTES_MAX {
            return;
        }
    }
}

/// The response to an unsupported request.
pub(crate) fn refuse(method: &str, path: &str) -> Failure {
    refusal(method, path)
        .map_or_else(Failure::no_page, |message| Failure::new(StatusCode::NOT_IMPLEMENTED, message))
}

fn refusal(method: &str, path: &str) -> Option<String> {
    // HEAD behaves like GET.
    let method = if method == "HEAD" { "GET" } else { method };
    let parts: Vec<_> = path.split('/').collect();
    let known = KNOWN.iter().find(|known| {
        let pattern: Vec<_> = known.path.split('/').collect();
        known.method == method && matches(&pattern, &parts)
    })?;
    let refused = format!("{method} {} is not served over Docker's API yet", known.path);
    Some(match known.instead {
        "" => refused,
        command => format!("{refused}: use `{command}`"),
    })
}

fn matches(pattern: &[&str], parts: &[&str]) -> bool {
    match (pattern, parts) {
        ([], []) => true,
        (["**", rest @ ..], [_, more @ ..]) => matches(rest, more) || matches(pattern, more),
        (["*", rest @ ..], [part, more @ ..]) => !part.is_empty() && matches(rest, more),
        ([word, rest @ ..], [part, more @ ..]) => word == part && matches(rest, more),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockers_paths_are_distinguished_from_unknown_ones() {
        for (method, path, command) in [
            ("POST", "/containers/web/update", "skep service update"),
            ("POST", "/containers/web/pause", "skep service scale"),
        ] {
            let message = refusal(method, path).unwrap_or_default();
            assert!(message.ends_with(&format!(": use `{command}`")), "{method} {path}: {message}");
        }
        let message = refusal("HEAD", "/containers/web/top");
        let expected = "GET /containers/*/top is not served over Docker's API yet";
        assert_eq!(message.as_deref(), Some(expected));
        for (method, path) in [
            ("GET", "/"),
            ("GET", "/nope"),
            ("POST", "/services"),
            ("DELETE", "/services/"),
            ("DELETE", "/services/a/b"),
            ("PATCH", "/containers/create"),
            ("GET", "/containers/web"),
        ] {
            assert_eq!(refusal(method, path), None, "{method} {path}");
        }
    }

    #[test]
    fn the_compatibility_reference_says_what_is_refused() {
        let page = include_str!("../../../docs/reference/docker-compatibility.md");
        for Endpoint { method, path, .. } in &KNOWN {
            let row = format!("`{method} {path}`");
            let row = page.lines().find(|line| line.contains(&row));
            assert!(row.is_some_and(|row| row.contains("| refused |")), "{method} {path}");
        }
    }
}
