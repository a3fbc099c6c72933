//! Brings the errors of a page's own scripts into the log of a task whose image the editor saved.
//!
//! The editor cannot look into its preview, which has another origin. So a page that loads in a frame
//! gets `preview.js`, which reports to the page's own address. A route's prefix and password therefore
//! apply, and only those who may read the log see an error.

use bytes::Bytes;
use http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LENGTH,
    CONTENT_RANGE, CONTENT_TYPE, ETAG, IF_MODIFIED_SINCE, IF_NONE_MATCH, LAST_MODIFIED,
    UPGRADE_INSECURE_REQUESTS,
};
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use http_body_util::BodyExt;
use percent_encoding::percent_decode;

use super::handler::{HttpResponse, plain};
use crate::OutputStream;
use crate::host::stdio::LineWriter;
use crate::host::task::Task;

const QUERY: &str = "skep-preview";
/// It has no line break, so the page's lines keep their numbers.
const TAG: &[u8] = b"<script src=\"?skep-preview\"></script>";
/// Carries a report. Browsers do not let another site send it.
const REPORT: &str = "skep-page-error";
/// The message, and the source around its line.
const LINES_MAX: usize = 6;
/// Anyone who can load the page can send a report.
const LINE_CHARS_MAX: usize = 500;

/// The response to a request for the script, or to a report.
pub(super) fn respond(request: &Parts, task: &Task) -> Option<HttpResponse> {
    if request.uri.query() != Some(QUERY) {
        return None;
    }
    let log = LineWriter::new(OutputStream::Stderr, task.output.clone(), task.throttle.clone());
    if let Some(report) = request.headers.get(REPORT).filter(|_| log.wait().is_none()) {
        log.feed(format!("{}\n", log_lines(report).join("\n")).as_bytes());
    }
    let mut response = plain(StatusCode::OK, include_str!("preview.js"));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/javascript"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Some(response)
}

/// Whether the request may be the preview's. If so, it now asks for a whole, uncompressed page.
pub(super) fn prepare(request: &mut Parts) -> bool {
    // Over plain HTTP, browsers only reveal that they are navigating.
    let is_framed = match request.headers.get("sec-fetch-dest") {
        Some(destination) => destination == "iframe",
        None => request.headers.contains_key(UPGRADE_INSECURE_REQUESTS),
    };
    if is_framed {
        for name in [ACCEPT_ENCODING, IF_MODIFIED_SINCE, IF_NONE_MATCH] {
            request.headers.remove(name);
        }
    }
    is_framed
}

/// Adds the script to an HTML page, which still streams.
pub(super) fn add_script(mut response: HttpResponse) -> HttpResponse {
    let headers = response.headers_mut();
    let caching = headers.get_all(CACHE_CONTROL).iter().filter_map(|it| it.to_str().ok());
    let caching = String::from_iter(caching).to_ascii_lowercase();
    let is_html = headers.get(CONTENT_TYPE).is_some_and(|it| begins(it.as_bytes(), b"text/html"));
    let exact = [CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_RANGE];
    let must_stay = exact.iter().any(|name| headers.contains_key(name));
    if !is_html || must_stay || caching.contains("no-transform") {
        return response;
    }
    for name in [CONTENT_LENGTH, ETAG, LAST_MODIFIED] {
        headers.remove(name);
    }
    if !caching.contains("no-store") {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("private, no-cache"));
    }
    let mut has_begun = false;
    response.map(|body| {
        body.map_frame(move |frame| frame.map_data(|chunk| with_script(chunk, &mut has_begun)))
            .boxed_unsync()
    })
}

/// Only the first chunk that has content can get the script.
fn with_script(chunk: Bytes, has_begun: &mut bool) -> Bytes {
    if chunk.trim_ascii().is_empty() || std::mem::replace(has_begun, true) {
        return chunk;
    }
    match script_offset(&chunk) {
        Some(at) => Bytes::from([&chunk[..at], TAG, &chunk[at..]].concat()),
        None => chunk,
    }
}

/// The first place for an element that leaves the doctype in effect; `None` if `start` is too short
/// to tell, or is UTF-16.
fn script_offset(start: &[u8]) -> Option<usize> {
    let mut rest = start.strip_prefix("\u{feff}".as_bytes()).unwrap_or(start).trim_ascii_start();
    while rest.starts_with(b"<!") || rest.starts_with(b"<?") {
        let end: &[u8] = if rest.starts_with(b"<!--") { b"-->" } else { b">" };
        let length = rest.windows(end.len()).position(|it| it == end)? + end.len();
        if begins(rest, b"<!doctype") {
            return Some(start.len() - rest.len() + length);
        }
        rest = rest[length..].trim_ascii_start();
    }
    (rest.len() > 1 && !rest.contains(&0)).then_some(start.len() - rest.len())
}

fn begins(text: &[u8], prefix: &[u8]) -> bool {
    text.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
}

/// Each line has a prefix, so that none can pass for the app's own.
fn log_lines(report: &HeaderValue) -> Vec<String> {
    let text = percent_decode(report.as_bytes()).decode_utf8_lossy();
    let lines = text.split('\n').take(LINES_MAX).enumerate().map(|(index, line)| {
        let prefix = if index == 0 { "a page's script failed: " } else { "  | " };
        let shown = line.chars().filter(|it| !it.is_control()).take(LINE_CHARS_MAX);
        String::from_iter(prefix.chars().chain(shown))
    });
    Vec::from_iter(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_script_follows_the_doctype_and_precedes_all_content() {
        for marked in [
            "<!doctype html>^\n<html>",
            "\u{feff}\n<!-- a > b -->\n<!DOCTYPE html>^",
            "<?xml version=\"1.0\"?><!DOCTYPE html>^<p>",
            "\n^<h1>Hello",
            "<!doct",
            "<!-- a comment -->",
            "<",
            "<\0p\0",
        ] {
            let page = marked.replace('^', "");
            assert_eq!(script_offset(page.as_bytes()), marked.find('^'), "{marked}");
        }
    }

    #[test]
    fn a_report_is_bounded_and_cannot_forge_a_line() {
        let report = format!("a%1B%0D%0Aa request failed%0A{}{}", "x".repeat(999), "%0A".repeat(9));
        let lines = log_lines(&HeaderValue::from_str(&report).unwrap());
        assert_eq!(lines[..2], ["a page's script failed: a", "  | a request failed"]);
        assert_eq!((lines.len(), lines[2].len()), (LINES_MAX, 4 + LINE_CHARS_MAX));
    }
}
