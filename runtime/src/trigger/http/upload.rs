//! Times out a request body that stalls or trickles, so that it cannot hold a request slot.
//!
//! An upload has an allowance of [`STALL_MAX`]. Waiting for the client uses it up, and data restores it
//! at [`BYTES_PER_SECOND_MIN`]. An upload of unknown length whose response has begun is a two-way
//! stream: any data in either direction restores the whole allowance.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep};
use wasmtime_wasi_http::{Error, WasiBody};

use super::delivery::STALL_MAX;
use crate::{Output, OutputStream};

/// The lowest sustained rate: 4 kbit/s, well below the slowest mobile links.
const BYTES_PER_SECOND_MIN: u32 = 500;

/// Enforces the minimum rate of one request's body.
pub struct UploadWatch(Option<Arc<Mutex<Allowance>>>);

struct Allowance {
    left: Duration,
    /// Set only while the reader waits, so a slow handler does not count against its client.
    waiting_since: Option<Instant>,
    has_length: bool,
    is_two_way: bool,
    has_expired: bool,
}

struct Upload {
    body: WasiBody,
    allowance: Arc<Mutex<Allowance>>,
    timer: Option<Pin<Box<Sleep>>>,
    log: Option<Arc<dyn Output>>,
}

impl UploadWatch {
    /// Returns a body that fails, with a line in `log`, if its client is too slow.
    pub fn start(body: WasiBody, log: Option<&Arc<dyn Output>>) -> (WasiBody, Self) {
        if body.is_end_stream() {
            return (body, Self(None));
        }
        let has_length = body.size_hint().exact().is_some();
        let allowance = Arc::new(Mutex::new(Allowance { has_length, ..Allowance::FULL }));
        let upload = Upload { body, allowance: allowance.clone(), timer: None, log: log.cloned() };
        (upload.boxed_unsync(), Self(Some(allowance)))
    }

    /// Whether the body has failed because its client was too slow.
    pub fn has_expired(&self) -> bool {
        self.0.as_ref().is_some_and(|allowance| allowance.lock().has_expired)
    }

    /// Notes that the response has begun, and counts its data as progress of a two-way stream.
    pub fn responded(self, response: Response<WasiBody>) -> Response<WasiBody> {
        let is_open_stream = |shared: &Arc<Mutex<Allowance>>| {
            Arc::strong_count(shared) > 1 && !shared.lock().has_length
        };
        let Some(allowance) = self.0.filter(is_open_stream) else { return response };
        allowance.lock().sent();
        let count = move |frame: Frame<Bytes>| {
            allowance.lock().sent();
            frame
        };
        response.map(|body| body.map_frame(count).boxed_unsync())
    }
}

impl Allowance {
    const FULL: Self = Self {
        left: STALL_MAX,
        waiting_since: None,
        has_length: false,
        is_two_way: false,
        has_expired: false,
    };

    fn received(&mut self, bytes: usize, waited: Duration) {
        let earned = match self.is_two_way {
            true => STALL_MAX,
            false => Duration::from_secs(bytes as u64) / BYTES_PER_SECOND_MIN,
        };
        self.left = (self.left.saturating_sub(waited) + earned).min(STALL_MAX);
    }

    fn sent(&mut self) {
        self.is_two_way = true;
        self.left = STALL_MAX;
        self.waiting_since = self.waiting_since.map(|_| Instant::now());
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let Self { body, allowance, timer, log } = self.get_mut();
        let mut allowance = allowance.lock();
        if !allowance.has_expired {
            if let Poll::Ready(frame) = Pin::new(body).poll_frame(cx) {
                let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
                let waited = allowance.waiting_since.take().map(|since| since.elapsed());
                allowance.received(data.map_or(0, Bytes::len), waited.unwrap_or_default());
                return Poll::Ready(frame);
            }
            let since = *allowance.waiting_since.get_or_insert_with(Instant::now);
            if since.elapsed() < allowance.left {
                let timer = timer.get_or_insert_with(|| Box::pin(sleep(STALL_MAX)));
                timer.as_mut().reset(since + allowance.left);
                ready!(timer.as_mut().poll(cx));
            }
            allowance.has_expired = true;
        }
        if let Some(log) = log.take() {
            let line = format!(
                "an upload timed out: the client sent nothing for {STALL_MAX:?}, or less than \
                 {BYTES_PER_SECOND_MIN} bytes per second for longer"
            );
            log.line(OutputStream::Stderr, line.as_bytes());
        }
        Poll::Ready(Some(Err(Error::ConnectionReadTimeout)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use wasmtime_wasi_http::p2::body::{HostOutgoingBody, StreamContext};

    use super::*;

    struct Log(mpsc::Sender<Vec<u8>>);

    impl Output for Log {
        fn line(&self, _: OutputStream, text: &[u8]) {
            self.0.send(text.to_vec()).unwrap();
        }
    }

    #[test]
    fn a_trickle_times_out_unless_it_is_a_two_way_stream() {
        let second = Duration::from_secs(1);
        for (bytes, is_two_way, expected) in
            [(1, false, Some(60)), (250, false, Some(119)), (500, false, None), (1, true, None)]
        {
            let mut allowance = Allowance { is_two_way, ..Allowance::FULL };
            // A fast start earns no extra time.
            allowance.received(1 << 30, Duration::ZERO);
            let expired = (1..1000).find(|_| {
                allowance.received(bytes, second);
                allowance.left < second
            });
            assert_eq!(expired, expected, "{bytes} bytes per second");
        }
    }

    #[test]
    fn only_an_upload_without_a_length_becomes_a_two_way_stream() {
        let sized = || {
            http_body_util::Full::<Bytes>::from("data")
                .map_err(|never| match never {})
                .boxed_unsync()
        };
        let (_client, open) = HostOutgoingBody::new(StreamContext::Request, None, 1, 10);
        for (body, expected) in [(sized(), false), (open, true)] {
            let (_body, watch) = UploadWatch::start(body, None);
            let allowance = watch.0.clone().unwrap();
            watch.responded(Response::new(sized()));
            assert_eq!(allowance.lock().is_two_way, expected);
        }
    }

    #[tokio::test]
    async fn a_stalled_upload_fails_after_the_data_that_arrived() {
        let (mut client, body) = HostOutgoingBody::new(StreamContext::Request, None, 1, 10);
        let mut stream = client.take_output_stream().unwrap();
        stream.write("half".into()).unwrap();
        let (sender, lines) = mpsc::channel();
        let log: Arc<dyn Output> = Arc::new(Log(sender));
        let (mut body, watch) = UploadWatch::start(body, Some(&log));
        watch.0.as_ref().unwrap().lock().left = Duration::ZERO;
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "half");
        assert!(matches!(body.frame().await, Some(Err(Error::ConnectionReadTimeout))));
        assert!(watch.has_expired());
        assert!(lines.try_recv().unwrap().starts_with(b"an upload timed out"));
    }
}
