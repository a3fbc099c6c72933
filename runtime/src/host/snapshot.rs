//! Starts an interpreter's instances from a *snapshot*: its linear memory, with the code of the
//! dependencies' modules loaded. Instances map that file privately, and share the pages that they
//! only read.
//!
//! The interpreter numbers the modules, and exports `skep:interpreter/snapshot`:
//!
//! | function | meaning |
//! |---|---|
//! | `create` | Loads these modules. The host then saves the memory. |
//! | `reserve` | Grows the memory to this size, or declines. The host then replaces the memory. |
//!
//! Both are synchronous and come first, so no call is in progress afterwards. They must leave no
//! handle, and change no global or table, because a snapshot has none of these. An instance reports
//! each module that it had to load itself by reading the Spin variable `skep:loaded NUMBER`.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use rustix::mm::{self, MapFlags, MremapFlags, ProtFlags};
use tokio::sync::watch;
use wasmtime::component::__internal::{CanonicalAbiInfo, InstanceType, InterfaceType, LiftContext};
use wasmtime::component::{ComponentType, Func, Instance, InstancePre, Lift, WasmList};
use wasmtime::{Result, Store, format_err};
use wasmtime_wasi::{Deterministic, HostMonotonicClock, HostWallClock, WasiCtxBuilder};

use super::state::{HasState, State, StoreData};
use crate::OutputStream;
use crate::code::snapshots::MODULES_MAX;

const EXPORT: &str = "skep:interpreter/snapshot@0.1.0";
pub(super) const VARIABLE: &str = "skep:loaded ";
/// A snapshot may have modules that the task never imports, so it gets only this part of the
/// task's free memory.
const FREE_MEMORY_DIVISOR: u64 = 4;
const PIECE_BYTES: usize = 64 << 10;

/// A task's use of snapshots.
pub struct Snapshot {
    pub(crate) saved: Option<SavedMemory>,
    /// The modules that its instances have had to load.
    pub(crate) loaded: watch::Sender<BTreeSet<u32>>,
}

/// A verified file that begins with a memory.
pub(crate) struct SavedMemory {
    pub(crate) file: File,
    pub(crate) len: u32,
    /// Its name in the directory of a tenant's code, and what removes that.
    pub(crate) link: Option<(String, Box<dyn Send + Sync>)>,
}

/// Any `list<u8>`, lifted as the whole memory that contains it. Wasmtime has no other handle for that.
pub(super) struct Memory(WasmList<u8>);

struct StoppedClock;

impl Snapshot {
    pub(crate) fn new(saved: Option<SavedMemory>) -> Arc<Self> {
        Arc::new(Self { saved, loaded: watch::Sender::default() })
    }

    pub(crate) fn note(&self, module: u32) {
        self.loaded.send_if_modified(|all| all.len() < MODULES_MAX && all.insert(module));
    }
}

/// Handles the read of [`VARIABLE`]. An empty result asks for further reports.
pub(super) fn report(state: &State, name: &str) -> String {
    match (&state.task().snapshot, name[VARIABLE.len()..].parse()) {
        (Some(snapshot), Ok(module)) => snapshot.note(module),
        _ => return "unused".to_owned(),
    }
    String::new()
}

/// Gives an instance that has not run yet the memory of its task's snapshot, if that is possible.
pub(crate) async fn restore(store: &mut Store<StoreData>, instance: Instance) -> Result<()> {
    let task = store.state().task().clone();
    let saved = task.snapshot.as_ref().and_then(|it| it.saved.as_ref());
    let Some((saved, reserve)) = saved.zip(export(store, instance, "reserve")) else {
        return Ok(());
    };
    let before = store.state().memory.size();
    let growth = u64::from(saved.len).saturating_sub(before);
    if growth > task.memory.free().0 / FREE_MEMORY_DIVISOR {
        return Ok(());
    }
    let reserve = reserve.typed::<(u32,), (Option<Memory>,)>(&*store)?;
    if let (Some(memory),) = reserve.call_async(&mut *store, (saved.len,)).await? {
        memory.replace(store, saved)?;
        let meter = &mut store.state_mut().memory;
        // An app that fits its limit without a snapshot must also fit with one.
        meter.move_to_node(growth.min(meter.size().saturating_sub(before)))?;
    }
    Ok(())
}

/// Has a new instance load `modules`, and writes its memory to the task's console.
pub(crate) async fn create(
    store: &mut Store<StoreData>,
    linked: &InstancePre<StoreData>,
    modules: &[u32],
) -> Result<()> {
    store.state_mut().replace_wasi(without_inputs);
    let instance = linked.instantiate_async(&mut *store).await?;
    let console = store.state().task().console.clone();
    let found = export(store, instance, "create").zip(console);
    let (create, console) = found.ok_or_else(|| format_err!("it does not export `{EXPORT}`"))?;
    let create = create.typed::<(Vec<u32>,), (Memory,)>(&*store)?;
    let (memory,) = create.call_async(&mut *store, (modules.to_vec(),)).await?;
    let own = store.state_mut().files().files.own_handles();
    let handles = store.state_mut().table().iter_mut().count();
    wasmtime::ensure!(handles <= own, "the interpreter has kept a handle");
    let bytes = memory.0.as_le_slice(&*store);
    for piece in bytes.chunks(PIECE_BYTES) {
        console.writable().await;
        console.write(OutputStream::Stdout, piece);
    }
    Ok(())
}

/// Makes a snapshot depend only on the interpreter, the dependencies and the list of modules.
fn without_inputs(wasi: &mut WasiCtxBuilder) {
    let zeros = || Deterministic::new(vec![0]);
    wasi.secure_random(zeros()).insecure_random(zeros()).insecure_random_seed(0);
    wasi.wall_clock(StoppedClock).monotonic_clock(StoppedClock);
}

fn export(store: &mut Store<StoreData>, instance: Instance, name: &str) -> Option<Func> {
    let interface = instance.get_export_index(&mut *store, None, EXPORT)?;
    let function = instance.get_export_index(&mut *store, Some(&interface), name)?;
    instance.get_func(store, function)
}

impl Memory {
    #[expect(unsafe_code, reason = "wasmtime lends a lifted list only for reading")]
    pub(super) fn bytes<'a, T: 'static>(&self, store: &'a mut Store<T>) -> &'a mut [u8] {
        let memory = self.0.as_le_slice(&mut *store);
        // SAFETY: the pointer is that of a writable memory, which may have any content, and which
        // nothing else uses while the store is borrowed.
        unsafe { std::slice::from_raw_parts_mut(memory.as_ptr().cast_mut(), memory.len()) }
    }

    /// Maps the file over it, or leaves it unchanged. After an error, the instance must not run.
    #[expect(unsafe_code, reason = "wasmtime cannot map a file into a memory")]
    fn replace<T: 'static>(&self, store: &mut Store<T>, saved: &SavedMemory) -> Result<()> {
        // A pool resets a slot by discarding its written pages, so the next guest would get the file.
        let is_pooled = store.engine().get_pooling_config().is_some();
        let (memory, len) = (self.bytes(store), saved.len as usize);
        let (start, page) = (memory.as_mut_ptr(), rustix::param::page_size());
        let fits = len <= memory.len() && (start.addr() | len).is_multiple_of(page);
        let is_complete = saved.file.metadata().is_ok_and(|it| it.len() >= saved.len.into());
        if is_pooled || !fits || !is_complete {
            return Ok(());
        }
        let (anywhere, access) = (std::ptr::null_mut(), ProtFlags::READ | ProtFlags::WRITE);
        // SAFETY: the range is whole pages of a memory that nothing uses while the store is borrowed,
        // and that may have any content. Outside a pool, wasmtime unmaps it with the instance or when
        // it moves. Like compiled code, the file is replaced only by renaming. It is mapped elsewhere
        // first, because a failed `MAP_FIXED` can leave a hole.
        unsafe {
            if let Ok(new) = mm::mmap(anywhere, len, access, MapFlags::PRIVATE, &saved.file, 0)
                && let Err(error) =
                    mm::mremap_fixed(new, len, len, MremapFlags::MAYMOVE, start.cast())
            {
                mm::munmap(new, len)?;
                return Err(error.into());
            }
        }
        Ok(())
    }
}

// SAFETY: the representation and the check are those of the list.
#[expect(unsafe_code, reason = "wasmtime's traits for lifting values are unsafe")]
unsafe impl ComponentType for Memory {
    type Lower = <WasmList<u8> as ComponentType>::Lower;
    const ABI: CanonicalAbiInfo = WasmList::<u8>::ABI;

    fn typecheck(ty: &InterfaceType, types: &InstanceType<'_>) -> Result<()> {
        WasmList::<u8>::typecheck(ty, types)
    }
}

// SAFETY: wasmtime's own implementation checks the bounds.
#[expect(unsafe_code, reason = "wasmtime's traits for lifting values are unsafe")]
unsafe impl Lift for Memory {
    fn linear_lift_from_flat(
        cx: &mut LiftContext<'_>,
        ty: InterfaceType,
        _: &Self::Lower,
    ) -> Result<Self> {
        Self::linear_lift_from_memory(cx, ty, &[])
    }

    fn linear_lift_from_memory(
        cx: &mut LiftContext<'_>,
        ty: InterfaceType,
        _: &[u8],
    ) -> Result<Self> {
        let list = [0, u32::try_from(cx.memory().len())?].map(u32::to_le_bytes).concat();
        WasmList::linear_lift_from_memory(cx, ty, &list).map(Self)
    }
}

impl HostWallClock for StoppedClock {
    fn resolution(&self) -> Duration {
        Duration::from_nanos(1)
    }

    fn now(&self) -> Duration {
        Duration::ZERO
    }
}

impl HostMonotonicClock for StoppedClock {
    fn resolution(&self) -> u64 {
        1
    }

    fn now(&self) -> u64 {
        0
    }
}

#[cfg(all(test, feature = "compiler"))]
mod tests {
    use std::io::Write;

    use wasmtime::component::{Component, Linker};
    use wasmtime::{Config, Engine, PoolingAllocationConfig};

    use super::*;

    /// `next` grows the memory, and counts in a byte that starts at 1.
    const COUNTER: &str = r#"(component
        (core module $m
            (memory (export "m") 1)
            (data (i32.const 99) "\01")
            (func (export "memory") (result i32) i32.const 0)
            (func (export "next") (result i32)
                (drop (memory.grow (i32.const 4)))
                (i32.store8 (i32.const 99) (i32.add (i32.load8_u (i32.const 99)) (i32.const 1)))
                (i32.load8_u (i32.const 99))))
        (core instance $i (instantiate $m))
        (alias core export $i "m" (core memory $memory))
        (func (export "memory") (result (list u8))
            (canon lift (core func $i "memory") (memory $memory)))
        (func (export "next") (result u32) (canon lift (core func $i "next"))))"#;

    fn first_count(code: &Component, saved: Option<&SavedMemory>) -> Result<u32> {
        let store = &mut Store::new(code.engine(), ());
        let instance = Linker::new(code.engine()).instantiate(&mut *store, code)?;
        if let Some(saved) = saved {
            let memory = instance.get_typed_func::<(), (Memory,)>(&mut *store, "memory")?;
            memory.call(&mut *store, ())?.0.replace(store, saved)?;
        }
        Ok(instance.get_typed_func::<(), (u32,)>(&mut *store, "next")?.call(store, ())?.0)
    }

    #[test]
    fn a_mapping_stays_within_one_instance_and_never_enters_a_pool() -> Result<()> {
        let [fitting, large, truncated] = [(1, 1), (2, 2), (1, 0)].map(|(pages, written)| {
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(&vec![70; written << 16]).unwrap();
            SavedMemory { file, len: pages << 16, link: None }
        });
        let (mut moving, mut pooled) = (Config::new(), Config::new());
        moving.memory_reservation(2 << 16).memory_reservation_for_growth(0);
        let mut pool = PoolingAllocationConfig::new();
        pool.total_memories(1).total_gc_heaps(1);
        pooled.allocation_strategy(pool);
        for (config, mapped) in [(Config::new(), 71), (moving, 71), (pooled, 2)] {
            let code = Component::new(&Engine::new(&config)?, wat::parse_str(COUNTER)?)?;
            let counts = [Some(&fitting), Some(&fitting), None, Some(&large), Some(&truncated)]
                .map(|saved| first_count(&code, saved).unwrap());
            assert_eq!(counts, [mapped, mapped, 2, 2, 2]);
        }
        Ok(())
    }
}
