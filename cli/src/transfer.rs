//! Bridges between blocking readers and writers, which decrypt and unpack, and async transfers.

use std::io::{self, BufWriter, Read, Write};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use skep_backup::ObjectStream;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::error::{CliError, CliResult};

/// The size of a piece, in both directions: far below gRPC's 4 MiB.
const PIECE_BYTES: usize = 1 << 20;
/// The pieces of a download that wait for their reader. A whole log fits, so that downloads which
/// run ahead do not use up the connection's window.
const PIECES_MAX: usize = 16;
/// How long a producer gets to report its own failure after the call has failed.
const FAILURE_TIME_MAX: Duration = Duration::from_secs(1);

/// Runs blocking work beside the transfers that feed it.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> CliResult<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?.map_err(explained)
}

/// Keeps the hint of an error that came through a reader.
pub(crate) fn explained(error: io::Error) -> CliError {
    match error.downcast::<skep_api::Error>() {
        Ok(error) => error.into(),
        Err(error) => error.into(),
    }
}

/// A blocking reader of an object whose download has begun.
pub(crate) struct Download {
    pieces: mpsc::Receiver<skep_api::Result<Bytes>>,
    piece: Bytes,
}

impl Download {
    pub(crate) fn start(
        tokio: &Handle,
        open: impl Future<Output = skep_api::Result<ObjectStream>> + Send + 'static,
    ) -> Self {
        let (sender, pieces) = mpsc::channel(PIECES_MAX);
        tokio.spawn(async move {
            if let Err(error) = forward(Box::pin(open).await, &sender).await {
                // The reader may be gone.
                let _ = sender.send(Err(error)).await;
            }
        });
        Self { pieces, piece: Bytes::new() }
    }
}

async fn forward(
    object: skep_api::Result<ObjectStream>,
    sender: &mpsc::Sender<skep_api::Result<Bytes>>,
) -> skep_api::Result<()> {
    let mut object = object?;
    let mut piece = Vec::new();
    loop {
        let next = object.try_next().await?;
        piece.extend_from_slice(next.as_deref().unwrap_or_default());
        if piece.len() >= PIECE_BYTES || next.is_none() {
            let sent = sender.send(Ok(std::mem::take(&mut piece).into())).await;
            if sent.is_err() || next.is_none() {
                return Ok(());
            }
        }
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let Some(piece) = self.pieces.blocking_recv() else { return Ok(0) };
            self.piece = piece.map_err(io::Error::other)?;
        }
        let count = buffer.len().min(self.piece.len());
        self.piece.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

/// Streams what `produce` writes into `call`. An empty piece marks the end of a complete stream.
pub(crate) async fn upload<T, F>(
    produce: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    call: impl FnOnce(BoxStream<'static, Vec<u8>>) -> F,
) -> CliResult<T>
where
    F: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
{
    let (sender, mut pieces) = mpsc::channel(1);
    let producer = tokio::task::spawn_blocking(move || {
        let mut output = BufWriter::with_capacity(PIECE_BYTES, Pieces(sender));
        produce(&mut output)?;
        output.flush()?;
        output.get_ref().send(Vec::new())
    });
    let called = call(stream::poll_fn(move |context| pieces.poll_recv(context)).boxed()).await;
    let status = match called {
        Ok(response) => return Ok(response.into_inner()),
        Err(status) => status,
    };
    // If the backup could not be read, the daemon only saw the stream end early.
    Err(match tokio::time::timeout(FAILURE_TIME_MAX, producer).await {
        Ok(Ok(Err(error))) if error.kind() != io::ErrorKind::BrokenPipe => explained(error),
        _ => status.into(),
    })
}

struct Pieces(mpsc::Sender<Vec<u8>>);

impl Pieces {
    fn send(&self, piece: Vec<u8>) -> io::Result<()> {
        self.0.blocking_send(piece).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for Pieces {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let piece = &data[..data.len().min(PIECE_BYTES)];
        if !piece.is_empty() {
            self.send(piece.to_vec())?;
        }
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
