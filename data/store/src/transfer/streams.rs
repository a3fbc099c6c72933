//! A job's streams from and to the leader.

use std::fs::File;

use prost::Message;
use skep_storage::StoreResult;
use skep_wire::pb;
use skep_wire::pb::store_job_reply::Reply;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tonic::Streaming;

use crate::call::failed;

/// The size of a piece of an export: far below gRPC's 4 MiB.
const CHUNK_BYTES: usize = 256 << 10;

/// A node's end of a job.
pub(crate) struct JobStreams<'a> {
    /// The leader's number for the job.
    pub(crate) id: u64,
    pub(crate) upload: &'a mut Streaming<pb::StoreChunk>,
    pub(crate) replies: &'a mpsc::Sender<Reply>,
}

impl JobStreams<'_> {
    /// The leader's next chunk. Fails once the leader has dropped the job.
    pub(crate) async fn receive(&mut self) -> StoreResult<pb::StoreChunk> {
        let chunk = self.upload.message().await.map_err(failed)?;
        chunk.ok_or_else(|| failed("the job was cancelled"))
    }

    /// Sends a message in pieces. Takes `&mut self` because `Streaming` is not `Sync`.
    pub(crate) async fn send(&mut self, message: impl Message) -> StoreResult<()> {
        for piece in message.encode_to_vec().chunks(CHUNK_BYTES) {
            self.send_piece(piece.to_vec()).await?;
        }
        Ok(())
    }

    /// Sends the file that `export` makes, unless the leader drops the job.
    pub(crate) async fn send_file(
        &mut self,
        export: impl Future<Output = StoreResult<File>>,
    ) -> StoreResult<()> {
        let replies = self.replies;
        let send = async {
            let mut file = tokio::fs::File::from_std(export.await?);
            loop {
                let mut data = Vec::with_capacity(CHUNK_BYTES);
                if file.read_buf(&mut data).await.map_err(failed)? == 0 {
                    return Ok(());
                }
                replies.send(Reply::Data(data)).await.map_err(failed)?;
            }
        };
        self.unless_cancelled(Box::pin(send)).await?
    }

    /// Runs `work` until the leader drops a job that sends no further chunk.
    pub(crate) async fn unless_cancelled<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> StoreResult<T> {
        tokio::select! {
            outcome = work => Ok(outcome),
            _ = self.upload.message() => Err(failed("the job was cancelled")),
        }
    }

    /// Sends data that the leader receives as one chunk.
    pub(crate) async fn send_piece(&mut self, data: Vec<u8>) -> StoreResult<()> {
        self.replies.send(Reply::Data(data)).await.map_err(|_| failed("the job was cancelled"))
    }
}
