//! The wasmtime engines: how guests are compiled and where their memory comes from.
//!
//! All engines have the same code generation, so one compiled file serves them all. Long-running
//! commands take memory from the system as they start; instances that live for one request come
//! from a pool. Each engine is created when it is first needed.

use std::num::NonZeroUsize;
use std::sync::{Arc, OnceLock};

use skep_api::{Bytes, Durations};
use tokio::sync::Semaphore;
use wasmtime::component::Linker;
use wasmtime::{
    Config, Engine, InstanceAllocationStrategy, PoolingAllocationConfig, WasmBacktraceDetails,
    WasmFeatures,
};

use crate::code::target::{Generation, OWN, Target};
use crate::host::state::{State, linker};
use crate::limits::executor::Executor;
use crate::limits::memory::{MemoryBudget, NodeMemory};
use crate::limits::process::{ProcessLimits, has_room_for_pool, pool_divisor};
use crate::limits::slots::SlotPool;
use crate::limits::ticker::Ticker;
use crate::sandbox::runtime::RuntimeConfig;

/// How many requests' instances can live at once on this node.
const REQUESTS_MAX: u32 = 1000;
/// How many more wait for their next request.
const WARM_MAX: u32 = 200;
/// Slots that traffic cannot take: for health checks, and the trial instance of a starting task.
const CHECKS_MAX: u32 = 50;
/// How many requests a task can still run when its neighbours have taken all they may.
const REQUESTS_FLOOR: usize = 4;
/// All of them. Empty slots cost a few hundred bytes.
pub(crate) const POOL_INSTANCES_MAX: u32 = REQUESTS_MAX + WARM_MAX + CHECKS_MAX;
/// The pool has a linear memory and a GC heap for each instance.
const POOL_MEMORIES_PER_INSTANCE: u32 = 2;
pub(crate) const POOL_MEMORIES_MAX: u32 = POOL_MEMORIES_PER_INSTANCE * POOL_INSTANCES_MAX;
/// An instance of WASI 0.3 runs on one stack and may keep a spare.
const POOL_STACKS_PER_INSTANCE: u32 = 2;
/// The core instances and tables of a pooled component: a toolchain adds adapters and shims to the
/// program. A component with more, or with several memories, would take the slots of others, and is
/// served without the pool.
const POOL_MODULES_PER_INSTANCE: u32 = 6;
const POOL_TABLES_PER_INSTANCE: u32 = 4;
/// The address space of a stack. A guest may use a quarter; the rest is for host calls.
pub(crate) const STACK_SIZE: u64 = 2 << 20;
/// The part of it that a guest may use.
pub(crate) const GUEST_STACK_MAX: u64 = STACK_SIZE / 4;
/// The nested components of one instance that can block at once, each on a stack of its own.
pub(crate) const NESTED_STACKS_MAX: usize = 32;
/// An instance's globals, function references and element segments: room for a quarter of a million
/// function references.
pub(crate) const INSTANCE_METADATA_MAX: u64 = 8 << 20;
/// The same for a pooled instance: enough for a JavaScript engine.
pub(crate) const POOL_METADATA_MAX: u64 = 512 << 10;
/// How many frames a trap records: enough to get past a language's panic handling.
const BACKTRACE_FRAMES_MAX: usize = 64;
/// The largest table of a pooled component; larger ones are served without the pool.
const POOL_TABLE_ELEMENTS_MAX: usize = 20_000;
/// Slots that stay mapped after use, and how much of each stays resident: enough for the pages a
/// small handler touches, 5 MiB in all.
const POOL_WARM_SLOTS_MAX: u32 = 16;
const POOL_MEMORY_RESIDENT: usize = 256 << 10;
const POOL_STACK_RESIDENT: usize = 32 << 10;
const POOL_TABLE_RESIDENT: usize = 16 << 10;
/// What a slot of the *resident pool* keeps. Rust's default stack fills the first MiB of a memory, so
/// in the main pool such a handler faults on every page that it uses. A slot's pages outlive its
/// task's charge, which is why only a few slots keep this much.
const RESIDENT_POOL_MEMORY: usize = 2 << 20;
/// The resident pool has one slot for this much guest memory, up to [`POOL_WARM_SLOTS_MAX`].
const GUEST_MEMORY_PER_RESIDENT_SLOT: Bytes = Bytes::mib(256);

/// The engines, each made when it is first asked for.
pub(crate) struct Engines {
    /// Goes first: what runs on it uses the rest.
    executor: OnceLock<Result<Executor, String>>,
    config: RuntimeConfig,
    ticker: Ticker,
    memory: Arc<NodeMemory>,
    /// The slots of requests' instances on this node, pooled or not.
    pub(crate) request_slots: Arc<SlotPool>,
    pub(crate) check_slots: Arc<SlotPool>,
    warm_slots: Arc<Semaphore>,
    on_demand: OnceLock<Result<Host, String>>,
    pooled: OnceLock<Result<Host, String>>,
    resident: OnceLock<Option<(Host, Arc<Semaphore>)>>,
    /// How long it took to compile components, and to make the first instance of tasks.
    pub(crate) compiles: Durations,
    pub(crate) instantiations: Durations,
}

/// An engine, and the host's side of every guest in it.
pub(crate) struct Host {
    pub(crate) engine: Engine,
    linker: OnceLock<Result<Linker<State>, String>>,
}

impl Host {
    /// Built on first use: a process that only serves pooled handlers needs one linker, not two.
    pub(crate) fn linker(&self) -> Result<&Linker<State>, String> {
        let build = || linker(&self.engine).map_err(|error| format!("{error:#}"));
        self.linker.get_or_init(build).as_ref().map_err(Clone::clone)
    }
}

impl Engines {
    pub(crate) fn new(config: RuntimeConfig) -> Self {
        Self {
            executor: OnceLock::new(),
            ticker: Ticker::default(),
            memory: NodeMemory::new(
                config.guest_memory.min(ProcessLimits::memory_within_rlimits()),
            ),
            config,
            request_slots: SlotPool::new((REQUESTS_MAX / pool_divisor()) as usize, REQUESTS_FLOOR),
            check_slots: SlotPool::new((CHECKS_MAX / pool_divisor()) as usize, 1),
            warm_slots: Arc::new(Semaphore::new((WARM_MAX / pool_divisor()) as usize)),
            on_demand: OnceLock::new(),
            pooled: OnceLock::new(),
            resident: OnceLock::new(),
            compiles: Durations::default(),
            instantiations: Durations::default(),
        }
    }

    /// The engine for long-running guests.
    pub(crate) fn on_demand(&self) -> Result<&Host, String> {
        let made = self.on_demand.get_or_init(|| self.make(config(&OWN)));
        made.as_ref().map_err(Clone::clone)
    }

    /// The engine for the instances of requests. Where a pool can't be had (too little address
    /// space) that is an error, and the other engine does as well.
    pub(crate) fn pooled(&self) -> Result<&Host, String> {
        let made = self.pooled.get_or_init(|| {
            if !has_room_for_pool() {
                return Err("process limits are too low for an instance pool".to_owned());
            }
            self.make(pool(POOL_INSTANCES_MAX / pool_divisor(), POOL_MEMORY_RESIDENT))
                .inspect_err(|error| tracing::warn!(error, "requests are served without a pool"))
        });
        made.as_ref().map_err(Clone::clone)
    }

    /// The resident pool and its slots, if it is faster than the main pool for a component whose
    /// memory starts at this size. A small address space and a tenant's process have none.
    pub(crate) fn resident(&self, initial_memory: usize) -> Option<&(Host, Arc<Semaphore>)> {
        if !(POOL_MEMORY_RESIDENT + 1..RESIDENT_POOL_MEMORY).contains(&initial_memory) {
            return None;
        }
        let make = || {
            let slots = self.config.guest_memory.0 / GUEST_MEMORY_PER_RESIDENT_SLOT.0;
            let slots = slots.min(POOL_WARM_SLOTS_MAX.into()) as u32;
            if slots == 0 || pool_divisor() > 1 {
                return None;
            }
            let host = self.make(pool(slots, RESIDENT_POOL_MEMORY)).ok()?;
            Some((host, Arc::new(Semaphore::new(slots as usize))))
        };
        self.resident.get_or_init(make).as_ref()
    }

    /// The places of instances that wait for their next request.
    pub(crate) fn warm_slots(&self) -> Arc<Semaphore> {
        self.warm_slots.clone()
    }

    /// How many requests are served at this moment, of how many that could be.
    pub(crate) fn requests(&self) -> (usize, usize) {
        self.request_slots.usage()
    }

    /// The memory that all tasks hold, and may hold.
    pub(crate) fn guest_memory(&self) -> (Bytes, Bytes) {
        self.memory.usage()
    }

    /// The memory of a new task. A limit of zero stands for the default, or the reservation if that is
    /// larger.
    pub(crate) fn memory(
        &self,
        limit: Bytes,
        reserved: Bytes,
        evict: impl FnOnce() + Send + 'static,
    ) -> Arc<MemoryBudget> {
        let default = self.config.default_task_memory.max(reserved);
        self.memory.budget(if limit.0 == 0 { default } else { limit }, reserved, evict)
    }

    /// What guests run on.
    pub(crate) fn executor(&self) -> Result<&Executor, String> {
        let make = || Executor::new(self.config.threads, self.ticker.clone());
        let made = self.executor.get_or_init(|| make().map_err(|error| error.to_string()));
        made.as_ref().map_err(Clone::clone)
    }

    fn make(&self, config: Config) -> Result<Host, String> {
        let engine = Engine::new(&config).map_err(|error| format!("{error:#}"))?;
        self.ticker.add(&engine);
        Ok(Host { engine, linker: OnceLock::new() })
    }
}

/// An engine that only compiles, for the others of a target.
#[cfg(feature = "compiler")]
pub(crate) fn compiling_engine(target: &Target) -> Result<Engine, String> {
    Engine::new(&config(target)).map_err(|error| format!("{error:#}"))
}

/// A setting that compiled code depends on must follow from `target`, and never from cargo features.
fn config(target: &Target) -> Config {
    let mut config = Config::new();
    config
        .epoch_interruption(true)
        .memory_reservation(target.memory_reservation())
        .memory_guard_size(target.memory_guard())
        .concurrency_support(target.is_async)
        .max_wasm_stack(GUEST_STACK_MAX as usize)
        .async_stack_size(STACK_SIZE as usize)
        // Off in wasmtime by default too: a shared memory grows without asking the limiter.
        .shared_memory(false)
        .wasm_backtrace_max_frames(NonZeroUsize::new(BACKTRACE_FRAMES_MAX))
        // Names of functions are enough for a trap's text; line tables would double the code's size.
        .wasm_backtrace_details(WasmBacktraceDetails::Disable)
        .generate_address_map(false)
        .native_unwind_info(false);
    if target.generation == Generation::First {
        // An engine rejects code that was compiled with a feature it lacks, used or not.
        let later = WasmFeatures::GC_TYPES | WasmFeatures::EXCEPTIONS | WasmFeatures::THREADS;
        config.wasm_features(later, false);
    }
    if target.generation != Generation::First && target.memories_can_move() {
        config.memory_reservation_for_growth(target.memory_reservation());
    }
    #[cfg(feature = "compiler")]
    for feature in target.cpu_levels().iter().flat_map(|level| level.features) {
        // SAFETY: the flag only selects instructions. A node requests code for the level that it
        // detected, and wasmtime checks each flag against the CPU again when it loads the code.
        #[expect(unsafe_code, reason = "CPU features are Cranelift flags")]
        unsafe {
            config.cranelift_flag_enable(&format!("has_{}", feature.replace('.', "")));
        }
    }
    if let Some(triple) = target.triple()
        && let Err(error) = config.target(triple)
    {
        tracing::error!(%error, triple, "cannot compile for this architecture");
    }
    config
}

/// The settings of an engine with a pool, whose slots each keep `resident` bytes of their memory.
fn pool(instances: u32, resident: usize) -> Config {
    let mut pool = PoolingAllocationConfig::new();
    // Without `pagemap_scan`, though it makes a request a quarter cheaper: a page that is swapped out or being
    // moved when it looks keeps what the guest before wrote (wasmtime's pull request 14357).
    pool.total_component_instances(instances)
        .max_core_instances_per_component(POOL_MODULES_PER_INSTANCE)
        .total_core_instances(instances * POOL_MODULES_PER_INSTANCE)
        .max_component_instance_size(POOL_METADATA_MAX as usize)
        .max_memories_per_component(1)
        .total_memories(instances * POOL_MEMORIES_PER_INSTANCE)
        .total_gc_heaps(instances)
        .max_tables_per_component(POOL_TABLES_PER_INSTANCE)
        .total_tables(instances * POOL_TABLES_PER_INSTANCE)
        .total_stacks(instances * POOL_STACKS_PER_INSTANCE)
        .max_memory_size(OWN.memory_reservation() as usize)
        .table_elements(POOL_TABLE_ELEMENTS_MAX)
        .max_unused_warm_slots(POOL_WARM_SLOTS_MAX)
        .linear_memory_keep_resident(resident)
        .async_stack_keep_resident(POOL_STACK_RESIDENT)
        .table_keep_resident(POOL_TABLE_RESIDENT);
    let mut config = config(&OWN);
    config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool));
    config
}

#[cfg(test)]
mod tests {
    use std::hash::{DefaultHasher, Hash, Hasher};

    use super::*;

    /// What wasmtime says that code depends on.
    fn needs(engine: &Engine) -> u64 {
        let mut hasher = DefaultHasher::new();
        engine.precompile_compatibility_hash().hash(&mut hasher);
        hasher.finish()
    }

    #[test]
    fn code_compiled_by_one_engine_runs_in_the_others() {
        let engines = Engines::new(RuntimeConfig::new(Default::default()));
        let on_demand = engines.on_demand().expect("an engine");
        let pooled = engines.pooled().expect("a pool");
        assert_eq!(needs(&on_demand.engine), needs(&pooled.engine));
        let compiling = compiling_engine(&OWN).expect("an engine");
        assert_eq!(needs(&on_demand.engine), needs(&compiling));
    }

    #[test]
    fn the_resident_pool_follows_the_guest_memory_and_takes_only_memories_that_gain() {
        let slots = |guest_mib, initial_kib: usize| {
            let mut config = RuntimeConfig::new(Default::default());
            config.guest_memory = Bytes::mib(guest_mib);
            let engines = Engines::new(config);
            engines.resident(initial_kib << 10).map(|(_, slots)| slots.available_permits())
        };
        // A 39-bit address space has no resident pool.
        let expected = [None, Some(3), Some(16)].map(|slots| slots.filter(|_| pool_divisor() == 1));
        assert_eq!([255, 768, 1 << 20].map(|mib| slots(mib, 1088)), expected);
        assert_eq!([256, 2048].map(|kib| slots(4096, kib)), [None, None]);
    }

    fn target(name: &str) -> Target {
        Target::of_engine(&format!("wasmtime-{}-{name}", wasmtime_environ::VERSION)).expect(name)
    }

    #[test]
    fn the_first_generation_keeps_its_released_settings() {
        let mut released = Config::new();
        released
            .target("pulley64")
            .expect("a triple")
            .epoch_interruption(true)
            .memory_reservation(128 << 20)
            .memory_guard_size(64 << 10)
            .wasm_backtrace_details(WasmBacktraceDetails::Disable)
            .generate_address_map(false)
            .native_unwind_info(false)
            // The defaults without the cargo features `gc`, `threads` and `component-model-async`.
            .gc_support(false)
            .wasm_exceptions(false)
            .wasm_threads(false)
            .concurrency_support(false);
        let released = Engine::new(&released).expect("an engine");
        let compiling = |name| compiling_engine(&target(name)).expect("an engine");
        assert_eq!(needs(&compiling("1-pulley64")), needs(&released));
        assert_ne!(needs(&compiling("2-pulley64")), needs(&released));
    }

    /// The one machine of another kind that is here is the interpreter's.
    #[cfg(feature = "all-arch")]
    #[test]
    fn code_for_machines_of_other_kinds_is_compiled_here_and_runs_there() {
        use wasmtime::component::{Component, Linker};

        let wasm = wat::parse_str(
            r#"(component
                (core module $m (func (export "f") (result i32) i32.const 42))
                (core instance $i (instantiate $m))
                (func (export "f") (result u32) (canon lift (core func $i "f"))))"#,
        );
        let wasm = wasm.expect("a component");
        let compiled = |name| {
            let engine = compiling_engine(&target(name)).expect("an engine");
            engine.precompile_component(&wasm).expect("compiled")
        };
        for name in ["1-aarch64", "2-aarch64+dotprod", "2c-x86_64+v4", "2-pulley32"] {
            assert!(!compiled(name).is_empty());
        }
        let engine = Engine::new(&config(&target("2-pulley64"))).expect("an interpreter");
        // SAFETY: the compiler has just made it.
        #[expect(unsafe_code, reason = "compiled code is loaded")]
        let code = unsafe { Component::deserialize(&engine, compiled("2-pulley64")) };
        let mut store = wasmtime::Store::new(&engine, ());
        store.set_epoch_deadline(1);
        let linker = Linker::new(&engine);
        let instance = linker.instantiate(&mut store, &code.expect("loaded")).expect("an instance");
        let f = instance.get_typed_func::<(), (u32,)>(&mut store, "f").expect("it is there");
        assert_eq!(f.call(&mut store, ()).expect("it returns"), (42,));
    }
}
