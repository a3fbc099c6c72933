//! A pipe between a parent and its child. Each end is a console with one stream.

use std::sync::Arc;

use async_trait::async_trait;
use skep_runtime_base::{Charge, MemoryBudget, Refusal};
use tokio::sync::watch;

use crate::{Console, OutputStream};

/// The unread bytes at which a writer waits, as on Linux.
const WINDOW_BYTES: usize = 64 << 10;
/// The unread bytes at which a writer that does not wait breaks the pipe.
const PIPE_BYTES_MAX: usize = 256 << 10;

/// Dropping any end closes the pipe. What it holds stays readable.
#[derive(Clone)]
pub(super) struct End(watch::Sender<Buffer>);

struct Buffer {
    unread: Vec<u8>,
    is_closed: bool,
    _charge: Charge,
}

impl End {
    pub(super) fn new(memory: &Arc<MemoryBudget>) -> Result<Self, Refusal> {
        let _charge = memory.charge(PIPE_BYTES_MAX as u64)?;
        Ok(Self(watch::Sender::new(Buffer { unread: Vec::new(), is_closed: false, _charge })))
    }

    pub(super) fn console(&self) -> Arc<dyn Console> {
        Arc::new(self.clone())
    }

    async fn wait_for(&self, is_ready: fn(usize) -> bool) {
        let mut changes = self.0.subscribe();
        drop(changes.wait_for(|it| it.is_closed || is_ready(it.unread.len())).await);
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.0.send_modify(|buffer| buffer.is_closed = true);
    }
}

#[async_trait]
impl Console for End {
    fn terminals(&self) -> [bool; 3] {
        [false; 3]
    }

    async fn read(&self) -> Vec<u8> {
        self.wait_for(|unread| unread > 0).await;
        let mut bytes = Vec::new();
        self.0.send_modify(|buffer| bytes = std::mem::take(&mut buffer.unread));
        bytes
    }

    fn write(&self, _: OutputStream, bytes: &[u8]) {
        self.0.send_modify(|buffer| {
            buffer.is_closed |= buffer.unread.len() + bytes.len() > PIPE_BYTES_MAX;
            if !buffer.is_closed {
                buffer.unread.extend_from_slice(bytes);
            }
        });
    }

    async fn writable(&self) {
        self.wait_for(|unread| unread < WINDOW_BYTES).await;
    }

    fn is_closed(&self) -> bool {
        self.0.borrow().is_closed
    }
}
