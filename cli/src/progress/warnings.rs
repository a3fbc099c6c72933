//! The warnings of a wait.

skep_api::warnings! {
    /// The manager's `text` about a task that was placed away from its volumes' data.
    note moved_task(service, text) = "warning: {service}: {text}";
    note returned_nodes(service, count) = "warning: {service}: {count} of its nodes rolled this version back; see `skep service rollout status {service}`";
    note held_nodes(service, nodes) = "warning: {service}: {nodes}; see `skep node targets`";
    note restored_secret(service, new, old) = "warning: {service}: the rollback returns from secret {new} to the earlier value in {old}; if that has leaked, replace it with `skep secret rotate`";
}
