//! The extension of a task's grant.

use skep_api::{GrantExtension, Task};

use crate::store::View;

/// The extension for `task`, or `None` if its spec is gone.
pub(super) fn extension(view: &View, task: &Task) -> Option<GrantExtension> {
    let spec = view.spec_of(task)?;
    let mut extension = GrantExtension::default();
    extension.reserved_memory_bytes = spec.task.reservations.memory.0;
    Some(extension)
}
