//! Links a component whose instances are short-lived, so that they come from a pool.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use skep_api::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wasmtime::component::InstancePre;

use super::component::Loaded;
use crate::PrepareError;
use crate::code::rewind_export;
use crate::code::target::OWN;
use crate::host::engine::{POOL_METADATA_MAX, SCANNED_INSTANCE_MAX};
use crate::host::state::StoreData;
use crate::limits::instance::{GUEST_STACK_MAX, INSTANCE_METADATA_MAX, INTERPRETER_STACK_MAX};
use crate::limits::memory::MemoryMeter;

const PAGE_BYTES: usize = 64 << 10;

/// An export `E` of a component, linked in each engine that may run it.
pub(super) struct Pooled<E> {
    /// In the pool, unless the node has none or the component does not fit.
    export: E,
    /// The same outside the pool: for rewinding, or where a pooled memory can be smaller than a task's limit.
    unpooled: Option<E>,
    resident: Option<Resident<E>>,
    is_pooled: bool,
    can_rewind: bool,
    /// The most that the stack and metadata of one instance can take.
    pub(super) instance_overhead: u64,
}

/// The same export in the resident pool.
#[derive(Clone)]
pub(super) struct Resident<E> {
    pub(super) export: E,
    slots: Arc<Semaphore>,
    /// Set when an instance outgrows [`SCANNED_INSTANCE_MAX`]. The component then uses the main pool.
    is_too_large: Arc<AtomicBool>,
}

impl<E> Resident<E> {
    /// A slot for one instance, whose meter must be [watched](Self::watch).
    pub(super) fn try_acquire(&self) -> Option<OwnedSemaphorePermit> {
        if self.is_too_large.load(Ordering::Relaxed) {
            return None;
        }
        self.slots.clone().try_acquire_owned().ok()
    }

    pub(super) fn watch(&self, meter: &mut MemoryMeter) {
        meter.flag_above(SCANNED_INSTANCE_MAX as u64, self.is_too_large.clone());
    }
}

impl<E: Clone> Pooled<E> {
    /// `bind` finds the export in a linked component.
    pub(super) fn link(
        loaded: &mut Loaded<'_>,
        bind: impl Fn(InstancePre<StoreData>) -> wasmtime::Result<E>,
    ) -> Result<Self, PrepareError> {
        let pool = loaded.engines.pooled().ok();
        let pooled = pool.and_then(|pool| Some((pool, loaded.reload(pool)?)));
        let is_oversized = pool.is_some() && pooled.is_none();
        let pooled = pooled.filter(|_| !loaded.has_deep_stack);
        let is_pooled = pooled.is_some();
        let metadata = if is_oversized { INSTANCE_METADATA_MAX } else { POOL_METADATA_MAX };
        // A process without room for a pool has none for idle instances either.
        let can_rewind =
            pool.is_some() && loaded.code.get_export_index(None, rewind_export(0)).is_some();
        let needs_both = is_pooled && (can_rewind || OWN.memories_can_move());
        let unpooled = needs_both.then(|| loaded.link(&bind)).transpose()?;
        let export = match pooled {
            Some((pool, code)) => loaded.link_in(pool, &code, &bind)?,
            None => loaded.link(&bind)?,
        };
        // A nested component has a stack of its own, which the meter charges only at the ordinary size.
        let stacks = loaded.code.resources_required().map_or(1, |it| it.num_memories.max(1));
        let stack = if loaded.has_deep_stack {
            u64::from(stacks) * INTERPRETER_STACK_MAX
        } else {
            GUEST_STACK_MAX
        };
        let instance_overhead = stack + metadata;
        Ok(Self { export, unpooled, resident: None, is_pooled, can_rewind, instance_overhead })
    }

    /// Also links it in the resident pool, if that is faster for a new instance of it.
    pub(super) fn with_resident(
        mut self,
        loaded: &mut Loaded<'_>,
        bind: impl Fn(InstancePre<StoreData>) -> wasmtime::Result<E>,
    ) -> Self {
        if self.is_pooled {
            self.resident = link_resident(loaded, bind);
        }
        self
    }

    /// The export in the engine that suits a task with this memory limit.
    pub(super) fn for_limit(&self, memory_limit: Bytes) -> &E {
        self.unpooled.as_ref().filter(|_| !OWN.fits_pool(memory_limit.0)).unwrap_or(&self.export)
    }

    /// The export for instances that are rewound, if the compiler has prepared it for that.
    pub(super) fn for_rewinding(&self) -> Option<&E> {
        self.can_rewind.then(|| self.unpooled.as_ref().unwrap_or(&self.export))
    }

    /// The export in the resident pool, if that suits it and a task with this memory limit.
    pub(super) fn resident(&self, memory_limit: Bytes) -> Option<Resident<E>> {
        self.resident.clone().filter(|_| self.unpooled.is_none() || OWN.fits_pool(memory_limit.0))
    }
}

fn link_resident<E>(
    loaded: &mut Loaded<'_>,
    bind: impl Fn(InstancePre<StoreData>) -> wasmtime::Result<E>,
) -> Option<Resident<E>> {
    let pages = usize::try_from(loaded.code.resources_required()?.max_initial_memory_size?).ok()?;
    let (host, slots) = loaded.engines.resident(pages.checked_mul(PAGE_BYTES)?)?;
    let code = loaded.reload(host)?;
    let export = loaded.link_in(host, &code, bind).ok()?;
    Some(Resident { export, slots: slots.clone(), is_too_large: Arc::default() })
}
