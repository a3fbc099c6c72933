//! Accounts for the host files and directories that a task has open, and for its writes to them.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use rustix::io::Errno;
use skep_runtime_base::{Charge, FILE_SLOTS, MemoryBudget, Slot, SlotShare};
use skep_storage::{SEEK_COST, Space};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wasmtime_wasi::p2::pipe::ClosedOutputStream;
use wasmtime_wasi::p2::{
    DynInputStream, DynOutputStream, InputStream, OutputStream, Pollable, StreamError, StreamResult,
};
use wasmtime_wasi::runtime::{AbortOnDropJoinHandle, spawn};

use super::threads::{ThreadLease, ThreadShare};

/// How many host files and directories one task can have open, including through streams. Each
/// takes a descriptor of the node's process. This is Linux's default limit for a process.
pub const OPEN_FILES_MAX: u32 = 1024;

/// How many streams and directory listings one task has open on the host's files: two for each file.
/// Each can hold a buffer and one place in a queue for threads.
const OPEN_STREAMS_MAX: usize = 2 * OPEN_FILES_MAX as usize;

/// Counts a task's open files and streams.
pub(crate) struct FileQuota {
    files: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    descriptors: Arc<SlotShare>,
    memory: OnceLock<Arc<MemoryBudget>>,
    pub(super) threads: ThreadShare,
    pub(super) traffic: Arc<Traffic>,
}

/// The bytes that a task has read from the host's files, and written to them. The kernel's figures
/// would reveal what other tasks have brought into its cache.
#[derive(Default)]
pub(super) struct Traffic {
    read: AtomicU64,
    written: AtomicU64,
}

impl Traffic {
    pub(super) fn add_read(&self, bytes: usize) {
        self.read.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn add_written(&self, bytes: u64) {
        self.written.fetch_add(bytes, Relaxed);
    }
}

/// The right to one open file.
type FilePermit = (OwnedSemaphorePermit, Slot);
/// The right to one listing, which is a stream with a descriptor of its own.
pub(super) type ListingPermit = (StreamPermit, Slot);

/// The right to one stream and its buffer.
pub(super) struct StreamPermit {
    pub(super) threads: ThreadShare,
    traffic: Arc<Traffic>,
    _stream: OwnedSemaphorePermit,
    _buffer: Option<Charge>,
}

impl Default for FileQuota {
    fn default() -> Self {
        Self {
            files: Arc::new(Semaphore::new(OPEN_FILES_MAX as usize)),
            streams: Arc::new(Semaphore::new(OPEN_STREAMS_MAX)),
            descriptors: FILE_SLOTS.share(),
            memory: OnceLock::new(),
            threads: ThreadShare::default(),
            traffic: Arc::default(),
        }
    }
}

impl FileQuota {
    /// How many of the host's files and directories are open.
    pub(crate) fn count(&self) -> usize {
        OPEN_FILES_MAX as usize - self.files.available_permits()
    }

    /// The blocks of 512 bytes that were read, and those that were written.
    pub(crate) fn blocks(&self) -> [u64; 2] {
        [&self.traffic.read, &self.traffic.written].map(|bytes| bytes.load(Relaxed).div_ceil(512))
    }

    pub(super) fn charge_to(&self, memory: &Arc<MemoryBudget>) {
        self.memory.get_or_init(|| memory.clone());
    }

    pub(super) fn stream(&self) -> Option<StreamPermit> {
        let permit = self.streams.clone().try_acquire_owned().ok()?;
        let buffer = self.memory.get().map(|memory| memory.charge_node(WRITE_MAX as u64));
        let buffer = buffer.transpose().ok()?;
        let (threads, traffic) = (self.threads.clone(), self.traffic.clone());
        Some(StreamPermit { threads, traffic, _stream: permit, _buffer: buffer })
    }

    pub(super) fn listing(&self) -> Option<ListingPermit> {
        Some((self.stream()?, self.descriptor()?))
    }

    pub(super) fn descriptor(&self) -> Option<Slot> {
        self.descriptors.try_acquire()
    }
}

/// The accounting of an open host file or directory. It lives as long as its last stream.
pub(super) struct Opened {
    /// The space of its mount.
    pub(super) space: Arc<Space>,
    pub(super) in_overlay: OnceLock<Arc<super::overlay::OpenFile>>,
    /// `None` for the root of a mount: there are few, and the task has them from its start.
    _permit: Option<FilePermit>,
}

impl Opened {
    pub(super) fn root(space: Arc<Space>) -> Arc<Self> {
        Arc::new(Self { space, in_overlay: OnceLock::new(), _permit: None })
    }

    /// Counts one more open file. `None` at the task's limit.
    pub(super) fn new(space: Arc<Space>, quota: &Arc<FileQuota>) -> Option<Arc<Self>> {
        let permit =
            (quota.files.clone().try_acquire_owned().ok()?, quota.descriptors.try_acquire()?);
        Some(Arc::new(Self { space, in_overlay: OnceLock::new(), _permit: Some(permit) }))
    }
}

/// Reads a file of the host.
pub(super) struct HostReadStream {
    inner: DynInputStream,
    _opened: Arc<Opened>,
    permit: StreamPermit,
    /// Set while a read may be in progress.
    lease: Option<ThreadLease>,
}

impl HostReadStream {
    pub(super) fn new(inner: DynInputStream, opened: Arc<Opened>, permit: StreamPermit) -> Self {
        Self { inner, _opened: opened, permit, lease: None }
    }
}

#[async_trait::async_trait]
impl Pollable for HostReadStream {
    async fn ready(&mut self) {
        let lease = self.lease.get_or_insert_with(|| self.permit.threads.lease());
        lease.run(self.inner.ready()).await;
        self.lease = None;
    }
}

#[async_trait::async_trait]
impl InputStream for HostReadStream {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        let lease = self.lease.take().unwrap_or_else(|| self.permit.threads.lease());
        let read = lease.enter(|| self.inner.read(size));
        self.lease = read.as_ref().is_ok_and(Bytes::is_empty).then_some(lease);
        read.inspect(|bytes| self.permit.traffic.add_read(bytes.len()))
    }

    async fn blocking_read(&mut self, size: usize) -> StreamResult<Bytes> {
        let lease = self.lease.get_or_insert_with(|| self.permit.threads.lease());
        let read = lease.run(self.inner.blocking_read(size)).await;
        self.lease = None;
        read.inspect(|bytes| self.permit.traffic.add_read(bytes.len()))
    }

    async fn cancel(&mut self) {
        self.inner.cancel().await;
    }
}

/// Writes to a file of the host, while its mount has space.
pub(super) struct HostWriteStream {
    inner: DynOutputStream,
    opened: Arc<Opened>,
    /// Whether it has been written to. Later writes fill blocks that are already charged.
    has_written: bool,
    /// A write that waits for a measurement, because another took the known room after `check-write`.
    /// It has `inner` until it ends, and needs no poll by the guest.
    waiting: Option<AbortOnDropJoinHandle<(DynOutputStream, StreamResult<()>)>>,
    /// Why that write failed, for the next `check-write`.
    failure: Option<StreamError>,
    permit: StreamPermit,
    /// Set while a write may be in progress.
    lease: Option<ThreadLease>,
}

impl HostWriteStream {
    pub(super) fn new(inner: DynOutputStream, opened: Arc<Opened>, permit: StreamPermit) -> Self {
        let (waiting, failure, lease) = Default::default();
        Self { inner, opened, has_written: false, waiting, failure, permit, lease }
    }

    fn cost(&self, bytes: usize) -> u64 {
        bytes as u64 + if self.has_written { 0 } else { SEEK_COST }
    }

    fn write_after_measuring(&mut self, bytes: Bytes) {
        let mut inner = std::mem::replace(&mut self.inner, Box::new(ClosedOutputStream));
        let (opened, cost) = (self.opened.clone(), self.cost(bytes.len()));
        let (threads, traffic) = (self.permit.threads.clone(), self.permit.traffic.clone());
        self.waiting = Some(spawn(async move {
            if let Err(errno) = opened.space.take(cost).await {
                return (inner, Err(no_space(errno)));
            }
            traffic.add_written(bytes.len() as u64);
            let lease = threads.lease();
            let result = lease.enter(|| inner.write(bytes));
            inner.ready().await;
            (inner, result)
        }));
    }

    async fn finish_waiting_write(&mut self) {
        // The handle stays until there is a result, because a poll may drop this future.
        let Some(waiting) = &mut self.waiting else { return };
        let (inner, result) = waiting.await;
        self.has_written |= result.is_ok();
        (self.inner, self.waiting, self.failure) = (inner, None, result.err());
    }
}

/// The size of one write, as in wasmtime-wasi's own streams.
const WRITE_MAX: usize = 64 * 1024;
/// Smaller write sizes, for when a full write is not known to fit. They keep a volume near its
/// limit from being measured for each line that is written.
const SMALL_WRITE_SIZES: [usize; 2] = [4096, 256];

#[async_trait::async_trait]
impl Pollable for HostWriteStream {
    async fn ready(&mut self) {
        self.finish_waiting_write().await;
        self.inner.ready().await;
        self.lease = None;
        self.opened.space.known(self.cost(SMALL_WRITE_SIZES[1])).await;
    }
}

#[async_trait::async_trait]
impl OutputStream for HostWriteStream {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if bytes.len() > WRITE_MAX || self.waiting.is_some() {
            return Err(beyond_permit());
        }
        let Some(room) = self.opened.space.take_now(self.cost(bytes.len())) else {
            self.write_after_measuring(bytes);
            return Ok(());
        };
        room.map_err(no_space)?;
        self.has_written = true;
        self.permit.traffic.add_written(bytes.len() as u64);
        let lease = self.lease.get_or_insert_with(|| self.permit.threads.lease());
        lease.enter(|| self.inner.write(bytes))
    }

    /// The default calls `check_write` again, and traps if another writer has taken the known room.
    fn write_zeroes(&mut self, count: usize) -> StreamResult<()> {
        if count > WRITE_MAX {
            return Err(beyond_permit());
        }
        self.write(vec![0; count].into())
    }

    fn flush(&mut self) -> StreamResult<()> {
        // A file's stream has no buffer, so a flush only waits for the write.
        if self.waiting.is_some() { Ok(()) } else { self.inner.flush() }
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        self.failure.take().map_or(Ok(()), Err)?;
        if self.waiting.is_some() {
            return Ok(0);
        }
        let room = self.inner.check_write()?.min(WRITE_MAX);
        let sizes =
            [WRITE_MAX, SMALL_WRITE_SIZES[0], SMALL_WRITE_SIZES[1]].map(|size| room.min(size));
        let known = sizes.into_iter().find(|size| self.opened.space.is_known(self.cost(*size)));
        // `ready`, which may wait, finds out whether anything fits.
        Ok(known.unwrap_or(0))
    }

    async fn cancel(&mut self) {
        self.finish_waiting_write().await;
        self.inner.cancel().await;
    }
}

fn beyond_permit() -> StreamError {
    StreamError::trap("more was written than check-write had allowed")
}

/// A guest decodes a stream's error through its OS error number.
fn no_space(errno: Errno) -> StreamError {
    StreamError::LastOperationFailed(std::io::Error::from(errno).into())
}

#[cfg(test)]
mod tests {
    use cap_std::ambient_authority;
    use cap_std::fs::Dir;
    use skep_storage::DiskReserve;
    use wasmtime_wasi::p2::pipe::MemoryOutputPipe;

    use super::*;

    /// A stream that may write, although another writer has since taken all known room.
    async fn overtaken(is_full: bool) -> (HostWriteStream, MemoryOutputPipe, tempfile::TempDir) {
        let path = tempfile::tempdir().unwrap();
        let dir = Dir::open_ambient_dir(path.path(), ambient_authority()).unwrap();
        let no_reserve = DiskReserve::Bytes(skep_api::Bytes(0));
        let space = Space::new(&dir, Some(skep_api::Bytes::mib(1)), no_reserve).unwrap();
        let (file, permit) = (MemoryOutputPipe::new(WRITE_MAX), FileQuota::default().stream());
        let opened = Opened::root(space.clone());
        let mut stream = HostWriteStream::new(Box::new(file.clone()), opened, permit.unwrap());
        assert_eq!(stream.write_ready().await.unwrap(), WRITE_MAX);
        space.take(1 << 20).await.unwrap();
        dir.write("other", vec![1; if is_full { 1 << 20 } else { 0 }]).unwrap();
        (stream, file, path)
    }

    #[tokio::test]
    async fn a_write_that_loses_its_known_room_fails_if_the_volume_is_full() {
        let (mut stream, file, _path) = overtaken(true).await;
        stream.write(Bytes::from_static(b"text")).unwrap();
        assert_eq!(stream.check_write().unwrap(), 0);
        let Err(StreamError::LastOperationFailed(error)) = stream.write_ready().await else {
            panic!("the write must fail");
        };
        assert_eq!(Errno::from_io_error(error.downcast_ref().unwrap()), Some(Errno::NOSPC));
        assert_eq!(file.contents(), "");
    }

    #[tokio::test]
    async fn a_write_that_loses_its_known_room_is_made_without_a_poll() {
        let (mut stream, file, _path) = overtaken(false).await;
        stream.write(Bytes::from_static(b"text")).unwrap();
        stream.flush().unwrap();
        while file.contents().is_empty() {
            tokio::task::yield_now().await;
        }
        stream.blocking_write_and_flush(Bytes::from_static(b", more")).await.unwrap();
        assert_eq!(file.contents(), "text, more");
    }

    #[tokio::test]
    async fn zeroes_that_lose_their_known_room_are_written_before_the_stream_closes() {
        let (mut stream, file, _path) = overtaken(false).await;
        stream.write_zeroes(2).unwrap();
        stream.cancel().await;
        assert_eq!(file.contents(), "\0\0");
    }
}
