//! Requests and responses as plain data.

use std::fmt;

use wasip2::http::types::{
    Fields, IncomingBody, IncomingRequest, Method, OutgoingBody, OutgoingResponse, ResponseOutparam,
};
use wasip2::io::streams::StreamError;

/// A longer body is refused: a line of text in a form is at most 2.5 KB long.
const BODY_BYTES_MAX: usize = 16 * 1024;

/// The size limit of one write to an output stream.
const CHUNK_BYTES: usize = 4096;

/// A request.
#[derive(Debug)]
pub struct Request {
    /// `GET`, `POST`, ...
    pub method: String,
    /// The path without the query.
    pub path: String,
    /// The body.
    pub body: Vec<u8>,
    /// Whether a browser says that another site's page sent it.
    pub origin: Origin,
}

/// A request's origin, according to the browser.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// From this site, from the address bar, or not from a browser.
    Own,
    /// From another site's page.
    Foreign,
}

/// A response.
#[derive(Debug)]
pub struct Answer {
    /// The status.
    pub status: u16,
    /// The headers.
    pub headers: Vec<(&'static str, String)>,
    /// The body.
    pub body: Vec<u8>,
}

/// A request that can't be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadError {
    TooLong,
    BrokenOff,
}

impl ReadError {
    const fn status(self) -> u16 {
        match self {
            Self::TooLong => 413,
            Self::BrokenOff => 400,
        }
    }
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLong => write!(f, "a request has at most {BODY_BYTES_MAX} bytes"),
            Self::BrokenOff => write!(f, "the request was interrupted"),
        }
    }
}

impl Answer {
    /// A page.
    pub fn html(status: u16, body: String) -> Self {
        // The page has no external resources and no scripts.
        let policy = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";
        let headers = vec![
            ("content-type", "text/html; charset=utf-8".to_owned()),
            ("content-security-policy", policy.to_owned()),
            ("cache-control", "no-store".to_owned()),
        ];
        Self { status, headers, body: body.into() }
    }

    /// A JSON response.
    pub fn json(status: u16, value: &serde_json::Value) -> Self {
        let headers = vec![
            ("content-type", "application/json".to_owned()),
            ("cache-control", "no-store".to_owned()),
        ];
        Self { status, headers, body: format!("{value}\n").into() }
    }

    /// A line of text.
    pub fn text(status: u16, line: &str) -> Self {
        let headers = vec![("content-type", "text/plain; charset=utf-8".to_owned())];
        Self { status, headers, body: format!("{line}\n").into() }
    }

    /// A redirect, which makes it safe to reload after submitting a form.
    pub fn see(path: &str) -> Self {
        Self { headers: vec![("location", path.to_owned())], ..Self::empty(303) }
    }

    /// A response with only a status.
    pub const fn empty(status: u16) -> Self {
        Self { status, headers: Vec::new(), body: Vec::new() }
    }
}

/// Reads a whole request, and sends the response that `answer` returns.
pub fn serve(
    request: IncomingRequest,
    out: ResponseOutparam,
    answer: impl FnOnce(&Request) -> Answer,
) {
    let answer = match read(&request) {
        Ok(request) => answer(&request),
        Err(error) => Answer::text(error.status(), &error.to_string()),
    };
    send(out, &answer);
}

fn read(request: &IncomingRequest) -> Result<Request, ReadError> {
    let target = request.path_with_query().unwrap_or_default();
    let path = target.split('?').next().unwrap_or_default().to_owned();
    let site = request.headers().get("sec-fetch-site");
    let foreign = site.iter().any(|site| site == b"cross-site" || site == b"same-site");
    let origin = if foreign { Origin::Foreign } else { Origin::Own };
    let body = request.consume().map_err(|()| ReadError::BrokenOff)?;
    let body = read_body(&body, BODY_BYTES_MAX)?;
    Ok(Request { method: method(request.method()), path, body, origin })
}

/// Sends a response. A disconnected client is ignored.
fn send(out: ResponseOutparam, answer: &Answer) {
    let headers = Fields::new();
    for (name, value) in &answer.headers {
        headers.append(name, value.as_bytes()).expect("our own headers are well-formed");
    }
    let length = answer.body.len().to_string();
    headers.append("content-length", length.as_bytes()).expect("a number is well-formed");
    let response = OutgoingResponse::new(headers);
    response.set_status_code(answer.status).expect("our own statuses exist");
    let body = response.body().expect("the body is taken once");
    ResponseOutparam::set(out, Ok(response));
    let stream = body.write().expect("its stream is taken once");
    for chunk in answer.body.chunks(CHUNK_BYTES) {
        if stream.blocking_write_and_flush(chunk).is_err() {
            break;
        }
    }
    drop(stream);
    let _ = OutgoingBody::finish(body, None);
}

fn method(method: Method) -> String {
    match method {
        Method::Get => "GET".to_owned(),
        Method::Head => "HEAD".to_owned(),
        Method::Post => "POST".to_owned(),
        Method::Put => "PUT".to_owned(),
        Method::Delete => "DELETE".to_owned(),
        Method::Patch => "PATCH".to_owned(),
        other => format!("{other:?}"),
    }
}

/// Reads a whole body, up to a size limit.
pub(crate) fn read_body(body: &IncomingBody, bytes_max: usize) -> Result<Vec<u8>, ReadError> {
    let stream = body.stream().map_err(|()| ReadError::BrokenOff)?;
    let mut bytes = Vec::new();
    loop {
        match stream.blocking_read(bytes_max as u64) {
            Ok(chunk) => bytes.extend(chunk),
            Err(StreamError::Closed) => return Ok(bytes),
            Err(StreamError::LastOperationFailed(_)) => return Err(ReadError::BrokenOff),
        }
        if bytes.len() > bytes_max {
            return Err(ReadError::TooLong);
        }
    }
}
