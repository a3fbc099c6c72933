//! Compresses a body as it streams. Whenever the service pauses, the client gets all that it has sent.

use std::io::{self, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use hyper::HeaderMap;
use hyper::body::{Body, Frame};
use skep_runtime::HttpError;
use tokio::time::{Sleep, sleep};

use super::budget::{Budget, EncoderPermit};

/// How much is compressed before other connections get the thread: well under a millisecond.
const SLICE_BYTES_MAX: usize = 16 << 10;
/// Fast levels, which give nearly all of the saving.
const GZIP_LEVEL: u32 = 4;
const ZSTD_LEVEL: i32 = 1;
/// A window of 128 KiB, which bounds an encoder's memory.
const ZSTD_WINDOW_LOG: u32 = 17;
/// What starting an encoder and flushing it cost, in bytes of input.
const START_COST: u64 = 16 << 10;
const FLUSH_COST: u64 = 1 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Coding {
    Gzip,
    Zstd,
}

/// A compressed body. If the original fails, so does this, without the coding's end marker.
pub(super) struct Compressed<B> {
    body: B,
    coding: Coding,
    /// From the first poll to the end of the original.
    encoder: Option<Encoder>,
    has_ended: bool,
    input: Bytes,
    is_flushed: bool,
    bytes_since_yield: usize,
    trailers: Option<HeaderMap>,
    pause: Option<Pin<Box<Sleep>>>,
    budget: Arc<Budget>,
    _permit: EncoderPermit,
}

enum Encoder {
    Gzip(GzEncoder<Vec<u8>>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

impl Coding {
    /// Of two with the same weight, the later is chosen.
    pub(super) const ALL: [Self; 2] = [Self::Gzip, Self::Zstd];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
        }
    }
}

impl<B: Body<Data = Bytes, Error = HttpError> + Unpin> Compressed<B> {
    pub(super) fn new(body: B, coding: Coding, budget: Arc<Budget>, permit: EncoderPermit) -> Self {
        budget.compressed(START_COST);
        Self {
            body,
            coding,
            encoder: None,
            has_ended: false,
            input: Bytes::new(),
            is_flushed: true,
            bytes_since_yield: 0,
            trailers: None,
            pause: None,
            budget,
            _permit: permit,
        }
    }

    /// Does one step, and returns its output, which may be empty.
    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<Result<Vec<u8>, HttpError>> {
        if !self.input.is_empty() {
            ready!(self.poll_turn(cx));
            let slice = self.input.split_to(self.input.len().min(SLICE_BYTES_MAX));
            self.budget.compressed(slice.len() as u64);
            self.bytes_since_yield += slice.len();
            self.is_flushed = false;
            return Poll::Ready(self.encode(|encoder| encoder.writer().write_all(&slice)));
        }
        match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Pending if self.is_flushed => return Poll::Pending,
            Poll::Pending => {
                self.budget.compressed(FLUSH_COST);
                self.is_flushed = true;
                return Poll::Ready(self.encode(|encoder| encoder.writer().flush()));
            }
            Poll::Ready(Some(frame)) => match frame?.into_data() {
                Ok(data) => {
                    self.input = data;
                    return Poll::Ready(Ok(Vec::new()));
                }
                Err(frame) => self.trailers = frame.into_trailers().ok(),
            },
            Poll::Ready(None) => {}
        }
        let rest = self.encode(Encoder::finish)?;
        self.has_ended = true;
        self.encoder = None;
        Poll::Ready(Ok(rest))
    }

    /// Lets other connections run, and waits for the owner's budget.
    fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.bytes_since_yield >= SLICE_BYTES_MAX {
            self.bytes_since_yield = 0;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if self.pause.is_none() {
            let wait = self.budget.compress_wait(0);
            self.pause = (!wait.is_zero()).then(|| Box::pin(sleep(wait)));
        }
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        Poll::Ready(())
    }

    fn encode(
        &mut self,
        step: impl FnOnce(&mut Encoder) -> io::Result<()>,
    ) -> Result<Vec<u8>, HttpError> {
        let failed = |error: io::Error| HttpError::InternalError(Some(error.to_string()));
        let encoder = match &mut self.encoder {
            Some(encoder) => encoder,
            none => none.insert(Encoder::new(self.coding).map_err(failed)?),
        };
        step(encoder).map_err(failed)?;
        Ok(std::mem::take(match encoder {
            Encoder::Gzip(gzip) => gzip.get_mut(),
            Encoder::Zstd(zstd) => zstd.get_mut(),
        }))
    }
}

impl<B: Body<Data = Bytes, Error = HttpError> + Unpin> Body for Compressed<B> {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        while !self.has_ended {
            let output = ready!(self.poll_step(cx))?;
            if !output.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(output.into()))));
            }
        }
        Poll::Ready(self.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended && self.trailers.is_none()
    }
}

impl Encoder {
    fn new(coding: Coding) -> io::Result<Self> {
        Ok(match coding {
            Coding::Gzip => Self::Gzip(GzEncoder::new(Vec::new(), Compression::new(GZIP_LEVEL))),
            Coding::Zstd => {
                let mut zstd = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
                zstd.window_log(ZSTD_WINDOW_LOG)?;
                Self::Zstd(zstd)
            }
        })
    }

    fn writer(&mut self) -> &mut dyn Write {
        match self {
            Self::Gzip(gzip) => gzip,
            Self::Zstd(zstd) => zstd,
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        match self {
            Self::Gzip(gzip) => gzip.try_finish(),
            Self::Zstd(zstd) => zstd.do_finish(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use futures_util::FutureExt;
    use http_body_util::{BodyExt, StreamBody};
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use super::super::budget::Budgets;
    use super::*;

    /// The text so far, and whether it has its end marker.
    fn decode(coding: Coding, bytes: &[u8]) -> (Vec<u8>, bool) {
        let mut text = Vec::new();
        let read = match coding {
            Coding::Gzip => flate2::read::GzDecoder::new(bytes).read_to_end(&mut text),
            Coding::Zstd => zstd::Decoder::new(bytes).unwrap().read_to_end(&mut text),
        };
        (text, read.is_ok())
    }

    #[tokio::test]
    async fn a_stream_is_not_held_back_and_keeps_its_trailers_or_its_error() {
        let long = "long ".repeat(SLICE_BYTES_MAX);
        for (coding, is_whole) in Coding::ALL.into_iter().flat_map(|it| [(it, true), (it, false)]) {
            let (service, frames) = tokio::sync::mpsc::unbounded_channel();
            let budget = Budgets::default().of(None);
            let permit = budget.encoder(0).unwrap();
            let frames = StreamBody::new(UnboundedReceiverStream::new(frames));
            let mut body = Compressed::new(frames, coding, budget, permit);
            let mut sent = Vec::new();
            service.send(Ok(Frame::data(Bytes::from("first")))).unwrap();
            while let Some(frame) = body.frame().now_or_never() {
                sent.extend(frame.unwrap().unwrap().into_data().unwrap());
            }
            assert_eq!(decode(coding, &sent), (b"first".to_vec(), false));

            service.send(Ok(Frame::data(long.clone().into()))).unwrap();
            let end = is_whole.then(|| Frame::trailers(HeaderMap::new()));
            service.send(end.ok_or(HttpError::HttpResponseIncomplete)).unwrap();
            let rest = body.collect().await;
            assert_eq!(rest.is_ok(), is_whole);
            if let Ok(rest) = rest {
                assert!(rest.trailers().is_some());
                sent.extend(rest.to_bytes());
                assert!(sent.len() < 1000);
                assert_eq!(decode(coding, &sent), (format!("first{long}").into_bytes(), true));
            }
        }
    }
}
