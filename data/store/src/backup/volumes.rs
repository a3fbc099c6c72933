//! Uploads and restores volumes. `skep_backup::volume` defines their snapshots.
//!
//! | step | why |
//! |---|---|
//! | declare the volume's origin | the leader records a branch, and names the usable bases |
//! | read it for its digest | an unchanged volume uploads nothing |
//! | read it again, and upload the chunks that its bases lack | files that changed recently are read from a copy |
//! | repeat that once, with copies of all files | if another file changed while it was read |
//! | start again once | if the leader has found one of its bases damaged meanwhile |

use std::fs;
use std::io::{self, BufWriter, Cursor, Read, Write};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use skep_api::{Error, ErrorKind, Result, StorageGrant};
use skep_backup::Checksum;
use skep_backup::layout::is_incremental;
use skep_backup::volume::{ChunkIndex, Encoder, Flaws, Trailer, TrailerReader};
use skep_wire::pb;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use super::client::{BackupClient, Upload, unavailable};
use super::lineage::{DeclaredVolume, declare_volume, mark_restored, on_disk};
use crate::host::Volumes;
use crate::transfer::streams::JobStreams;

/// How much of an archive is passed between threads at once.
const PIECE_BYTES: usize = 256 << 10;
/// The chunks of the volume's chain, beside its data.
const INDEX_FILE: &str = "backup.index";
/// A file that changed this recently is likely to change again during the upload.
const RECENT: Duration = Duration::from_secs(300);
/// Unchanged files cause no data, and the leader ends an upload that is silent for two minutes.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// One volume of this node.
#[derive(Clone)]
struct Volume {
    client: BackupClient,
    all: Arc<dyn Volumes>,
    name: String,
}

/// The outcome of reading a volume.
struct Scan {
    content: pb::VolumeContent,
    bytes: u64,
    flaws: Flaws,
    /// Whether a file changed that was not read from a copy.
    needs_copies: bool,
}

/// Measures an archive on its way to `output`.
struct Measured<W> {
    output: W,
    sum: Checksum,
    /// Closed once the backup is cancelled.
    pieces: mpsc::Sender<Vec<u8>>,
}

/// Uploads one volume, unless its newest snapshot has the same content.
pub(super) async fn upload(
    client: &BackupClient,
    volumes: &Arc<dyn Volumes>,
    name: &str,
) -> Result<()> {
    let restoring = |_| Error::new(ErrorKind::AlreadyExists, "the volume is being restored");
    let _turn = client.volume_lock(name).try_acquire_owned().map_err(restoring)?;
    let volume = Volume { client: client.clone(), all: volumes.clone(), name: name.to_owned() };
    let recent = SystemTime::now().checked_sub(RECENT).unwrap_or(SystemTime::UNIX_EPOCH);
    let declared = volume.declare().await?;
    let Scan { content, bytes, .. } = volume.measure().await?;
    if client.compare_volume(content).await {
        return Ok(());
    }
    let bases = declared.as_ref().map(|it| it.bases.clone()).unwrap_or_default();
    let Err(error) = Box::pin(volume.upload(declared, bytes, recent, false)).await else {
        return Ok(());
    };
    match volume.declare().await {
        Ok(Some(now)) if !now.bases.starts_with(&bases) => {
            Box::pin(volume.upload(Some(now), bytes, recent, false)).await
        }
        _ => Err(error),
    }
}

/// Fills a volume with the archive that the leader sends.
pub(crate) async fn restore(
    client: &BackupClient,
    volumes: &Arc<dyn Volumes>,
    job: pb::RestoreVolumeJob,
    streams: &mut JobStreams<'_>,
) -> Result<()> {
    let grant: StorageGrant = serde_json::from_slice(&job.grant).map_err(unavailable)?;
    let volume = Volume { client: client.clone(), all: volumes.clone(), name: job.name };
    let (mut turn, mut present_bytes) = (None, None);
    if grant.saves_files {
        turn = client.volume_lock(&volume.name).acquire_owned().await.ok();
        // It is measured before its tasks pause.
        present_bytes = Some(volume.measure().await.map_err(unsaved)?.bytes);
    }
    let (sender, archive) = Incoming::channel();
    let tokio = Handle::current();
    let imported = on_thread(move || {
        let (_turn, _context) = (turn, tokio.enter());
        let mut save = || match present_bytes {
            Some(bytes) => tokio.block_on(Box::pin(volume.save_replaced(bytes))).map_err(unsaved),
            None => Ok(()),
        };
        volume.fill(&grant, archive, &mut save)
    })?;
    forward(streams, sender).await;
    imported.await.map_err(unavailable)?
}

/// Passes the leader's chunks on, until either side ends.
pub(super) async fn forward(streams: &mut JobStreams<'_>, sender: mpsc::Sender<pb::StoreChunk>) {
    while let Ok(chunk) = streams.receive().await {
        let is_last = chunk.end;
        if sender.send(chunk).await.is_err() || is_last {
            break;
        }
    }
}

impl Volume {
    async fn declare(&self) -> Result<Option<DeclaredVolume>> {
        let Some(directory) = self.all.directory(&self.name) else { return Ok(None) };
        Box::pin(declare_volume(&self.client, &self.name, directory)).await.map(Some)
    }

    async fn measure(&self) -> Result<Scan> {
        let (sender, _pieces) = mpsc::channel(1);
        let volume = self.clone();
        on_thread(move || volume.scan(None, io::sink(), sender))?.await.map_err(unavailable)?
    }

    async fn save_replaced(&self, bytes: u64) -> Result<()> {
        Box::pin(self.upload(self.declare().await?, bytes, SystemTime::now(), true)).await
    }

    /// Uploads a snapshot of an archive that has about this size.
    async fn upload(
        &self,
        declared: Option<DeclaredVolume>,
        bytes: u64,
        mut copies_since: SystemTime,
        is_undo: bool,
    ) -> Result<()> {
        let Self { client, name, .. } = self;
        let (upload, mut scan, index) = loop {
            let mut index = load_index(declared.as_ref()).await?.prepare(bytes);
            let mut upload = client.volume(name, index.base(), is_undo).await?;
            if !is_incremental(upload.generation()) {
                index = ChunkIndex::empty(bytes);
            }
            let (scan, index) = self.send(&mut upload, index, copies_since).await?;
            if !scan.needs_copies || copies_since == SystemTime::UNIX_EPOCH {
                break (upload, scan, index);
            }
            copies_since = SystemTime::UNIX_EPOCH;
        };
        let generation = upload.generation().to_owned();
        if scan.flaws.count > 0 && is_undo {
            return Err(unavailable(scan.flaws));
        } else if scan.flaws.count > 0 {
            tracing::warn!(volume = name, "in its backup, {}", scan.flaws);
            client.report_flaws(name, &generation, scan.flaws).await?;
        }
        if let Some(declared) = &declared {
            declared.record_generation(&generation).await?;
        }
        scan.content.generation = upload.finish().await?.0;
        if let Some(path) = declared.map(|it| it.directory.join(INDEX_FILE)) {
            let save = move || skep_durable::replace(&path, &index.encode(), skep_durable::PRIVATE);
            if let Err(error) = on_disk(save).await {
                tracing::warn!(volume = name, %error, "its next backup repeats these changes");
            }
        }
        // If the leader misses this, the volume is only uploaded once more.
        client.compare_volume(scan.content).await;
        Ok(())
    }

    /// Writes the snapshot to `upload`, and returns the index that includes it.
    async fn send(
        &self,
        upload: &mut Upload,
        index: ChunkIndex,
        copies_since: SystemTime,
    ) -> Result<(Scan, ChunkIndex)> {
        let (sender, mut pieces) = mpsc::channel(1);
        let (volume, generation) = (self.clone(), upload.generation().to_owned());
        let encoded = on_thread(move || {
            let output = BufWriter::with_capacity(PIECE_BYTES, Outgoing(sender.clone()));
            let mut encoder = Encoder::new(index, output);
            let scan = volume.scan(Some(copies_since), &mut encoder, sender)?;
            Ok((scan, encoder.finish(generation).map_err(unavailable)?))
        })?;
        let mut silence = tokio::time::interval(KEEP_ALIVE);
        loop {
            tokio::select! {
                piece = pieces.recv() => match piece {
                    Some(piece) => upload.write(&piece).await?,
                    None => return encoded.await.map_err(unavailable)?,
                },
                _ = silence.tick() => upload.keep_alive().await?,
            }
        }
    }

    /// Writes the archive and its trailer to `output`. Blocks.
    fn scan(
        &self,
        copies_since: Option<SystemTime>,
        output: impl Write,
        pieces: mpsc::Sender<Vec<u8>>,
    ) -> Result<Scan> {
        let plan = self.client.0.plan.borrow().clone().unwrap_or_default();
        let (volume, requested_ns) = (self.name.clone(), plan.requested.as_nanos());
        let mut archive = Measured { output, sum: Checksum::default(), pieces };
        // The target gets the digest but not the recipient, so its readers cannot test a guess.
        archive.sum.update(plan.recipient.as_bytes());
        let (files, mut trailer) = (self.all.data_space(&volume)?, Trailer::default());
        let mut warn = |flaw: String| trailer.flaws.add(&flaw);
        let needs_copies = files.back_up_live(copies_since, &mut archive, &mut warn)?;
        if !files.is_same_directory(&*self.all.data_space(&volume)?) {
            return Err(unavailable("the volume was replaced during its backup"));
        }
        (trailer.volume, trailer.labels) = (volume.clone(), self.all.labels(&volume));
        archive.write_all(&trailer.encode()).map_err(unavailable)?;
        let (bytes, digest) = archive.sum.finish();
        let (digest, generation) = (digest.to_string(), String::new());
        let content = pb::VolumeContent { volume, digest, requested_ns, generation };
        Ok(Scan { content, bytes, flaws: trailer.flaws, needs_copies })
    }

    /// Blocks.
    fn fill(
        &self,
        grant: &StorageGrant,
        archive: Incoming,
        save: &mut dyn FnMut() -> Result<()>,
    ) -> Result<()> {
        let (Self { all, name, .. }, mut archive) = (self, TrailerReader::new(archive));
        all.restore_after(name, grant, &mut archive, save)?;
        all.directory(name).iter().for_each(|directory| mark_restored(directory));
        // A copy under another name is another volume.
        let Some(trailer) = archive.take_trailer().filter(|it| it.volume == *name) else {
            return Ok(());
        };
        all.restore_labels(name, trailer.labels).map_err(|error| {
            let message = format!("the files are restored, but not the labels: {}", error.message);
            Error { message, ..error }
        })
    }
}

/// The index of the usable bases. It is empty if its file is missing or damaged.
async fn load_index(volume: Option<&DeclaredVolume>) -> Result<ChunkIndex> {
    let Some(volume) = volume else { return Ok(ChunkIndex::default()) };
    let path = volume.directory.join(INDEX_FILE);
    let index = on_disk(move || Ok(fs::read(path).ok().and_then(|it| ChunkIndex::decode(&it))));
    Ok(index.await?.unwrap_or_default().limit_to(&volume.bases))
}

/// Only the text of a job's error reaches the user.
fn unsaved(error: Error) -> Error {
    let fix = "nothing was changed; add `--no-save` to give them up";
    Error::new(error.kind, format!("cannot save the present files: {}; {fix}", error.message))
}

/// Runs `work` on its own thread: a slow link must not occupy the small blocking pool.
pub(super) fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<oneshot::Receiver<Result<T>>> {
    let (sender, outcome) = oneshot::channel();
    let thread = std::thread::Builder::new().name("volume backup".to_owned());
    thread.spawn(move || drop(sender.send(work()))).map_err(unavailable)?;
    Ok(outcome)
}

impl<W: Write> Write for Measured<W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.pieces.is_closed() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let count = self.output.write(data)?;
        self.sum.update(&data[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

/// A blocking writer to the upload.
pub(super) struct Outgoing(pub(super) mpsc::Sender<Vec<u8>>);

impl Write for Outgoing {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(data.to_vec());
        sent.map(|()| data.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A blocking reader from the leader. It fails if the job ends before its last chunk.
pub(super) struct Incoming {
    chunks: mpsc::Receiver<pb::StoreChunk>,
    chunk: Cursor<Vec<u8>>,
    is_last: bool,
}

impl Incoming {
    pub(super) fn channel() -> (mpsc::Sender<pb::StoreChunk>, Self) {
        let (sender, chunks) = mpsc::channel(1);
        (sender, Self { chunks, chunk: Cursor::default(), is_last: false })
    }
}

impl Read for Incoming {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.chunk.read(buffer)?;
            if read > 0 || self.is_last || buffer.is_empty() {
                return Ok(read);
            }
            let next = self.chunks.blocking_recv();
            let next = next.ok_or_else(|| io::Error::other("the restore was interrupted"))?;
            self.chunk = Cursor::new(next.data);
            self.is_last = next.end;
        }
    }
}
