//! The lines that failed and slow requests leave in a task's log.

use std::fmt;
use std::time::Instant;

use http::uri::PathAndQuery;
use http::{Method, Request, StatusCode};
use skep_api::excerpt;
use skep_runtime_base::WAIT_MAX;

use crate::{Output, OutputStream};

/// A request's method and path. The query is not shown, because it often holds credentials.
#[derive(Clone)]
pub(super) struct RequestName {
    method: Method,
    target: Option<PathAndQuery>,
    /// Whether a client sent it, rather than a health check or a component of the same app.
    pub(super) is_traffic: bool,
}

impl RequestName {
    pub(super) fn of<B>(request: &Request<B>) -> Self {
        let target = request.uri().path_and_query().cloned();
        Self { method: request.method().clone(), target, is_traffic: true }
    }

    pub(super) fn log_failure(&self, log: &dyn Output, reason: &str) {
        let (first, rest) = reason.split_at(reason.find('\n').unwrap_or(reason.len()));
        let line = format!("a request failed: {first} ({self}){rest}");
        log.line(OutputStream::Stderr, line.as_bytes());
    }

    /// Logs a server error that the handler chose. SDKs turn uncaught errors into these.
    pub(super) fn log_status(&self, log: &dyn Output, status: StatusCode) {
        if status.is_server_error() {
            self.log_failure(log, &format!("the handler responded with {}", status.as_u16()));
        }
    }
}

impl fmt::Display for RequestName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.target.as_ref().map_or("/", PathAndQuery::path);
        write!(f, "{} {}", excerpt(self.method.as_str()), excerpt(path).escape_debug())
    }
}

/// Logs a slow request when it is dropped, which also covers a client that gives up.
pub(super) struct Stopwatch<'a> {
    name: &'a RequestName,
    log: &'a dyn Output,
    began: Instant,
    status: Option<StatusCode>,
}

impl<'a> Stopwatch<'a> {
    pub(super) fn new(name: &'a RequestName, log: &'a dyn Output, began: Instant) -> Self {
        Self { name, log, began, status: None }
    }

    pub(super) fn responded(mut self, status: StatusCode) {
        self.status = Some(status);
    }
}

impl Drop for Stopwatch<'_> {
    fn drop(&mut self) {
        let waited = self.began.elapsed();
        if waited < WAIT_MAX {
            return;
        }
        let outcome = match self.status {
            Some(status) => format!("status {}", status.as_u16()),
            None => "no response".to_owned(),
        };
        let seconds = waited.as_secs_f64();
        let line = format!("a request was slow: {outcome} after {seconds:.1} s ({})", self.name);
        self.log.line(OutputStream::Stderr, line.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[derive(Default)]
    struct Lines(Mutex<Vec<String>>);

    impl Output for Lines {
        fn line(&self, _: OutputStream, text: &[u8]) {
            self.0.lock().push(String::from_utf8_lossy(text).into_owned());
        }
    }

    fn name() -> RequestName {
        RequestName::of(&Request::post("http://shop/cart?token=secret").body(()).unwrap())
    }

    #[test]
    fn a_failure_names_its_request_without_the_query() {
        let log = Lines::default();
        name().log_failure(&log, "trapped\n  at main");
        name().log_status(&log, StatusCode::NOT_FOUND);
        name().log_status(&log, StatusCode::BAD_GATEWAY);
        let expected = [
            "a request failed: trapped (POST /cart)\n  at main",
            "a request failed: the handler responded with 502 (POST /cart)",
        ];
        assert_eq!(*log.0.lock(), expected);
    }

    #[test]
    fn a_slow_request_is_logged_with_or_without_a_response() {
        let log = Lines::default();
        let name = name();
        let long_ago = Instant::now().checked_sub(WAIT_MAX).unwrap();
        Stopwatch::new(&name, &log, Instant::now() + 100 * WAIT_MAX).responded(StatusCode::OK);
        Stopwatch::new(&name, &log, long_ago).responded(StatusCode::OK);
        drop(Stopwatch::new(&name, &log, long_ago));
        let lines = log.0.lock();
        assert_eq!(lines.len(), 2);
        assert!(lines[0].starts_with("a request was slow: status 200 after "), "{lines:?}");
        assert!(lines[1].starts_with("a request was slow: no response after "), "{lines:?}");
        assert!(lines.iter().all(|line| line.ends_with(" s (POST /cart)")), "{lines:?}");
    }
}
