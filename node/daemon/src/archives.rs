//! The archive services: tar streams to and from this node's tasks and volumes.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Cursor, Read, Write};
use std::sync::Arc;

use flate2::read::MultiGzDecoder;
use skep_api::{Caller, Error, ErrorKind, Result};
use skep_runtime::FileTree;
use skep_wire::{pb, to_status};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::control::caller;
use crate::remote_commands::{check_location, is_forwarded};
use crate::removal_log::{self, Report};
use crate::swarm::{State, Swarm};
use crate::tasks::{TenantCopy, admit_copy, check_write, task_id};

/// Concurrent transfers. Each holds a thread and a list of paths; further ones are refused.
/// Tenants have a limit of their own. Queueing could deadlock exports that are piped into imports.
const TRANSFERS_MAX: usize = 8;
/// Chunks buffered for a slow client before an export pauses.
const CHUNKS_QUEUED_MAX: usize = 4;
const CHUNK_BYTES: usize = 256 << 10;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

type Reply<T> = std::result::Result<T, Status>;
type Chunks = ReceiverStream<Reply<pb::ArchiveExportChunk>>;

#[derive(Clone)]
pub(crate) struct Service {
    swarm: Arc<Swarm>,
    transfers: Arc<Semaphore>,
}

impl Service {
    pub(crate) fn new(swarm: Arc<Swarm>) -> Self {
        Self { swarm, transfers: Arc::new(Semaphore::new(TRANSFERS_MAX)) }
    }

    pub(crate) async fn stat(
        &self,
        request: Request<pb::ArchiveLocation>,
    ) -> Reply<Response<pb::ArchiveStat>> {
        let found = self.look(caller(&request), request.get_ref(), |it, at| it.is_directory(at));
        let is_directory = found.await.map_err(status)?;
        Ok(Response::new(pb::ArchiveStat { is_directory }))
    }

    pub(crate) async fn export(
        &self,
        request: Request<pb::ExportArchiveRequest>,
    ) -> Reply<Response<Chunks>> {
        check_location(request.extensions(), request.get_ref().location.as_ref())
            .map_err(status)?;
        self.download(caller(&request), request.into_inner()).await
    }

    pub(crate) async fn import(
        &self,
        request: Request<Streaming<pb::ArchiveImportChunk>>,
    ) -> Reply<Response<pb::ArchiveImported>> {
        let (caller, mut report) = (caller(&request), removal_log::report_of(&request, false));
        report.is_import = true;
        // The leader has logged a call that it relays.
        let report = (!is_forwarded(request.extensions())).then_some(report);
        let (_, call, mut stream) = request.into_parts();
        let pb::ArchiveImportChunk { location, data, last } =
            stream.message().await?.unwrap_or_default();
        check_location(&call, location.as_ref()).map_err(status)?;
        let upload = Upload { stream, chunk: Cursor::new(data), last, tokio: Handle::current() };
        let (service, location) = (self.clone(), location.unwrap_or_default());
        // Spawned so that cleanup also runs when the client disconnects.
        let import = tokio::spawn(async move {
            let copy = service.admit(caller, &location).await?;
            match location.volume.is_empty() && !location.task.is_empty() {
                true => {
                    check_write(&service.swarm, caller, &location.task).await?;
                    service.extract(copy, &location, upload).await
                }
                false => service.import_volume(&location, upload, report).await,
            }
        });
        import.await.map_err(internal).flatten().map_err(status)?;
        Ok(Response::new(pb::ArchiveImported {}))
    }
}

impl Service {
    pub(crate) async fn stat_path(
        &self,
        request: Request<pb::ArchiveLocation>,
    ) -> Reply<Response<pb::PathStat>> {
        let found = self.look(caller(&request), request.get_ref(), |it, at| it.stat(at));
        let stat = found.await.map_err(status)?;
        let modified = stat.modified.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        Ok(Response::new(pb::PathStat {
            path: stat.path,
            is_directory: stat.is_directory,
            link_target: stat.link_target,
            size: stat.size,
            mode: stat.mode,
            modified_ns: skep_wire::nanos(modified),
        }))
    }
}

impl Service {
    /// A tenant reaches its volumes only through its tasks, which enforce its quotas.
    async fn admit(&self, caller: Caller, at: &pb::ArchiveLocation) -> Result<Option<TenantCopy>> {
        let is_volume = !at.volume.is_empty() || at.task.is_empty();
        if is_volume && self.swarm.tenant_call(caller).await?.is_some() {
            let message = "Permission denied: a tenant cannot import or export a volume";
            return Err(Error::new(ErrorKind::PermissionDenied, message)
                .hint("use `skep cp` with a task that mounts it"));
        }
        admit_copy(&self.swarm, caller, &at.task).await
    }

    /// Reads a path's metadata. A tenant's process may be paused, so it must not hold the blocking pool.
    async fn look<T: Send + 'static>(
        &self,
        caller: Caller,
        location: &pb::ArchiveLocation,
        read: fn(&FileTree, &str) -> Result<T>,
    ) -> Result<T> {
        let copy = self.admit(caller, location).await?;
        let (tree, path) = self.open(location).await?;
        let work = move || read(&tree, &path);
        match copy {
            Some(copy) => self.transfer(Some(copy), work).await,
            None => tokio::task::spawn_blocking(work).await.map_err(internal)?,
        }
    }

    async fn download(
        &self,
        caller: Caller,
        pb::ExportArchiveRequest { location, name, takes_any_copy }: pb::ExportArchiveRequest,
    ) -> Reply<Response<Chunks>> {
        let location = &location.unwrap_or_default();
        let copy = self.admit(caller, location).await.map_err(status)?;
        let (tree, path) = self.open(location).await.map_err(status)?;
        let mut doubt = None;
        if !(takes_any_copy || location.volume.is_empty()) {
            let check = self.swarm.check_current_copy(&location.volume, "add `--earlier`");
            doubt = Box::pin(check).await.map_err(status)?;
        }
        let (sender, receiver) = mpsc::channel(CHUNKS_QUEUED_MAX);
        let (service, download) = (self.clone(), Download(sender.clone()));
        let volume = tree.space().ok().filter(|_| !location.volume.is_empty());
        let export = move || {
            let mut archive = BufWriter::with_capacity(CHUNK_BYTES, &download);
            // If the client has disconnected, the next write fails too.
            let mut warn = |warning| drop(download.send(Vec::new(), vec![warning]));
            doubt.into_iter().for_each(&mut warn);
            match (name, volume) {
                (Some(name), _) => tree.export_as(&path, &name, &mut archive, &mut warn)?,
                (None, Some(volume)) => volume.export_live(&mut archive, &mut warn)?,
                (None, None) => tree.export(&path, &mut archive, &mut warn)?,
            }
            archive.flush().map_err(internal)
        };
        tokio::spawn(skep_api::boxed(async move {
            if let Err(error) = service.transfer(copy, export).await {
                // The client may have disconnected.
                let _ = sender.send(Err(status(error))).await;
            }
        }));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn open(&self, location: &pb::ArchiveLocation) -> Result<(FileTree, String)> {
        let state = self.swarm.state().await;
        let State::Member(member) = &*state else { return Err(self.swarm.no_swarm()) };
        Ok(match location.volume.as_str() {
            "" => (member.worker().files(task_id(&location.task)?)?, location.path.clone()),
            volume => (member.worker().volumes().files(volume)?, "/".to_owned()),
        })
    }

    async fn import_volume(
        &self,
        location: &pb::ArchiveLocation,
        upload: Upload,
        report: Option<Report>,
    ) -> Result<()> {
        let (volumes, name) = (self.swarm.volume_store().await?, &location.volume);
        let is_new = volumes.inspect(name).is_err();
        if !is_new {
            Box::pin(self.swarm.check_current_copy(name, "remove this copy first")).await?;
        }
        // A task that waits for a missing volume would start on the first files.
        if let Some(task) = volumes.users_of(name).first() {
            let message = format!("cannot import into volume {name}: it is in use by task {task}");
            return Err(Error::new(ErrorKind::FailedPrecondition, message)
                .hint("scale the service to 0 first, or import into a new volume"));
        }
        let volume = volumes.create(name, BTreeMap::new())?;
        let mut result = self.extract(None, location, upload).await;
        // Even a failed import may have replaced files.
        if let Some(report) = report.filter(|_| !is_new) {
            let done = std::future::ready((vec![name.clone()], result));
            result = removal_log::logged(self.swarm.clone(), report, done).await;
        }
        // A task or another import may have written to the new volume in the meantime.
        let is_empty = || volume.mountpoint.read_dir().is_ok_and(|mut all| all.next().is_none());
        if result.is_err()
            && is_new
            && is_empty()
            && let Err(error) = volumes.undo_creation(name).await
        {
            tracing::warn!(%error, "cannot remove the volume of a failed import");
        }
        result
    }

    async fn extract(
        &self,
        copy: Option<TenantCopy>,
        location: &pb::ArchiveLocation,
        mut upload: Upload,
    ) -> Result<()> {
        let (tree, path) = self.open(location).await?;
        let tokio = Handle::current();
        let import = move || {
            let mut start = Vec::new();
            (&mut upload)
                .take(GZIP_MAGIC.len() as u64)
                .read_to_end(&mut start)
                .map_err(internal)?;
            let mut archive = start.as_slice().chain(upload);
            match start == GZIP_MAGIC {
                true => tree.import(&path, &mut MultiGzDecoder::new(archive), &tokio),
                false => tree.import(&path, &mut archive, &tokio),
            }
        };
        self.transfer(copy, import).await
    }

    /// Runs `work` on its own thread: a slow client must not occupy the small blocking pool.
    async fn transfer<T: Send + 'static>(
        &self,
        copy: Option<TenantCopy>,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let permit = copy.is_none().then(|| self.transfers.try_acquire());
        let _permit = permit.transpose().map_err(|_| {
            let message = format!("this node already runs {TRANSFERS_MAX} directory transfers");
            Error::new(ErrorKind::Unavailable, message).hint("retry when one has finished")
        })?;
        let (sender, result) = oneshot::channel();
        let thread = std::thread::Builder::new().name("archive".to_owned());
        let run = move || {
            let result = work();
            // The thread may outlive its call.
            drop(copy);
            drop(sender.send(result));
        };
        thread.spawn(run).map_err(internal)?;
        result.await.map_err(internal)?
    }
}

/// A blocking writer to the client.
struct Download(mpsc::Sender<Reply<pb::ArchiveExportChunk>>);

impl Download {
    fn send(&self, data: Vec<u8>, warnings: Vec<String>) -> io::Result<()> {
        let sent = self.0.blocking_send(Ok(pb::ArchiveExportChunk { data, warnings }));
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for &Download {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.send(data.to_vec(), Vec::new()).map(|()| data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A blocking reader from the client. Fails if the stream ends before its last chunk.
struct Upload {
    stream: Streaming<pb::ArchiveImportChunk>,
    chunk: Cursor<Vec<u8>>,
    last: bool,
    tokio: Handle,
}

impl Read for Upload {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.chunk.read(buffer)?;
            if read > 0 || self.last || buffer.is_empty() {
                return Ok(read);
            }
            let next = self.tokio.block_on(self.stream.message()).map_err(io::Error::other)?;
            let next = next.ok_or_else(|| io::Error::other("the upload was interrupted"))?;
            (self.chunk, self.last) = (Cursor::new(next.data), next.last);
        }
    }
}

fn status(error: Error) -> Status {
    to_status(&error)
}

fn internal(error: impl std::fmt::Display) -> Error {
    Error::internal(format!("the transfer failed: {error}"))
}
