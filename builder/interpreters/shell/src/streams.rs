//! Files and WASI's streams as the shell's descriptors.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bashkit::async_trait;
use bashkit::streams::{CHUNK_BYTES, Device, Fd, Io, Stream};
use wasip2::cli::{stderr, stdin, stdout, terminal_stderr, terminal_stdin, terminal_stdout};
use wasip2::io::streams::{InputStream, OutputStream, StreamError};

use crate::reactor::{ready, sleep};

/// `EIO`, which is all that WASI's libc says about a failed write.
const WRITE_FAILED: i32 = 29;

pub fn write_failure(error: io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(WRITE_FAILED) => io::Error::other("No space left on device, or an I/O error"),
        _ => error,
    }
}

/// The next bytes, or none at the end.
pub async fn read(stream: &InputStream) -> io::Result<Vec<u8>> {
    loop {
        ready(stream.subscribe()).await;
        match stream.read(CHUNK_BYTES as u64) {
            Ok(bytes) if bytes.is_empty() => {}
            Err(StreamError::Closed) => return Ok(Vec::new()),
            result => return result.map_err(failure),
        }
    }
}

/// Writes what fits, and returns how much that was.
pub async fn write_some(stream: &OutputStream, bytes: &[u8]) -> io::Result<usize> {
    loop {
        match stream.check_write().map_err(failure)?.min(bytes.len() as u64) as usize {
            0 => ready(stream.subscribe()).await,
            count => return stream.write(&bytes[..count]).map(|()| count).map_err(failure),
        }
    }
}

pub async fn write(stream: &OutputStream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        bytes = &bytes[write_some(stream, bytes).await?..];
    }
    // Otherwise another stream's or a child's output could overtake it.
    stream.flush().map_err(failure)?;
    ready(stream.subscribe()).await;
    Ok(())
}

fn failure(error: StreamError) -> io::Error {
    match error {
        StreamError::Closed => ErrorKind::BrokenPipe.into(),
        StreamError::LastOperationFailed(error) => io::Error::other(error.to_debug_string()),
    }
}

/// The shell's own three streams.
pub fn standard() -> Io {
    let mut io = Io::default();
    io.fds.insert(0, Stream::new(Input(Mutex::new(Arc::new(stdin::get_stdin())))));
    io.fds.insert(1, Stream::new(Output(1, stdout::get_stdout())));
    io.fds.insert(2, Stream::new(Output(2, stderr::get_stderr())));
    io
}

struct Input(Mutex<Arc<InputStream>>);

#[async_trait]
impl Device for Input {
    async fn read(&self) -> io::Result<Vec<u8>> {
        let stream = self.0.lock().unwrap().clone();
        let bytes = read(&stream).await?;
        if bytes.is_empty() && self.is_terminal() {
            // Ctrl-D ends only the input of one command.
            *self.0.lock().unwrap() = Arc::new(stdin::get_stdin());
        }
        Ok(bytes)
    }

    fn standard(&self) -> Option<i32> {
        Some(0)
    }

    fn is_terminal(&self) -> bool {
        terminal_stdin::get_terminal_stdin().is_some()
    }
}

struct Output(i32, OutputStream);

#[async_trait]
impl Device for Output {
    async fn write(&self, bytes: &[u8]) -> io::Result<()> {
        write(&self.1, bytes).await
    }

    fn standard(&self) -> Option<i32> {
        Some(self.0)
    }

    fn is_terminal(&self) -> bool {
        match self.0 {
            1 => terminal_stdout::get_terminal_stdout().is_some(),
            _ => terminal_stderr::get_terminal_stderr().is_some(),
        }
    }
}

/// A file or socket, whose calls block.
struct Blocking<T>(Mutex<T>, Option<PathBuf>);

pub fn of_file(file: File, path: &Path) -> Fd {
    Stream::new(Blocking(Mutex::new(file), Some(path.to_owned())))
}

pub fn of_socket(socket: TcpStream) -> Fd {
    Stream::new(Blocking(Mutex::new(socket), None))
}

#[async_trait]
impl<T: Read + Write + Send> Device for Blocking<T> {
    async fn read(&self) -> io::Result<Vec<u8>> {
        // An endless file must not keep signals and jobs waiting.
        sleep(Duration::ZERO).await;
        let mut bytes = vec![0; CHUNK_BYTES];
        let count = self.0.lock().unwrap().read(&mut bytes)?;
        bytes.truncate(count);
        Ok(bytes)
    }

    async fn write(&self, bytes: &[u8]) -> io::Result<()> {
        self.0.lock().unwrap().write_all(bytes).map_err(write_failure)
    }

    fn path(&self) -> Option<&Path> {
        self.1.as_deref()
    }
}
