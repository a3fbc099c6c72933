//! Finds a task's [snapshot](crate::host::snapshot), and creates the next one in the background.
//!
//! A snapshot never comes from a task, whose memory has secrets, or from a tenant's process, which
//! could forge it. A new confined process runs the interpreter with nothing but its dependencies.
//! Tasks contribute only the numbers of modules, so all with the same two digests can share the
//! result, unless the compiled code is private to a tenant. A poor choice of modules costs speed, so
//! tenants have another entry than the operator.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{fs, io};

use async_trait::async_trait;
use parking_lot::Mutex;
use skep_api::{Bytes, Digest, Grant, WorkloadKind};
use skep_storage::{DiskReserve, Space};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::tenant::Tenant;
use super::{ConfinedImage, Node, TenantRuntime, Tenants};
use crate::code::cache::{CodeCache, tenant_layer};
use crate::code::snapshots;
use crate::code::target::{OWN, Tier};
use crate::confined::child::IS_OFFERED;
use crate::host::snapshot::{SavedMemory, Snapshot};
use crate::os::kernel::Confinement;
use crate::{
    Connection, Console, Inbox, Listener, Network, NetworkError, Outcome, Output, OutputStream,
    Plan, PlanDir, PlanDirSource,
};

/// How long a task must have loaded nothing, so that its start is over.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// The memory of the process, and so of a snapshot: twice that of a large Django app.
const MEMORY_MAX: Bytes = Bytes::mib(128);
/// Enough for a small device.
const TIME_MAX: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(600);

/// When each entry last failed. Its lock lets a node create one snapshot at a time.
pub(super) type Failures = tokio::sync::Mutex<BTreeMap<PathBuf, Instant>>;

/// The origin of one task's snapshots.
struct Source {
    node: Arc<Node>,
    tenant: Option<Arc<Tenant>>,
    /// Of the interpreter and the dependencies' layer.
    digests: [Digest; 2],
    dependencies: PathBuf,
    image: Weak<dyn Any + Send + Sync>,
}

/// Removes a hard link.
struct Link(PathBuf);

/// The process's console, log and network. It collects the memory, or `None` if that is too large.
struct Sink(Mutex<Option<Vec<u8>>>);

impl Tenants {
    /// The snapshot for a task with the `digests` of an interpreter and of the layer that is unpacked
    /// at `dependencies` while `image` lives.
    pub async fn snapshot(
        &self,
        tenant: Option<&TenantRuntime>,
        digests: [Digest; 2],
        dependencies: &Path,
        image: Arc<dyn Any + Send + Sync>,
    ) -> Option<Arc<Snapshot>> {
        let can_map = tenant.is_none() || Confinement::available().protects_read_only_files();
        if !can_map || !IS_OFFERED.load(Ordering::Relaxed) {
            return None;
        }
        let source = Source {
            node: self.0.clone(),
            tenant: tenant.map(|it| it.tenant.clone()),
            digests,
            dependencies: dependencies.to_owned(),
            image: Arc::downgrade(&image),
        };
        let (saved, source) = spawn_blocking(move || (source.find(), source)).await.ok()?;
        let snapshot = Snapshot::new(saved);
        tokio::spawn(skep_api::boxed(source.follow(snapshot.loaded.subscribe())));
        Some(snapshot)
    }
}

impl Source {
    /// The interpreter's compiled code, and the entry for what that code produces.
    fn paths(&self) -> (PathBuf, PathBuf) {
        let (directory, interpreter) = (&self.node.runtime.config().cache_dir, &self.digests[0]);
        let shared = CodeCache::open(directory, OWN.fingerprint());
        let layer = self.tenant.as_ref().map(|tenant| tenant_layer(&tenant.grant().id));
        let (cache, owner) =
            match layer.as_deref().filter(|it| is_private(&shared, it, interpreter)) {
                Some(layer) => (shared.private(layer), layer),
                None => (shared, if layer.is_some() { "tenants" } else { "node" }),
            };
        (cache.path(interpreter), snapshots::path(directory, self.digests, owner))
    }

    /// Blocks.
    fn find(&self) -> Option<SavedMemory> {
        let (_, path) = self.paths();
        let entry = snapshots::find(&path)?;
        let mut saved = SavedMemory { file: entry.file, len: entry.memory_len, link: None };
        if let Some(tenant) = &self.tenant {
            let name = self.node.next_id().to_string();
            let link = Link(tenant.code.join(&name));
            fs::hard_link(path, &link.0).ok()?;
            // A newer entry may have taken the path.
            let inode = |found: fs::Metadata| std::os::unix::fs::MetadataExt::ino(&found);
            (inode(link.0.metadata().ok()?) == inode(saved.file.metadata().ok()?)).then_some(())?;
            saved.link = Some((name, Box::new(link)));
        }
        Some(saved)
    }

    /// Runs until the task has ended.
    async fn follow(self, mut loaded: watch::Receiver<BTreeSet<u32>>) {
        let mut handled = Vec::new();
        while loaded.changed().await.is_ok() {
            loop {
                match timeout(QUIET_TIME, loaded.changed()).await {
                    Ok(Ok(())) => {}
                    // A task can start before its optimised code exists.
                    Err(_) if !self.paths().0.exists() => {}
                    _ => break,
                }
            }
            let modules = loaded.borrow_and_update().clone();
            if let Some(all) = snapshots::extended(&handled, &modules) {
                handled = all;
                self.extend_within_quota(&modules).await;
            }
        }
    }

    /// For a tenant, the time counts as compile time.
    async fn extend_within_quota(&self, loaded: &BTreeSet<u32>) {
        if let Some(tenant) = &self.tenant
            && !tenant.charge_compile_time(Duration::ZERO).await
        {
            return;
        }
        if let Some((time, tenant)) = self.extend(loaded).await.zip(self.tenant.as_ref()) {
            tenant.charge_compile_time(time).await;
        }
    }

    /// Replaces the entry if it lacks enough modules, and returns how long the attempt took.
    async fn extend(&self, loaded: &BTreeSet<u32>) -> Option<Duration> {
        let mut failures = self.node.snapshots.lock().await;
        failures.retain(|_, at| at.elapsed() < RETRY_DELAY);
        let ((code, path), runtime) = (self.paths(), &self.node.runtime);
        // The process must evict no task, and the daemon holds a copy of its memory.
        let (used, limit) = runtime.engines().guest_memory();
        let has_room = limit.0.saturating_sub(used.0) >= 2 * MEMORY_MAX.0
            && snapshots::has_room(&runtime.config().cache_dir);
        if !has_room || !code.exists() || failures.contains_key(&path) {
            return None;
        }
        let (present, path) = spawn_blocking(move || (snapshots::find(&path), path)).await.ok()?;
        let present = present.map(|entry| entry.modules).unwrap_or_default();
        let (modules, image) = (snapshots::extended(&present, loaded)?, self.image.upgrade()?);
        let (began, count, target) = (Instant::now(), modules.len(), path.clone());
        let kept: io::Result<()> = async {
            let memory = self.create(&code, &modules, image).await?;
            spawn_blocking(move || snapshots::keep(&target, memory, &modules)).await?
        }
        .await;
        let layer = self.digests[1];
        match kept {
            Ok(()) => tracing::info!(%layer, modules = count, "saved a snapshot of dependencies"),
            Err(error) => {
                tracing::warn!(%layer, %error, "cannot save a snapshot of dependencies");
                failures.insert(path, Instant::now());
            }
        }
        Some(began.elapsed())
    }

    async fn create(
        &self,
        code: &Path,
        modules: &[u32],
        owner: Arc<dyn Any + Send + Sync>,
    ) -> io::Result<Vec<u8>> {
        let tenant = Arc::new(Tenant::new(self.node.code.join(self.node.next_id().to_string())));
        tenant.grant().name = "(snapshot)".to_owned();
        tenant.grant().memory_bytes = MEMORY_MAX.0;
        tenant.grant().nano_cpus = 1_000_000_000;
        let runtime = TenantRuntime { node: self.node.clone(), tenant };
        let part =
            runtime.part(self.digests[0], Tier::Optimised, code).map_err(io::Error::other)?;
        let image = ConfinedImage::new(WorkloadKind::Command, None, vec![part], owner);
        let directory = cap_std::fs::Dir::from_std_file(fs::File::open(&self.dependencies)?);
        let space = Space::new(&directory, None, DiskReserve::Bytes(Bytes(0)))?;
        let source = PlanDirSource::HostDir(directory, space);
        let sink = Arc::new(Sink(Mutex::new(Some(Vec::new()))));
        let mut plan = Plan {
            dirs: vec![PlanDir { path: "/deps".to_owned(), source, read_only: true }],
            interpreter: Some(WorkloadKind::Command),
            console: Some(sink.clone()),
            snapshot_modules: Some(modules.to_vec()),
            ..Plan::new(Grant::default(), sink.clone(), sink.clone())
        };
        plan.grant.limits.memory = MEMORY_MAX;
        let sandbox = runtime.start(image, plan).map_err(io::Error::other)?;
        match timeout(TIME_MAX, sandbox.wait()).await? {
            Outcome::Exited(0) => sink.0.lock().take().ok_or(io::ErrorKind::FileTooLarge.into()),
            outcome => Err(io::Error::other(outcome.to_string())),
        }
    }
}

/// Whether the tenant with `layer` runs code of its own. Baseline code is in neither place, and is shared.
fn is_private(shared: &CodeCache, layer: &str, interpreter: &Digest) -> bool {
    !shared.has(interpreter) && shared.private(layer).has(interpreter)
}

impl Drop for Link {
    fn drop(&mut self) {
        // The node's next start removes what is left.
        let _ = fs::remove_file(&self.0);
    }
}

#[async_trait]
impl Console for Sink {
    fn terminals(&self) -> [bool; 3] {
        [false; 3]
    }

    async fn read(&self) -> Vec<u8> {
        Vec::new()
    }

    fn write(&self, _: OutputStream, bytes: &[u8]) {
        match &mut *self.0.lock() {
            Some(memory) if (memory.len() + bytes.len()) as u64 <= MEMORY_MAX.0 => {
                memory.extend_from_slice(bytes);
            }
            memory => *memory = None,
        }
    }

    async fn writable(&self) {}
}

impl Output for Sink {
    fn line(&self, _: OutputStream, text: &[u8]) {
        tracing::debug!(line = ?String::from_utf8_lossy(text), "output while creating a snapshot");
    }
}

#[async_trait]
impl Network for Sink {
    async fn resolve(&self, _: &str) -> Result<Vec<IpAddr>, NetworkError> {
        Err(NetworkError::AccessDenied)
    }

    async fn connect(&self, _: SocketAddr) -> Result<Connection, NetworkError> {
        Err(NetworkError::AccessDenied)
    }

    fn listen(&self, _: SocketAddr) -> Result<Listener, NetworkError> {
        Err(NetworkError::AccessDenied)
    }

    fn receive_at(&self, _: SocketAddr) -> Result<Inbox, NetworkError> {
        Err(NetworkError::AccessDenied)
    }

    fn send(&self, _: SocketAddr, _: SocketAddr, _: bytes::Bytes) -> Result<(), NetworkError> {
        Err(NetworkError::AccessDenied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_private_code_has_private_snapshots() {
        let (directory, interpreter) = (tempfile::tempdir().unwrap(), Digest([1; 32]));
        let shared = CodeCache::open(directory.path(), 1);
        for (cache, expected) in
            [(shared.private("bob"), false), (shared.private("ann"), true), (shared.clone(), false)]
        {
            fs::write(cache.path(&interpreter), "").unwrap();
            assert_eq!(is_private(&shared, "ann", &interpreter), expected);
        }
    }
}
