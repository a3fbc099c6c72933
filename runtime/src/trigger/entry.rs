//! The entry point of a WASI 0.3 component.
//!
//! Wasmtime's bindings look up the release's export name only, so they miss the release candidate.

use wasmtime::component::{
    ComponentExportIndex, ComponentNamedList, InstancePre, Lift, Lower, TypedFunc,
};
use wasmtime::{Engine, Result, Store, format_err};

use crate::host::state::State;

/// A linked component and the exported function to call.
#[derive(Clone)]
pub(crate) struct EntryPoint {
    linked: InstancePre<State>,
    function: ComponentExportIndex,
}

impl EntryPoint {
    pub(crate) fn new(linked: InstancePre<State>, interface: &str, name: &str) -> Result<Self> {
        let component = linked.component();
        let function = crate::host::p3::VERSIONS.iter().find_map(|version| {
            let instance = component.get_export_index(None, &*format!("{interface}@{version}"))?;
            component.get_export_index(Some(&instance), name)
        });
        let function = function.ok_or_else(|| format_err!("`{interface}` has no `{name}`"))?;
        Ok(Self { linked, function })
    }

    pub(crate) fn engine(&self) -> &Engine {
        self.linked.engine()
    }

    pub(crate) async fn instantiate_async<P, R>(
        &self,
        store: &mut Store<State>,
    ) -> Result<TypedFunc<P, R>>
    where
        P: ComponentNamedList + Lower,
        R: ComponentNamedList + Lift,
    {
        self.linked.instantiate_async(&mut *store).await?.get_typed_func(store, self.function)
    }
}
