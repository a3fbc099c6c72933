//! The entry point of the crate: prepares components and starts them.

#[cfg(feature = "compiler")]
mod baseline;
#[cfg(feature = "compiler")]
mod kept_compilers;
#[cfg(feature = "compiler")]
mod local;
mod next_engine;
mod refusals;
mod unloaded;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
#[cfg(feature = "compiler")]
use std::path::Path;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use parking_lot::Mutex;
use skep_api::{Bytes, CollectMap, Digest, DurationCounts};
use tokio::sync::OnceCell;

use crate::code::cache::{CodeCache, Draft};
use crate::code::compiler::{CompileElsewhere, CompileQueue, compile_elsewhere};
#[cfg(feature = "compiler")]
use crate::code::compiler::{Compiler, Owner, Priority};
use crate::code::error::{PrepareError, blocking};
use crate::code::target::{OWN, Target, fingerprint, fingerprints};
use crate::host::engine::{Engines, GuestResources};
use crate::host::plan::{Plan, StartError};
use crate::limits::memory::MEMORY_DEFAULT;
use crate::sandbox::Sandbox;
use crate::trigger::component::{Component, Prepared, load_cached, load_compiled};

/// The settings of a runtime.
#[derive(Debug, Clone)]
pub struct RuntimeConfig {
    /// The directory for compiled code. Only the node may write to it, because this code is
    /// executed.
    pub cache_dir: PathBuf,
    /// How many threads guests run on.
    pub threads: usize,
    /// The memory of a task that states no limit.
    pub default_task_memory: Bytes,
    /// The memory of all tasks together.
    pub guest_memory: Bytes,
    /// Where components are compiled.
    #[cfg(feature = "compiler")]
    pub compiler: Compiler,
}

impl RuntimeConfig {
    /// One thread for each core that this process may use, [`MEMORY_DEFAULT`] for a task, and no
    /// limit for all tasks together. Compiles in this process, if the build has a compiler.
    pub fn new(cache_dir: PathBuf) -> Self {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let default_task_memory = MEMORY_DEFAULT;
        Self {
            cache_dir,
            threads,
            default_task_memory,
            guest_memory: Bytes(u64::MAX),
            #[cfg(feature = "compiler")]
            compiler: Compiler::Inside,
        }
    }
}

/// Runs components. Cheap to create and to clone: the engine is created with the first component.
#[derive(Clone)]
pub struct Runtime(Arc<Inner>);

struct Inner {
    config: RuntimeConfig,
    engines: Arc<Engines>,
    cache: OnceLock<CodeCache>,
    /// The binaries of other releases, by each engine that they compile for.
    kept_compilers: Mutex<BTreeMap<String, PathBuf>>,
    /// The engine that the node is about to switch to.
    next_engine: Mutex<Option<String>>,
    compiles: CompileQueue,
    /// Chosen by digest, so that two downloads never share a draft.
    downloads: [tokio::sync::Mutex<()>; 32],
    /// The components that are being prepared, and those that are in use.
    components: Mutex<BTreeMap<Digest, Slot>>,
    refusals: refusals::Refusals,
    #[cfg(feature = "compiler")]
    baselines: baseline::Baselines,
}

/// A runtime's statistics and current load.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// How long it took to compile components.
    pub compiles: DurationCounts,
    /// How long it took to create the first instance of each task.
    pub instantiations: DurationCounts,
    /// The memory that all tasks hold.
    pub memory: Bytes,
    /// The memory that they may hold.
    pub memory_max: Bytes,
    /// The HTTP requests in progress.
    pub requests: usize,
    /// The limit of concurrent requests.
    pub requests_max: usize,
}

/// One preparation, shared by all concurrent callers for the same component.
type Preparing = Arc<OnceCell<Result<Component, PrepareError>>>;

enum Slot {
    Preparing(Preparing),
    Loaded(Weak<Prepared>),
}

/// The source of a component's compiled code.
#[derive(Clone)]
pub(crate) enum CodeSource {
    /// This node compiles this file.
    #[cfg(feature = "compiler")]
    Own(PathBuf, Owner),
    Others(Arc<dyn CompileElsewhere>),
}

impl CodeSource {
    fn others(&self) -> Option<&dyn CompileElsewhere> {
        match self {
            #[cfg(feature = "compiler")]
            Self::Own(..) => None,
            Self::Others(others) => Some(others.as_ref()),
        }
    }

    /// The layer of the tenant whose private code may be used.
    fn layer(&self) -> Option<&str> {
        match self {
            #[cfg(feature = "compiler")]
            Self::Own(_, owner) => owner.tenant_layer(),
            Self::Others(_) => None,
        }
    }
}

enum Found {
    Preparing(Preparing),
    Loaded(Component),
}

impl Runtime {
    /// Creates a runtime. It starts no thread and writes no file yet.
    pub fn new(config: RuntimeConfig) -> Self {
        let RuntimeConfig { threads, default_task_memory, guest_memory, .. } = config;
        let resources = GuestResources { threads, default_task_memory, guest_memory };
        let engines = Arc::new(Engines::new(resources));
        Self(Arc::new(Inner {
            config,
            engines,
            cache: OnceLock::new(),
            kept_compilers: Mutex::default(),
            next_engine: Mutex::default(),
            compiles: CompileQueue::new(),
            downloads: Default::default(),
            components: Mutex::default(),
            refusals: Default::default(),
            #[cfg(feature = "compiler")]
            baselines: Default::default(),
        }))
    }

    /// Prepares the component in the file `wasm`, whose digest is `component`. Loads its code from
    /// the cache, or compiles it on another thread. Needs a tokio runtime.
    #[cfg(feature = "compiler")]
    pub async fn prepare(&self, component: Digest, wasm: &Path) -> Result<Component, PrepareError> {
        self.prepare_by(component, CodeSource::Own(wasm.to_owned(), Owner::Node)).await
    }

    /// Prepares a component by having `others` compile it, unless their code is cached and its
    /// proof is still valid. Needs a tokio runtime.
    pub async fn prepare_elsewhere(
        &self,
        component: Digest,
        others: Arc<dyn CompileElsewhere>,
    ) -> Result<Component, PrepareError> {
        self.prepare_by(component, CodeSource::Others(others)).await
    }

    async fn prepare_by(
        &self,
        component: Digest,
        by: CodeSource,
    ) -> Result<Component, PrepareError> {
        loop {
            let preparing = match self.find(component) {
                Found::Loaded(loaded) => return Ok(loaded),
                Found::Preparing(preparing) => preparing,
            };
            let prepare = || self.cached_or_compiled(component, by.clone());
            let result = preparing.get_or_init(prepare).await.clone();
            self.settle(component, &preparing, &result);
            match (&result, by.others()) {
                // It joined a preparation from the other source, whose failure says nothing about its own.
                (Err(PrepareError::Limit(_)), Some(_))
                | (Err(PrepareError::Elsewhere(_)), None) => {}
                _ => return result,
            }
        }
    }

    /// Whether the cached code of a component is from another node, and so must be prepared with
    /// [`Self::prepare_elsewhere`], which checks its proof.
    pub fn has_foreign_code(&self, component: &Digest) -> bool {
        self.0.cache().has_proof(component)
    }

    /// Whether the cache has code for a component. The code is validated only when it is loaded.
    /// Creates no engine, since none is needed before the first component.
    pub fn has_code(&self, component: &Digest) -> bool {
        self.0.cache().has(component)
    }

    /// The components that have code in the cache, if only for one tenant. Blocks.
    pub fn compiled_components(&self) -> BTreeSet<Digest> {
        self.0.cache().components()
    }

    /// Where the compiled code of a component is cached, if [`Self::has_code`].
    pub fn code_path(&self, component: &Digest) -> std::path::PathBuf {
        self.0.cache().path(component)
    }

    /// The cached result of [`Self::compile_for`], unverified.
    #[cfg(feature = "compiler")]
    pub fn code_for(&self, engine: &str, component: &Digest) -> Option<std::fs::File> {
        self.compiler_of(engine).ok()?;
        std::fs::File::open(self.0.cache_named(engine).path(component)).ok()
    }

    /// The size of each component's cached code. Blocks.
    pub fn code_sizes(&self) -> BTreeMap<Digest, Bytes> {
        let sizes = CodeCache::sizes(&self.0.config.cache_dir);
        sizes.into_iter().map(|(component, bytes)| (component, Bytes(bytes))).collect_map()
    }

    /// Removes the cached code of all components that are not `wanted`, and that of engines which an
    /// upgrade has made useless. Running tasks keep theirs. Blocks.
    pub fn retain_code(&self, wanted: impl Fn(&Digest) -> bool) {
        let others = self.kept_engines().into_iter().chain(self.0.next_engine.lock().clone());
        let known = Vec::from_iter(fingerprints().chain(others.map(|it| fingerprint(&it))));
        CodeCache::retain_engines(&self.0.config.cache_dir, &known);
        #[cfg(feature = "compiler")]
        self.retain_baselines(&wanted);
        crate::code::snapshots::retain(&self.0.config.cache_dir, &wanted);
        CodeCache::retain(&self.0.config.cache_dir, wanted);
    }

    /// The engines that it compiles for with the binaries of other releases.
    pub fn kept_engines(&self) -> Vec<String> {
        self.0.kept_compilers.lock().keys().cloned().collect()
    }

    /// Its statistics and current load.
    pub fn load(&self) -> Load {
        let engines = &self.0.engines;
        let ((memory, memory_max), (requests, requests_max)) =
            (engines.guest_memory(), engines.requests());
        Load {
            compiles: engines.compiles.read(),
            instantiations: engines.instantiations.read(),
            memory,
            memory_max,
            requests,
            requests_max,
        }
    }

    /// Starts a component with the resources of `plan`. It runs on this runtime's threads, which
    /// start with the first task.
    pub fn start(&self, component: &Component, plan: Plan) -> Result<Sandbox, StartError> {
        Sandbox::start(self.0.engines.clone(), component.clone(), plan)
    }

    pub(crate) fn config(&self) -> &RuntimeConfig {
        &self.0.config
    }

    pub(crate) fn engines(&self) -> &Arc<Engines> {
        &self.0.engines
    }

    /// The component if it is in use, else the preparation to join.
    fn find(&self, digest: Digest) -> Found {
        let mut components = self.0.components.lock();
        components.retain(|_, slot| match slot {
            Slot::Preparing(preparing) => Arc::strong_count(preparing) > 1,
            Slot::Loaded(loaded) => loaded.strong_count() > 0,
        });
        match components.get(&digest) {
            Some(Slot::Preparing(preparing)) => Found::Preparing(preparing.clone()),
            Some(Slot::Loaded(loaded)) if let Some(loaded) = loaded.upgrade() => {
                Found::Loaded(Component(loaded))
            }
            _ => {
                let preparing = Preparing::default();
                components.insert(digest, Slot::Preparing(preparing.clone()));
                Found::Preparing(preparing)
            }
        }
    }

    /// Records the result of a preparation, so that the component is shared from now on.
    fn settle(
        &self,
        digest: Digest,
        preparing: &Preparing,
        result: &Result<Component, PrepareError>,
    ) {
        let mut components = self.0.components.lock();
        let is_ours = matches!(components.get(&digest),
            Some(Slot::Preparing(ours)) if Arc::ptr_eq(ours, preparing));
        match result {
            _ if !is_ours => None,
            Ok(component) => components.insert(digest, Slot::Loaded(Arc::downgrade(&component.0))),
            Err(_) => components.remove(&digest),
        };
    }

    async fn cached_or_compiled(
        &self,
        digest: Digest,
        by: CodeSource,
    ) -> Result<Component, PrepareError> {
        let (inner, source) = (self.0.clone(), by.clone());
        let find = move || {
            load_cached(&inner.engines, &inner.cache_of(&OWN), &OWN, digest, source.others())
        };
        if let Some(component) = blocking(find.clone()).await? {
            return Ok(component);
        }
        self.0.refusals.check(digest, &by)?;
        // Only compiling has to wait its turn.
        let _turn = self.0.turn(digest, &by).await;
        // An earlier turn may have compiled the same component.
        if let Some(component) = blocking(find).await? {
            return Ok(component);
        }
        self.compile_and_load(&OWN, digest, &by).await
    }

    async fn compile_and_load(
        &self,
        target: &Target,
        digest: Digest,
        by: &CodeSource,
    ) -> Result<Component, PrepareError> {
        let (cache, began) = (self.0.cache_of(target), Instant::now());
        let draft = self.compile(&cache, target, digest, by).await?;
        self.0.engines.compiles.add(began.elapsed());
        let inner = self.0.clone();
        blocking(move || {
            let entry = cache.keep(draft).map_err(cache_error)?;
            load_compiled(&inner.engines, &entry, digest)
        })
        .await
    }

    /// Compiles a component into the cache's directory, or into memory if that fails.
    async fn compile(
        &self,
        cache: &CodeCache,
        target: &Target,
        digest: Digest,
        by: &CodeSource,
    ) -> Result<Draft, PrepareError> {
        let kept = self.compile_into(Some(cache), target, digest, by).await;
        let Err(PrepareError::Keep(error)) = kept else { return kept };
        // A task must still run if, for example, the disk is full.
        tracing::warn!(error, component = %digest, "cannot cache the compiled code on disk");
        self.compile_into(None, target, digest, by).await
    }

    async fn compile_into(
        &self,
        cache: Option<&CodeCache>,
        target: &Target,
        digest: Digest,
        by: &CodeSource,
    ) -> Result<Draft, PrepareError> {
        match by {
            CodeSource::Others(others) => {
                let draft = cache.map_or_else(Draft::in_memory, |cache| cache.download(&digest));
                let draft = draft.map_err(cache_error)?;
                let file = draft.file().map_err(cache_error)?;
                compile_elsewhere(others.as_ref(), target.engine(), digest, file)
                    .await
                    .map(|()| draft)
            }
            #[cfg(feature = "compiler")]
            CodeSource::Own(wasm, owner) => {
                let compile =
                    self.compile_here(cache, target, digest, wasm, owner, Priority::Ordinary);
                let compiled = Box::pin(compile).await;
                compiled.inspect_err(|error| self.0.refusals.note(digest, by, error))
            }
        }
    }
}

impl Inner {
    /// Waits for the right to write a component's cache entry.
    async fn turn(&self, component: Digest, by: &CodeSource) -> impl Send {
        match by {
            #[cfg(feature = "compiler")]
            CodeSource::Own(wasm, _) => (None, self.compiles.turn(Some(wasm)).await),
            CodeSource::Others(_) => {
                let lock = &self.downloads[usize::from(component.0[0]) % self.downloads.len()];
                (Some(lock.lock().await), self.compiles.turn(None).await)
            }
        }
    }

    fn cache(&self) -> &CodeCache {
        self.cache.get_or_init(|| self.cache_of(&OWN))
    }

    fn cache_of(&self, target: &Target) -> CodeCache {
        CodeCache::open(&self.config.cache_dir, target.fingerprint())
    }

    fn cache_named(&self, engine: &str) -> CodeCache {
        CodeCache::open(&self.config.cache_dir, fingerprint(engine))
    }
}

/// A new entry in `cache`, or without one in memory.
#[cfg(feature = "compiler")]
fn new_draft(cache: Option<&CodeCache>, component: &Digest) -> Result<Draft, PrepareError> {
    cache.map_or_else(Draft::in_memory, |cache| cache.draft(component)).map_err(cache_error)
}

fn cache_error(error: io::Error) -> PrepareError {
    PrepareError::Keep(error.to_string())
}
