//! *Rewinds* an instance: returns it to its state just after instantiation, which is cheaper than a new one.
//!
//! | state | restored by |
//! |---|---|
//! | globals, and the logical sizes of memories | functions that the compiler has added |
//! | the contents of memories | [`pages`] |
//! | the resources that the guest still holds | [`handles`] |
//! | the host's other state | [`State::renew`](super::state::State::renew) |
//!
//! The compiler prepares only components that have no further state. Two things differ from a new instance: the
//! numbers of handles, and that an access between the logical and the real size of a memory finds zeros instead of a trap.

pub(super) mod handles;
mod pages;
#[cfg(test)]
mod tests;

use wasmtime::component::{Instance, TypedFunc};
use wasmtime::{Result, Store, ensure};

use self::pages::Pages;
use super::snapshot::Memory;
use super::state::{HasState, StoreData};
use crate::code::rewind_export;
use crate::os::pagemap::Pagemap;

/// Saves or restores the globals of a component, and returns one of its memories.
type Reset = TypedFunc<(bool,), (Memory,)>;

/// The saved state of one instance.
pub(crate) struct Rewinder(Vec<(Reset, Pages)>);

impl Rewinder {
    /// Saves the state of an instance that has not run yet. `None` if it cannot be rewound.
    pub(crate) async fn save(
        store: &mut Store<StoreData>,
        instance: Instance,
        pagemap: Option<&'static Pagemap>,
    ) -> Result<Option<Self>> {
        // What a start function got from the host, such as random bytes, would be the same for all requests.
        // A pool keeps pages private that no guest has written.
        if store.data().was_used() || store.engine().get_pooling_config().is_some() {
            return Ok(None);
        }
        let mut memories = Vec::new();
        while let Some(reset) = instance.get_func(&mut *store, rewind_export(memories.len() as u32))
        {
            let Ok(reset): Result<Reset> = reset.typed(&*store) else { return Ok(None) };
            let memory = call(store, reset, true).await?;
            let Some(pages) = Pages::save(memory.bytes(store), pagemap)? else { return Ok(None) };
            memories.push((reset, pages));
        }
        Ok((!memories.is_empty()).then_some(Self(memories)))
    }

    /// Call it only after a call that has returned normally. After an error, the instance must be dropped.
    pub(crate) async fn rewind(&mut self, store: &mut Store<StoreData>) -> Result<()> {
        ensure!(store.state().memory.refusal().is_none(), "it has reached a memory limit");
        store.state_mut().renew()?;
        for (reset, pages) in &mut self.0 {
            let memory = call(store, *reset, false).await?;
            pages.restore(memory.bytes(store))?;
        }
        Ok(())
    }

    /// By how many bytes its memories exceed those of a new instance.
    pub(crate) fn slack(&self) -> u64 {
        self.0.iter().map(|(_, pages)| pages.slack() as u64).sum()
    }

    /// The size of the copies that it keeps.
    pub(crate) fn copies(&self) -> u64 {
        self.0.iter().map(|(_, pages)| pages.copies() as u64).sum()
    }

    /// The most that its memories keep resident while it is idle.
    pub(crate) fn resident(&self) -> u64 {
        self.0.iter().map(|(_, pages)| pages.resident() as u64).sum()
    }
}

async fn call(store: &mut Store<StoreData>, reset: Reset, saves: bool) -> Result<Memory> {
    // Wasmtime counts the whole memory as data that the call copies.
    let fuel = store.hostcall_fuel();
    store.set_hostcall_fuel(usize::MAX);
    let result = reset.call_async(&mut *store, (saves,)).await;
    store.set_hostcall_fuel(fuel);
    result.map(|(memory,)| memory)
}
