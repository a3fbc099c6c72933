//! Adapts a service that was written for a swarm to the one node of `skep up`.
//!
//! setting | on one node
//! --- | ---
//! a replicated store | has a single copy
//! placement constraints, `max_replicas_per_node` | do not apply

use serde_json::Value;
use skep_api::{Placement, ServiceSpec, StoreSpec};

/// Removes the settings that need other nodes, and returns their names.
pub fn adapt(service: &mut ServiceSpec) -> Vec<String> {
    let mut removed = Vec::new();
    // An invalid option declares nothing, and is left for the deploy to refuse.
    for (name, store) in service.options().stores.clone() {
        if store.replicated == Some(true)
            && let Some(option) = service.labels.get_mut(StoreSpec::OPTION)
            && let Ok(mut stores) = serde_json::from_str::<Value>(option)
        {
            stores[&name]["replicated"] = false.into();
            *option = stores.to_string();
            removed.push(format!("x-skep.stores.{name}.replicated"));
        }
    }
    let placement = &mut service.task.placement;
    if !placement.constraints.is_empty() || placement.max_replicas > 0 {
        *placement = Placement::default();
        removed.push("deploy.placement".to_owned());
    }
    removed
}
