//! The wasmtime engines: how guests are compiled and where their memory comes from.
//!
//! One compiled file serves all engines, except the one for baseline code. Long-running
//! commands take memory from the system as they start; instances that live for one request come
//! from a pool. Each engine is created when it is first needed.

pub(crate) mod capacity;

use std::sync::{Arc, OnceLock};

use skep_api::{Bytes, Durations};
use skep_executor::{Executor, Ticker};
use skep_runtime_base::{MemoryBudget, NodeMemory, SlotPool};
use tokio::sync::Semaphore;
use wasmtime::component::Linker;
use wasmtime::{Config, Enabled, Engine, InstanceAllocationStrategy, PoolingAllocationConfig};

use self::capacity::{MEMORY_SLOTS, ProcessLimits, has_room_for_pool, pool_divisor};
use crate::code::settings::config;
use crate::code::target::{OWN, Target};
use crate::host::state::{StoreData, linker};
use crate::limits::instance::{INTERPRETER_STACK_MAX, STACK_SIZE};

/// How many instances can serve requests at once on this node.
const REQUESTS_MAX: u32 = 1000;
/// How many more can be idle, waiting for reuse.
const WARM_MAX: u32 = 200;
/// Slots that traffic cannot take: for health checks, and the trial instance of a starting task.
const CHECKS_MAX: u32 = 50;
/// How many requests a task can still run when its neighbours have taken all they may.
const REQUESTS_FLOOR: usize = 4;
/// The size of the pool. An empty slot costs a few hundred bytes.
const POOL_INSTANCES_MAX: u32 = REQUESTS_MAX + WARM_MAX + CHECKS_MAX;
/// The pool has a linear memory and a GC heap for each instance.
const POOL_MEMORIES_PER_INSTANCE: u32 = 2;
const POOL_MEMORIES_MAX: u32 = POOL_MEMORIES_PER_INSTANCE * POOL_INSTANCES_MAX;
/// An instance of WASI 0.3 runs on one stack and may keep a spare.
const POOL_STACKS_PER_INSTANCE: u32 = 2;
/// The core instances and tables of a pooled component: a toolchain adds adapters and shims to the
/// program, and the compiler one for rewinding. A component with more, or with several memories, would take the slots of others, and is
/// served without the pool.
const POOL_MODULES_PER_INSTANCE: u32 = 7;
const POOL_TABLES_PER_INSTANCE: u32 = 4;
/// The metadata of a pooled instance: enough for a JavaScript engine.
pub(crate) const POOL_METADATA_MAX: u64 = 512 << 10;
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
/// What it keeps instead if the kernel can list the pages that were written (`PAGEMAP_SCAN`, since
/// Linux 6.7), wherever they are: enough for a request to a JavaScript engine.
const SCANNED_POOL_MEMORY: usize = 4 << 20;
/// The largest instance of such a pool. A scan ends with the instance's memory, so what a larger
/// predecessor left beyond that stays resident.
pub(crate) const SCANNED_INSTANCE_MAX: usize = 32 << 20;
/// The resident pool has one slot for this much guest memory, up to [`POOL_WARM_SLOTS_MAX`].
const GUEST_MEMORY_PER_RESIDENT_SLOT: Bytes = Bytes::mib(256);
/// Idle rewound instances are charged to no task, so that they never make an allocation fail. They may keep this
/// part of the guest memory, up to a size at which their mappings still do not matter.
const REWOUND_MEMORY_DIVISOR: u64 = 32;
const REWOUND_MEMORY_MAX: Bytes = Bytes::mib(256);
/// The same in a process with a smaller pool. That of a tenant is killed at 64 MiB above its quota.
const SMALL_REWOUND_MEMORY_MAX: Bytes = Bytes::mib(16);

/// The threads and memory that a runtime gives to its guests.
#[derive(Clone, Copy)]
pub(crate) struct GuestResources {
    pub(crate) threads: usize,
    pub(crate) default_task_memory: Bytes,
    pub(crate) guest_memory: Bytes,
}

/// The engines, each created on first use.
pub(crate) struct Engines {
    /// Dropped first, because its jobs use the other fields.
    executor: OnceLock<Result<Executor, String>>,
    resources: GuestResources,
    pub(crate) ticker: Ticker,
    memory: Arc<NodeMemory>,
    /// The slots of requests' instances on this node, pooled or not.
    pub(crate) request_slots: Arc<SlotPool>,
    pub(crate) check_slots: Arc<SlotPool>,
    /// The slots of idle instances that are reused, and a permit for each KiB of those that are rewound.
    pub(crate) warm_slots: Arc<Semaphore>,
    pub(crate) rewound_kib: Arc<Semaphore>,
    on_demand: OnceLock<Result<Host, String>>,
    interpreters: OnceLock<Result<Host, String>>,
    baseline: OnceLock<Result<Host, String>>,
    pooled: OnceLock<Result<Host, String>>,
    resident: OnceLock<Option<(Host, Arc<Semaphore>)>>,
    /// The durations of compilations, and of each task's first instantiation.
    pub(crate) compiles: Durations,
    pub(crate) instantiations: Durations,
}

/// An engine and its linker.
pub(crate) struct Host {
    pub(crate) engine: Engine,
    linker: OnceLock<Result<Linker<StoreData>, String>>,
}

impl Host {
    /// Built on first use: a process that only serves pooled handlers needs one linker, not two.
    pub(crate) fn linker(&self) -> Result<&Linker<StoreData>, String> {
        let build = || linker(&self.engine).map_err(|error| format!("{error:#}"));
        self.linker.get_or_init(build).as_ref().map_err(Clone::clone)
    }
}

impl Engines {
    pub(crate) fn new(resources: GuestResources) -> Self {
        let most = if pool_divisor() > 1 { SMALL_REWOUND_MEMORY_MAX } else { REWOUND_MEMORY_MAX };
        let rewound = most.0.min(resources.guest_memory.0 / REWOUND_MEMORY_DIVISOR);
        Self {
            rewound_kib: Arc::new(Semaphore::new((rewound >> 10) as usize)),
            executor: OnceLock::new(),
            ticker: Ticker::default(),
            memory: NodeMemory::new(
                resources.guest_memory.min(ProcessLimits::memory_within_rlimits()),
                MEMORY_SLOTS.clone(),
            ),
            resources,
            request_slots: SlotPool::new((REQUESTS_MAX / pool_divisor()) as usize, REQUESTS_FLOOR),
            check_slots: SlotPool::new((CHECKS_MAX / pool_divisor()) as usize, 1),
            warm_slots: Arc::new(Semaphore::new((WARM_MAX / pool_divisor()) as usize)),
            on_demand: OnceLock::new(),
            interpreters: OnceLock::new(),
            baseline: OnceLock::new(),
            pooled: OnceLock::new(),
            resident: OnceLock::new(),
            compiles: Durations::default(),
            instantiations: Durations::default(),
        }
    }

    /// The engine for long-running guests.
    pub(crate) fn on_demand(&self) -> Result<&Host, String> {
        let created = self.on_demand.get_or_init(|| self.make(config(&OWN)));
        created.as_ref().map_err(Clone::clone)
    }

    /// Like [`Self::on_demand`], with deeper stacks.
    pub(crate) fn for_interpreters(&self) -> Result<&Host, String> {
        let created = self.interpreters.get_or_init(|| self.make(interpreter_config(&OWN)));
        created.as_ref().map_err(Clone::clone)
    }

    /// The same for their baseline code.
    pub(crate) fn baseline(&self) -> Result<&Host, String> {
        let target = OWN.baseline().ok_or("this process runs no baseline code")?;
        let created = self.baseline.get_or_init(|| self.make(interpreter_config(&target)));
        created.as_ref().map_err(Clone::clone)
    }

    /// The engine for the instances of requests. Fails if there is too little address space for a
    /// pool; the on-demand engine is then used instead.
    pub(crate) fn pooled(&self) -> Result<&Host, String> {
        let created = self.pooled.get_or_init(|| {
            if !has_room_for_pool() {
                return Err("process limits are too low for an instance pool".to_owned());
            }
            self.make(pool(POOL_INSTANCES_MAX / pool_divisor(), POOL_MEMORY_RESIDENT, Enabled::No))
                .inspect_err(|error| tracing::warn!(error, "requests are served without a pool"))
        });
        created.as_ref().map_err(Clone::clone)
    }

    /// The resident pool and its slots, if it is faster than the main pool for a component whose
    /// memory starts at this size. A small address space and a tenant's process have none.
    pub(crate) fn resident(&self, initial_memory: usize) -> Option<&(Host, Arc<Semaphore>)> {
        if initial_memory <= POOL_MEMORY_RESIDENT || pool_divisor() > 1 {
            return None;
        }
        let (initial_max, kept, scan) = match PoolingAllocationConfig::is_pagemap_scan_available() {
            true => (SCANNED_INSTANCE_MAX, SCANNED_POOL_MEMORY, Enabled::Auto),
            false => (RESIDENT_POOL_MEMORY, RESIDENT_POOL_MEMORY, Enabled::No),
        };
        if initial_memory >= initial_max {
            return None;
        }
        let make = || {
            let slots = self.resources.guest_memory.0 / GUEST_MEMORY_PER_RESIDENT_SLOT.0;
            let slots = slots.min(POOL_WARM_SLOTS_MAX.into()) as u32;
            if slots == 0 {
                return None;
            }
            let host = self.make(pool(slots, kept, scan)).ok()?;
            Some((host, Arc::new(Semaphore::new(slots as usize))))
        };
        self.resident.get_or_init(make).as_ref()
    }

    /// The number of requests in progress, and its limit.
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
        let default = self.resources.default_task_memory.max(reserved);
        self.memory.budget(if limit.0 == 0 { default } else { limit }, reserved, evict)
    }

    /// The threads that run guests.
    pub(crate) fn executor(&self) -> Result<&Executor, String> {
        let make = || Executor::new(self.resources.threads, self.ticker.clone());
        let created = self.executor.get_or_init(|| make().map_err(|error| error.to_string()));
        created.as_ref().map_err(Clone::clone)
    }

    fn make(&self, config: Config) -> Result<Host, String> {
        let engine = Engine::new(&config).map_err(|error| format!("{error:#}"))?;
        self.ticker.add(&engine);
        Ok(Host { engine, linker: OnceLock::new() })
    }
}

fn interpreter_config(target: &Target) -> Config {
    let mut config = config(target);
    config.max_wasm_stack(INTERPRETER_STACK_MAX as usize);
    config.async_stack_size((INTERPRETER_STACK_MAX + STACK_SIZE) as usize);
    config
}

/// The settings of an engine with a pool, whose slots each keep `resident` bytes of their memory.
fn pool(instances: u32, resident: usize, scan: Enabled) -> Config {
    let mut pool = PoolingAllocationConfig::new();
    // In wasmtime 48.0.8, a scan missed pages that were swapped out or migrating, which then kept
    // the previous guest's data. 48.0.12, the oldest release that the manifest accepts, finds them.
    pool.pagemap_scan(scan)
        .total_component_instances(instances)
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
    use super::*;
    use crate::MEMORY_DEFAULT;
    use crate::code::settings::compiling_engine;
    use crate::code::settings::tests::needs;

    fn engines(guest_memory: Bytes) -> Engines {
        Engines::new(GuestResources {
            threads: 1,
            default_task_memory: MEMORY_DEFAULT,
            guest_memory,
        })
    }

    #[test]
    fn code_compiled_by_one_engine_runs_in_the_others() {
        let engines = engines(Bytes(u64::MAX));
        let on_demand = engines.on_demand().expect("an engine");
        let pooled = engines.pooled().expect("a pool");
        assert_eq!(needs(&on_demand.engine), needs(&pooled.engine));
        let compiling = compiling_engine(&OWN).expect("an engine");
        assert_eq!(needs(&on_demand.engine), needs(&compiling));
    }

    #[test]
    fn the_resident_pool_follows_the_guest_memory_and_takes_only_memories_that_gain() {
        let slots = |guest_mib, initial_kib: usize| {
            let engines = engines(Bytes::mib(guest_mib));
            engines.resident(initial_kib << 10).map(|(_, slots)| slots.available_permits())
        };
        // A 39-bit address space has no resident pool.
        let expected = [None, Some(3), Some(16)].map(|slots| slots.filter(|_| pool_divisor() == 1));
        assert_eq!([255, 768, 1 << 20].map(|mib| slots(mib, 1088)), expected);
        let scanned = expected[2].filter(|_| PoolingAllocationConfig::is_pagemap_scan_available());
        assert_eq!([256, 2048, 32 << 10].map(|kib| slots(4096, kib)), [None, scanned, None]);
    }
}
