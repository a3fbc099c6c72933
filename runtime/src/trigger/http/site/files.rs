//! The files of a site. Each is hashed and compressed once, at its first request.
//!
//! The files never change, so nothing is evicted. Contents that find no room in the cache are read from
//! disk for each request.

use std::collections::HashMap;
use std::io::{self, ErrorKind, Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use cap_std::fs::Dir;
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use parking_lot::RwLock;
use sha2::{Digest, Sha256};
use skep_runtime_base::{Charge, MemoryBudget};
use tokio::sync::Semaphore;
use wasmtime_wasi_http::{Error, WasiBody};

use crate::host::http::whole_body;

/// The contents that a task keeps in memory, unless half of its limit is less.
const CACHE_MAX: u64 = 32 << 20;
/// What is read at once, and the largest file that is kept uncompressed.
pub(super) const CHUNK_MAX: u64 = 64 << 10;
/// The sizes that are compressed: worth the header, and quick enough for a request to wait.
const COMPRESSED_SIZES: Range<u64> = 256..(8 << 20);
/// The memory of a cache entry, without its path and contents.
const ENTRY_COST: usize = 512;
/// A task's share of the node's blocking threads.
pub(super) const READS_MAX: usize = 4;
/// The links in one path, as in Linux.
const LINKS_MAX: usize = 40;

pub(super) struct Files {
    root: Dir,
    memory: Arc<MemoryBudget>,
    cache: RwLock<HashMap<PathBuf, Arc<Asset>>>,
    reads: Arc<Semaphore>,
}

pub(super) struct Asset {
    path: PathBuf,
    /// Its path without links.
    pub(super) real_path: String,
    pub(super) size: u64,
    /// Of its content, and so the same on every node.
    pub(super) hash: String,
    pub(super) media_type: String,
    pub(super) gzip: Option<Bytes>,
    content: Option<Bytes>,
    charge: Option<Charge>,
}

impl Asset {
    /// The name by which it was found, and its real path if a link leads to it.
    pub(super) fn names<'a>(&'a self, name: &'a str) -> Vec<&'a str> {
        if self.real_path == name { vec![name] } else { vec![name, &self.real_path] }
    }
}

impl Files {
    pub(super) fn new(root: Dir, memory: Arc<MemoryBudget>) -> Arc<Self> {
        let reads = Arc::new(Semaphore::new(READS_MAX));
        Arc::new(Self { root, memory, cache: RwLock::default(), reads })
    }

    /// The regular file at `path`, if there is one.
    pub(super) async fn get(self: &Arc<Self>, path: &str) -> io::Result<Option<Arc<Asset>>> {
        if let Some(asset) = self.cached(Path::new(path)) {
            return Ok(Some(asset));
        }
        let path = PathBuf::from(path);
        self.clone().blocking(move |files| files.find(&path)).await
    }

    /// No file stays open while a slow client reads the body.
    pub(super) fn body(self: &Arc<Self>, asset: Arc<Asset>, range: Range<u64>) -> WasiBody {
        if let Some(content) = &asset.content {
            return whole_body(content.slice(range.start as usize..range.end as usize));
        }
        let (files, end) = (self.clone(), range.end);
        let read = move |at: u64| {
            let asset = asset.clone();
            files.clone().blocking(move |files| {
                let mut chunk = vec![0; CHUNK_MAX.min(end - at) as usize];
                files.root.open(&asset.path)?.into_std().read_exact_at(&mut chunk, at)?;
                Ok(Frame::data(Bytes::from(chunk)))
            })
        };
        let offsets = futures_util::stream::iter(range.step_by(CHUNK_MAX as usize));
        let body = StreamBody::new(futures_util::StreamExt::then(offsets, read));
        body.map_err(|_| Error::HttpResponseIncomplete).boxed_unsync()
    }

    async fn blocking<T: Send + 'static>(
        self: Arc<Self>,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let permit = self.reads.clone().acquire_owned().await;
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work(&self)
        });
        done.await.map_err(io::Error::other)?
    }

    fn cached(&self, path: &Path) -> Option<Arc<Asset>> {
        self.cache.read().get(path).cloned()
    }

    fn find(&self, path: &Path) -> io::Result<Option<Arc<Asset>>> {
        match self.root.metadata(path) {
            Ok(found) if found.is_file() => {}
            Err(error) if !is_missing(&error) => return Err(error),
            _ => return Ok(None),
        }
        // Another request may have read it meanwhile.
        if let Some(asset) = self.cached(path) {
            return Ok(Some(asset));
        }
        let asset = Arc::new(self.read(path.to_owned())?);
        // Links to directories can give one file any number of paths.
        if asset.charge.is_some() && self.memory.used().0 <= 2 * CACHE_MAX {
            self.cache.write().insert(path.to_owned(), asset.clone());
        }
        Ok(Some(asset))
    }

    fn read(&self, path: PathBuf) -> io::Result<Asset> {
        let mut file = self.root.open(&path)?;
        let size = file.metadata()?.len();
        let kind = mime_guess::from_path(&path).first_raw().unwrap_or("application/octet-stream");
        let is_text = kind.starts_with("text/");
        let shrinks = is_text
            || ["json", "xml", "script", "wasm", "ttf"].iter().any(|end| kind.ends_with(end));
        let mut encoder = (shrinks && COMPRESSED_SIZES.contains(&size))
            .then(|| GzEncoder::new(Vec::new(), Compression::default()));
        let mut hasher = Sha256::new();
        let mut chunk = Vec::new();
        for at in (0..size).step_by(CHUNK_MAX as usize) {
            chunk.resize(CHUNK_MAX.min(size - at) as usize, 0);
            file.read_exact(&mut chunk)?;
            hasher.update(&chunk);
            if let Some(encoder) = &mut encoder {
                encoder.write_all(&chunk)?;
            }
        }
        let gzip = encoder.map(GzEncoder::finish).transpose()?;
        let gzip = gzip.filter(|gzip| (gzip.len() as u64) < size);
        let real_path = real_path(&self.root, &path)?;
        let cost = ENTRY_COST + 2 * path.as_os_str().len() + real_path.len();
        let mut charge = self.memory.charge(cost as u64).ok();
        let mut keep = |bytes: Vec<u8>| {
            let size = bytes.len() as u64;
            let fits = self.memory.used().0 + size <= CACHE_MAX.min(self.memory.limit().0 / 2);
            (fits && charge.as_mut()?.grow(size).is_ok())
                .then(|| Bytes::from(bytes.into_boxed_slice()))
        };
        let gzip = gzip.and_then(&mut keep);
        let content = (size <= CHUNK_MAX).then_some(chunk).and_then(keep);
        let hash = URL_SAFE_NO_PAD.encode(&hasher.finalize()[..18]);
        let media_type = format!("{kind}{}", if is_text { "; charset=utf-8" } else { "" });
        Ok(Asset { path, real_path, size, hash, media_type, gzip, content, charge })
    }
}

/// `path` with its links resolved. `Dir::canonicalize` reads `/proc`, which a confined process lacks.
pub(super) fn real_path(root: &Dir, path: &Path) -> io::Result<String> {
    let (mut real, mut rest, mut links) = (PathBuf::new(), path.to_owned(), 0);
    loop {
        let mut parts = rest.components();
        let (first, mut after) = (parts.next(), parts.as_path().to_owned());
        match first {
            None => return Ok(real.to_string_lossy().into_owned()),
            Some(Component::ParentDir) => drop(real.pop()),
            Some(Component::Normal(name)) => {
                real.push(name);
                if root.symlink_metadata(&real)?.is_symlink() {
                    links += 1;
                    if links > LINKS_MAX {
                        return Err(io::Error::from_raw_os_error(libc::ELOOP));
                    }
                    after = root.read_link(&real)?.join(after);
                    real.pop();
                }
            }
            Some(_) => {}
        }
        rest = after;
    }
}

/// A link that leaves the root is reported as a denied permission.
pub(super) fn is_missing(error: &io::Error) -> bool {
    use ErrorKind::{InvalidFilename, NotADirectory, NotFound, PermissionDenied};

    matches!(error.kind(), NotFound | NotADirectory | InvalidFilename | PermissionDenied)
        || error.raw_os_error() == Some(libc::ELOOP)
}
