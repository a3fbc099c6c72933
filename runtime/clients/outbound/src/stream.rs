//! One connection to a server, read message by message.
//!
//! Reading can be cancelled at any time without losing bytes. After an I/O error, a protocol
//! violation or a cancelled write, every call fails.

use std::fmt::Display;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};
use futures_util::FutureExt;
use rustls::pki_types::CertificateDer;
use skep_runtime_base::{MemoryBudget, PIPE_BUFFER_MAX, Pipe};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use super::{Allowance, Dialer, Endpoint, Error, Origin, RESULT_BYTES_MAX, tls};

/// The bytes of one read. A message of at most this size needs no charge beyond its socket's.
const CHUNK_BYTES: usize = 16 << 10;
/// The reads between two yields, so that a fast server cannot keep a thread to itself.
const READS_PER_TURN: u32 = 8;
/// The bytes that are discarded after hanging up. A server that sends more is busy writing, and so
/// notices at once that the connection is dropped.
const DISCARDED_BYTES_MAX: usize = 64 << 20;

/// A connection, which counts as one of its task's sockets.
pub struct Stream {
    io: Either<Pipe, Box<TlsStream<Pipe>>>,
    endpoint: Endpoint,
    origin: Option<Arc<Origin>>,
    memory: Arc<MemoryBudget>,
    buffer: BytesMut,
    /// The charge for the large message that is being read.
    reserved: Option<Allowance>,
    /// The bytes to drop as they arrive.
    skipped: usize,
    reads: u32,
    read_at: Instant,
    is_writing: bool,
    failure: Option<Error>,
    _permit: Box<dyn Send + Sync>,
}

/// The bytes of a message, which are charged to the task while this lives.
pub struct Frame {
    pub bytes: BytesMut,
    _allowance: Option<Allowance>,
}

impl Stream {
    /// `permit` is dropped with the connection.
    pub fn new(
        pipe: Pipe,
        endpoint: Endpoint,
        memory: Arc<MemoryBudget>,
        permit: Box<dyn Send + Sync>,
    ) -> Self {
        Self {
            io: Either::Left(pipe),
            endpoint,
            origin: None,
            memory,
            buffer: BytesMut::new(),
            reserved: None,
            skipped: 0,
            reads: 0,
            read_at: Instant::now(),
            is_writing: false,
            failure: None,
            _permit: permit,
        }
    }

    /// Records how it reached its server.
    pub fn with_origin(mut self, dialer: Dialer, ip: IpAddr) -> Self {
        self.origin = Some(Arc::new(Origin { dialer, endpoint: self.endpoint.clone(), ip }));
        self
    }

    /// Starts TLS, and verifies the server's certificate for its host.
    pub async fn encrypt(self) -> Result<Self, Error> {
        let host = self.endpoint.host.clone();
        self.encrypt_with(&host, tls::Options::default()).await
    }

    /// Starts TLS, and verifies the server's certificate for `host`.
    pub async fn encrypt_with(
        mut self,
        host: &str,
        options: tls::Options<'_>,
    ) -> Result<Self, Error> {
        let endpoint = self.endpoint.clone();
        let failed = |why: String| Error::Connection(format!("TLS with {endpoint} failed: {why}"));
        let private = self.origin.as_ref().map(|it| it.dialer.roots(host, endpoint.port));
        let mut roots = private.transpose().map_err(failed)?.unwrap_or_default();
        let mut trust = options.trust;
        // Only the service decides that an authority is its own.
        trust.allows_any_name &= !roots.is_empty();
        roots.extend_from_slice(options.roots);
        let options = tls::Options { protocol: options.protocol, roots: &roots, trust };
        let pipe = match self.io {
            // Bytes from before the handshake would pass for encrypted ones.
            Either::Left(pipe) if self.buffer.is_empty() => pipe,
            _ => return Err(failed("the server sent unexpected data".to_owned())),
        };
        let origin = self.origin.as_ref().ok_or_else(|| failed("it has no dialer".to_owned()))?;
        let encrypted = origin.dialer.encrypt(pipe, host, options).await;
        self.io = Either::Right(Box::new(encrypted.map_err(failed)?));
        Ok(self)
    }

    /// The server's certificate, if the connection is encrypted.
    pub fn certificate(&self) -> Option<&CertificateDer<'static>> {
        match &self.io {
            Either::Left(_) => None,
            Either::Right(encrypted) => encrypted.get_ref().1.peer_certificates()?.first(),
        }
    }

    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    pub fn origin(&self) -> Option<Arc<Origin>> {
        self.origin.clone()
    }

    /// Stops sending, and waits until the server closes the connection. It is unusable afterwards.
    pub async fn hang_up(&mut self) {
        // Below TLS: MySQL would take an unread `close_notify` for a client that is still there.
        let pipe = match &mut self.io {
            Either::Left(pipe) => pipe,
            Either::Right(encrypted) => encrypted.get_mut().0,
        };
        let (reader, writer) = pipe.halves();
        writer.close();
        let mut discarded = 0;
        while discarded < DISCARDED_BYTES_MAX && self.failure.is_none() {
            match std::future::poll_fn(|cx| reader.poll_bytes(cx, PIPE_BUFFER_MAX)).await {
                Ok(bytes) if !bytes.is_empty() => discarded += bytes.len(),
                _ => return,
            }
            tokio::task::yield_now().await;
        }
    }

    /// An empty allowance of the connection's task, which can grow to `max` bytes.
    pub fn allowance(&self, max: usize) -> Allowance {
        Allowance::new(&self.memory, max)
    }

    /// Writes all bytes.
    pub async fn send(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.check()?;
        self.is_writing = true;
        let mut written = self.io.write_all(bytes).await;
        if written.is_ok() {
            written = self.io.flush().await;
        }
        self.is_writing = false;
        written.map_err(|error| self.lost(&error))
    }

    /// Writes a short message without waiting. If that fails, the connection is unusable.
    pub fn send_now(&mut self, bytes: &[u8]) -> bool {
        matches!(self.send(bytes).now_or_never(), Some(Ok(())))
    }

    /// Waits for at least `len` unread bytes, and returns all that have arrived. They are not
    /// charged, so `len` must have a small bound.
    pub async fn peek(&mut self, len: usize) -> Result<&[u8], Error> {
        self.check()?;
        while self.buffer.len() < len {
            self.reads = self.reads.wrapping_add(1);
            if self.reads.is_multiple_of(READS_PER_TURN) {
                tokio::task::yield_now().await;
            }
            self.fill().await?;
        }
        Ok(&self.buffer)
    }

    /// Reads a message of `len` bytes. One that is [too large](Error::TooLarge) is skipped.
    pub async fn read(&mut self, len: usize) -> Result<Frame, Error> {
        if len > CHUNK_BYTES && self.reserved.is_none() {
            let mut allowance = self.allowance(RESULT_BYTES_MAX);
            allowance.add(len).inspect_err(|_| self.skip(len))?;
            self.reserved = Some(allowance);
            self.buffer.reserve(len.saturating_sub(self.buffer.len()) + CHUNK_BYTES);
        }
        self.peek(len).await?;
        let bytes = self.buffer.split_to(len);
        Ok(Frame { bytes, _allowance: self.release_reserved() })
    }

    /// Drops the next `len` bytes, without waiting for them or buffering them.
    pub fn skip(&mut self, len: usize) {
        let buffered = len.min(self.buffer.len());
        self.buffer.advance(buffered);
        self.skipped = self.skipped.saturating_add(len - buffered);
        self.release_reserved();
    }

    /// Gives up the connection because the server broke the protocol.
    pub fn violation(&mut self, why: impl Display) -> Error {
        self.fail(format!("unexpected response from {}: {why}", self.endpoint))
    }

    /// Whether the connection is open and has no unread bytes. Does not wait.
    pub fn is_quiet(&mut self) -> bool {
        self.check().is_ok() && self.buffer.is_empty() && self.fill().now_or_never().is_none()
    }

    pub fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// When bytes were last read.
    pub fn read_at(&self) -> Instant {
        self.read_at
    }

    async fn fill(&mut self) -> Result<(), Error> {
        self.buffer.reserve(CHUNK_BYTES);
        let read = self.io.read_buf(&mut (&mut self.buffer).limit(CHUNK_BYTES)).await;
        match read {
            Ok(0) => return Err(self.lost(&io::ErrorKind::UnexpectedEof.into())),
            Ok(_) => self.read_at = Instant::now(),
            Err(error) => return Err(self.lost(&error)),
        }
        let dropped = self.skipped.min(self.buffer.len());
        self.buffer.advance(dropped);
        self.skipped -= dropped;
        Ok(())
    }

    /// Moves the unread bytes out of a large message's allocation, so that it can be freed.
    fn release_reserved(&mut self) -> Option<Allowance> {
        let reserved = self.reserved.take()?;
        self.buffer = BytesMut::from(&self.buffer[..]);
        Some(reserved)
    }

    fn check(&self) -> Result<(), Error> {
        match &self.failure {
            Some(failure) => Err(failure.clone()),
            None if self.is_writing => Err(Error::Connection(format!(
                "a cancelled call left the connection to {} unusable; open a new one",
                self.endpoint
            ))),
            None => Ok(()),
        }
    }

    fn lost(&mut self, error: &io::Error) -> Error {
        let why = match error.kind() {
            io::ErrorKind::UnexpectedEof => "closed by the server".to_owned(),
            _ => error.to_string(),
        };
        self.fail(format!("lost the connection to {}: {why}", self.endpoint))
    }

    fn fail(&mut self, text: String) -> Error {
        self.failure.get_or_insert(Error::Connection(text)).clone()
    }
}
