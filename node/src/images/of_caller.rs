//! The node's images and volumes as a caller may see them. Only managers accept calls from tenants.

use skep_api::{Caller, ImageInfo, Result};
use skep_images::{Auth, ImageStore, Resolved};
use skep_wire::pb;

use crate::swarm::Swarm;

impl Swarm {
    pub(crate) async fn images_of(&self, caller: Caller) -> Result<Vec<ImageInfo>> {
        #[cfg(manager)]
        if let Some(tenant) = self.tenant_call(caller).await? {
            return Ok(tenant.images());
        }
        Ok(self.images().list())
    }

    /// The image store, with the caller's rules for registries.
    pub(crate) async fn store_of(&self, caller: Caller) -> Result<ImageStore> {
        #[cfg(manager)]
        if let Some(tenant) = self.tenant_call(caller).await? {
            return tenant.store().await;
        }
        Ok(self.images().clone())
    }

    pub(crate) async fn resolve_for(
        &self,
        caller: Caller,
        name: &str,
        auth: &Auth,
    ) -> Result<Resolved> {
        #[cfg(manager)]
        if let Some(tenant) = self.tenant_call(caller).await? {
            return tenant.resolve(name, auth).await;
        }
        super::resolve_current(self.images(), name, auth).await
    }

    pub(crate) async fn volumes_of(&self, caller: Caller) -> Result<Vec<pb::Volume>> {
        #[cfg(manager)]
        if let Some(own) = self.tenant_volumes(caller).await? {
            return Ok(own);
        }
        self.volumes().await
    }

    pub(crate) async fn remove_volume_of(
        &self,
        caller: Caller,
        request: &pb::VolumeByName,
    ) -> Result<()> {
        #[cfg(manager)]
        if let Some(own) = self.tenant_volumes(caller).await?
            && !own.iter().any(|volume| volume.name == request.name)
        {
            return Err(skep_worker::VolumeError::NotFound(request.name.clone()).into());
        }
        self.remove_volume(request).await
    }
}
