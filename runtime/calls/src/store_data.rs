//! The data of every store.

use std::any::Any;
use std::cell::Cell;

use wasmtime::component::ResourceTable;
use wasmtime_wasi::{WasiCtxView, WasiView};
use wasmtime_wasi_http::{WasiHttpCtxView, WasiHttpView};
use wasmtime_wasi_tls::{WasiTlsCtxView, WasiTlsView};

/// The host's state for one instance.
pub trait HostState: WasiView + WasiHttpView + WasiTlsView + Any {
    /// The resources that the guest holds.
    fn resources(&mut self) -> &mut ResourceTable;
}

/// A [`HostState`] of a type that this crate does not know.
pub struct StoreData {
    state: Box<dyn HostState>,
    was_used: Cell<bool>,
}

impl StoreData {
    /// Wraps the state of an instance.
    pub fn new(state: impl HostState) -> Self {
        Self { state: Box::new(state), was_used: Cell::new(false) }
    }

    /// The state, if it is of type `S`.
    #[inline]
    pub fn get<S: HostState>(&self) -> Option<&S> {
        self.was_used.set(true);
        <dyn Any>::downcast_ref(&*self.state)
    }

    /// The same for changing it.
    #[inline]
    pub fn get_mut<S: HostState>(&mut self) -> Option<&mut S> {
        <dyn Any>::downcast_mut(self.used())
    }

    /// The same for the host's own bookkeeping, which does not count as [use](Self::was_used).
    #[inline]
    pub fn get_unnoticed<S: HostState>(&mut self) -> Option<&mut S> {
        <dyn Any>::downcast_mut(&mut *self.state)
    }

    /// Whether anything, such as a call of the guest, has had access to the state.
    pub fn was_used(&self) -> bool {
        self.was_used.get()
    }

    /// The resources that the guest holds.
    #[inline]
    pub fn table(&mut self) -> &mut ResourceTable {
        self.used().resources()
    }

    #[inline]
    fn used(&mut self) -> &mut dyn HostState {
        self.was_used.set(true);
        &mut *self.state
    }
}

impl WasiView for StoreData {
    #[inline]
    fn ctx(&mut self) -> WasiCtxView<'_> {
        self.used().ctx()
    }
}

impl WasiHttpView for StoreData {
    #[inline]
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        self.used().http()
    }
}

impl WasiTlsView for StoreData {
    fn tls(&mut self) -> WasiTlsCtxView<'_> {
        self.used().tls()
    }
}
