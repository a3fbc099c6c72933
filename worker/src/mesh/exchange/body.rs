//! HTTP bodies between two nodes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::FutureExt;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use prost::Message;
use skep_runtime::{HttpBody, HttpError};
use skep_runtime_base::PIPE_BUFFER_MAX;
use skep_wire::pb::MeshHead;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_util::io::poll_read_buf;
use tokio_util::task::AbortOnDropHandle;

use super::head;

/// The largest head; more than a published port accepts.
const HEAD_BYTES_MAX: usize = 512 << 10;
/// The size of a typical head and short body, which is cheap to allocate.
const SHORT_BYTES: usize = 1 << 10;
/// The read size for longer messages.
const READ_BYTES: usize = 8 << 10;
/// The least free space worth reading into.
const FREE_BYTES_MIN: usize = 64;
/// Chunks that are ready are batched up to this size.
const OUT_BYTES: usize = 16 << 10;

/// Sends the buffered prefix and the body, then ends the stream.
pub(super) async fn send(
    mut to: impl AsyncWrite + Unpin,
    mut out: BytesMut,
    mut body: HttpBody,
) -> io::Result<()> {
    while !body.is_end_stream() {
        let frame = match body.frame().now_or_never() {
            Some(frame) => frame,
            None => {
                to.write_all_buf(&mut out).await?;
                to.flush().await?;
                body.frame().await
            }
        };
        let Some(frame) = frame else { break };
        let frame = match frame {
            Ok(frame) => frame,
            Err(error) => {
                // A truncated length marks the body as broken. A reset would have to wait until
                // the stream's reading half is dropped too.
                out.put_u8(0);
                to.write_all_buf(&mut out).await?;
                to.shutdown().await?;
                return Err(io::Error::other(error));
            }
        };
        match frame.into_data() {
            Ok(data) if data.is_empty() => {}
            Ok(data) => {
                out.put_u32(u32::try_from(data.len()).map_err(io::Error::other)?);
                out.put_slice(&data);
            }
            Err(frame) => {
                out.put_u32(0);
                head::put_trailers(&frame.into_trailers().unwrap_or_default(), &mut out);
                break;
            }
        }
        if out.len() >= OUT_BYTES {
            to.write_all_buf(&mut out).await?;
        }
    }
    to.write_all_buf(&mut out).await?;
    to.shutdown().await
}

/// Reads from another node.
pub(super) struct MessageReader {
    from: Box<dyn AsyncRead + Unpin + Send>,
    buffer: BytesMut,
    /// The remaining body length, if known.
    length: Option<u64>,
    at: At,
    _guard: Option<AbortOnDropHandle<io::Result<()>>>,
}

/// The position in a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum At {
    /// The bytes left in a chunk; at zero, the next length follows.
    Piece(usize),
    Trailers,
    End,
}

impl MessageReader {
    pub(super) fn new(from: impl AsyncRead + Unpin + Send + 'static) -> Self {
        let (from, buffer) = (Box::new(from), BytesMut::with_capacity(SHORT_BYTES));
        Self { from, buffer, length: None, at: At::Piece(0), _guard: None }
    }

    /// Aborts `sending` with the body.
    pub(super) fn keep(&mut self, sending: AbortOnDropHandle<io::Result<()>>) {
        self._guard = Some(sending);
    }

    pub(super) async fn byte(&mut self) -> io::Result<u8> {
        self.fill(1).await?;
        Ok(self.buffer.get_u8())
    }

    /// Reads the request or response head.
    pub(super) async fn head(&mut self) -> io::Result<MeshHead> {
        self.fill(4).await?;
        let length = self.buffer.get_u32() as usize;
        if length > HEAD_BYTES_MAX {
            return Err(io::Error::other(format!("header is too large: {length} bytes")));
        }
        self.fill(length).await?;
        let head = MeshHead::decode(self.buffer.split_to(length))?;
        self.length = head.length;
        Ok(head)
    }

    /// The body after the head.
    pub(super) fn into_body(self) -> HttpBody {
        if self.length == Some(0) { crate::ingress::request::empty() } else { self.boxed_unsync() }
    }

    async fn fill(&mut self, length: usize) -> io::Result<()> {
        while self.buffer.len() < length {
            self.make_room();
            if self.from.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }

    fn make_room(&mut self) {
        if self.buffer.capacity() - self.buffer.len() < FREE_BYTES_MIN {
            let announced = if let At::Piece(left) = self.at { left } else { 0 };
            self.buffer.reserve(announced.clamp(READ_BYTES, PIPE_BUFFER_MAX));
        }
    }

    /// Reads more; false at EOF.
    fn poll_more(&mut self, cx: &mut Context<'_>) -> Poll<Result<bool, HttpError>> {
        self.make_room();
        let read = ready!(poll_read_buf(Pin::new(&mut self.from), cx, &mut self.buffer));
        Poll::Ready(read.map(|length| length > 0).map_err(|_| HttpError::ConnectionTerminated))
    }

    /// Takes the buffered part of the current chunk.
    fn take(&mut self, left: usize, cx: &mut Context<'_>) -> Bytes {
        let data = self.buffer.split_to(left.min(self.buffer.len())).freeze();
        self.at = At::Piece(left - data.len());
        if let Some(length) = &mut self.length {
            *length = length.saturating_sub(data.len() as u64);
            // An HTTP/1 server does not poll again, and dropping the stream before its end would
            // reset it. Trailers or an error may still follow.
            if *length == 0
                && matches!(self.poll_more(cx), Poll::Ready(Ok(false)))
                && self.buffer.is_empty()
            {
                self.at = At::End;
            }
        }
        data
    }

    fn poll_trailers(&mut self, cx: &mut Context<'_>) -> Poll<Result<Frame<Bytes>, HttpError>> {
        while ready!(self.poll_more(cx))? {
            if self.buffer.len() > HEAD_BYTES_MAX {
                return Poll::Ready(Err(HttpError::HttpResponseTrailerSectionSize(None)));
            }
        }
        self.at = At::End;
        let said = self.buffer.split().freeze();
        let said = said.get(4..).unwrap_or_default();
        let trailers = MeshHead::decode(said).map_err(|_| HttpError::HttpProtocolError)?;
        let trailers = head::headers(trailers.headers).map_err(|_| HttpError::HttpProtocolError)?;
        Poll::Ready(Ok(Frame::trailers(trailers)))
    }
}

impl Body for MessageReader {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        loop {
            match self.at {
                At::End => return Poll::Ready(None),
                At::Trailers => return self.poll_trailers(cx).map(Some),
                At::Piece(0) if self.buffer.len() >= 4 => {
                    self.at = match self.buffer.get_u32() {
                        0 => At::Trailers,
                        length => At::Piece(length as usize),
                    };
                    continue;
                }
                At::Piece(left) if left > 0 && !self.buffer.is_empty() => {
                    return Poll::Ready(Some(Ok(Frame::data(self.take(left, cx)))));
                }
                At::Piece(_) => {}
            }
            if !ready!(self.poll_more(cx))? {
                let is_whole = self.at == At::Piece(0)
                    && self.buffer.is_empty()
                    && self.length.is_none_or(|missing| missing == 0);
                self.at = At::End;
                let broken = Some(Err(HttpError::ConnectionTerminated));
                return Poll::Ready(if is_whole { None } else { broken });
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.at == At::End
    }

    fn size_hint(&self) -> SizeHint {
        self.length.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use http_body_util::StreamBody;
    use hyper::header::{HeaderMap, HeaderValue};

    use super::*;

    fn body(frames: Vec<Result<Frame<Bytes>, HttpError>>) -> HttpBody {
        StreamBody::new(stream::iter(frames)).boxed_unsync()
    }

    fn data(piece: &'static str) -> Result<Frame<Bytes>, HttpError> {
        Ok(Frame::data(Bytes::from_static(piece.as_bytes())))
    }

    #[tokio::test]
    async fn pieces_arrive_in_order_and_trailers_behind_them() {
        // Small buffers force partial reads.
        for room in [1, 5, 1024] {
            let (near, far) = tokio::io::duplex(room);
            let sum = HeaderValue::from_static("7");
            let trailers = HeaderMap::from_iter([("sum".parse().expect("a name"), sum.clone())]);
            let said = vec![data("one"), data(""), data("two"), Ok(Frame::trailers(trailers))];
            let sending = tokio::spawn(send(near, BytesMut::new(), body(said)));
            let heard = MessageReader::new(far).into_body().collect().await.expect("whole");
            sending.await.expect("ends").expect("sent");
            assert_eq!(heard.trailers().and_then(|trailers| trailers.get("sum")), Some(&sum));
            assert_eq!(heard.to_bytes(), "onetwo");
        }
    }

    #[tokio::test]
    async fn trailers_or_an_error_can_follow_a_stated_length() {
        for last in [Ok(Frame::trailers(HeaderMap::new())), Err(HttpError::ConnectionTerminated)] {
            let ((near, far), is_ok) = (tokio::io::duplex(64), last.is_ok());
            assert_eq!(
                send(near, BytesMut::new(), body(vec![data("ab"), last])).await.is_ok(),
                is_ok
            );
            let mut received =
                MessageReader { length: Some(2), ..MessageReader::new(far) }.into_body();
            assert!(received.frame().await.unwrap().unwrap().is_data());
            assert!(!received.is_end_stream());
            assert_eq!(received.frame().await.unwrap().is_ok(), is_ok);
        }
    }

    #[tokio::test]
    async fn a_truncation_is_not_a_clean_end() {
        let (mut near, far) = tokio::io::duplex(64);
        let said = vec![data("one"), Err(HttpError::ConnectionTerminated)];
        // The stream stays open, as it does while a handler holds the request's body.
        assert!(send(&mut near, BytesMut::new(), body(said)).await.is_err());
        let mut received = MessageReader::new(far).into_body();
        let first = received.frame().await.expect("a frame").expect("data");
        assert_eq!(first.into_data().expect("data"), "one");
        assert!(matches!(received.collect().await, Err(HttpError::ConnectionTerminated)));
        let short = MessageReader { length: Some(8), ..MessageReader::new(&b"\0\0\0\x04half"[..]) };
        assert!(matches!(short.into_body().collect().await, Err(HttpError::ConnectionTerminated)));
        let (mut near, far) = tokio::io::duplex(64);
        near.write_all(b"\0\0\0\x04half\0\0\0\x04ha").await.expect("written");
        drop(near);
        let heard = MessageReader::new(far).into_body().collect().await;
        assert!(matches!(heard, Err(HttpError::ConnectionTerminated)));
    }
}
