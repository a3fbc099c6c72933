//! An `outgoing-value` and its stream.
//!
//! Guests call `write-data` before or after they write the body, and may still hold the stream at
//! `finish`. Many flush every 4 KiB, so a flush does nothing: only `finish` promises anything.

use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use skep_runtime_base::Charge;
use wasmtime_wasi::p2::{DynOutputStream, OutputStream, Pollable, StreamError, StreamResult};

use super::backend::{BlobKey, BlobResult, BlobWriter};
use super::{PIECE_BYTES, blobs_of, buffered_bytes, charge};
use crate::host::stdio::LineWriter;
use crate::host::task::Task;

pub(super) struct Upload {
    value: Arc<Mutex<Value>>,
    has_stream: bool,
}

/// It is closed once its value is finished or dropped.
struct Body(Weak<Mutex<Value>>);

struct Value {
    task: Arc<Task>,
    /// Set from `write-data` until the object is stored.
    key: Option<BlobKey>,
    /// The next piece, which fills while the one before it is written.
    buffer: Vec<u8>,
    size: u64,
    held: Option<Charge>,
    phase: Phase,
}

type Writing = BoxFuture<'static, BlobResult<Box<dyn BlobWriter>>>;

enum Phase {
    New,
    Idle(Box<dyn BlobWriter>),
    Busy(Writing),
    Failed(String),
}

impl Upload {
    pub(super) fn new(task: Arc<Task>) -> Self {
        let value =
            Value { task, key: None, buffer: Vec::new(), size: 0, held: None, phase: Phase::New };
        Self { value: Arc::new(Mutex::new(value)), has_stream: false }
    }

    pub(super) fn stream(&mut self) -> Option<DynOutputStream> {
        if std::mem::replace(&mut self.has_stream, true) {
            return None;
        }
        Some(Box::new(Body(Arc::downgrade(&self.value))))
    }

    pub(super) fn name(&self, key: BlobKey) -> BlobResult<()> {
        let mut value = self.value.lock();
        match value.key.get_or_insert_with(|| key.clone()) {
            named if *named == key => Ok(()),
            named => Err(format!("the value is already for {:?}; use `copy-object`", named.path())),
        }
    }

    pub(super) async fn finish(self) -> BlobResult<()> {
        let key = self.value.lock().key.clone();
        let key = key.ok_or("the value has no name; call `write-data` before `finish`")?;
        let last = self.value.lock().send();
        let stored = async move { last.await?.finish(key).await }.await;
        match &stored {
            Ok(()) => self.value.lock().key = None,
            Err(why) => self.value.lock().phase = Phase::Failed(why.clone()),
        }
        stored
    }
}

impl Value {
    /// Takes the writer and the buffer, and writes that after any earlier piece.
    fn send(&mut self) -> Writing {
        let (task, key) = (self.task.clone(), self.key.clone());
        let piece = Bytes::from(std::mem::take(&mut self.buffer));
        let phase = std::mem::replace(&mut self.phase, Phase::New);
        Box::pin(async move {
            let mut writer = match phase {
                Phase::New => blobs_of(&task)?.create(key).await?,
                Phase::Idle(writer) => writer,
                Phase::Busy(writing) => writing.await?,
                Phase::Failed(why) => return Err(why),
            };
            writer.write(piece).await?;
            Ok(writer)
        })
    }

    /// Writes every full piece.
    fn poll_idle(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            self.phase = match &mut self.phase {
                Phase::Busy(writing) => {
                    ready!(writing.as_mut().poll(cx)).map_or_else(Phase::Failed, Phase::Idle)
                }
                _ if self.buffer.len() == PIECE_BYTES => Phase::Busy(self.send()),
                _ => return Poll::Ready(()),
            };
        }
    }

    /// How much the buffer accepts now.
    fn room(&mut self, cx: &mut Context<'_>) -> StreamResult<usize> {
        let _ = self.poll_idle(cx);
        match &self.phase {
            Phase::Failed(why) => {
                Err(StreamError::LastOperationFailed(wasmtime::format_err!("{why}")))
            }
            _ => Ok(PIECE_BYTES - self.buffer.len()),
        }
    }

    fn append(&mut self, bytes: &[u8]) {
        let before = buffered_bytes(&self.task, self.size);
        self.size += bytes.len() as u64;
        let after = buffered_bytes(&self.task, self.size);
        if after > before {
            self.held = None;
            match charge(&self.task, after) {
                Ok(held) => self.held = Some(held),
                Err(why) => {
                    (self.phase, self.buffer) = (Phase::Failed(why), Vec::new());
                    return;
                }
            }
        }
        self.buffer.extend_from_slice(bytes);
    }
}

/// The log names each unfinished object, because its `write-data` has reported success.
impl Drop for Value {
    fn drop(&mut self) {
        let Some(key) = &self.key else { return };
        let why = match &self.phase {
            Phase::Failed(why) => why.as_str(),
            _ => "it ended before `outgoing-value.finish` succeeded",
        };
        let (output, throttle) = (self.task.output.clone(), self.task.throttle.clone());
        let log = LineWriter::new(crate::OutputStream::Stderr, output, throttle);
        if log.wait().is_none() {
            log.feed(
                format!("skep: the write of blob {:?} failed: {why}\n", key.path()).as_bytes(),
            );
        }
    }
}

impl Body {
    fn value(&self) -> StreamResult<Arc<Mutex<Value>>> {
        self.0.upgrade().ok_or(StreamError::Closed)
    }
}

#[async_trait::async_trait]
impl Pollable for Body {
    async fn ready(&mut self) {
        let Some(value) = self.0.upgrade() else { return };
        poll_fn(|cx| match value.lock().room(cx) {
            Ok(0) => Poll::Pending,
            _ => Poll::Ready(()),
        })
        .await;
    }
}

impl OutputStream for Body {
    fn check_write(&mut self) -> StreamResult<usize> {
        self.value()?.lock().room(&mut Context::from_waker(Waker::noop()))
    }

    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if bytes.len() > self.check_write()? {
            return Err(StreamError::trap("the write exceeds what `check-write` permits"));
        }
        self.value()?.lock().append(&bytes);
        self.flush()
    }

    fn flush(&mut self) -> StreamResult<()> {
        self.check_write().map(drop)
    }
}
