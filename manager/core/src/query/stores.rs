//! The stores that a spec can open.

use std::collections::BTreeMap;

use skep_api::{ServiceSpec, StoreScope, StoreSpec};

use crate::state::labels::RunOf;

/// Marks an owner that is a service outside any stack.
pub(crate) const LONE: &str = "service:";

/// The owner of the stores of a service in `stack`.
pub(crate) fn owner(stack: Option<&str>, spec: &ServiceSpec) -> String {
    stack.map_or_else(|| format!("{LONE}{}", lone_name(spec)), str::to_owned)
}

/// A command has the stores of its service.
pub(crate) fn lone_name(spec: &ServiceSpec) -> &str {
    RunOf::of(spec).map_or(&spec.name, |origin| origin.name)
}

/// Whether a spec that declares `stores` can open its owner's shared or per-node store `label`.
pub(crate) fn may_open(
    stores: &BTreeMap<String, StoreSpec>,
    label: &str,
    is_per_node: bool,
) -> bool {
    match stores.get(label) {
        Some(store) => (store.scope == Some(StoreScope::Node)) == is_per_node,
        None => label == StoreSpec::DEFAULT && !is_per_node,
    }
}
