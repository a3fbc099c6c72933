//! Collects a command's standard output within the task's memory limit.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use parking_lot::Mutex;
use skep_runtime_base::{MemoryBudget, Refusal};
use tokio::io::AsyncWrite;
use wasmtime_wasi::cli::{IsTerminal, StdoutStream};
use wasmtime_wasi::p2::{OutputStream, Pollable, StreamError, StreamResult};

use crate::host::http::Buffer;

/// How much a guest may write at once.
const WRITE_MAX: usize = 64 << 10;
const FULL: &str = "the output exceeds the task's memory limit";

/// A standard output. Clones write to the same buffer, which is `None` once it has been taken.
#[derive(Clone)]
pub(super) struct Output(Arc<Mutex<Option<Result<Buffer, Refusal>>>>);

impl Output {
    pub(super) fn new(memory: &Arc<MemoryBudget>) -> Self {
        Self(Arc::new(Mutex::new(Some(Buffer::new(Vec::new(), memory)))))
    }

    /// Everything that was written, unless a part of it was refused.
    pub(super) fn take(self) -> Result<Bytes, Refusal> {
        let written = self.0.lock().take().transpose()?;
        Ok(written.map(Buffer::into_bytes).unwrap_or_default())
    }

    /// Whether the bytes were accepted. After one refusal, no more are.
    fn accept(&self, bytes: &[u8]) -> bool {
        let mut state = self.0.lock();
        let Some(Ok(buffer)) = &mut *state else { return false };
        let Err(refusal) = buffer.push(bytes) else { return true };
        *state = Some(Err(refusal));
        false
    }
}

impl IsTerminal for Output {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for Output {
    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }

    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(self.clone())
    }
}

#[async_trait::async_trait]
impl Pollable for Output {
    async fn ready(&mut self) {}
}

#[async_trait::async_trait]
impl OutputStream for Output {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.accept(&bytes).then_some(()).ok_or_else(|| StreamError::trap(FULL))
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(WRITE_MAX)
    }
}

impl AsyncWrite for Output {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let bytes = &bytes[..bytes.len().min(WRITE_MAX)];
        Poll::Ready(self.accept(bytes).then_some(bytes.len()).ok_or_else(|| io::Error::other(FULL)))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
