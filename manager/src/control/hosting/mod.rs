//! The services for templates, shared images and the expiry of stacks, and those of the submodules.

mod accept;
mod deletions;
mod invitations;
mod loans;
mod rates;
mod starter;

use skep_api::{CollectMap, Digest, Error, Result, excerpt};
use skep_manager_core::admit_put_image;
use skep_manager_core::hosting::{Deletion, TenantTemplate, admit_share_image};
use skep_wire::pb;
use tonic::Request;

pub(super) use self::deletions::blocked_deletions;
pub(crate) use self::loans::LoanService;
pub(super) use self::rates::AcceptRates;
use super::{Control, Inner};
use crate::images::hold_by_most;
use crate::response::{RpcResult, answer};

impl Inner {
    async fn put_template(&self, put: pb::PutTenantTemplateRequest) -> Result<pb::TenantTemplate> {
        let name = &put.name;
        let now = self.group.reader().clock.now();
        let written = self.write(|view, _| {
            let mut settings = match (TenantTemplate::find(view, name), put.update) {
                (found, true) => found?.settings.clone(),
                (Err(_), false) => Default::default(),
                (Ok(_), false) => {
                    let message = format!("template {name} already exists");
                    return Err(Error::new(skep_api::ErrorKind::AlreadyExists, message)
                        .hint(format!("change it with `skep tenant template update {name}`")));
                }
            };
            if let Some(absent) = put.unset.iter().find(|key| !settings.contains_key(*key)) {
                let absent = excerpt(absent);
                return Err(Error::invalid(format!("template {name} does not set `{absent}`"))
                    .hint("`skep tenant template ls` shows its settings"));
            }
            settings.retain(|key, _| !put.unset.contains(key));
            settings.extend(put.settings.clone());
            let change = TenantTemplate::admit(view, name, settings.clone(), now)?;
            Ok((vec![change], pb::TenantTemplate { name: name.clone(), settings }))
        });
        written.await
    }

    async fn share_image(&self, request: pb::ShareImageRequest) -> Result<()> {
        let pb::ShareImageRequest { name, shared } = request;
        // `image tag` creates a name only on its own node.
        if let Some((name, info)) = self.images.loaded(&name)
            && shared
            && self.view().image_named(&name).is_none()
        {
            let own = self.group.member.addr();
            hold_by_most(&self.group, &self.store, info.digest, &name, &own).await?;
            self.write(|view, ids| Ok((admit_put_image(view, &name, info.clone(), ids)?, ())))
                .await?;
        }
        let written = self.write(|view, _| {
            let change = admit_share_image(view, &[view.shareable_image(&name)?], shared)?;
            Ok((Vec::from_iter(change), ()))
        });
        written.await
    }

    fn shared_images(&self) -> pb::ListSharedImagesResponse {
        let view = self.group.reader().view();
        let names = view.shared_images().map(|image| image.name.clone()).collect();
        pb::ListSharedImagesResponse { names }
    }
}

/// Decodes the digest of a token.
pub(super) fn proof(bytes: &[u8]) -> Result<Digest> {
    bytes.try_into().map(Digest).map_err(|_| Error::invalid("a proof has 32 bytes"))
}

impl Control {
    pub(crate) async fn put_tenant_template(
        &self,
        request: Request<pb::PutTenantTemplateRequest>,
    ) -> RpcResult<pb::TenantTemplate> {
        let control = self.current_for_caller(request.extensions(), "PutTenantTemplate").await?;
        answer(control.0.put_template(request.into_inner()).await)
    }

    pub(crate) async fn list_tenant_templates(
        &self,
        request: Request<pb::ListTenantTemplatesRequest>,
    ) -> RpcResult<pb::ListTenantTemplatesResponse> {
        let control = self.current_for_caller(request.extensions(), "ListTenantTemplates").await?;
        let provisioner = control.0.provisioner.as_ref();
        let view = self.0.group.reader().view();
        let templates = view
            .all::<TenantTemplate>()
            .filter(|(name, _)| provisioner.is_none_or(|it| it.allows_template(name)))
            .map(|(name, template)| pb::TenantTemplate {
                name: name.to_owned(),
                settings: template.settings.clone(),
            });
        answer(Ok(pb::ListTenantTemplatesResponse { templates: templates.collect() }))
    }

    pub(crate) async fn remove_tenant_template(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::Removed> {
        let control = self.current_for_caller(request.extensions(), "RemoveTenantTemplate").await?;
        let name = request.into_inner().name;
        let removed =
            control.0.write(|view, _| Ok((TenantTemplate::admit_removal(view, &name)?, ()))).await;
        answer(removed.map(|()| pb::Removed { id: name.clone(), name }))
    }
}

impl Control {
    pub(crate) async fn share_image(
        &self,
        request: Request<pb::ShareImageRequest>,
    ) -> RpcResult<pb::ListSharedImagesResponse> {
        let control = self.current_for_caller(request.extensions(), "ShareImage").await?;
        let shared = Box::pin(control.0.share_image(request.into_inner())).await;
        answer(shared.map(|()| control.0.shared_images()))
    }

    pub(crate) async fn list_shared_images(
        &self,
        request: Request<pb::ListSharedImagesRequest>,
    ) -> RpcResult<pb::ListSharedImagesResponse> {
        let control = self.current_for_caller(request.extensions(), "ListSharedImages").await?;
        answer(Ok(control.0.shared_images()))
    }
}

impl Control {
    pub(crate) async fn list_stack_expiries(
        &self,
        request: Request<pb::ListStackExpiriesRequest>,
    ) -> RpcResult<pb::ListStackExpiriesResponse> {
        let control = self.current_for_caller(request.extensions(), "ListStackExpiries").await?;
        let view = control.view();
        let dates = Deletion::all(&view).filter_map(|(_, deletion)| {
            let stack = deletion.scope()?;
            Some((stack.to_owned(), view.stack_expiry(stack)?.as_nanos()))
        });
        let now = self.0.group.reader().clock.now();
        let warnings = blocked_deletions(&view, now, |deletion| deletion.scope().is_some());
        answer(Ok(pb::ListStackExpiriesResponse { expires_at_ns: dates.collect_map(), warnings }))
    }
}
