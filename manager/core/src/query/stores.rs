//! The stores that a spec can open.

use std::collections::BTreeMap;

use skep_api::{Service, ServiceSpec, StoreScope, StoreSpec, Task};

use crate::state::labels::RunOf;
use crate::state::{ServiceSettings, View};

/// Marks an owner that is a service outside any stack.
pub(crate) const LONE: &str = "service:";

pub(crate) fn uses_stores(service: &Service) -> bool {
    uses_key_values(service) || imports(service, &["/sqlite"])
}

pub(crate) fn uses_key_values(service: &Service) -> bool {
    imports(service, &["wasi:keyvalue/", "/key-value"])
}

/// Whether the name of one of its interfaces contains one of `parts`.
fn imports(service: &Service, parts: &[&str]) -> bool {
    let mut needs = service.workload.iter().flat_map(|workload| workload.requirements());
    needs.any(|need| parts.iter().any(|part| need.contains(part)))
}

pub(crate) fn stack<'a>(service: &'a Service, settings: &'a ServiceSettings) -> Option<&'a str> {
    // A service from before objects had owners has only the label.
    let owner = Some(service.meta.stack.as_str()).filter(|stack| !stack.is_empty());
    owner.or_else(|| stack_label(settings))
}

fn stack_label(settings: &ServiceSettings) -> Option<&str> {
    Some(settings.stack.as_str()).filter(|stack| !stack.is_empty())
}

pub(crate) fn task_owner(view: &View, task: &Task) -> Option<String> {
    let spec = view.spec_of(task)?;
    let settings = view.task_settings(task)?;
    Some(match view.service(task.service) {
        Some(service) => owner(stack(service, &view.service_settings(service)), spec),
        // Only the spec of a removed service is left. A stack-scoped credential cannot forge the
        // label, but can leave it out of a service named `STACK_...`.
        None if lone_name(spec).contains('_') => stack_label(settings)?.to_owned(),
        None => owner(stack_label(settings), spec),
    })
}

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
        None => !is_per_node && StoreSpec::is_granted(label, |it| stores.contains_key(it)),
    }
}
