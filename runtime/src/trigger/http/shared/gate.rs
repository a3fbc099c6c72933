//! Holds back the input of an instance's WebSockets while a new request waits to begin.
//!
//! wasmtime begins a call only when no event is ready, so clients that send without pause would keep
//! it waiting for as long as they like.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, Waker};

use futures_util::stream::poll_fn;
use http_body::Body;
use http_body_util::{BodyExt, StreamBody};
use parking_lot::Mutex;
use wasmtime_wasi_http::WasiBody;

use crate::trigger::http::p3::Undelivered;

#[derive(Default)]
pub(super) struct Gate(Arc<Mutex<Held>>);

#[derive(Default)]
struct Held {
    call: Undelivered,
    readers: Vec<Waker>,
}

impl Gate {
    /// `body`, which yields nothing while the gate is closed.
    pub(super) fn guard(&self, mut body: WasiBody) -> WasiBody {
        let held = self.0.clone();
        let frames = poll_fn(move |cx| {
            let mut held = held.lock();
            if held.call.strong_count() > 0 {
                held.readers.push(cx.waker().clone());
                return Poll::Pending;
            }
            drop(held);
            Pin::new(&mut body).poll_frame(cx)
        });
        StreamBody::new(frames).boxed_unsync()
    }

    pub(super) fn close_for(&self, call: Undelivered) {
        self.0.lock().call = call;
    }

    /// Wakes the readers if the guest has received the call.
    pub(super) fn reopen(&self) {
        let mut held = self.0.lock();
        if held.call.strong_count() == 0 {
            held.readers.drain(..).for_each(Waker::wake);
        }
    }
}
