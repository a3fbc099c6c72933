//! The entry point of a component, for the exports that wasmtime's bindings do not find.
//!
//! Those look up the names of WASI's releases only, so they miss the release candidates.

use wasmtime::component::{
    ComponentExportIndex, ComponentNamedList, Instance, InstancePre, Lift, Lower, TypedFunc,
};
use wasmtime::{Engine, Result, Store, format_err};

use crate::host::state::{HasState, StoreData};

/// A linked component and the exported function to call.
#[derive(Clone)]
pub(crate) struct EntryPoint {
    linked: InstancePre<StoreData>,
    function: ComponentExportIndex,
}

impl EntryPoint {
    /// The function `name` of the interface with exactly the name `export`.
    pub(crate) fn exact(linked: InstancePre<StoreData>, export: &str, name: &str) -> Result<Self> {
        let component = linked.component();
        let instance = component.get_export_index(None, export);
        let function = instance.and_then(|it| component.get_export_index(Some(&it), name));
        let function = function.ok_or_else(|| format_err!("`{export}` has no `{name}`"))?;
        Ok(Self { linked, function })
    }

    /// The function `name` of an interface of WASI 0.3, which is given without its version.
    #[cfg(feature = "wasi-0-3")]
    pub(crate) fn new(linked: InstancePre<StoreData>, interface: &str, name: &str) -> Result<Self> {
        let component = linked.component();
        let function = crate::host::p3::VERSIONS.iter().find_map(|version| {
            let instance = component.get_export_index(None, &*format!("{interface}@{version}"))?;
            component.get_export_index(Some(&instance), name)
        });
        let function = function.ok_or_else(|| format_err!("`{interface}` has no `{name}`"))?;
        Ok(Self { linked, function })
    }

    pub(crate) fn instance_pre(&self) -> &InstancePre<StoreData> {
        &self.linked
    }

    pub(crate) fn engine(&self) -> &Engine {
        self.linked.engine()
    }

    pub(crate) async fn instantiate_async<P, R>(
        &self,
        store: &mut Store<StoreData>,
    ) -> Result<TypedFunc<P, R>>
    where
        P: ComponentNamedList + Lower,
        R: ComponentNamedList + Lift,
    {
        let instance = self.linked.instantiate_async(&mut *store).await?;
        if store.state().task().snapshot.is_some() {
            let restore: futures_util::future::BoxFuture<'_, _> =
                Box::pin(crate::host::snapshot::restore(store, instance));
            restore.await?;
        }
        self.function_of(store, instance)
    }

    pub(crate) fn function_of<P, R>(
        &self,
        store: &mut Store<StoreData>,
        instance: Instance,
    ) -> Result<TypedFunc<P, R>>
    where
        P: ComponentNamedList + Lower,
        R: ComponentNamedList + Lift,
    {
        instance.get_typed_func(store, self.function)
    }
}
