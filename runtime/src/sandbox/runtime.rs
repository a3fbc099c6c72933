//! The door: components are prepared here, and started.

mod unloaded;

use std::collections::BTreeMap;
#[cfg(feature = "compiler")]
use std::fs::File;
use std::io;
#[cfg(feature = "compiler")]
use std::path::Path;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use parking_lot::Mutex;
use skep_api::{Bytes, Digest, DurationCounts, ErrorKind};
use tokio::sync::OnceCell;

use crate::code::cache::{CodeCache, Draft};
use crate::code::compiler::{CompileElsewhere, CompileLimit, CompileQueue, compile_elsewhere};
#[cfg(feature = "compiler")]
use crate::code::compiler::{Compiled, Compiler, compile, compile_aside, read_component};
use crate::code::error::{PrepareError, blocking};
#[cfg(feature = "compiler")]
use crate::code::settings::compiling_engine;
use crate::code::target::{OWN, Target};
use crate::host::engine::{Engines, GuestResources};
use crate::host::plan::{Plan, PlanExtension, StartError};
use crate::limits::memory::MEMORY_DEFAULT;
use crate::sandbox::Sandbox;
use crate::trigger::component::{Component, Prepared, load_cached, load_compiled};

/// How many components are remembered that took too much to compile.
const REFUSED_MAX: usize = 1000;

/// Where and how a runtime works.
#[derive(Debug, Clone)]
pub struct RuntimeConfig {
    /// Where compiled code is kept. It must be the node's alone: this code is run.
    pub cache_dir: PathBuf,
    /// How many threads guests run on.
    pub threads: usize,
    /// The memory of a task that states no limit.
    pub default_task_memory: Bytes,
    /// The memory of all tasks together.
    pub guest_memory: Bytes,
    /// Who compiles components.
    #[cfg(feature = "compiler")]
    pub compiler: Compiler,
}

impl RuntimeConfig {
    /// A thread for each of the machine's cores that this process may use, [`MEMORY_DEFAULT`] for a
    /// task, and no limit for all of them. Compiles itself if it can.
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

/// Runs components. Cheap to clone, and to make: the engine comes with the first component.
#[derive(Clone)]
pub struct Runtime(Arc<Inner>);

struct Inner {
    config: RuntimeConfig,
    engines: Arc<Engines>,
    cache: OnceLock<CodeCache>,
    compiles: CompileQueue,
    /// Chosen by digest, so that two downloads never share a draft.
    downloads: [tokio::sync::Mutex<()>; 32],
    /// The components that are being prepared, and those that are in use.
    components: Mutex<BTreeMap<Digest, Slot>>,
}

/// What a runtime did so far, and what it has to do now.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// How long it took to compile components.
    pub compiles: DurationCounts,
    /// How long it took to make the first instance of each task.
    pub instantiations: DurationCounts,
    /// The memory that all tasks hold.
    pub memory: Bytes,
    /// The memory that they may hold.
    pub memory_max: Bytes,
    /// The http requests that are being served.
    pub requests: usize,
    /// How many can be at once.
    pub requests_max: usize,
}

/// One preparation, shared by everybody who wants the same component meanwhile.
type Preparing = Arc<OnceCell<Result<Component, PrepareError>>>;

enum Slot {
    Preparing(Preparing),
    Loaded(Weak<Prepared>),
    /// It took too much, and would again.
    Refused(CompileLimit),
}

/// Who compiles a component.
#[derive(Clone)]
pub(crate) enum Maker {
    /// This node, of this file.
    #[cfg(feature = "compiler")]
    Own(PathBuf),
    Others(Arc<dyn CompileElsewhere>),
}

impl Maker {
    fn others(&self) -> Option<&dyn CompileElsewhere> {
        match self {
            #[cfg(feature = "compiler")]
            Self::Own(_) => None,
            Self::Others(others) => Some(others.as_ref()),
        }
    }
}

enum Found {
    Preparing(Preparing),
    Loaded(Component),
    Refused(CompileLimit),
}

impl Runtime {
    /// A runtime. Nothing is touched yet.
    pub fn new(config: RuntimeConfig) -> Self {
        let RuntimeConfig { threads, default_task_memory, guest_memory, .. } = config;
        let resources = GuestResources { threads, default_task_memory, guest_memory };
        let engines = Arc::new(Engines::new(resources));
        Self(Arc::new(Inner {
            config,
            engines,
            cache: OnceLock::new(),
            compiles: CompileQueue::new(),
            downloads: Default::default(),
            components: Mutex::default(),
        }))
    }

    /// Makes a component ready to run: the file `wasm`, whose digest is `component`. Takes it from
    /// the cache, or compiles it on a thread for that. Needs a tokio runtime.
    #[cfg(feature = "compiler")]
    pub async fn prepare(&self, component: Digest, wasm: &Path) -> Result<Component, PrepareError> {
        self.prepare_by(component, Maker::Own(wasm.to_owned())).await
    }

    /// Makes a component ready to run that others compile, unless what they made is in the cache and they
    /// still vouch for it. Needs a tokio runtime.
    pub async fn prepare_elsewhere(
        &self,
        component: Digest,
        others: Arc<dyn CompileElsewhere>,
    ) -> Result<Component, PrepareError> {
        self.prepare_by(component, Maker::Others(others)).await
    }

    async fn prepare_by(&self, component: Digest, by: Maker) -> Result<Component, PrepareError> {
        let preparing = match self.find(component) {
            Found::Loaded(loaded) => return Ok(loaded),
            Found::Refused(limit) => return Err(PrepareError::Limit(limit)),
            Found::Preparing(preparing) => preparing,
        };
        let result = preparing.get_or_init(|| self.cached_or_compiled(component, by)).await.clone();
        self.settle(component, &preparing, &result);
        result
    }

    /// Whether compiled code of that component is kept; whether it is sound is seen when it is
    /// loaded. Makes no engine: before the first component nobody needs one.
    pub fn has_code(&self, component: &Digest) -> bool {
        self.0.cache().has(component)
    }

    /// Where the compiled code of a component is cached, if [`Self::has_code`].
    pub fn code_path(&self, component: &Digest) -> std::path::PathBuf {
        self.0.cache().path(component)
    }

    /// The cached result of [`Self::compile_for`], unverified.
    #[cfg(feature = "compiler")]
    pub fn code_for(&self, engine: &str, component: &Digest) -> Option<std::fs::File> {
        std::fs::File::open(self.0.cache_of(&Target::of_engine(engine)?).path(component)).ok()
    }

    /// How much compiled code is kept of each component. Blocks.
    pub fn code_sizes(&self) -> BTreeMap<Digest, Bytes> {
        let sizes = CodeCache::sizes(&self.0.config.cache_dir);
        sizes.into_iter().map(|(component, bytes)| (component, Bytes(bytes))).collect()
    }

    /// Removes the compiled code of all components but those; tasks that run keep theirs. Blocks.
    pub fn retain_code(&self, wanted: impl Fn(&Digest) -> bool) {
        CodeCache::retain(&self.0.config.cache_dir, wanted);
    }

    /// What it did so far, and what it has to do now.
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

    /// Starts a component with everything it may touch. It runs on threads of this runtime, which
    /// come with the first one.
    pub fn start(&self, component: &Component, plan: Plan) -> Result<Sandbox, StartError> {
        self.start_extended(component, plan, PlanExtension::default())
    }

    /// Like [`Self::start`], with the capabilities and limits of `extension` as well.
    pub fn start_extended(
        &self,
        component: &Component,
        plan: Plan,
        extension: PlanExtension,
    ) -> Result<Sandbox, StartError> {
        Sandbox::start(self.0.engines.clone(), component.clone(), plan, extension)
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
            Slot::Refused(_) => true,
        });
        match components.get(&digest) {
            Some(Slot::Preparing(preparing)) => Found::Preparing(preparing.clone()),
            Some(Slot::Loaded(loaded)) if let Some(loaded) = loaded.upgrade() => {
                Found::Loaded(Component(loaded))
            }
            Some(Slot::Refused(limit)) => Found::Refused(*limit),
            _ => {
                let preparing = Preparing::default();
                components.insert(digest, Slot::Preparing(preparing.clone()));
                Found::Preparing(preparing)
            }
        }
    }

    /// A preparation is over: from now on the component is shared. A failure is tried again, unless it held
    /// up the compiler and would do so again.
    fn settle(
        &self,
        digest: Digest,
        preparing: &Preparing,
        result: &Result<Component, PrepareError>,
    ) {
        let mut components = self.0.components.lock();
        let is_ours = matches!(components.get(&digest),
            Some(Slot::Preparing(ours)) if Arc::ptr_eq(ours, preparing));
        let refused = components.values().filter(|slot| matches!(slot, Slot::Refused(_))).count();
        match result {
            Err(PrepareError::Limit(limit))
                if is_ours && limit.is_lasting() && refused < REFUSED_MAX =>
            {
                components.insert(digest, Slot::Refused(*limit));
            }
            Ok(component) if is_ours => {
                components.insert(digest, Slot::Loaded(Arc::downgrade(&component.0)));
            }
            Err(_) if is_ours => {
                components.remove(&digest);
            }
            _ => {}
        }
    }

    async fn cached_or_compiled(
        &self,
        digest: Digest,
        by: Maker,
    ) -> Result<Component, PrepareError> {
        // A worker without a compiler can be newer than its managers, or restart after an upgrade while
        // they are unreachable. It then runs code of the previous generation.
        let fallback = OWN.predecessor().filter(|_| by.others().is_some());
        for target in std::iter::once(*OWN).chain(fallback) {
            let (inner, by) = (self.0.clone(), by.clone());
            let find = move || {
                load_cached(&inner.engines, &inner.cache_of(&target), &target, digest, by.others())
            };
            if let Some(component) = blocking(find).await? {
                return Ok(component);
            }
        }
        // Only compiling has to wait its turn.
        let _turn = self.0.turn(digest, &by).await;
        match (self.compile_and_load(&OWN, digest, &by).await, fallback) {
            (Err(PrepareError::Elsewhere(error)), Some(target))
                if error.kind == ErrorKind::Unavailable =>
            {
                let loaded = self.compile_and_load(&target, digest, &by).await;
                loaded.map_err(|_| PrepareError::Elsewhere(error))
            }
            (result, _) => result,
        }
    }

    async fn compile_and_load(
        &self,
        target: &Target,
        digest: Digest,
        by: &Maker,
    ) -> Result<Component, PrepareError> {
        let (cache, began) = (self.0.cache_of(target), Instant::now());
        let draft = self.compile(&cache, target, digest, by).await?;
        self.0.engines.compiles.add(began.elapsed());
        let inner = self.0.clone();
        blocking(move || {
            let entry = cache.keep(draft).map_err(not_kept)?;
            load_compiled(&inner.engines, &entry, digest)
        })
        .await
    }

    /// Compiles a component: to where its code can be kept, or else into memory.
    async fn compile(
        &self,
        cache: &CodeCache,
        target: &Target,
        digest: Digest,
        by: &Maker,
    ) -> Result<Draft, PrepareError> {
        let kept = match cache.draft(&digest) {
            Ok(draft) => self.compile_into(target, digest, by, &draft).await.map(|()| draft),
            Err(error) => Err(not_kept(error)),
        };
        let Err(PrepareError::Keep(error)) = kept else { return kept };
        // A full disk, for one, does not keep a task from running.
        tracing::warn!(error, component = %digest, "cannot cache the compiled code on disk");
        let draft = Draft::in_memory().map_err(not_kept)?;
        self.compile_into(target, digest, by, &draft).await.map(|()| draft)
    }

    async fn compile_into(
        &self,
        target: &Target,
        digest: Digest,
        by: &Maker,
        draft: &Draft,
    ) -> Result<(), PrepareError> {
        let file = draft.file().map_err(not_kept)?;
        match by {
            Maker::Others(others) => compile_elsewhere(others.as_ref(), target, digest, file).await,
            #[cfg(feature = "compiler")]
            Maker::Own(wasm) => self.compile_here(target, digest, wasm, file).await,
        }
    }
}

#[cfg(feature = "compiler")]
impl Runtime {
    async fn compile_here(
        &self,
        target: &Target,
        digest: Digest,
        wasm: &Path,
        file: File,
    ) -> Result<(), PrepareError> {
        let limits = match self.0.config.compiler {
            Compiler::Aside(limits) => limits,
            Compiler::Inside => {
                let (target, wasm) = (*target, wasm.to_owned());
                return blocking(move || {
                    let engine = compiling_engine(&target).map_err(PrepareError::Engine)?;
                    compile(&engine, &target, digest, read_component(&wasm)?, &file)
                })
                .await;
            }
        };
        compile_aside(limits, target, digest, wasm, file).await
    }

    /// The code of a component for an engine of another node, which can't compile: kept from the last time
    /// that somebody asked, or compiled now. The file has the code and the trailer of the cache. `engine` is
    /// what [`CompileElsewhere`](crate::CompileElsewhere) says.
    pub async fn compile_for(
        &self,
        engine: &str,
        component: Digest,
        wasm: &Path,
    ) -> Result<(Compiled, File), PrepareError> {
        let target = Target::of_engine(engine).ok_or_else(|| PrepareError::OtherEngine {
            asked: engine.to_owned(),
            own: OWN.engine(),
        })?;
        let cache = Arc::new(self.0.cache_of(&target));
        let find = || {
            let cache = cache.clone();
            blocking(move || Ok(cache.find(&component)))
        };
        // A lookup hashes the code, and a fleet asks for it all at once.
        let lookup = self.0.compiles.turn(None).await;
        let mut found = find().await?;
        drop(lookup);
        if found.is_none() {
            let _turn = self.0.compiles.turn(Some(wasm)).await;
            // An earlier turn may have compiled the same component.
            if find().await?.is_none() {
                let by = Maker::Own(wasm.to_owned());
                let draft = self.compile(&cache, &target, component, &by).await?;
                cache.keep(draft).map_err(not_kept)?;
            }
            found = find().await?;
        }
        let nowhere = || PrepareError::Keep("the disk is full".to_owned());
        let (path, kept) = found.ok_or_else(nowhere)?;
        let made = Compiled { component, engine: engine.to_owned(), code: kept.code };
        Ok((made, File::open(path).map_err(not_kept)?))
    }
}

impl Inner {
    /// Waits for the right to write a component's cache entry.
    async fn turn(&self, component: Digest, by: &Maker) -> impl Send {
        match by {
            #[cfg(feature = "compiler")]
            Maker::Own(wasm) => (None, self.compiles.turn(Some(wasm)).await),
            Maker::Others(_) => {
                let lock = &self.downloads[usize::from(component.0[0]) % self.downloads.len()];
                (Some(lock.lock().await), self.compiles.turn(None).await)
            }
        }
    }

    fn cache(&self) -> &CodeCache {
        self.cache.get_or_init(|| self.cache_of(&OWN))
    }

    fn cache_of(&self, target: &Target) -> CodeCache {
        CodeCache::open(&self.config.cache_dir, target)
    }
}

fn not_kept(error: io::Error) -> PrepareError {
    PrepareError::Keep(error.to_string())
}
