//! Times out a request body whose client has stopped sending.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use tokio::time::{Sleep, sleep};
use wasmtime_wasi_http::{Error, WasiBody};

use crate::{Output, OutputStream};

/// Makes `body` fail, with a line in the task's log, once its reader has waited `limit` for a frame.
pub(super) fn with_stall_limit(body: WasiBody, limit: Duration, log: &Arc<dyn Output>) -> WasiBody {
    if body.is_end_stream() {
        return body;
    }
    Upload { body, limit, timer: None, log: Some(log.clone()) }.boxed_unsync()
}

struct Upload {
    body: WasiBody,
    limit: Duration,
    /// Runs only while the reader waits, so a slow handler does not count against its client.
    timer: Option<Pin<Box<Sleep>>>,
    log: Option<Arc<dyn Output>>,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.timer = None;
            return Poll::Ready(frame);
        }
        let limit = self.limit;
        ready!(self.timer.get_or_insert_with(|| Box::pin(sleep(limit))).as_mut().poll(cx));
        if let Some(log) = self.log.take() {
            let line = format!("an upload timed out: the client sent nothing for {limit:?}");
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

    #[tokio::test]
    async fn a_stalled_upload_fails_after_the_data_that_arrived() {
        let (mut client, body) = HostOutgoingBody::new(StreamContext::Request, None, 1, 10);
        let mut stream = client.take_output_stream().unwrap();
        stream.write("half".into()).unwrap();
        let (sender, lines) = mpsc::channel();
        let log: Arc<dyn Output> = Arc::new(Log(sender));
        let mut body = with_stall_limit(body, Duration::from_millis(1), &log);
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "half");
        assert!(matches!(body.frame().await, Some(Err(Error::ConnectionReadTimeout))));
        assert!(lines.try_recv().unwrap().starts_with(b"an upload timed out"));
    }
}
