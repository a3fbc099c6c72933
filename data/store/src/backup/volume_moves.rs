//! Connects the two ends of a volume's move to their jobs. The worker defines the stream.

use std::sync::Arc;

use skep_api::Result;
use skep_wire::pb;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::client::{BackupClient, unavailable};
use super::lineage::mark_restored;
use super::volumes::{Incoming, Outgoing, forward, on_thread};
use crate::host::Volumes;
use crate::transfer::streams::JobStreams;

/// Answers the questions before a move.
pub(crate) async fn check_volumes(
    volumes: Arc<dyn Volumes>,
    job: pb::VolumeCheckJob,
    streams: &mut JobStreams<'_>,
) -> Result<()> {
    let (tokio, is_measured) = (Handle::current(), !job.measured.is_empty());
    let checked = on_thread(move || {
        let _context = tokio.enter();
        volumes.check(&job)?;
        let sizes = job.measured.iter().map(|it| volumes.size(it));
        Result::Ok(sizes.fold([0, 0], |sum, size| [sum[0] + size[0], sum[1] + size[1]]))
    })?;
    let size: [u64; 2] = checked.await.map_err(unavailable)??;
    if is_measured {
        streams.send_piece(size.map(u64::to_be_bytes).concat()).await.map_err(unavailable)?;
    }
    Ok(())
}

/// Sends or receives a volume.
pub(crate) async fn move_volume(
    client: &BackupClient,
    volumes: Arc<dyn Volumes>,
    job: pb::VolumeJob,
    streams: &mut JobStreams<'_>,
) -> Result<()> {
    let name = job.volume.clone();
    if !job.receives {
        let (sender, mut pieces) = mpsc::channel(1);
        let sent = on_thread(move || volumes.send(&name, &mut Outgoing(sender)))?;
        while let Some(piece) = pieces.recv().await {
            streams.send_piece(piece).await.map_err(unavailable)?;
        }
        return sent.await.map_err(unavailable)?;
    }
    // An interrupted attempt may still be ending.
    let turn = client.volume_lock(&name).acquire_owned().await;
    let ((sender, mut stream), tokio) = (Incoming::channel(), Handle::current());
    let received = on_thread(move || {
        let (_turn, _context) = (turn, tokio.enter());
        volumes.receive(&job, &mut stream)?;
        // Its next backup starts no branch, even if this node has backed up an older copy.
        volumes.directory(&name).iter().for_each(|directory| mark_restored(directory));
        Ok(())
    })?;
    forward(streams, sender).await;
    received.await.map_err(unavailable)?
}
