//! The image store's public interface.
//!
//! Readers take a snapshot of the index and never wait. Writers are serialized: each edits a copy,
//! persists it, then publishes it. Unreferenced blobs are swept after every removal and failure; a
//! pull pins its blobs until they are indexed.

mod archive;
mod assemble;
mod composition;
mod edit;
mod garbage_collection;
mod ingest;
mod interpreters;
mod local;
mod manifest_cache;
mod owners;
mod peers;
mod publish;
mod rebuild;
pub mod release;
mod remote;
mod requirements;
mod runnable;
mod signature;
mod source_image;
mod transfer;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::{Mutex, RwLock};
use skep_api::{Bytes, Digest, ImageInfo, OrderBy, TenantStorage, Workload};
use tokio::sync::Semaphore;

use crate::blobs::Blobs;
use crate::index::{Index, Key, Origin};
use crate::name::ImageName;
use crate::registry::client::Settings;
use crate::{ImageError, RegistryOptions, blobs};

pub use self::archive::Saved;
pub use self::composition::Composition;
pub use self::edit::ImageSources;
pub use self::garbage_collection::Tidy;
pub use self::interpreters::installed_interpreter;
pub use self::peers::{BlobSource, Pieces};
pub use self::remote::Resolution;
pub use self::requirements::Requirements;
pub use self::runnable::{RunnableImage, RunnablePart};
pub use self::source_image::SourceImage;
pub use self::transfer::{Downloader, Outbox};

/// The most concurrent pulls, as in Docker: more would only share the bandwidth, and each may need
/// its component's size on disk.
const PULLS_MAX: usize = 3;

/// A store's settings.
#[derive(Debug, Clone)]
pub struct ImagesConfig {
    /// Whether the host offers that import, `wasi:http/types@0.2.3`.
    pub host_offers: fn(&str) -> bool,
    /// The prefix for names that have no host and are not in the store, `ghcr.io/me`.
    pub default_registry: Option<String>,
    /// Registries, `host:port`, that may be contacted in plaintext. Loopback always may.
    pub insecure_registries: Vec<String>,
    /// PEM files with certificate authorities to trust beside the system's.
    pub ca_files: Vec<PathBuf>,
    /// The docker config file with credentials; see [`crate::default_docker_config`].
    pub docker_config: Option<PathBuf>,
}

/// The images of a node. Clones share one store.
#[derive(Clone)]
pub struct ImageStore {
    inner: Arc<Inner>,
}

/// The current target of a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    /// The name with its digest, `name:tag@sha256:...`: what a task's spec keeps.
    pub pinned: String,
    /// The digest of the manifest.
    pub digest: Digest,
    /// Its metadata, from its manifest and config.
    pub workload: Option<Workload>,
}

/// A component of the local store, ready to be prepared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalComponent {
    /// The digest of the wasm file.
    pub digest: Digest,
    /// The wasm file.
    pub path: PathBuf,
    /// Its image's metadata.
    pub info: ImageInfo,
}

/// Whether `remove` deletes an image with several names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Force {
    /// Refuse.
    No,
    /// Remove all its names.
    Yes,
}

/// Which unused images `prune` removes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prune {
    /// Those without a name.
    Unnamed,
    /// All.
    All,
}

/// What `prune` did.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Pruned {
    /// The removed names.
    pub untagged: Vec<String>,
    /// The removed images.
    pub deleted: Vec<Digest>,
    /// The disk space freed.
    pub freed: Bytes,
}

/// What `remove` did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removed {
    /// The removed names.
    pub untagged: Vec<String>,
    /// The image removed with its last name.
    pub deleted: Option<Digest>,
}

/// The store as the daemon, one tenant or a stack-scoped credential uses it.
struct Inner {
    shared: Arc<Shared>,
    settings: Settings,
    tenant: Option<TenantStorage>,
    /// For a stack-scoped credential, the only images whose stored content it may reuse.
    stack_images: Option<BTreeSet<Digest>>,
    /// The tenant's images that give way to a new one, and so do not count against its quota.
    replaceable: BTreeSet<Digest>,
}

impl std::ops::Deref for Inner {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

struct Shared {
    root: PathBuf,
    blobs: Blobs,
    host_offers: fn(&str) -> bool,
    default_registry: Option<String>,
    index: RwLock<Arc<Index>>,
    /// Held while the index is changed and written. Never taken on an async thread.
    writing: Mutex<()>,
    /// Blobs being imported, with reference counts.
    pins: Mutex<BTreeMap<Digest, usize>>,
    /// One lock per job in progress: twenty tasks of one image fetch and unpack it once.
    job_locks: Mutex<BTreeMap<Job, Weak<JobLock>>>,
    pulls: Semaphore,
    unpacked: runnable::Unpacked,
    /// What the configs of recently resolved images claim, oldest first.
    claimed: Mutex<VecDeque<(Digest, Requirements)>>,
    /// What the interpreters among the components are.
    descriptions: Mutex<BTreeMap<Digest, String>>,
    reserve_bytes: AtomicU64,
    /// For how long the ages of files can be trusted.
    steady_secs: AtomicU64,
    /// The outbox of this node's manager, while it has one.
    outbox: Mutex<Weak<Outbox>>,
    /// Pairs of an image and one that a rollback of its service needs.
    rollbacks: Mutex<BTreeSet<(Digest, Digest)>>,
    /// The loaded names that mean their registries' images, as the swarm has recorded.
    pushed: Mutex<BTreeSet<String>>,
    /// The claim directories of removed tenants, and since when they are known.
    abandoned: Mutex<BTreeMap<PathBuf, Instant>>,
}

/// Work that never runs twice concurrently.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    Pull(String),
    Adopt(Digest),
    Blob(Digest),
    Unpack(Digest),
    WriteFiles,
    Encode(Digest),
    Receive(Digest),
    Tenant(String),
    Edit(String),
}

/// The lock of a job. It holds the image that the job fetched, for the callers that waited.
type JobLock = tokio::sync::Mutex<Option<Digest>>;

impl ImageStore {
    /// Opens or creates the store under `root`. One process at a time: the caller holds the data
    /// directory's lock.
    pub fn open(root: &Path, config: ImagesConfig) -> Result<Self, ImageError> {
        Self::open_with(root, config, &RegistryOptions::default())
    }

    /// Like [`Self::open`], with mirrors and certificate directories.
    pub fn open_with(
        root: &Path,
        config: ImagesConfig,
        options: &RegistryOptions,
    ) -> Result<Self, ImageError> {
        // The index first: a damaged store is reported before anything in it is touched.
        let store = Self::with_index(root, Index::read(root)?, config, options)?;
        if let Err(error) = store.inner.sweep() {
            tracing::warn!(%error, "cannot remove unused blobs");
        }
        Ok(store)
    }

    fn with_index(
        root: &Path,
        mut index: Index,
        config: ImagesConfig,
        options: &RegistryOptions,
    ) -> Result<Self, ImageError> {
        let settings = Self::settings(&config, options)?;
        let blobs = Blobs::open(root)?;
        forget_incomplete(&mut index, &blobs);
        let shared = Arc::new(Shared {
            root: root.to_owned(),
            blobs,
            host_offers: config.host_offers,
            default_registry: config.default_registry,
            index: RwLock::new(Arc::new(index)),
            writing: Mutex::new(()),
            pins: Mutex::new(BTreeMap::new()),
            job_locks: Mutex::new(BTreeMap::new()),
            pulls: Semaphore::new(PULLS_MAX),
            unpacked: runnable::Unpacked::open(root),
            claimed: Mutex::default(),
            descriptions: Mutex::default(),
            reserve_bytes: AtomicU64::new(0),
            steady_secs: AtomicU64::new(u64::MAX),
            outbox: Mutex::default(),
            rollbacks: Mutex::default(),
            pushed: Mutex::default(),
            abandoned: Mutex::default(),
        });
        let (tenant, stack_images, replaceable) = Default::default();
        Ok(Self { inner: Arc::new(Inner { shared, settings, tenant, stack_images, replaceable }) })
    }

    /// Checks the settings as [`Self::open_with`] does, without opening a store.
    pub fn check_settings(
        config: &ImagesConfig,
        options: &RegistryOptions,
    ) -> Result<(), ImageError> {
        Self::settings(config, options).map(drop)
    }

    fn settings(config: &ImagesConfig, options: &RegistryOptions) -> Result<Settings, ImageError> {
        if let Some(prefix) = &config.default_registry {
            let example = ImageName::parse(&format!("{}/x", prefix.trim_end_matches('/')));
            if example.map_or(true, |name| name.host.is_none()) {
                return Err(ImageError::Setting(format!(
                    "default registry `{prefix}` must begin with a host, like `ghcr.io/me`"
                )));
            }
        }
        Settings::new(config, options)
    }

    /// All images, by name; those without a name at the end.
    pub fn list(&self) -> Vec<ImageInfo> {
        let index = self.inner.index();
        let mut all: Vec<ImageInfo> =
            index.images.keys().filter_map(|key| index.info(key.0)).collect();
        all.order_by(|a, b| {
            (a.tags.is_empty(), &a.tags, a.digest).cmp(&(b.tags.is_empty(), &b.tags, b.digest))
        });
        all
    }

    /// Finds an image by name, digest or digest prefix.
    pub fn inspect(&self, name: &str) -> Result<ImageInfo, ImageError> {
        let index = self.inner.index();
        let digest = self.inner.find(&index, name)?;
        index.info(digest).ok_or_else(|| no_such_image(name))
    }

    /// The name and metadata of an image that was loaded here, not pulled.
    pub fn loaded(&self, name: &str) -> Option<(String, ImageInfo)> {
        let index = self.inner.index();
        let name = self.inner.known_name(&index, &ImageName::parse(name).ok()?)?;
        let target = index.names.get(&name)?;
        let info = index.info(target.image.0)?;
        (target.origin == Origin::Loaded).then_some((name, info))
    }

    /// The metadata of a local image. Contacts no registry.
    pub fn workload(&self, name: &str) -> Option<Workload> {
        let index = self.inner.index();
        index.workload(self.inner.find(&index, name).ok()?)
    }

    /// The disk usage of all images, counting each blob once.
    pub async fn size(&self) -> Result<Bytes, ImageError> {
        on_files(&self.inner, |inner| inner.blobs.size()).await
    }

    /// The component of a local image; the tag of a pinned name need not exist.
    pub fn component(&self, name: &str) -> Option<LocalComponent> {
        let index = self.inner.index();
        let digest = self.inner.find(&index, name).ok()?;
        let info = index.info(digest)?;
        let path = self.inner.blobs.path(&info.component);
        Some(LocalComponent { digest: info.component, path, info })
    }
}

impl Inner {
    fn index(&self) -> Arc<Index> {
        self.index.read().clone()
    }

    /// Changes the index on disk, then in memory. If either `edit` or the disk fails, neither
    /// has changed, unless images were removed to make room. Blocks.
    fn change<T>(
        &self,
        edit: impl FnOnce(&mut Index) -> Result<T, ImageError>,
    ) -> Result<T, ImageError> {
        let _writing = self.writing.lock();
        let mut index = (*self.index()).clone();
        let done = edit(&mut index)?;
        match index.write(&self.root) {
            // On a full disk, the images that are being removed must make room for the index.
            Err(ImageError::Io { source, .. })
                if source.kind() == std::io::ErrorKind::StorageFull
                    && index.images.len() < self.index().images.len() =>
            {
                self.keep_only(&index)?;
                *self.index.write() = Arc::new(index.clone());
                index.write(&self.root)?;
            }
            written => written?,
        }
        *self.index.write() = Arc::new(index);
        Ok(done)
    }

    /// Removes unreferenced, unpinned blobs. Blocks.
    fn sweep(&self) -> Result<(), ImageError> {
        let _writing = self.writing.lock();
        self.keep_only(&self.index())
    }

    fn keep_only(&self, index: &Index) -> Result<(), ImageError> {
        self.unpacked.retain(index);
        let needed = index.blobs();
        let pins = self.pins.lock();
        for digest in self.blobs.all()? {
            if !needed.contains(&digest) && !pins.contains_key(&digest) {
                self.blobs.remove(&digest)?;
            }
        }
        Ok(())
    }

    /// Finds an image by name, digest or digest prefix.
    fn find(&self, index: &Index, text: &str) -> Result<Digest, ImageError> {
        let parsed = ImageName::parse(text);
        if let Some(digest) = parsed.as_ref().ok().and_then(|name| self.find_name(index, name)) {
            return Ok(digest);
        }
        let hex = text.strip_prefix("sha256:").unwrap_or(text);
        if (4..=64).contains(&hex.len()) && hex.bytes().all(|b| b.is_ascii_hexdigit()) {
            let mut matching = index.images.keys().filter(|key| key.0.hex().starts_with(hex));
            match (matching.next(), matching.next()) {
                (Some(key), None) => return Ok(key.0),
                (Some(_), Some(_)) => return Err(ImageError::Ambiguous(text.to_owned())),
                (None, _) => {}
            }
        }
        parsed.and_then(|_| Err(no_such_image(text)))
    }

    /// Finds a name as given or under the default registry.
    fn find_name(&self, index: &Index, name: &ImageName) -> Option<Digest> {
        if let Some(digest) = name.digest {
            return index.by_digest(digest);
        }
        let tagged = self.known_name(index, name)?;
        index.names.get(&tagged).map(|target| target.image.0)
    }

    /// The name in the index that a user's name means.
    fn known_name(&self, index: &Index, name: &ImageName) -> Option<String> {
        let under_default = || self.remote_name(name)?.tagged();
        [name.tagged(), under_default()]
            .into_iter()
            .flatten()
            .find(|tagged| index.names.contains_key(tagged))
    }

    /// The name qualified with its registry; `None` if it has none.
    fn remote_name(&self, name: &ImageName) -> Option<ImageName> {
        match (&name.host, &self.default_registry) {
            (Some(_), _) => Some(name.clone()),
            (None, Some(prefix)) => name.under(prefix).ok(),
            (None, None) => None,
        }
    }

    /// The lock under which a job is done.
    fn job_lock(&self, job: Job) -> Arc<JobLock> {
        let mut job_locks = self.job_locks.lock();
        job_locks.retain(|_, job_lock| job_lock.strong_count() > 0);
        if let Some(job_lock) = job_locks.get(&job).and_then(Weak::upgrade) {
            return job_lock;
        }
        let job_lock = Arc::new(JobLock::default());
        job_locks.insert(job, Arc::downgrade(&job_lock));
        job_lock
    }
}

/// Protects blobs being imported from sweeps until dropped.
struct Pins {
    inner: Arc<Inner>,
    digests: Vec<Digest>,
}

impl Pins {
    fn new(inner: &Arc<Inner>) -> Self {
        Self { inner: inner.clone(), digests: Vec::new() }
    }

    fn add(&mut self, digest: Digest) {
        *self.inner.pins.lock().entry(digest).or_default() += 1;
        self.digests.push(digest);
    }
}

impl Drop for Pins {
    fn drop(&mut self) {
        let mut pins = self.inner.pins.lock();
        for digest in &self.digests {
            if let Some(count) = pins.get_mut(digest) {
                *count -= 1;
                if *count == 0 {
                    pins.remove(digest);
                }
            }
        }
    }
}

/// Forgets images with missing blobs, so that they are fetched or loaded again.
fn forget_incomplete(index: &mut Index, blobs: &Blobs) {
    let incomplete: Vec<Key> = index
        .images
        .iter()
        .filter(|(digest, image)| !image.blobs(digest.0).all(|blob| blobs.has(&blob)))
        .map(|(digest, _)| *digest)
        .collect();
    for key in incomplete {
        tracing::warn!(image = %key.0, "removing an image whose blobs are missing");
        index.images.remove(&key);
        index.names.retain(|_, target| target.image != key);
    }
}

fn no_such_image(name: impl AsRef<str>) -> ImageError {
    ImageError::NoSuchImage { name: crate::name::excerpt(name.as_ref()), asked: None }
}

/// Runs file work on the store off the async threads.
async fn on_files<T: Send + 'static>(
    inner: &Arc<Inner>,
    work: impl FnOnce(&Arc<Inner>) -> T + Send + 'static,
) -> T {
    let inner = inner.clone();
    blobs::blocking(move || work(&inner)).await
}
