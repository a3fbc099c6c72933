//! The owners of a node's images and volumes.

use std::sync::Arc;

use skep_api::{Item, ServiceSpec, StorageGrant, Task, Tenant, Tombstones};

use crate::store::View;
use crate::tenant_data::{image_history, pinned_digest};

/// The earlier images that a node may use as the base of a delta. It may have missed some updates.
const PREVIOUS_IMAGES_MAX: usize = 3;

pub(super) fn grant(view: &View, task: &Task, spec: &ServiceSpec) -> StorageGrant {
    let (mut grant, component) = (StorageGrant::default(), &spec.task.component);
    let Some(service) = view.service(task.service) else { return grant };
    let stack = &service.meta.stack;
    let tenant = view.tenant_of_stack(stack);
    let owner = || tenant.map_or_else(|| stack.clone(), |tenant| tenant.volume_stack(stack));
    grant.stack = (!stack.is_empty() && !component.mounts.is_empty()).then(owner);
    grant.tenant = tenant.map(Tenant::storage);
    let own = pinned_digest(&component.image);
    grant.is_image_shared =
        tenant.is_some() && view.shared_images().any(|image| Some(image.info.digest) == own);
    let earlier =
        image_history(service).into_iter().skip_while(|image| Some(*image) != own).skip(1);
    grant.previous_images = earlier.take(PREVIOUS_IMAGES_MAX).map(|d| d.to_string()).collect();
    grant
}

pub(super) fn tombstones(view: &View) -> Option<Item> {
    Some(Item::Tombstones(Arc::new(view.get::<Tombstones>(Tombstones::KEY)?.clone())))
}
