//! A response's body, tied to the guest that writes it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use tokio_util::task::task_tracker::TaskTrackerToken;
use wasmtime_wasi_http::{Error, WasiBody};

use super::delivery::{Delivery, Phase};

/// A response's body. It reports the client's progress to the guest's [`Delivery`].
pub(super) struct GuestBody {
    body: WasiBody,
    delivery: Arc<Delivery>,
    progress: Progress,
    sent: u64,
    length: Option<u64>,
    /// A stopping task waits for its last response to be read, up to its grace period.
    _open: TaskTrackerToken,
}

#[derive(PartialEq, Eq)]
enum Progress {
    /// The server has not polled it, and need not for a response without a body.
    Unpolled,
    Sending,
    Ended,
}

impl GuestBody {
    pub(super) fn new(
        body: WasiBody,
        headers: &HeaderMap,
        (delivery, open): (Arc<Delivery>, TaskTrackerToken),
    ) -> Self {
        let length = headers.get(http::header::CONTENT_LENGTH);
        let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
        delivery.enter(Phase::AwaitingClient);
        Self { body, delivery, progress: Progress::Unpolled, sent: 0, length, _open: open }
    }
}

impl Body for GuestBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if self.progress == Progress::Unpolled {
            self.progress = Progress::Sending;
        }
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        match &frame {
            // A response to `HEAD` states a length and has no data.
            Poll::Ready(None)
                if self.sent > 0 && self.length.is_some_and(|all| self.sent < all) =>
            {
                return Poll::Ready(Some(Err(Error::HttpResponseIncomplete)));
            }
            Poll::Ready(None) => self.progress = Progress::Ended,
            Poll::Ready(Some(Ok(frame))) => {
                self.sent += frame.data_ref().map_or(0, |data| data.len() as u64);
                // A server need not poll for the end after trailers, or when it knows the length.
                if frame.is_trailers() || self.length.is_some_and(|length| self.sent >= length) {
                    self.progress = Progress::Ended;
                }
            }
            _ => {}
        }
        let has_more = frame.is_ready() && self.progress == Progress::Sending;
        self.delivery.enter(if has_more { Phase::AwaitingClient } else { Phase::CaughtUp });
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for GuestBody {
    fn drop(&mut self) {
        let is_cut_short = self.progress == Progress::Sending && !self.body.is_end_stream();
        self.delivery.enter(if is_cut_short { Phase::Abandoned } else { Phase::CaughtUp });
    }
}
