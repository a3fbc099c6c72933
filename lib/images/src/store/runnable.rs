//! Images as tasks use them.
//!
//! Files are unpacked from verified layers when a task first needs them, and again after a
//! restart. So they need no syncing, and damage to them does not outlast the process.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use cap_std::fs::{Dir, DirEntry};
use parking_lot::Mutex;
use skep_api::{App, Digest};

use super::ingest::Offer;
use super::local::Stored;
use super::{ImageStore, Inner, Job, Pins, no_such_image};
use crate::index::{Index, Key};
use crate::{ImageError, ProcessDefaults};

/// An image that is ready to be compiled and started. Its files stay on disk while it lives, even
/// if the image is removed.
#[derive(Debug)]
pub struct RunnableImage {
    /// The digest of its manifest.
    pub digest: Digest,
    /// Its one component, or those of [`Self::app`] in the same order.
    pub parts: Vec<RunnablePart>,
    /// The app, if it is one.
    pub app: Option<App>,
    /// Its default arguments, environment and working directory.
    pub defaults: ProcessDefaults,
    pub(super) unpacked_size: u64,
    pub(super) directory: Option<PathBuf>,
    pub(super) mount: Option<(&'static str, Arc<SharedLayer>)>,
}

/// An unpacked directory layer. It is removed with the last image that has it.
#[derive(Debug)]
pub(super) struct SharedLayer {
    pub(super) digest: Digest,
    pub(super) path: PathBuf,
    pub(super) size: u64,
}

impl Drop for SharedLayer {
    fn drop(&mut self) {
        // The next start removes what is left.
        let _ = std::fs::remove_dir_all(&self.path);
    }
}

/// A component of an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunnablePart {
    /// The digest of its WebAssembly.
    pub digest: Digest,
    /// The WebAssembly file.
    pub path: PathBuf,
    /// The directory that it sees at `/`, if it has files.
    pub files: Option<PathBuf>,
}

impl RunnablePart {
    /// Whether a mount at the absolute `path` would hide any of its files. Blocks.
    pub fn has_files_at(&self, path: &str) -> bool {
        let root =
            self.files.as_ref().map(|it| Dir::open_ambient_dir(it, cap_std::ambient_authority()));
        let (Some(Ok(root)), path) = (root, format!(".{path}")) else { return false };
        root.is_file(&path) || root.read_dir(&path).is_ok_and(|mut all| all.next().is_some())
    }

    /// The innermost directory of its files that contains the absolute `path` next to other
    /// content. In `/`, only files besides WebAssembly count, since every image has a root. Blocks.
    pub fn directory_enclosing(&self, path: &str) -> Option<String> {
        let root =
            Dir::open_ambient_dir(self.files.as_ref()?, cap_std::ambient_authority()).ok()?;
        let mut names = path.split('/').filter(|name| !name.is_empty());
        let mut name = names.next()?;
        let is_other = |entry: DirEntry| entry.file_name() != name && is_asset(&entry);
        let mut found = root.entries().ok()?.flatten().any(is_other).then(|| "/".to_owned());
        let mut directory = String::new();
        for inner in names {
            directory = format!("{directory}/{name}");
            let Ok(entries) = root.read_dir(&directory[1..]) else { break };
            if entries.flatten().any(|entry| entry.file_name() != inner) {
                found = Some(directory.clone());
            }
            name = inner;
        }
        found
    }
}

/// Whether an entry is a regular file other than a WebAssembly binary.
fn is_asset(entry: &DirEntry) -> bool {
    let mut magic = [0; 4];
    entry.file_type().is_ok_and(|kind| kind.is_file())
        && !(entry.open().and_then(|mut file| file.read_exact(&mut magic)).is_ok()
            && magic == *b"\0asm")
}

impl RunnableImage {
    pub(super) fn new(digest: Digest) -> Self {
        let defaults = ProcessDefaults::default();
        Self {
            digest,
            parts: Vec::new(),
            app: None,
            defaults,
            unpacked_size: 0,
            directory: None,
            mount: None,
        }
    }

    /// The directory that fills a new volume at the absolute `path`. Blocks.
    pub fn volume_content(&self, path: &str) -> std::io::Result<Option<Dir>> {
        let files = self.parts.first().and_then(|part| part.files.as_deref()).map(|it| ("/", it));
        let mut roots = self.mount().into_iter().chain(files);
        let found =
            roots.find_map(|(at, root)| Some((root, Path::new(path).strip_prefix(at).ok()?)));
        let Some((root, path)) = found.filter(|_| self.defaults.fills_volumes) else {
            return Ok(None);
        };
        let root = Dir::open_ambient_dir(root, cap_std::ambient_authority())?;
        (!path.as_os_str().is_empty() && root.is_dir(path)).then(|| root.open_dir(path)).transpose()
    }

    /// The read-only directory with an app's dependencies or a site's files: its path in a task, and
    /// on this machine.
    pub fn mount(&self) -> Option<(&str, &Path)> {
        self.mount.as_ref().map(|(target, layer)| (*target, layer.path.as_path()))
    }

    /// The digest and the directory of an interpreted app's dependencies.
    pub fn dependencies(&self) -> Option<(Digest, &Path)> {
        let (_, layer) = self.mount.as_ref().filter(|_| self.defaults.is_interpreter())?;
        Some((layer.digest, layer.path.as_path()))
    }
}

impl Drop for RunnableImage {
    fn drop(&mut self) {
        if let Some(directory) = &self.directory {
            // The next start removes what is left.
            let _ = std::fs::remove_dir_all(directory);
        }
    }
}

/// The images that this process has unpacked.
pub(super) struct Unpacked {
    root: PathBuf,
    next: AtomicU64,
    images: Mutex<BTreeMap<Digest, Arc<RunnableImage>>>,
    pub(super) layers: Mutex<BTreeMap<Digest, Weak<SharedLayer>>>,
}

impl Unpacked {
    pub(super) fn open(store: &Path) -> Self {
        let root = store.join("unpacked");
        // What a read-only disk retains is never used again, even if the disk recovers.
        let _ = std::fs::remove_dir_all(&root);
        let left = std::fs::read_dir(&root).into_iter().flatten().flatten();
        let after =
            |it: std::fs::DirEntry| it.file_name().to_str()?.parse::<u64>().ok()?.checked_add(1);
        let next = AtomicU64::new(left.filter_map(after).max().unwrap_or(0));
        Self { root, next, images: Mutex::default(), layers: Mutex::default() }
    }

    pub(super) fn fresh_path(&self) -> PathBuf {
        self.root.join(self.next.fetch_add(1, Ordering::Relaxed).to_string())
    }

    /// Releases the images that were removed. Blocks.
    pub(super) fn retain(&self, index: &Index) {
        let mut images = self.images.lock();
        // Directories are deleted with this copy, outside the lock.
        let _before = images.clone();
        images.retain(|digest, _| index.images.contains_key(&Key(*digest)));
        drop(images);
    }

    fn get(&self, digest: Digest) -> Option<Arc<RunnableImage>> {
        let image = self.images.lock().get(&digest).cloned()?;
        let is_there = image.parts.iter().flat_map(|part| &part.files).all(|files| files.is_dir());
        (is_there && image.mount().is_none_or(|(_, path)| path.is_dir())).then_some(image)
    }
}

impl ImageStore {
    /// Prepares an image of the local store for running.
    pub async fn runnable(&self, name: &str) -> Result<Arc<RunnableImage>, ImageError> {
        let inner = &self.inner;
        let index = inner.index();
        let digest = inner.find(&index, name)?;
        let image = index.images.get(&Key(digest)).ok_or_else(|| no_such_image(name))?;
        if image.layers.is_empty() {
            let mut runnable = RunnableImage::new(digest);
            runnable.parts.push(inner.part(image.component.0, None));
            return Ok(Arc::new(runnable));
        }
        let job_lock = inner.job_lock(Job::Unpack(digest));
        let _guard = job_lock.lock().await;
        if let Some(runnable) = inner.unpacked.get(digest) {
            return Ok(runnable);
        }
        let mut pins = Pins::new(inner);
        image.blobs(digest).for_each(|blob| pins.add(blob));
        for Key(layer) in &image.layers {
            inner.blobs.verify(layer).await.ok_or_else(|| inner.blobs.damaged(layer))?;
        }
        let offer = inner.describe(&Stored { blobs: &inner.blobs, name }, digest).await?;
        let runnable = Arc::new(inner.assemble(&offer, &mut pins).await?);
        inner.unpacked.images.lock().insert(digest, runnable.clone());
        Ok(runnable)
    }

    /// The app of an image that is here, if it is one. Unpacks nothing.
    pub async fn app(&self, name: &str) -> Option<App> {
        self.offer(name).await?.spin.as_ref().map(|spin| spin.app.clone())
    }

    /// The defaults of an image that is here, unless its layout has none. Unpacks nothing.
    pub async fn defaults(&self, name: &str) -> Option<ProcessDefaults> {
        Some(self.offer(name).await?.defaults.clone())
    }

    async fn offer(&self, name: &str) -> Option<Arc<Offer>> {
        let inner = &self.inner;
        let index = inner.index();
        let digest = inner.find(&index, name).ok()?;
        if index.images.get(&Key(digest))?.layers.is_empty() {
            return None;
        }
        inner.describe(&Stored { blobs: &inner.blobs, name }, digest).await.ok()
    }

    /// The components of an image that is here.
    pub fn components(&self, image: &Digest) -> Vec<Digest> {
        let index = self.inner.index();
        let Some(image) = index.images.get(&Key(*image)) else { return Vec::new() };
        image.components().collect()
    }

    /// The layers with the dependencies of the interpreted apps that are here.
    pub fn dependency_layers(&self) -> Vec<Digest> {
        self.inner.index().images.values().filter_map(|image| Some(image.base?.0.0)).collect()
    }

    /// Whether an image is here and all its blobs match their digests. Pulling, adopting or loading
    /// a damaged image repairs it.
    pub async fn is_intact(&self, name: &str) -> bool {
        let Ok(digest) = self.inner.find(&self.inner.index(), name) else { return false };
        self.inner.is_intact(digest).await
    }
}

impl Inner {
    pub(super) async fn is_intact(&self, image: Digest) -> bool {
        let blobs = self.blobs_of(image);
        for blob in &blobs {
            if self.blobs.verify(blob).await.is_none() {
                tracing::warn!(%image, %blob, "a blob is damaged");
                return false;
            }
        }
        !blobs.is_empty()
    }

    pub(super) fn blobs_of(&self, image: Digest) -> Vec<Digest> {
        let index = self.index();
        index.images.get(&Key(image)).map(|found| found.blobs(image).collect()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_enclosed_by_the_innermost_directory_with_other_content() {
        let root = tempfile::tempdir().expect("a directory");
        for directory in ["srv/www", "var/lib/app"] {
            std::fs::create_dir_all(root.path().join(directory)).expect("created");
        }
        std::fs::write(root.path().join("srv/www/page"), "text").expect("written");
        std::fs::write(root.path().join("program"), b"\0asm\x01").expect("written");
        let files = Some(root.path().to_owned());
        let part = RunnablePart { digest: Digest([0; 32]), path: PathBuf::new(), files };
        for (path, expected) in [
            ("/srv/www/key", Some("/srv/www")),
            ("/srv/www/new/key", Some("/srv/www")),
            ("/srv/data", Some("/srv")),
            ("/srv/www", None),
            ("/var/lib/app", None),
            ("/run/secrets/key", None),
            ("/", None),
        ] {
            assert_eq!(part.directory_enclosing(path).as_deref(), expected, "{path}");
        }
        std::fs::write(root.path().join("index.html"), "").expect("written");
        assert_eq!(part.directory_enclosing("/run/secrets/key").as_deref(), Some("/"));
    }
}
