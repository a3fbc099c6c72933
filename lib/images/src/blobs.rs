//! Content-addressed files: `blobs/sha256/<hex>`.
//!
//! A blob is written to `partial/`, hashed on the way, synced, and only then renamed to its digest;
//! the rename itself is synced before success is reported. A crash at any moment leaves a file in
//! `partial/`, which the next start removes, never a wrong one under a digest. Downloads are
//! written to `incoming/` instead, where they stay until they can be resumed.

use std::any::Any;
use std::fs::File;
use std::io::{Read, Seek};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use ring::digest::{Context, SHA256};
use skep_api::{Bytes, Digest};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

use crate::ImageError;

/// How many bytes are read at once.
pub(crate) const READ_SIZE: usize = 64 << 10;

/// The blobs in one directory.
pub(crate) struct Blobs {
    finished: PathBuf,
    partial: PathBuf,
    pub(crate) incoming: PathBuf,
    next: AtomicU64,
}

/// A blob being written. Dropping it deletes the file, unless it is resumable.
pub(crate) struct Partial {
    file: tokio::fs::File,
    hasher: Context,
    written: u64,
    max: Bytes,
    guard: RemoveOnDrop,
}

/// A complete blob that is not visible yet.
pub(crate) struct Finished {
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    guard: RemoveOnDrop,
}

/// The blob is larger than its limit.
#[derive(Debug)]
pub(crate) struct Overflow;

impl Blobs {
    /// Opens the directory and removes partial files left by a crash. The caller holds the data
    /// directory's lock, so there is no other writer.
    pub(crate) fn open(root: &Path) -> Result<Self, ImageError> {
        let finished = root.join("blobs").join("sha256");
        let partial = root.join("partial");
        for dir in [&finished, &partial] {
            skep_durable::create_directories_unless_read_only(dir)
                .map_err(ImageError::io("create the directory", dir))?;
        }
        for entry in read_dir(&partial).unwrap_or_default() {
            // On a read-only disk, it stays until it is overwritten.
            let _ = std::fs::remove_file(entry);
        }
        Ok(Self { finished, partial, incoming: root.join("incoming"), next: AtomicU64::new(0) })
    }

    pub(crate) fn path(&self, digest: &Digest) -> PathBuf {
        self.finished.join(digest.hex())
    }

    pub(crate) fn has(&self, digest: &Digest) -> bool {
        self.path(digest).is_file()
    }

    /// The size of a blob, if it exists and still matches its digest.
    pub(crate) async fn verify(&self, digest: &Digest) -> Option<u64> {
        let path = self.path(digest);
        let (found, size) = blocking(move || hash_file(&path)).await.ok()?;
        (found == *digest).then_some(size)
    }

    /// Reads a small blob and checks it.
    pub(crate) async fn read(&self, digest: &Digest) -> Result<Vec<u8>, ImageError> {
        let path = self.path(digest);
        let bytes = tokio::fs::read(&path).await.map_err(ImageError::io("read", path))?;
        if digest_of(&bytes) == *digest { Ok(bytes) } else { Err(self.damaged(digest)) }
    }

    pub(crate) fn damaged(&self, digest: &Digest) -> ImageError {
        let reason = "its content does not match its digest".to_owned();
        ImageError::Damaged { path: self.path(digest), reason, is_blob: true }
    }

    /// Writes all of `source`, which is the `what` of the image `name`, up to `max` bytes.
    pub(crate) async fn receive(
        &self,
        mut source: impl AsyncRead + Unpin + Send,
        name: &str,
        what: &'static str,
        max: Bytes,
    ) -> Result<Finished, ImageError> {
        let mut partial = self.create(max).await?;
        let mut buffer = vec![0; READ_SIZE];
        loop {
            let read = source.read(&mut buffer).await.map_err(ImageError::io("receive", name))?;
            if read == 0 {
                return partial.finish().await;
            }
            if partial.write(&buffer[..read]).await?.is_err() {
                return Err(ImageError::TooLarge { name: name.to_owned(), what, max });
            }
        }
    }

    /// Lists all blobs.
    pub(crate) fn all(&self) -> Result<Vec<Digest>, ImageError> {
        let names = read_dir(&self.finished)?;
        let digest = |path: &PathBuf| {
            let name = path.file_name()?.to_str()?;
            format!("sha256:{name}").parse().ok()
        };
        Ok(names.iter().filter_map(digest).collect())
    }

    /// The disk usage of all blobs, ignoring any removed concurrently.
    pub(crate) fn size(&self) -> Result<Bytes, ImageError> {
        let sizes = read_dir(&self.finished)?.into_iter().filter_map(|path| path.metadata().ok());
        Ok(Bytes(sizes.map(|metadata| metadata.len()).sum()))
    }

    /// Removes a blob, if it exists.
    pub(crate) fn remove(&self, digest: &Digest) -> Result<(), ImageError> {
        let path = self.path(digest);
        skep_durable::remove_if_exists(&path).map_err(ImageError::io("remove", path))
    }

    /// Begins a blob of at most `max` bytes.
    pub(crate) async fn create(&self, max: Bytes) -> Result<Partial, ImageError> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let path = self.partial.join(number.to_string());
        let file = tokio::fs::File::create(&path)
            .await
            .map_err(ImageError::io("create the file", &path))?;
        let guard = RemoveOnDrop { path, is_resumable: false };
        Ok(Partial { file, hasher: Context::new(&SHA256), written: 0, max, guard })
    }

    /// Continues or begins the download `name`. The caller must be its only writer.
    pub(crate) async fn resume(&self, name: &str, max: Bytes) -> Result<Partial, ImageError> {
        let (directory, path) = (self.incoming.clone(), self.incoming.join(name));
        let failed = ImageError::io("open", path.clone());
        let open = move || -> std::io::Result<Partial> {
            std::fs::create_dir_all(directory)?;
            let file =
                File::options().create(true).truncate(false).read(true).write(true).open(&path)?;
            if file.metadata()?.len() > max.0 {
                file.set_len(0)?;
            }
            let (hasher, written) = hash_all(&file)?;
            let guard = RemoveOnDrop { path, is_resumable: true };
            Ok(Partial { file: file.into(), hasher, written, max, guard })
        };
        blocking(open).await.map_err(failed)
    }

    /// Keeps a finished layer with the partial downloads, because a sweep removes the blobs of an
    /// unfinished image. If this fails, the layer is only downloaded again.
    pub(crate) async fn retain(&self, digest: &Digest) {
        let _ = tokio::fs::create_dir_all(&self.incoming).await;
        let _ = tokio::fs::hard_link(self.path(digest), self.retained(digest)).await;
    }

    /// Brings back a layer from [`Self::retain`], if there is one. The caller must verify it.
    pub(crate) async fn restore(&self, digest: &Digest) {
        let _ = tokio::fs::hard_link(self.retained(digest), self.path(digest)).await;
    }

    /// Undoes [`Self::retain`]. A file that stays expires as partial downloads do.
    pub(crate) async fn release(&self, digest: &Digest) {
        let _ = tokio::fs::remove_file(self.retained(digest)).await;
    }

    fn retained(&self, digest: &Digest) -> PathBuf {
        self.incoming.join(format!("{}.done", digest.hex()))
    }

    /// A file that is deleted when it is closed.
    pub(crate) fn scratch_file(&self) -> std::io::Result<File> {
        let path = self.partial.join(self.next.fetch_add(1, Ordering::Relaxed).to_string());
        let file = File::create_new(&path)?;
        std::fs::remove_file(path).map(|()| file)
    }

    /// Makes a finished blob visible under its digest. When this returns it survives a power cut.
    pub(crate) async fn keep(&self, finished: Finished) -> Result<(), ImageError> {
        let (from, to) = (finished.guard.path.clone(), self.path(&finished.digest));
        blocking(move || skep_durable::rename(&from, &to).map_err(ImageError::io("rename", &from)))
            .await
    }

    /// Writes a small blob that is in memory already. Returns its digest.
    pub(crate) async fn put(&self, bytes: &[u8]) -> Result<Digest, ImageError> {
        let digest = digest_of(bytes);
        if self.verify(&digest).await.is_some() {
            return Ok(digest);
        }
        let mut partial = self.create(Bytes(bytes.len() as u64)).await?;
        let fits = partial.write(bytes).await?;
        assert!(fits.is_ok(), "the limit is the size");
        self.keep(partial.finish().await?).await?;
        Ok(digest)
    }
}

impl Partial {
    /// Appends bytes. The inner error means that the limit is reached.
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<Result<(), Overflow>, ImageError> {
        if self.written + bytes.len() as u64 > self.max.0 {
            return Ok(Err(Overflow));
        }
        self.written += bytes.len() as u64;
        self.hasher.update(bytes);
        let mut written = self.file.write_all(bytes).await;
        if written.is_ok() && self.guard.is_resumable {
            // The next attempt may open the file as soon as this one is dropped.
            written = self.file.flush().await;
        }
        // A download must not keep a disk full.
        self.guard.is_resumable &= written.is_ok();
        written.map_err(ImageError::io("write", &self.guard.path)).map(Ok)
    }

    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    /// Syncs the file and computes its digest.
    pub(crate) async fn finish(mut self) -> Result<Finished, ImageError> {
        self.guard.is_resumable = false;
        self.file.flush().await.map_err(ImageError::io("write", &self.guard.path))?;
        self.file.sync_all().await.map_err(ImageError::io("sync", &self.guard.path))?;
        let digest = finish(self.hasher);
        Ok(Finished { digest, size: self.written, guard: self.guard })
    }
}

impl AsRef<Path> for Finished {
    fn as_ref(&self) -> &Path {
        self.path()
    }
}

impl Finished {
    /// Leaves a download where [`Blobs::resume`] finds it.
    pub(crate) fn keep_for_resume(mut self) {
        self.guard.is_resumable = true;
    }

    /// Its temporary path.
    pub(crate) fn path(&self) -> &Path {
        &self.guard.path
    }
}

/// The digest of bytes in memory.
pub fn digest_of(bytes: &[u8]) -> Digest {
    let mut hasher = Context::new(&SHA256);
    hasher.update(bytes);
    finish(hasher)
}

/// Blobs are hashed with ring, which has assembly for CPUs without SHA instructions.
fn finish(hasher: Context) -> Digest {
    let mut digest = Digest([0; 32]);
    digest.0.copy_from_slice(hasher.finish().as_ref());
    digest
}

/// The digest and the size of a file. Blocks.
pub(crate) fn hash_file(path: &Path) -> std::io::Result<(Digest, u64)> {
    hash_open_file(&File::open(path)?)
}

/// The digest of what `source` has left. Blocks.
pub(crate) fn hash_reader(mut source: impl std::io::Read) -> std::io::Result<Digest> {
    let (mut hasher, mut piece) = (Context::new(&SHA256), [0; 16 << 10]);
    loop {
        match source.read(&mut piece)? {
            0 => return Ok(finish(hasher)),
            size => hasher.update(&piece[..size]),
        }
    }
}

/// Like [`hash_file`], from the start of an open file.
pub(crate) fn hash_open_file(file: &File) -> std::io::Result<(Digest, u64)> {
    hash_all(file).map(|(hasher, size)| (finish(hasher), size))
}

fn hash_all(mut file: &File) -> std::io::Result<(Context, u64)> {
    file.rewind()?;
    let mut hasher = Context::new(&SHA256);
    let mut buffer = vec![0; READ_SIZE];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok((hasher, file.stream_position()?)),
            read => hasher.update(&buffer[..read]),
        }
    }
}

/// Checks the digest of the `what` of the image `name`.
pub(crate) fn check_digest(
    name: &str,
    what: &'static str,
    expected: Digest,
    got: Digest,
) -> Result<(), ImageError> {
    if got != expected {
        return Err(ImageError::DigestMismatch { name: name.to_owned(), what, expected, got });
    }
    Ok(())
}

/// Runs file work off the async threads.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    // Without the boxes, each caller would get its own copy of tokio's task code.
    let work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send> = Box::new(|| Box::new(work()));
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => *done.downcast().expect("the closure returns a `T`"),
        // It is never cancelled, so it panicked: a bug of ours that must not be hidden.
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

fn read_dir(dir: &Path) -> Result<Vec<PathBuf>, ImageError> {
    std::fs::read_dir(dir)
        .and_then(|entries| entries.map(|entry| entry.map(|entry| entry.path())).collect())
        .map_err(ImageError::io("list", dir))
}

struct RemoveOnDrop {
    path: PathBuf,
    is_resumable: bool,
}

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        // Gone if it was renamed. If removing fails, the next start tries again.
        if !self.is_resumable {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(dir: &Path) -> usize {
        read_dir(dir).expect("a directory").len()
    }

    #[tokio::test]
    async fn a_blob_is_visible_only_when_it_is_whole() {
        let root = tempfile::tempdir().expect("a directory");
        let blobs = Blobs::open(root.path()).expect("open");
        let digest = digest_of(b"hello world");

        let mut partial = blobs.create(Bytes(100)).await.expect("create");
        partial.write(b"hello ").await.expect("write").expect("fits");
        assert!(!blobs.has(&digest));
        partial.write(b"world").await.expect("write").expect("fits");
        let finished = partial.finish().await.expect("finish");
        assert_eq!((finished.digest, finished.size), (digest, 11));
        assert!(!blobs.has(&digest));
        blobs.keep(finished).await.expect("keep");
        assert_eq!(std::fs::read(blobs.path(&digest)).expect("read"), b"hello world");
        assert_eq!(blobs.all().expect("list"), [digest]);
        assert_eq!(files(&root.path().join("partial")), 0);
    }

    #[tokio::test]
    async fn a_blob_that_is_given_up_leaves_nothing() {
        let root = tempfile::tempdir().expect("a directory");
        let blobs = Blobs::open(root.path()).expect("open");
        let mut partial = blobs.create(Bytes(4)).await.expect("create");
        assert!(partial.write(b"12345").await.expect("write").is_err());
        assert_eq!(files(&root.path().join("partial")), 1);
        drop(partial);
        assert_eq!(files(&root.path().join("partial")), 0);
    }

    #[test]
    fn partial_writes_are_removed_at_the_next_start() {
        let root = tempfile::tempdir().expect("a directory");
        Blobs::open(root.path()).expect("open");
        std::fs::write(root.path().join("partial/0"), b"half").expect("write");
        let blobs = Blobs::open(root.path()).expect("open");
        assert_eq!(files(&root.path().join("partial")), 0);
        assert_eq!(blobs.all().expect("list"), []);
    }
}
