//! Bounds the bookkeeping that wasmtime allocates for each instance of a component.
//!
//! Globals, function references and element segments bypass the memory limiter, and a small component
//! can multiply them by instantiating one module many times.

use wasmtime::{Engine, Result, ensure};
use wasmtime_environ::component::{
    ComponentTypesBuilder, GlobalInitializer, InstantiateModule, Translator,
};
use wasmtime_environ::{Module, ScopeVec, Tunables, VMOffsets};

use crate::engine::INSTANCE_METADATA_MAX;

const POINTER_SIZE: u8 = 8;
const ELEMENT_SIZE: u64 = 16;

/// Refuses a component whose instances would exceed the bound. Function bodies are not parsed.
pub(super) fn check(engine: &Engine, component: &[u8]) -> Result<()> {
    let features = engine.get_wasm_features();
    let tunables = Tunables { concurrency_support: features.cm_async(), ..Tunables::default_u64() };
    let scope = ScopeVec::new();
    let mut validator = wasmparser::Validator::new_with_features(features);
    let mut types = ComponentTypesBuilder::new(&validator);
    let translator = Translator::new(&tunables, &mut validator, &mut types, &scope);
    let (translation, modules) = translator.translate(component)?;
    let sizes = translation.component.initializers.iter().map(|initializer| match initializer {
        GlobalInitializer::InstantiateModule(InstantiateModule::Static(index, _), _) => {
            metadata_size(&modules[*index].module)
        }
        _ => 0,
    });
    let size: u64 = sizes.sum();
    ensure!(
        size <= INSTANCE_METADATA_MAX,
        "each instance needs {size} bytes for globals, function references and element segments; \
         the limit is {INSTANCE_METADATA_MAX}"
    );
    Ok(())
}

fn metadata_size(module: &Module) -> u64 {
    let elements: u64 = module.passive_elements.values().map(|(_, count)| count + 1).sum();
    u64::from(VMOffsets::new(POINTER_SIZE, module).size_of_vmctx()) + elements * ELEMENT_SIZE
}
