//! Reads a service's sources, and saves them as an ordinary image and update.

use std::collections::BTreeSet;

use skep_api::{
    Digest, Error, ErrorKind, IdGen, ImageInfo, Provenance, Result, RevisionOrigin, Save,
    SecretBytes, Service, Tenant, map_of,
};
use skep_images::{ImageSources, ImageStore, Silent};
use skep_manager_core::hosting::Visitor;
use skep_manager_core::{
    View, admit_put_image, admit_tenant_image, editing, name_some, pinned_digest,
};
use skep_wire::pb;
use tonic::Request;

use super::{Control, Inner};
use crate::images::{credentials, fetch_unnamed, hold_by_most, tenant_store};
use crate::response::{RpcResult, answer};
use crate::warnings;

/// Another request may write the service between reading and updating it.
const ATTEMPTS_MAX: usize = 5;
/// As for any image.
const SAVE_BYTES_MIN: u64 = 1 << 20;

/// An image that a service has or had, and the login for its registry.
pub(super) type Code = (String, Option<SecretBytes>);

impl Control {
    pub(crate) async fn get_sources(
        &self,
        request: Request<pb::GetSourcesRequest>,
    ) -> RpcResult<pb::ServiceSources> {
        let control = self.current_for_caller(request.extensions(), "GetSources").await?;
        let read = async {
            let service = control.view().find_service(&request.get_ref().service)?.clone();
            control.0.get_sources(&service, &code_of(&service)).await
        };
        answer(Box::pin(read).await)
    }
}

impl Control {
    /// Saves in a task of its own, so that a closed tab does not leave half a save.
    pub(super) async fn save(
        self,
        edit: pb::SaveProjectRequest,
    ) -> Result<pb::SaveSourcesResponse> {
        let saved = tokio::spawn(async move { Box::pin(self.0.save_sources(edit)).await });
        saved.await.unwrap_or_else(|error| Err(Error::internal(error.to_string())))
    }
}

pub(super) fn code_of(service: &Service) -> Code {
    let component = &service.spec.task.component;
    (component.image.clone(), component.registry_auth.clone())
}

impl Inner {
    pub(super) async fn get_sources(
        &self,
        service: &Service,
        code: &Code,
    ) -> Result<pb::ServiceSources> {
        let view = self.group.reader().view();
        let mut sources = self.read_sources(view.tenant_of_service(service.id), code).await?;
        sources.read_only = editing::read_only(&view, service).unwrap_or_default();
        if let Some(history) = super::projects::history_of(&view, service) {
            let failed = history.failed_save(&service.spec.name);
            sources.failed_image = failed.map(|it| it.image.to_owned()).unwrap_or_default();
            let reset = history.entries().find(|it| it.is_reset());
            sources.reset_at_ns = reset.map_or(0, |it| it.at.as_nanos());
            sources.is_reset = history.entries().next().is_some_and(|it| it.is_reset());
        }
        Ok(sources)
    }

    /// The files of an image that `owner` has.
    pub(super) async fn read_sources(
        &self,
        owner: Option<&Tenant>,
        code: &Code,
    ) -> Result<pb::ServiceSources> {
        let (store, sources) = self.open_sources_of(owner, code).await?;
        let (kind, entry) = store.entry_of(&sources).await?;
        let files = Vec::from_iter(sources.files.iter().map(|(path, content)| pb::SourceFile {
            path: path.to_owned(),
            text: content.ok().map(str::to_owned),
            data: content.err().unwrap_or_default().to_vec(),
        }));
        Ok(pb::ServiceSources {
            image: code.0.clone(),
            kind: kind.to_owned(),
            files,
            entry,
            ..Default::default()
        })
    }

    /// The image store as the service's owner uses it, and the sources of one of its images.
    pub(super) async fn open_sources(
        &self,
        service: &Service,
        code: &Code,
    ) -> Result<(ImageStore, ImageSources)> {
        let view = self.group.reader().view();
        self.open_sources_of(view.tenant_of_service(service.id), code).await
    }

    async fn open_sources_of(
        &self,
        owner: Option<&Tenant>,
        (image, login): &Code,
    ) -> Result<(ImageStore, ImageSources)> {
        let view = self.group.reader().view();
        // Only a pinned image has passed the check that its tenant may have it.
        let digest = pinned_digest(image).ok_or_else(|| {
            Error::new(ErrorKind::FailedPrecondition, format!("image {image} has no digest"))
                .hint("deploy the service again, with image resolution on")
        })?;
        let store = match owner {
            Some(tenant) => tenant_store(&view, &self.store, tenant).await?,
            None => self.store.clone(),
        };
        if !store.holds(&digest) && !Box::pin(fetch_unnamed(&self.group, &self.store, digest)).await
        {
            let login = credentials(store.bound_login(image, login.as_ref()))?;
            Box::pin(store.pull(image, &login, &Silent)).await?;
        }
        let sources = store.sources(store.inspect(image)?.digest).await?;
        Ok((store, sources))
    }

    /// What `image` costs as a save of the service with that name, if its owner has nothing else.
    pub(super) fn charge_alone(&self, service: &str, image: Digest) -> Save {
        let (total, base_bytes) = self.store.charge_of(&[image].into());
        let bytes = total.saturating_sub(base_bytes).max(SAVE_BYTES_MIN);
        Save { service: service.to_owned(), image, bytes, base_bytes }
    }

    /// The same beside the other images of the service's tenant.
    pub(super) fn charge_for(&self, service: &Service, image: Digest) -> Save {
        let (view, mut save) =
            (self.group.reader().view(), self.charge_alone(&service.spec.name, image));
        if let Some(tenant) = view.tenant_of_service(service.id) {
            let mut others =
                &view.images_needed(Some(tenant)) - &view.saves_of(&service.meta.stack);
            others.insert(image);
            save.base_bytes = self.store.charge_of(&others).0.saturating_sub(save.bytes);
        }
        save
    }

    async fn save_sources(
        &self,
        mut edit: pb::SaveProjectRequest,
    ) -> Result<pb::SaveSourcesResponse> {
        let stack = self.view().find_service(&edit.service)?.meta.stack.clone();
        let _turn = self.store.edit_turn(&stack).await;
        let service = self.view().find_service(&edit.service)?.clone();
        let view = self.group.reader().view();
        editing::admit(&view, &service, &edit.base)?;
        let (store, mut sources) = self.open_sources(&service, &code_of(&service)).await?;
        let (owner, mut warnings) = match edit.remix.is_empty() {
            true => (None, Vec::new()),
            false => Box::pin(self.add_remix(&service, &sources, &mut edit)).await?,
        };
        let edited = sources.files.edited_with(&edit.remove, edit.write, edit.upload)?;
        let Some(changed) = name_some(sources.files.changed_in(&edited).cloned()) else {
            return Ok(pb::SaveSourcesResponse { image: edit.base, warnings });
        };
        let is_written = |path: &String| edited.iter().any(|(other, _)| other == path.as_str());
        let has_written = sources.files.changed_in(&edited).any(is_written);
        let verb = if has_written { "Saved" } else { "Deleted" };
        let message = owner.map_or(format!("{verb} {changed}"), |it| format!("Remixed from {it}"));
        sources.files = edited;
        warnings.extend(sources.warnings());
        let running = view.live_images_of(&service).into_iter().filter_map(pinned_digest).collect();
        let info = store.replacing(&view.saves_of(&stack) - &running).load_sources(sources).await?;
        let mut saves = editing::saves(&view, &service);
        saves.insert(info.digest);
        let saved = Box::pin(self.deploy_save(&service, info, &message)).await;
        self.release_saves(&store, &stack, &saves).await;
        let mut saved = saved?;
        saved.warnings.append(&mut warnings);
        Ok(saved)
    }

    /// Makes `edit` replace the files in `own` with those of the shared service that it names.
    /// Returns that service's owner, and a warning about the files that are left out.
    async fn add_remix(
        &self,
        service: &Service,
        own: &ImageSources,
        edit: &mut pb::SaveProjectRequest,
    ) -> Result<(Option<String>, Vec<String>)> {
        let view = self.group.reader().view();
        let (shared, owner) =
            Visitor::find_shared(&view, view.tenant_of_service(service.id), &edit.remix)?;
        // The cause could name the other tenant's images.
        let theirs = self.open_sources(shared, &code_of(shared)).await.map_err(|error| {
            tracing::debug!(%error, "cannot read a shared project");
            Error::new(error.kind, "the shared project cannot be read").hint("tell its owner")
        });
        let (store, theirs) = theirs?;
        let kinds = (store.entry_of(&theirs).await?, store.entry_of(own).await?);
        if kinds.0 != kinds.1 {
            let ((kind, _), (own_kind, _)) = kinds;
            let message = format!(
                "the shared project ({kind}) does not start in the same way as yours ({own_kind})"
            );
            return Err(Error::new(ErrorKind::FailedPrecondition, message)
                .hint("ask its owner for a download"));
        }
        let (private, copied): (Vec<_>, Vec<_>) = theirs
            .files
            .iter()
            .partition(|(path, content)| editing::is_private(path, content.ok()));
        let replaced =
            own.files.iter().filter(|(path, content)| !editing::is_private(path, content.ok()));
        let replaced = BTreeSet::from_iter(replaced.map(|(path, _)| path));
        let copied = copied.into_iter().filter(|(path, _)| {
            replaced.contains(path) || !own.files.iter().any(|(other, _)| other == *path)
        });
        let mut files = map_of(copied.map(|(path, content)| {
            (path.to_owned(), content.map_or_else(<[u8]>::to_vec, |text| text.into()))
        }));
        files.append(&mut edit.upload);
        edit.upload = files;
        edit.remove.extend(replaced.into_iter().map(str::to_owned));
        let left_out = name_some(private.into_iter().map(|(path, _)| path.to_owned()));
        let warning = left_out.map(|names| warnings::private_files(names).into());
        Ok((Some(owner.name.clone()), Vec::from_iter(warning)))
    }

    /// Deletes those of `saves` that the stack no longer keeps.
    pub(super) async fn release_saves(
        &self,
        store: &ImageStore,
        stack: &str,
        saves: &BTreeSet<Digest>,
    ) {
        // An image keeps its name here, and so stays, if its write may still commit.
        let view = self.group.reader().view();
        let unneeded = saves - &view.images_needed(view.tenant_of_stack(stack));
        if let Err(error) = store.release(unneeded, view.images_needed(None)).await {
            tracing::warn!(%error, "cannot delete the images of earlier saves");
        }
    }

    async fn deploy_save(
        &self,
        service: &Service,
        info: ImageInfo,
        message: &str,
    ) -> Result<pb::SaveSourcesResponse> {
        let name = editing::image_name(service);
        let tenant = self.group.reader().view().tenant_of_service(service.id).cloned();
        let admit = |view: &View, ids: &mut IdGen| -> Result<_> {
            let changes = match &tenant {
                Some(tenant) => admit_tenant_image(view, tenant, (&*name, info.clone()), ids),
                None => admit_put_image(view, &name, info.clone(), ids),
            };
            Ok((changes?, ()))
        };
        self.admitted(&admit)?;
        self.store.tag(&info.digest.to_string(), &name).await?;
        let own = self.group.member.addr();
        hold_by_most(&self.group, &self.store, info.digest, &name, &own).await?;
        self.write(admit).await?;

        let origin = Some(RevisionOrigin::Save(self.charge_for(service, info.digest)));
        let code = (format!("{name}@{}", info.digest), None);
        self.update_to(service, code, Provenance::of_manager(message, origin)).await
    }

    /// Changes the service as it is now: only another image is a conflict.
    pub(super) async fn update_to(
        &self,
        edited: &Service,
        (image, login): Code,
        provenance: Provenance,
    ) -> Result<pb::SaveSourcesResponse> {
        let (id, writer) = (edited.id.to_string(), Self { provenance, ..self.clone() });
        for _ in 0..ATTEMPTS_MAX {
            let service = self.view().find_service(&id)?.clone();
            let base = &edited.spec.task.component.image;
            editing::admit(&self.group.reader().view(), &service, base)?;
            let (mut spec, warning) = editing::saved_spec(&service, &image);
            spec.task.component.registry_auth.clone_from(&login);
            let request = pb::UpdateServiceRequest {
                id: id.clone(),
                version: service.meta.version,
                spec: Some((&spec).into()),
                ..Default::default()
            };
            match Box::pin(writer.update_service(request)).await {
                Err(error) if error.kind == ErrorKind::OutOfSequence => {}
                updated => {
                    let mut warnings = updated?.warnings;
                    // The history has the code that this replaces.
                    let replaced = editing::replacement_warning(&service, &image).map(String::from);
                    warnings.retain(|it| Some(it) != replaced.as_ref());
                    self.omit_loss(replaced.as_ref());
                    warnings.extend(warning.map(String::from));
                    return Ok(pb::SaveSourcesResponse { image, warnings });
                }
            }
        }
        Err(editing::conflict(edited))
    }
}
