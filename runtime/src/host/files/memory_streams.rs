//! Reading and writing a file in memory.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use rustix::io::Errno;
use wasmtime_wasi::p2::bindings::filesystem::types::ErrorCode;
use wasmtime_wasi::p2::{InputStream, OutputStream, Pollable, StreamError, StreamResult};

use super::memory::Open;
use super::read_stream::READ_MAX;

/// The size of one write.
const WRITE_MAX: usize = 64 * 1024;

/// Reads a file in memory from an offset.
pub(super) struct MemoryReadStream {
    pub(super) open: Arc<Open>,
    pub(super) position: u64,
}

#[async_trait::async_trait]
impl Pollable for MemoryReadStream {
    async fn ready(&mut self) {}
}

#[async_trait::async_trait]
impl InputStream for MemoryReadStream {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        if size == 0 {
            return Ok(Bytes::new());
        }
        let bytes = self.open.read(self.position, size.min(READ_MAX)).map_err(failed)?;
        if bytes.is_empty() {
            return Err(StreamError::Closed);
        }
        self.position += bytes.len() as u64;
        Ok(bytes.into())
    }
}

/// Writes to a file in memory from an offset, or appends to it.
pub(super) struct MemoryWriteStream {
    pub(super) open: Arc<Open>,
    pub(super) position: Option<u64>,
}

#[async_trait::async_trait]
impl Pollable for MemoryWriteStream {
    async fn ready(&mut self) {}
}

#[async_trait::async_trait]
impl OutputStream for MemoryWriteStream {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let written = match &mut self.position {
                Some(position) => {
                    let written = self.open.write(*position, rest).map_err(failed)?;
                    *position += written as u64;
                    written
                }
                None => self.open.append(rest).map_err(failed)?,
            };
            rest = &rest[written..];
        }
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(WRITE_MAX)
    }
}

/// A guest decodes a stream's error through its OS error number.
fn failed(code: ErrorCode) -> StreamError {
    let errno = match code {
        ErrorCode::InsufficientSpace => Errno::NOSPC,
        ErrorCode::FileTooLarge => Errno::FBIG,
        ErrorCode::IsDirectory => Errno::ISDIR,
        _ => Errno::IO,
    };
    StreamError::LastOperationFailed(io::Error::from(errno).into())
}
