//! Counts how a task's requests end, also those that it serves on its own sockets.
//!
//! Of a socket's traffic, only the head of the first response is parsed. HTTP/1 takes turns, so it is enough to look at the first bytes
//! of each turn:
//!
//! | after a write of the client that begins with a method | the request |
//! |---|---|
//! | the server writes a status line | has failed if the status is 500 or above |
//! | the server closes the connection | has failed |
//! | ... or does so within the stated length of its first response, to a `GET` | has failed |
//! | the client leaves | has failed if it waited for [`WAIT_MAX`] |
//! | the server writes anything else | has failed if it is the connection's first and names HTTP/1; otherwise it is not counted |

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{LatestRequests, RequestOutcomes};
use tokio::time::Instant;

/// A client that gives up after this time has not got its response in time.
pub const WAIT_MAX: Duration = Duration::from_secs(2);
const METHODS: [&str; 7] = ["GET ", "POST ", "PUT ", "PATCH ", "DELETE ", "HEAD ", "OPTIONS "];
/// The length of a response with more headers is not checked.
const HEADERS_MAX: usize = 64;
/// A status line up to the end of its code.
const STATUS_BYTES: usize = "HTTP/1.1 200".len();

/// The requests of one task.
#[derive(Debug, Default)]
pub struct RequestCounter {
    total: AtomicU64,
    /// The server errors, and the requests without a response.
    errors: AtomicU64,
    /// The handlers that failed, before or after their response began.
    faults: AtomicU64,
    latest: AtomicU64,
    /// The requests that began before the first good response.
    first: AtomicU64,
    has_responded: AtomicBool,
}

impl RequestCounter {
    pub fn begin(&self) {
        if !self.has_responded.load(Ordering::Relaxed) {
            self.first.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Notes a response that is no server error.
    pub fn responded(&self) {
        if !self.has_responded.load(Ordering::Relaxed) {
            self.has_responded.store(true, Ordering::Relaxed);
        }
    }

    /// The requests without a verdict, as long as none has had a good response.
    pub fn unanswered(&self) -> u64 {
        match self.has_responded.load(Ordering::Relaxed) {
            true => 0,
            false => self.first.load(Ordering::Relaxed).saturating_sub(self.outcomes().failed),
        }
    }

    pub fn count(&self, has_failed: bool) {
        self.total.fetch_add(1, Ordering::Relaxed);
        if has_failed {
            self.errors.fetch_add(1, Ordering::Relaxed);
        }
        self.note(has_failed);
    }

    pub fn count_fault(&self) {
        self.faults.fetch_add(1, Ordering::Relaxed);
        self.note(true);
    }

    /// A race loses one request of the sample. While all succeed, nothing is written.
    fn note(&self, has_failed: bool) {
        let before = self.latest();
        if before.with(has_failed) != before {
            self.latest.store(before.with(has_failed).0, Ordering::Relaxed);
        }
    }

    /// All requests so far.
    pub fn outcomes(&self) -> RequestOutcomes {
        let [errors, faults, total] =
            [&self.errors, &self.faults, &self.total].map(|it| it.load(Ordering::Relaxed));
        // Most faults also cause an error, so a sum would count them twice.
        RequestOutcomes::new(errors.max(faults), total)
    }

    /// The last ones.
    pub fn latest(&self) -> LatestRequests {
        LatestRequests(self.latest.load(Ordering::Relaxed))
    }
}

/// An end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Client,
    Server,
}

/// Follows the requests of one connection.
#[derive(Debug)]
pub(super) struct Turns {
    counter: Arc<RequestCounter>,
    open: Mutex<Option<OpenRequest>>,
    has_begun: AtomicBool,
    /// The bytes that the first response has yet to send. A connection ends with a response that is cut.
    owed: AtomicUsize,
}

#[derive(Debug)]
struct OpenRequest {
    began: Instant,
    /// A server may write its status line in pieces.
    status: [u8; STATUS_BYTES],
    written: usize,
    /// Whether the client has left early, or the response may have passed unseen.
    may_go_unanswered: bool,
    /// Later requests may be part of a body, and other protocols have commands such as `GET`.
    is_surely_http: bool,
    is_get: bool,
}

impl Turns {
    pub(super) fn new(counter: Arc<RequestCounter>) -> Self {
        Self { counter, open: Mutex::default(), has_begun: false.into(), owed: 0.into() }
    }

    pub(super) fn wrote(&self, side: Side, bytes: &[u8]) {
        let mut open = self.open.lock();
        let owed = self.owed.load(Ordering::Relaxed);
        if side == Side::Server && owed > 0 {
            self.owed.store(owed.saturating_sub(bytes.len()), Ordering::Relaxed);
        }
        match (side, &mut *open) {
            (Side::Client, None) if METHODS.iter().any(|it| bytes.starts_with(it.as_bytes())) => {
                let (began, status) = (Instant::now(), [0; STATUS_BYTES]);
                let is_surely_http =
                    !self.has_begun.swap(true, Ordering::Relaxed) && names_http(bytes);
                if is_surely_http {
                    self.counter.begin();
                }
                *open = Some(OpenRequest {
                    began,
                    status,
                    written: 0,
                    may_go_unanswered: false,
                    is_surely_http,
                    is_get: bytes.starts_with(b"GET "),
                });
            }
            (Side::Server, Some(request)) => {
                let count = bytes.len().min(STATUS_BYTES - request.written);
                request.status[request.written..][..count].copy_from_slice(&bytes[..count]);
                request.written += count;
                let status = &request.status[..request.written];
                if status.iter().zip(b"HTTP/1.").any(|(found, expected)| found != expected) {
                    if request.is_surely_http {
                        self.counter.count(true);
                    }
                    *open = None;
                    return;
                }
                match status.get("HTTP/1.1 ".len()..).unwrap_or_default() {
                    // The final response follows, unless it was in the same write.
                    b"100" | b"102" | b"103" => {
                        (request.written, request.may_go_unanswered) = (0, true);
                        request.is_surely_http = false;
                        self.counter.responded();
                    }
                    [first, _, _] => {
                        if *first < b'5' {
                            self.counter.responded();
                        }
                        if request.is_surely_http && request.is_get && !request.may_go_unanswered {
                            self.owed.store(rest_of_body(bytes).unwrap_or(0), Ordering::Relaxed);
                        }
                        self.counter.count(*first >= b'5');
                        *open = None;
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }

    /// A side has stopped writing. After the client, the server may still respond or drop the request.
    pub(super) fn closed(&self, side: Side) {
        let mut open = self.open.lock();
        if self.owed.swap(0, Ordering::Relaxed) > 0 && side == Side::Server {
            self.counter.count_fault();
        }
        let Some(request) = &mut *open else { return };
        let is_late = request.began.elapsed() >= WAIT_MAX;
        if side == Side::Client && !is_late {
            request.may_go_unanswered = true;
        } else if open.take().is_some_and(|request| !request.may_go_unanswered) {
            self.counter.count(true);
        }
    }
}

/// How much of a successful response is missing, if `start` has its whole head and that states a length.
fn rest_of_body(start: &[u8]) -> Option<usize> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(head) = response.parse(start).ok()? else { return None };
    let length = response.headers.iter().find(|it| it.name.eq_ignore_ascii_case("content-length"));
    let length: usize = str::from_utf8(length?.value).ok()?.parse().ok()?;
    (response.code == Some(200)).then_some(length.saturating_sub(start.len() - head))
}

fn names_http(request: &[u8]) -> bool {
    let line = request.split(|byte| b"\r\n".contains(byte)).next().unwrap_or_default();
    line.ends_with(b" HTTP/1.1") || line.ends_with(b" HTTP/1.0")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Pipe;

    /// `>` writes as the client and `<` as the server. `>` and `<` alone close, and `.` waits.
    #[tokio::test(start_paused = true)]
    async fn the_requests_of_a_connection_are_counted_by_their_status() {
        for (steps, expected) in [
            (">GET / |<HTTP/1.1 200 OK|<HTTP/1.1 500 in a body|>GET / |<HTTP/1.0 404 |<", (0, 2)),
            (">POST / |>GET in a body|<HTTP/1.1 |<5|<03 Busy|>GET / |<HTTP/1.1 500", (2, 2)),
            (">PUT / |<HTTP/1.1 100 Continue|>body|<HTTP/1.1 500", (1, 1)),
            (">GET / |<HTTP/1.1 103 Early Hints HTTP/1.1 200|<", (0, 0)),
            (">PUT / |<HTTP/1.1 413|>the rest|<", (0, 1)),
            (">GET / |<HTTP/1.1 101|>frame|<", (0, 1)),
            (">GET / |<", (1, 1)),
            (">GET / |.|>|<", (1, 1)),
            (">GET / |>|<", (0, 0)),
            (">GET / |>|<HTTP/1.0 500", (1, 1)),
            (">GET key|<$-1|<", (0, 0)),
            (">hello|.|<", (0, 0)),
            (">GET / HTTP/1.1\r\n|<oops|<", (1, 1)),
            (">GET / HTTP/1.1\r\n|<HTTP/1.1 200|>GET / HTTP/1.1\r\n|<of its body", (0, 1)),
        ] {
            let (counter, (mut client, mut server)) = (Arc::default(), Pipe::pair());
            client.count_requests(Arc::clone(&counter));
            for step in steps.split('|') {
                let end = if step.starts_with('>') { &mut client } else { &mut server };
                match &step[1..] {
                    _ if step == "." => tokio::time::advance(WAIT_MAX).await,
                    "" => end.halves().1.close(),
                    text => assert!(end.halves().1.try_give(text.as_bytes().into()).is_ok()),
                }
            }
            let RequestOutcomes { failed, total, .. } = counter.outcomes();
            assert_eq!((failed, total), expected, "{steps}");
            assert_eq!(counter.latest().last(63), counter.outcomes(), "{steps}");
        }
    }

    #[test]
    fn a_response_that_the_server_cuts_short_has_failed() {
        for (method, rest, closer, failed) in [
            ("GET", "", Side::Server, 1),
            ("GET", "cd", Side::Server, 0),
            ("GET", "", Side::Client, 0),
            ("HEAD", "", Side::Server, 0),
        ] {
            let turns = Turns::new(Arc::default());
            turns.wrote(Side::Client, format!("{method} / HTTP/1.1\r\n\r\n").as_bytes());
            turns.wrote(Side::Server, b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nab");
            turns.wrote(Side::Server, rest.as_bytes());
            turns.closed(closer);
            turns.closed(Side::Server);
            assert_eq!(
                turns.counter.outcomes(),
                RequestOutcomes::new(failed, 1),
                "{method} {rest}"
            );
        }
    }

    #[test]
    fn requests_are_unanswered_until_the_first_good_response() {
        let counter = Arc::<RequestCounter>::default();
        let open = ["GET / HTTP/1.1\r\n", "PUT / HTTP/1.0\r\n", "GET key\r\n"].map(|request| {
            let turns = Turns::new(counter.clone());
            turns.wrote(Side::Client, request.as_bytes());
            turns
        });
        assert_eq!(counter.unanswered(), 2);
        open[0].wrote(Side::Server, b"HTTP/1.1 500");
        assert_eq!(counter.unanswered(), 1);
        open[1].wrote(Side::Server, b"HTTP/1.1 404");
        counter.begin();
        assert_eq!(counter.unanswered(), 0);
    }

    #[test]
    fn the_latest_requests_show_an_outage_and_its_end() {
        let counter = RequestCounter::default();
        let add = |count, has_failed| (0..count).for_each(|_| counter.count(has_failed));
        add(1000, false);
        add(5, true);
        assert_eq!(counter.latest().last(4), RequestOutcomes::new(4, 4));
        assert_eq!(counter.latest().last(100), RequestOutcomes::new(5, 63));
        add(31, false);
        assert!(!counter.latest().has_recovered());
        add(1, false);
        assert!(counter.latest().has_recovered());
    }
}
