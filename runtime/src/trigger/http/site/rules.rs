//! Reads a site's rules from its files, and applies their headers and locations to responses.

use std::collections::BTreeMap;
use std::io::{self, Read};

use cap_std::fs::Dir;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Response, header};
use skep_api::site_rules::{FILE_MAX, HEADERS, REDIRECTS, Request, SiteRules, stored_name};
use wasmtime_wasi_http::WasiBody;

use super::super::handler::HttpResponse;
use super::super::headers::is_https;
use super::files::real_path;

/// The values that rules give to headers. A header without a value is removed.
pub(super) type Headers<'a> = BTreeMap<&'a str, Vec<String>>;

/// The rules, and the real paths of their files. A file that cannot be read is an error, because it
/// may protect something.
pub(super) fn read(root: &Dir) -> io::Result<(SiteRules, Vec<String>)> {
    let mut paths = Vec::new();
    let mut read = |name: &str| {
        let (mut bytes, names) = (Vec::new(), [name.to_owned(), stored_name(name)]);
        let Some(name) = names.iter().find(|name| root.is_file(name)) else { return Ok(bytes) };
        paths.push(real_path(root, name.as_ref())?);
        root.open(name)?.take(FILE_MAX.0 + 1).read_to_end(&mut bytes)?;
        match bytes.len() as u64 > FILE_MAX.0 {
            true => Err(io::Error::other(format!("`{name}` is larger than {FILE_MAX}"))),
            false => Ok(bytes),
        }
    };
    let rules = SiteRules::parse(&read(HEADERS)?, &read(REDIRECTS)?);
    Ok((rules, paths))
}

pub(super) fn request_of(parts: &Parts) -> Request<'_> {
    let host = parts.uri.host().or_else(|| parts.headers.get(header::HOST)?.to_str().ok());
    let mut request = Request::new(host.unwrap_or_default(), parts.uri.path(), parts.uri.query());
    request.is_https = is_https(&parts.headers);
    request
}

/// A path is relative to the site, so it gets back the prefix that a route has removed.
pub(super) fn redirect(request: &Parts, status: u16, location: &str) -> io::Result<HttpResponse> {
    let prefix = request.headers.get("x-forwarded-prefix").and_then(|it| it.to_str().ok());
    let prefix = prefix.map(|it| it.trim_end_matches('/')).filter(|prefix| {
        let is_path = prefix.starts_with('/') && !prefix.starts_with("//");
        location.starts_with('/') && is_path && !prefix.contains(['\\', '\t'])
    });
    Response::builder()
        .status(status)
        .header(header::LOCATION, format!("{}{location}", prefix.unwrap_or_default()))
        .body(WasiBody::default())
        .map_err(io::Error::other)
}

pub(super) fn add_headers(response: &mut HttpResponse, headers: &Headers<'_>) {
    let status = response.status();
    let is_content = status.is_success() || status == http::StatusCode::NOT_MODIFIED;
    let sent = response.headers_mut();
    for (name, values) in headers {
        let Ok(name) = HeaderName::from_bytes(name.as_bytes()) else { continue };
        // These describe the file at the path. A 404 must not be cached as an immutable one.
        let is_of_file = is_about_caching(&name)
            || [header::CONTENT_TYPE, header::CONTENT_ENCODING, header::CONTENT_DISPOSITION]
                .contains(&name);
        if is_of_file && !is_content {
            continue;
        }
        // The response still depends on the request, and a body that was compressed must say so.
        if name != header::VARY && name != header::CONTENT_ENCODING {
            sent.remove(&name);
        }
        let joined = (!values.is_empty()).then(|| values.join(", "));
        let lines = if name == header::SET_COOKIE { values.as_slice() } else { joined.as_slice() };
        for value in lines.iter().filter_map(|it| HeaderValue::from_bytes(it.as_bytes()).ok()) {
            sent.append(&name, value);
        }
    }
}

/// Keeps a response that needed a login out of shared caches, whatever the rules say.
pub(super) fn mark_private(headers: &mut HeaderMap) {
    let stated = headers.get(header::CACHE_CONTROL).and_then(|it| it.to_str().ok());
    let stated = stated.unwrap_or_default().to_ascii_lowercase();
    let kept = stated
        .split(',')
        .map(str::trim)
        .filter(|it| !matches!(it.split('=').next(), Some("" | "public" | "private" | "s-maxage")));
    let value = Vec::from_iter(std::iter::once("private").chain(kept)).join(", ");
    for name in Vec::from_iter(headers.keys().filter(|name| is_about_caching(name)).cloned()) {
        headers.remove(name);
    }
    let value = HeaderValue::try_from(value).unwrap_or(HeaderValue::from_static("private"));
    headers.insert(header::CACHE_CONTROL, value);
}

/// Includes the headers of CDNs, such as `CDN-Cache-Control`.
fn is_about_caching(name: &HeaderName) -> bool {
    name.as_str().ends_with("cache-control")
        || matches!(name.as_str(), "surrogate-control" | "expires")
}
