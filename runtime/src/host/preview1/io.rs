//! Reads, writes and seeks.
//!
//! A transfer moves in pieces, so that the host holds little of it and other guests run in between.
//! One that fails after its first piece is short, and the next call reports the error.

use bytes::Bytes;
use wasmtime_wasi::p2::bindings::filesystem::types::HostDescriptor;
use wasmtime_wasi::p2::{DynInputStream, StreamError};

use super::Call;
use super::descriptors::{File, Object, Port};
use super::errno::{Errno, Failure, Result};
use super::memory::{Buffers, Span};
use super::records::{fd_flags, rights};

/// The size of a piece, as in the streams of WASI 0.2.
const PIECE_MAX: usize = 64 * 1024;
/// The highest position in a file, as on Linux.
const POSITION_MAX: u64 = i64::MAX as u64;

impl Call<'_> {
    /// Reads at an offset, or else at the descriptor's position.
    pub(super) async fn read(&mut self, fd: u32, list: Span, at: Option<u64>, out: u32) -> Result {
        let mut buffers = self.memory.buffers(list)?;
        let descriptor = self.state.descriptors.get(fd)?;
        let is_blocking = descriptor.flags & fd_flags::NONBLOCK == 0;
        let len = match &mut descriptor.object {
            Object::Input(_) | Object::Output(_) | Object::Port(_) | Object::Socket(_)
                if at.is_some() =>
            {
                return Err(Errno::SPIPE.into());
            }
            Object::Socket(_) => return self.read_socket(fd, buffers, out),
            Object::Input(stream) | Object::Port(Port { input: stream, .. }) => {
                let max = buffers.remaining();
                let bytes = match is_blocking {
                    true => read_piece(stream, max).await?,
                    false => read_piece_now(stream, max)?,
                };
                self.memory.scatter(&mut buffers, &bytes);
                bytes.len()
            }
            Object::File(file) if file.rights & rights::READ != 0 => {
                let file = *file;
                let len = self.read_file(file, at.unwrap_or(file.position), buffers).await?;
                if at.is_none() {
                    self.state.descriptors.file(fd)?.position += len as u64;
                }
                len
            }
            Object::Directory(_) => return Err(Errno::ISDIR.into()),
            Object::File(_) | Object::Output(_) => return Err(Errno::BADF.into()),
        };
        self.memory.write_size(out, len)
    }

    async fn read_file(&mut self, file: File, at: u64, mut buffers: Buffers) -> Result<usize> {
        // A stream, because it does not copy a secret.
        let mut stream = self.state.files().input(file.handle.fd(), at)?;
        let mut done = 0;
        loop {
            let bytes = match read_piece(&mut stream, buffers.remaining()).await {
                Err(Failure::Errno(_)) if done > 0 => return Ok(done),
                bytes => bytes?,
            };
            self.memory.scatter(&mut buffers, &bytes);
            done += bytes.len();
            if bytes.len() < PIECE_MAX || buffers.remaining() == 0 {
                return Ok(done);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Writes at an offset, or else at the descriptor's position or the end of its file.
    pub(super) async fn write(&mut self, fd: u32, list: Span, at: Option<u64>, out: u32) -> Result {
        let mut buffers = self.memory.buffers(list)?;
        let descriptor = self.state.descriptors.get(fd)?;
        let flags = descriptor.flags;
        match &descriptor.object {
            Object::Input(_) | Object::Output(_) | Object::Port(_) | Object::Socket(_)
                if at.is_some() =>
            {
                return Err(Errno::SPIPE.into());
            }
            Object::Socket(_) => return self.write_socket(fd, buffers, out),
            Object::Output(_) | Object::Port(_) => {}
            Object::File(file) if file.rights & rights::WRITE != 0 => {}
            _ => return Err(Errno::BADF.into()),
        }
        let handle = descriptor.object.handle();
        let mut done = 0;
        while buffers.remaining() > 0 {
            if done > 0 {
                tokio::task::yield_now().await;
            }
            let piece = self.memory.gather(&mut buffers, PIECE_MAX);
            let len = piece.len();
            let at = at.map(|at| at.saturating_add(done as u64));
            let written = match self.write_piece(fd, piece, at).await {
                Err(Failure::Errno(_)) if done > 0 => 0,
                written => written?,
            };
            done += written;
            if written < len {
                break;
            }
        }
        match handle {
            Some(_) if flags & fd_flags::SYNC != 0 => self.sync(fd).await?,
            Some(_) if flags & fd_flags::DATA_SYNC != 0 => self.sync_data(fd).await?,
            _ => {}
        }
        self.memory.write_size(out, done)
    }

    async fn write_piece(&mut self, fd: u32, piece: Vec<u8>, at: Option<u64>) -> Result<usize> {
        let len = piece.len();
        let descriptor = self.state.descriptors.get(fd)?;
        if let Object::Port(port) = &mut descriptor.object
            && descriptor.flags & fd_flags::NONBLOCK != 0
        {
            let written = port.output.check_write()?.min(len);
            port.output.write(Bytes::from(piece).slice(..written))?;
            return if written == 0 { Err(Errno::AGAIN.into()) } else { Ok(written) };
        }
        // Output waits for the log's rate limit even if it is non-blocking, so that none is lost.
        if let Object::Output(stream) | Object::Port(Port { output: stream, .. }) =
            &mut descriptor.object
        {
            stream.blocking_write_and_flush(piece.into()).await?;
            return Ok(len);
        }
        let appends = at.is_none() && descriptor.flags & fd_flags::APPEND != 0;
        let File { handle, position, .. } = *self.state.descriptors.file(fd)?;
        let mut files = self.state.files();
        let (written, end) = if appends {
            let mut stream = files.output(handle.fd(), None)?;
            stream.blocking_write_and_flush(piece.into()).await?;
            (len, files.stat(handle.fd()).await?.size)
        } else {
            let written = files.write(handle.fd(), piece, at.unwrap_or(position)).await?;
            (written as usize, position + written)
        };
        if at.is_none() {
            self.state.descriptors.file(fd)?.position = end;
        }
        Ok(written)
    }

    pub(super) async fn seek(&mut self, fd: u32, offset: i64, whence: u32, out: u32) -> Result {
        let file = *self.state.descriptors.file(fd)?;
        let base = match whence {
            0 => 0,
            1 => file.position,
            2 => self.state.files().stat(file.handle.fd()).await?.size,
            _ => return Err(Errno::INVAL.into()),
        };
        let position = base.checked_add_signed(offset).filter(|at| *at <= POSITION_MAX);
        self.state.descriptors.file(fd)?.position = position.ok_or(Errno::INVAL)?;
        self.tell(fd, out)
    }

    pub(super) fn tell(&mut self, fd: u32, out: u32) -> Result {
        let position = self.state.descriptors.file(fd)?.position;
        self.memory.write(out, &position.to_le_bytes())
    }
}

/// Up to `max` bytes; none at the end of the stream.
async fn read_piece(stream: &mut DynInputStream, max: usize) -> Result<Bytes> {
    if max == 0 {
        return Ok(Bytes::new());
    }
    match stream.blocking_read(max.min(PIECE_MAX)).await {
        Err(StreamError::Closed) => Ok(Bytes::new()),
        bytes => Ok(bytes?),
    }
}

/// The same without waiting. Go reads its standard input so, to keep other goroutines running.
fn read_piece_now(stream: &mut DynInputStream, max: usize) -> Result<Bytes> {
    match stream.read(max.min(PIECE_MAX)) {
        Ok(bytes) if bytes.is_empty() && max > 0 => Err(Errno::AGAIN.into()),
        Err(StreamError::Closed) => Ok(Bytes::new()),
        bytes => Ok(bytes?),
    }
}
