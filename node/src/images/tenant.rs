//! A node's images and volumes as a tenant sees and changes them.
//!
//! The image store is shared, so responses come from the swarm's list of the tenant's images.

use std::collections::BTreeMap;

use skep_api::{Caller, Error, ErrorKind, Image, ImageInfo, Result, Tenant, excerpt};
use skep_images::{Auth, ImageStore, Resolved};
use skep_manager_core::View;
use skep_wire::pb;
use tokio::io::AsyncRead;

use crate::swarm::{State, Swarm};

/// A call by a tenant.
pub(crate) struct TenantCall<'a> {
    swarm: &'a Swarm,
    caller: Caller,
    tenant: Tenant,
    view: View,
}

impl Swarm {
    /// The replicated state, on a manager.
    pub(crate) async fn manager_view(&self) -> Option<View> {
        let state = self.state().await;
        let State::Member(member) = &*state else { return None };
        Some(member.manager().await?.view())
    }

    /// The caller as a tenant, or `None` for a caller that may see the whole node.
    pub(crate) async fn tenant_call(&self, caller: Caller) -> Result<Option<TenantCall<'_>>> {
        let Caller::User(proof) = caller else { return Ok(None) };
        // The credential was accepted a moment ago. If it is gone now, its scope is unknown.
        let gone = || Error::new(ErrorKind::PermissionDenied, "the credential is no longer valid");
        let view = self.manager_view().await.ok_or_else(gone)?;
        let stack = view.access_of(proof).ok_or_else(gone)?.spec.stack.as_ref();
        let tenant = stack.and_then(|stack| view.tenant_of_stack(stack)).cloned();
        Ok(tenant.map(|tenant| TenantCall { swarm: self, caller, tenant, view }))
    }

    /// The volumes of a tenant on this node, or `None` if the caller is not a tenant.
    pub(crate) async fn tenant_volumes(&self, caller: Caller) -> Result<Option<Vec<pb::Volume>>> {
        let Some(call) = self.tenant_call(caller).await? else { return Ok(None) };
        let own = self.volume_store().await?.list_of(&call.tenant).into_iter();
        let without_path = |volume| pb::Volume { mountpoint: String::new(), ..volume };
        Ok(Some(own.map(pb::Volume::from).map(without_path).collect()))
    }
}

impl TenantCall<'_> {
    pub(crate) async fn store(&self) -> Result<ImageStore> {
        skep_manager::tenant_store(&self.view, self.swarm.images(), &self.tenant).await
    }

    pub(crate) fn images(&self) -> Vec<ImageInfo> {
        let mut images = BTreeMap::new();
        for Image { name, info, .. } in self.visible() {
            let image = images.entry(info.digest).or_insert_with(|| info.clone());
            image.tags.push(name.clone());
            image.tags.sort();
        }
        let mut images = Vec::from_iter(images.into_values());
        images.sort_by(|a, b| a.tags.cmp(&b.tags));
        images
    }

    pub(crate) fn image(&self, name: &str) -> Result<ImageInfo> {
        let digest = self.find(name)?.info.digest;
        self.images().into_iter().find(|image| image.digest == digest).ok_or_else(|| missing(name))
    }

    pub(crate) async fn load(
        &self,
        tag: &str,
        files_size: u64,
        source: impl AsyncRead + Send + Unpin,
    ) -> Result<ImageInfo> {
        self.view.image_stack(&self.tenant, tag)?;
        let store = self.store().await?;
        let mut image = store.load_with_files(tag, files_size, source).await?;
        if let Err(refused) = self.swarm.publish_image(tag, &image, self.caller).await {
            match self.view.image_of(&self.tenant, tag) {
                Some(listed) => store.tag(&listed.info.digest.to_string(), tag).await?,
                None => store.remove_name(tag, self.view.images_needed(None)).await?,
            }
            return Err(refused);
        }
        // Other tenants may have loaded the same content.
        image.tags = Vec::from_iter(store.loaded(tag).map(|(name, _)| name));
        Ok(image)
    }

    /// Removes a name, and returns it.
    pub(crate) async fn remove_image(&self, name: &str) -> Result<String> {
        let Image { name, meta, .. } = self.find(name)?;
        if !self.tenant.stacks.contains(&meta.stack) {
            let message = format!("Permission denied: image {name} is shared by an administrator");
            return Err(Error::new(ErrorKind::PermissionDenied, message)
                .hint("it does not count against your quota"));
        }
        let name = name.clone();
        self.swarm.unlist_image(&name, self.caller).await?;
        // Other managers follow the list. Here, the quota must be free for the next command.
        let view = self.swarm.manager_view().await.unwrap_or_else(|| self.view.clone());
        self.swarm.images().remove_name(&name, view.images_needed(None)).await?;
        Ok(name)
    }

    /// The pinned name and the digest of one of the tenant's images, or of one at a registry.
    pub(crate) async fn resolve(&self, name: &str, auth: &Auth) -> Result<Resolved> {
        if let Some(Image { name, info, .. }) = self.view.image_for(&self.tenant, name) {
            return Ok(Resolved {
                pinned: format!("{name}@{}", info.digest),
                digest: info.digest,
                workload: None,
            });
        }
        let pinned = self.store().await?.prove_access(name, auth).await?;
        let digest = skep_manager_core::pinned_digest(&pinned).ok_or_else(|| missing(name))?;
        Ok(Resolved { pinned, digest, workload: None })
    }

    /// The tenant's own images, then the shared ones.
    fn visible(&self) -> impl Iterator<Item = &Image> {
        self.view.images_of(&self.tenant).chain(self.view.shared_images())
    }

    /// By name, digest or short ID.
    fn find(&self, name: &str) -> Result<&Image> {
        let has_id = |image: &&Image| name.len() >= 12 && image.info.digest.hex().starts_with(name);
        let by_id = || self.visible().find(has_id);
        self.view.image_for(&self.tenant, name).or_else(by_id).ok_or_else(|| missing(name))
    }
}

fn missing(name: &str) -> Error {
    Error::not_found(format!("No such image: {}", excerpt(name)))
}
