//! Which images a service may get.
//!
//! | service | rule |
//! |---|---|
//! | of a tenant | The image is shared, the tenant loaded it or runs it already, or an allowed registry serves it to the service's own login. A cached copy proves nothing. |
//! | under signing keys | The pinned digest has a signature: one for the swarm's keys, and one for the tenant's. |

use skep_api::{
    Error, ErrorKind, ImageInfo, Result, STACK_LABEL, SecretBytes, Service, ServiceSpec,
    SigningKey, Tenant,
};
use skep_manager_core::{Change, Object, admit_tenant_image, pinned_digest};
use skep_wire::pb::transfers_client::TransfersClient;
use skep_wire::{from_status, pb};

use super::Inner;
use super::image::{Found, Lookup, deployed, kept, pin};
use crate::images::{credentials, fetch_listed, hold_by_most, loaded, tenant_store};

impl Inner {
    /// Pins the image of a spec that is to follow `before`, and refuses one that policy denies.
    pub(super) async fn pin_allowed(
        &self,
        lookup: Lookup,
        spec: &mut ServiceSpec,
        before: Option<&Service>,
        found: &mut Found,
    ) -> Result<()> {
        let view = self.group.reader().view();
        let stack = self.stack.as_ref().or(before.map(|service| &service.meta.stack));
        let stack = stack.or(spec.labels.get(STACK_LABEL)).cloned().unwrap_or_default();
        let (had, requested) = (before.map(|of| &*of.spec), spec.task.component.image.clone());
        let inherited = || had?.task.component.registry_auth.clone();
        let login = spec.task.component.registry_auth.clone().or_else(inherited);
        fetch_listed(&self.group, &self.store, &requested).await;
        let is_kept = had.and_then(|had| kept(lookup, spec, had)).is_some();
        // An administrator may give a tenant's service any loaded image.
        let is_given = self.stack.is_none() && self.images.loaded(&requested).is_some();
        match view.tenant_of_stack(&stack).filter(|_| !is_kept && !is_given) {
            Some(tenant) => {
                let pinned = self
                    .pin_for_tenant(tenant, &requested, login.as_ref(), deployed(before))
                    .await?;
                found.describe(&*self.images, &pinned);
                spec.task.component.image = pinned;
            }
            None => pin(&*self.images, lookup, spec, before, found).await?,
        }
        let pinned = &spec.task.component.image;
        if had.is_some_and(|had| had.task.component.image == *pinned) {
            return Ok(());
        }
        self.check_signatures(&stack, (&requested, pinned), login.as_ref()).await
    }

    /// Refuses a rollback to an image that lacks a signature which is required now.
    pub(super) async fn check_restored_images(&self, changes: Vec<Change>) -> Result<()> {
        let view = self.group.reader().view();
        for change in changes {
            let (Change::Create(Object::Service(service))
            | Change::Update(Object::Service(service))) = change
            else {
                continue;
            };
            let component = &service.spec.task.component;
            let (image, login) = (&component.image, component.registry_auth.as_ref());
            if view.service(service.id).is_none_or(|now| now.spec.task.component.image != *image) {
                let owner = Some(&service.meta.stack).filter(|stack| !stack.is_empty());
                let stack =
                    owner.or(service.spec.labels.get(STACK_LABEL)).map_or("", String::as_str);
                self.check_signatures(stack, (image, image), login).await?;
            }
        }
        Ok(())
    }

    /// Lists the image that a tenant loaded as `name` on the manager at `from`. That manager says
    /// which image it is, because a digest from the tenant could be of any image.
    pub(super) async fn put_tenant_image(
        &self,
        tenant: &Tenant,
        name: &str,
        from: &str,
    ) -> Result<()> {
        let view = self.group.reader().view();
        view.image_stack(tenant, name)?;
        let info = if from == self.group.member.addr() {
            loaded(&self.store, name, &tenant.id)?
        } else if view.nodes().filter_map(|node| node.seat.as_ref()).any(|seat| seat.addr == from) {
            let request = pb::GetLoadedRequest { name: name.to_owned(), tenant: tenant.id.clone() };
            let mut manager = TransfersClient::new(self.group.member.links.to(from));
            let image = manager.get_loaded(request).await.map_err(|status| from_status(&status))?;
            ImageInfo::try_from(image.into_inner())?
        } else {
            return Err(Error::invalid("`from` is not the address of a manager"));
        };
        let admit = |view: &skep_manager_core::View, ids: &mut skep_api::IdGen| {
            Ok((admit_tenant_image(view, tenant, (name, info.clone()), ids)?, ()))
        };
        // Other managers must not be left with an image that is refused.
        self.admitted(&admit)?;
        hold_by_most(&self.group, &self.store, info.digest, name, from).await?;
        self.write(admit).await
    }

    async fn pin_for_tenant(
        &self,
        tenant: &Tenant,
        image: &str,
        login: Option<&SecretBytes>,
        deployed: Option<&str>,
    ) -> Result<String> {
        let view = self.group.reader().view();
        if let Some(own) = view.image_for(tenant, image) {
            return Ok(format!("{}@{}", own.name, own.info.digest));
        }
        if pinned_digest(image).is_some_and(|d| view.images_needed(Some(tenant)).contains(&d)) {
            return Ok(image.to_owned());
        }
        let store = tenant_store(&view, &self.store, tenant).await?;
        Ok(store.renew_access(image, &credentials(login)?, deployed).await?)
    }

    async fn check_signatures(
        &self,
        stack: &str,
        image: (&str, &str),
        login: Option<&SecretBytes>,
    ) -> Result<()> {
        let view = self.group.reader().view();
        self.check_signatures_for(view.tenant_of_stack(stack), image, login).await
    }

    pub(super) async fn check_signatures_for(
        &self,
        tenant: Option<&Tenant>,
        (requested, pinned): (&str, &str),
        login: Option<&SecretBytes>,
    ) -> Result<()> {
        let view = self.group.reader().view();
        let mut policies = vec![("the swarm".to_owned(), view.settings().signing_keys)];
        let mut store = self.store.clone();
        if let Some(tenant) = tenant {
            policies.push((format!("tenant {}", tenant.name), tenant.policy.signing_keys.clone()));
            store = store.for_tenant(&tenant.storage());
        }
        policies.retain(|(_, keys)| !keys.is_empty());
        for (owner, keys) in policies {
            let refused = |reason: &str| {
                let message = format!("{owner} requires signed images, and {pinned} {reason}");
                Error::new(ErrorKind::FailedPrecondition, message)
            };
            let digest = pinned_digest(pinned).ok_or_else(|| {
                refused("was not resolved to a digest")
                    .hint("check the name and the login, and leave image resolution on")
            })?;
            let keys = SigningKey::parse_all(&keys.concat())?;
            let signed = store.is_signed(requested, digest, &credentials(login)?, &keys).await;
            if !signed.map_err(|error| refused(&format!("cannot be verified: {error}")))? {
                return Err(refused("has no signature by a trusted key")
                    .hint("push it to a registry, then run `cosign sign --key cosign.key IMAGE`"));
            }
        }
        Ok(())
    }
}
