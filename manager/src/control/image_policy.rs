//! Which images a service may get.
//!
//! | service | rule |
//! |---|---|
//! | of a tenant | The image is shared, the tenant loaded it or runs it already, or an allowed registry serves it to the service's own login. A cached copy proves nothing. |
//! | written with another stack-scoped credential | The image is loaded, the stack has run it, or its registry serves it to the service's login or else the daemon's. |
//! | under signing keys | The pinned digest has a signature: one for the swarm's keys, and one for the tenant's. `parts` has the rules for a composed image. |

mod follow;
mod parts;

use skep_api::{
    Error, ErrorKind, ImageInfo, Reference, Result, STACK_LABEL, SecretBytes, Service, ServiceSpec,
    SigningKey, Tenant, excerpt,
};
use skep_images::Silent;
use skep_manager_core::{Change, admit_tenant_image, pinned_digest};
use skep_wire::pb::transfers_client::TransfersClient;
use skep_wire::{from_status, pb};

use self::parts::Policy;
use super::Inner;
use super::image::{Found, Lookup, deployed, kept, pin};
use crate::images::{credentials, fetch_listed, fetch_unnamed, hold_by_most, loaded, tenant_store};
use crate::warnings;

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
        self.choose_login(spec, before, found);
        let login = spec.task.component.registry_auth.clone();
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
            None => {
                pin(&*self.images, lookup, spec, before, found).await?;
                // A digest says nothing about its tag, which another build may be moving.
                if let Some((name, _)) = self.images.loaded(&requested)
                    && requested.contains('@')
                    && view.image_named(&name).is_some()
                {
                    found.loaded.remove(&name);
                }
                if !is_kept {
                    Box::pin(self.prove_for_stack(spec, found)).await?;
                }
            }
        }
        Box::pin(self.record_parts(&stack, spec, had, found)).await?;
        found.warnings.extend(skep_manager_core::follow::warning(spec));
        let pinned = &spec.task.component.image;
        if had.is_none_or(|had| had.task.component.image != *pinned) {
            self.check_signatures(&stack, (&requested, pinned), login.as_ref()).await?;
        }
        if had.is_some_and(|had| may_lack_room(had) || may_lack_room(spec))
            && deployed(before) != Some(pinned.as_str())
            && pinned_digest(pinned).is_some_and(|digest| !self.store.holds(&digest))
            && lookup != Lookup::Never
        {
            Box::pin(self.prove_available(&stack, spec, found)).await;
        }
        Ok(())
    }

    /// Refuses a stack-scoped caller an image that only a node's cache would supply.
    async fn prove_for_stack(&self, spec: &mut ServiceSpec, found: &mut Found) -> Result<()> {
        let (view, component) = (self.group.reader().view(), &mut spec.task.component);
        let image = component.image.clone();
        let needs_proof =
            |stack: &&String| view.needs_image_proof(stack, &image, &self.store.qualified(&image));
        let Some(stack) = self.stack.as_ref().filter(needs_proof) else { return Ok(()) };
        if let Some(pinned) = view.pinned_if_loaded(&image) {
            found.describe(&*self.images, &pinned);
            component.image = pinned;
            return Ok(());
        }
        if let Some((name, _)) = image.split_once('@')
            && view.image_named(name).is_some_and(|listed| listed.meta.stack == *stack)
            && Reference::parse(name).is_some_and(|parsed| parsed.host.is_none())
        {
            let message = format!("image {} is not the last build of its name", excerpt(&image));
            return Err(Error::new(ErrorKind::FailedPrecondition, message)
                .hint("nothing was deployed; another build may have replaced it, so deploy again with --build"));
        }
        let store = self.store.for_stack(view.images_run_by(stack));
        let login = credentials(component.registry_auth.as_ref())?;
        component.image = store.prove_access(&image, &login).await.map_err(|error| {
            let Error { kind, message, .. } = error.into();
            let rule = format!("a registry must serve {} to stack {stack}", excerpt(&image));
            Error::new(kind, format!("{rule}: {message}")).hint(
                "check the name, and that the managers reach the registry; for a private image, \
                 log in and pass --with-registry-auth, or give the managers' daemons a login",
            )
        })?;
        found.describe(&*self.images, &component.image);
        Ok(())
    }

    /// Downloads a pinned image, because a manifest does not prove that its layers exist.
    async fn prove_available(&self, stack: &str, spec: &ServiceSpec, found: &mut Found) {
        let image = &spec.task.component.image;
        if let Err(error) = self.pull_for(stack, spec).await {
            found.forget(image);
            found.warn(warnings::unavailable_image(image, &error.message));
            // During an outage, nodes may still have their copies.
            if error.kind != ErrorKind::Unavailable {
                found.lost = Some((image.clone(), error));
            }
        }
    }

    async fn pull_for(&self, stack: &str, spec: &ServiceSpec) -> Result<ImageInfo> {
        let (view, image) = (self.group.reader().view(), &spec.task.component.image);
        let store = match view.tenant_of_stack(stack) {
            Some(tenant) => tenant_store(&view, &self.store, tenant).await?,
            None => self.store.clone(),
        };
        let login = store.bound_login(image, spec.task.component.registry_auth.as_ref());
        Ok(Box::pin(store.pull(image, &credentials(login)?, &Silent)).await?)
    }

    /// Gives `spec` the login for its image's registry: its own, or one that the service has stored.
    fn choose_login(&self, spec: &mut ServiceSpec, before: Option<&Service>, found: &mut Found) {
        let (view, component) = (self.group.reader().view(), &mut spec.task.component);
        let (image, stated) = (&component.image, component.registry_auth.take());
        let stored = before.and_then(|service| {
            let qualified = view.stored_login(service, &self.store.qualified(image));
            qualified.or_else(|| view.stored_login(service, image))
        });
        let bound =
            |login: &Option<SecretBytes>| self.store.bound_login(image, login.as_ref()).cloned();
        let login = bound(&stated).or_else(|| bound(&stored));
        let had = before.and_then(|service| service.spec.task.component.registry_auth.as_ref());
        if login.is_none() && (stated.is_some() || had.is_some()) {
            found.warn(warnings::unsent_login(&spec.name, image));
        }
        component.registry_auth = login;
    }

    /// Describes the images of a rollback, and refuses one that lacks a signature which is required
    /// now.
    pub(super) async fn check_restored_images(&self, changes: Vec<Change>) -> Result<Found> {
        let mut found = Found::default();
        let view = self.group.reader().view();
        for change in &changes {
            let Some(service) = change.written_service() else { continue };
            if skep_api::ExternalServer::is_bound(&service.spec) {
                continue;
            }
            let component = &service.spec.task.component;
            let image = &component.image;
            let login = self.store.bound_login(image, component.registry_auth.as_ref());
            if view.service(service.id).is_none_or(|now| now.spec.task.component.image != *image) {
                let owner = Some(&service.meta.stack).filter(|stack| !stack.is_empty());
                let stack =
                    owner.or(service.spec.labels.get(STACK_LABEL)).map_or("", String::as_str);
                Box::pin(self.fetch_composed(&service.spec)).await;
                self.check_signatures(stack, (image, image), login).await?;
                // The core remembers what the image of a live version is.
                let is_live = |now| view.live_images_of(now).contains(image.as_str());
                if let Some(digest) = pinned_digest(image)
                    && !view.service(service.id).is_some_and(is_live)
                    && !self.store.holds(&digest)
                    && !Box::pin(fetch_unnamed(&self.group, &self.store, digest)).await
                {
                    Box::pin(self.prove_available(stack, &service.spec, &mut found)).await;
                }
            }
        }
        Ok(found)
    }

    /// Lists the image that a tenant or a stack loaded as `name` on the manager at `from`. That manager says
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
            let keys = SigningKey::parse_all(&keys.concat())?;
            let policy = Policy { owner, keys, store: &store, image: pinned, login };
            Box::pin(policy.check(requested)).await?;
        }
        Ok(())
    }
}

/// Whether a task may have to stop before its successor's node can fetch an image.
fn may_lack_room(spec: &ServiceSpec) -> bool {
    spec.task.reservations != skep_api::Resources::default()
}
