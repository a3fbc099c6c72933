//! The owners of a node's images and volumes.

use std::sync::Arc;

use skep_api::{AssignmentItem, ServiceSpec, StorageGrant, Task, Tenant, Tombstones};

use crate::query::mounts::Mounts;
use crate::state::{ScopedImage, ScopedVolumes, View};
use crate::write::admit::owns_image_name;
use crate::write::scoped_images::is_incomplete;
use crate::write::tenant_data::{image_history, pinned_digest};

/// The earlier images that a node may use as the base of a delta. It may have missed some updates.
const PREVIOUS_IMAGES_MAX: usize = 3;

pub(super) fn grant(view: &View, task: &Task, spec: &ServiceSpec) -> StorageGrant {
    let (mut grant, component) = (StorageGrant::default(), &spec.task.component);
    let Some(service) = view.service(task.service) else { return grant };
    let stack = &service.meta.stack;
    let tenant = view.tenant_of_stack(stack);
    let owner = || tenant.map_or_else(|| stack.clone(), |tenant| tenant.volume_stack(stack));
    let has_mounts = view.task_settings(task).is_some_and(|it| !it.mounts.is_empty());
    grant.stack = (!stack.is_empty() && has_mounts).then(owner);
    grant.tenant = tenant.map(Tenant::storage);
    grant.recorded_volumes = recorded_volumes(view, task).unwrap_or_default();
    // The limits of a service also apply to a command that an administrator runs in it.
    let key = view.service_settings(service).command_of.unwrap_or(service.id).to_string();
    grant.has_scoped_volumes =
        grant.stack.is_some() && tenant.is_none() && view.get::<ScopedVolumes>(&key).is_some();
    grant.needs_image_proof =
        is_incomplete(&component.image) && view.get::<ScopedImage>(&key).is_some();
    grant.has_foreign_image_name =
        grant.needs_image_proof && !owns_image_name(view, stack, &component.image);
    let own = pinned_digest(&component.image);
    grant.is_image_shared =
        tenant.is_some() && view.shared_images().any(|image| Some(image.info.digest) == own);
    if tenant.is_some() && !grant.is_image_shared {
        grant.shared_interpreters = view.shared_interpreters();
    }
    grant.is_for_editor = tenant.is_some_and(|tenant| {
        view.get::<crate::state::Visitor>(&tenant.name).is_some()
            || crate::write::editing::is_save(service, &component.image)
    });
    let earlier =
        image_history(service).into_iter().skip_while(|image| Some(*image) != own).skip(1);
    grant.previous_images = earlier.take(PREVIOUS_IMAGES_MAX).map(|d| d.to_string()).collect();
    grant
}

fn recorded_volumes(view: &View, task: &Task) -> Option<Vec<String>> {
    let (mounts, node) = (Mounts::of(view, task)?, view.node(task.node?)?);
    let names = mounts.names_on(node.id, &node.description.hostname).into_iter();
    Some(names.filter(|name| mounts.expects(name, node.id)).collect())
}

pub(super) fn tombstones(view: &View) -> Option<AssignmentItem> {
    Some(AssignmentItem::Tombstones(Arc::new(view.get::<Tombstones>(Tombstones::KEY)?.clone())))
}
