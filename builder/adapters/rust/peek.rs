//! A TCP stream's `peek`, which WASI lacks. It reads the data, and holds it for the next read.
//!
//! On WASI, tokio considers a stream readable until a read would block, so held data wakes its reader.

use std::collections::VecDeque;
use std::io::{self, IoSliceMut, Read};
use std::sync::{Mutex, MutexGuard};

#[derive(Default)]
pub(crate) struct Peeked(Mutex<Held>);

#[derive(Default)]
struct Held {
    data: VecDeque<u8>,
    /// The error that followed the data. The socket may report it only once.
    error: Option<io::Error>,
}

impl Peeked {
    fn held(&self) -> MutexGuard<'_, Held> {
        self.0.lock().unwrap()
    }

    pub(crate) fn peek(&self, mut socket: impl Read, buffer: &mut [u8]) -> io::Result<usize> {
        let mut held = self.held();
        let room = buffer.len().saturating_sub(held.data.len());
        if room > 0 && held.error.is_none() {
            match socket.read(&mut buffer[..room]) {
                Ok(count) => held.data.extend(&buffer[..count]),
                Err(error) if held.data.is_empty() => return Err(error),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => held.error = Some(error),
            }
        }
        if held.data.is_empty() {
            return held.error.take().map_or(Ok(0), Err);
        }
        (&*held.data.make_contiguous()).read(buffer)
    }

    pub(crate) fn read(&self, mut socket: impl Read, buffer: &mut [u8]) -> io::Result<usize> {
        let mut held = self.held();
        if !held.data.is_empty() {
            return held.data.read(buffer);
        }
        held.error.take().map_or_else(|| socket.read(buffer), Err)
    }

    /// Fills one buffer, as the C library's `readv` does.
    pub(crate) fn read_vectored(
        &self,
        socket: impl Read,
        buffers: &mut [IoSliceMut<'_>],
    ) -> io::Result<usize> {
        buffers.iter_mut().find(|it| !it.is_empty()).map_or(Ok(0), |it| self.read(socket, it))
    }

    /// Fails if the socket alone would lack data that has not been read.
    pub(crate) fn check_release(&self) -> io::Result<()> {
        if self.held().data.is_empty() {
            return Ok(());
        }
        let reason = "on WASI, a stream cannot be converted after `peek`; read those bytes first";
        Err(io::Error::new(io::ErrorKind::Unsupported, reason))
    }
}
