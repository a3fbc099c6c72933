//! Images: a tag is looked up once, when a service is written, so that all tasks of one version of
//! a service run the same component.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;

use skep_api::{
    Danger, Error, ErrorKind, ImageInfo, Note, Reference, Result, STACK_IMAGE_LABEL, SecretBytes,
    Service, ServiceSpec, TriggerSummary, Workload,
};
use skep_images::ImageStore;
use skep_manager_core::{ImageFacts, View};
use skep_wire::pb;

use crate::images::hold_by_most;
use crate::raft::Group;
use crate::warnings;

/// Resolves images. The node passes its image store to the manager through this trait.
#[tonic::async_trait]
pub trait ResolveImage: Send + Sync + 'static {
    /// The image with its tag's current digest. INVALID_ARGUMENT means that it cannot run here,
    /// NOT_FOUND that it does not exist, and UNAVAILABLE that its registry is unreachable.
    async fn resolve(&self, image: &str, auth: Option<&SecretBytes>) -> Result<ResolvedImage>;

    /// Like [`Self::resolve`], but while the registry is unavailable it may return the image that
    /// was last pulled under the tag, with the registry's error. If the result is the pinned name
    /// `deployed`, nothing needs to be downloaded and the workload may be left out.
    async fn resolve_tag(
        &self,
        image: &str,
        auth: Option<&SecretBytes>,
        _deployed: Option<&str>,
    ) -> Result<(ResolvedImage, Option<Error>)> {
        Ok((self.resolve(image, auth).await?, None))
    }

    /// The image's workload, if it is known without a network request.
    fn known(&self, image: &str) -> Option<Workload>;

    /// The imports of a held or just resolved image that the host does not provide.
    fn missing_imports(&self, _image: &str) -> Vec<String> {
        Vec::new()
    }

    /// All imports of a held or just resolved image; none if they are not known.
    fn imports(&self, _image: &str) -> Vec<String> {
        Vec::new()
    }

    /// The capabilities that a held or just resolved image needs besides its imports.
    fn needs(&self, _image: &str) -> Vec<String> {
        Vec::new()
    }

    /// The event triggers of a held or just resolved image.
    fn triggers(&self, _image: &str) -> Option<TriggerSummary> {
        None
    }

    /// The full name and description of an image that was loaded here and is in no registry.
    fn loaded(&self, image: &str) -> Option<(String, ImageInfo)>;

    /// The compiled code of a pinned image's component, for nodes without a compiler. UNAVAILABLE means
    /// that this manager does not compile for that engine, which is the default, and FAILED_PRECONDITION
    /// that it has too little memory.
    async fn compile(
        &self,
        _image: &str,
        _auth: Option<&SecretBytes>,
        engine: &str,
    ) -> Result<CompiledImage> {
        let message = format!("this node cannot compile for `{engine}`");
        Err(Error::new(ErrorKind::Unavailable, message))
    }

    /// The code of a component for `engine`, if it is in the cache.
    fn cached_code(&self, _component: skep_api::Digest, _engine: &str) -> Option<File> {
        None
    }

    /// Like [`Self::compile`], for one component of an image that may have several.
    async fn compile_part(
        &self,
        image: &str,
        _component: Option<skep_api::Digest>,
        auth: Option<&SecretBytes>,
        engine: &str,
    ) -> Result<CompiledImage> {
        self.compile(image, auth, engine).await
    }
}

/// Code that was compiled for another node.
#[derive(Debug)]
pub struct CompiledImage {
    /// The proof of the code's origin.
    pub proof: pb::CodeProof,
    /// The code, with its trailer.
    pub file: File,
}

/// An image that was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedImage {
    /// The image with its digest, `web:1.0@sha256:...`.
    pub pinned: String,
    /// The workload according to the manifest. No component is downloaded for it.
    pub workload: Option<Workload>,
}

/// The images resolved during one request, by their pinned names.
#[derive(Debug, Clone, Default)]
pub(crate) struct Found {
    workloads: BTreeMap<String, Workload>,
    /// Images that are in no registry, which the swarm's managers must store.
    pub(super) loaded: BTreeMap<String, ImageInfo>,
    /// Services that share a tag get one digest, and wait for a failing registry once.
    lookups: Vec<(Query, Outcome)>,
    /// The Spin apps among the images.
    pub(crate) apps: BTreeMap<String, skep_api::App>,
    /// The apps of the services whose MQTT sessions the request may end, once they are opened.
    pub(super) subscribers: Option<BTreeMap<String, skep_api::App>>,
    /// Whether the request deploys a stack, and does not just edit a service.
    pub(crate) is_deploy: bool,
    /// The configs of that stack, which may not be stored yet.
    pub(crate) configs: Vec<skep_api::ConfigSpec>,
    /// The values of secret variables, which the services now refer to as secrets.
    pub(super) secrets: Vec<skep_api::SecretSpec>,
    /// An image that its registry refuses or no longer has.
    pub(super) lost: Option<(String, Error)>,
    /// Warnings for the user.
    pub(crate) warnings: Vec<Note>,
    /// The dangers that the new specs introduce, for admission.
    pub(super) dangers: Vec<Danger>,
    /// The keys in the request's labels.
    pub(super) accepted: String,
    /// The request returns to earlier specs, which no danger prevents.
    pub(super) is_return: bool,
}

/// The arguments of [`ResolveImage::resolve_tag`].
#[derive(Debug, Clone, PartialEq)]
struct Query {
    image: String,
    auth: Option<SecretBytes>,
    deployed: Option<String>,
}

/// The result of [`ResolveImage::resolve_tag`].
type Outcome = Result<(ResolvedImage, Option<Error>)>;

impl Found {
    async fn look_up(&mut self, images: &dyn ResolveImage, query: Query) -> Outcome {
        if let Some((_, result)) = self.lookups.iter().find(|(earlier, _)| *earlier == query) {
            return result.clone();
        }
        let Query { image, auth, deployed } = &query;
        let result = images.resolve_tag(image, auth.as_ref(), deployed.as_deref()).await;
        self.lookups.push((query, result.clone()));
        result
    }

    pub(super) fn warn(&mut self, warning: Note) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    pub(super) fn warn_or_stop(&mut self, finding: Option<std::result::Result<Note, Danger>>) {
        match finding {
            Some(Ok(note)) => self.warn(note),
            Some(Err(danger)) if !self.dangers.contains(&danger) => self.dangers.push(danger),
            _ => {}
        }
    }

    /// Records the workload of a pinned image that this manager holds.
    pub(crate) fn describe(&mut self, images: &dyn ResolveImage, pinned: &str) {
        self.workloads.extend(images.known(pinned).map(|workload| (pinned.to_owned(), workload)));
    }

    /// Forgets the workload of an image whose content cannot be had. No task is stopped for it then.
    pub(super) fn forget(&mut self, pinned: &str) {
        self.workloads.remove(pinned);
    }

    /// Warns if a service's new image needs more access than its previous one.
    pub(crate) fn compare(&mut self, before: &Service, spec: &ServiceSpec) {
        let image = &spec.task.component.image;
        let (Some(had), Some(has)) = (&before.workload, self.workloads.get(image)) else { return };
        let more = has.needs.iter().filter(|need| !had.needs.contains(need));
        let more: Vec<_> = more.map(|need| format!("it {need}")).collect();
        if !more.is_empty() {
            let image = image.split('@').next().unwrap_or_default();
            let more = more.join(", ");
            self.warnings.push(warnings::more_access(image, more));
        }
    }

    /// The images that were loaded on only one manager, before the others joined.
    fn unlisted<'a>(&'a self, view: &'a View) -> impl Iterator<Item = (&'a String, &'a ImageInfo)> {
        self.loaded.iter().filter(move |(name, info)| {
            view.image_named(name).is_none_or(|listed| listed.info.digest != info.digest)
        })
    }

    pub(super) fn has_unlisted(&self, view: &View) -> bool {
        self.unlisted(view).next().is_some()
    }

    /// Replicates those images to a majority of managers.
    pub(crate) async fn hold(&self, group: &Arc<Group>, store: &ImageStore) -> Result<()> {
        let view = group.reader().view();
        let unlisted: Vec<_> = self.unlisted(&view).collect();
        for (name, info) in unlisted {
            hold_by_most(group, store, info.digest, name, &group.member.addr()).await?;
        }
        Ok(())
    }

    /// Checks the bucket of a pinned `spec`, or gives it the volume that its image needs for blobs.
    pub(crate) fn place_blobs(
        &mut self,
        view: &View,
        images: &dyn ResolveImage,
        spec: &mut ServiceSpec,
        before: Option<&ServiceSpec>,
    ) -> Result<()> {
        if let Some(it) = &spec.options().blobs {
            skep_backup::Location::parse(&it.bucket, &it.endpoint, &it.region).map_err(
                |error| Error {
                    hint: error.hint,
                    ..Error::invalid_option(skep_api::BlobBucket::LABEL, error.message)
                },
            )?;
        }
        let imports = images.imports(&spec.task.component.image);
        for warning in skep_manager_core::place_blobs(view, spec, before, &imports) {
            self.warn(warning);
        }
        Ok(())
    }

    /// The imports of an image that can restrict its placement.
    pub(crate) fn usable_imports(&self, images: &dyn ResolveImage, image: &str) -> Vec<String> {
        skep_manager_core::usable_imports(self.apps.get(image), images.imports(image))
    }

    /// What admission needs to know about an image.
    pub(super) fn facts(&self, images: &dyn ResolveImage, image: &str) -> ImageFacts {
        ImageFacts {
            resolved: self.workloads.get(image).cloned(),
            held: images.known(image),
            usable_imports: self.usable_imports(images, image),
            missing_imports: images.missing_imports(image),
            needs: images.needs(image),
            triggers: images.triggers(image),
        }
    }
}

/// When a stack's images are looked up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Lookup {
    /// At every deployment.
    #[default]
    Always,
    /// If the compose file names a different image than at the last deployment.
    Changed,
    /// Not at all.
    Never,
}

impl Lookup {
    /// Parses the value of `--resolve-image`. An empty string selects the default.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        match text {
            "" | "always" => Ok(Self::Always),
            "changed" => Ok(Self::Changed),
            "never" => Ok(Self::Never),
            other => Err(skep_api::Error::invalid(format!(
                "Invalid option {other} for flag --resolve-image"
            ))
            .hint("use `always`, `changed` or `never`")),
        }
    }
}

/// Pins the image of `spec`, which replaces `before`, to a digest.
///
/// | the registry | image | warning |
/// |---|---|---|
/// | names a digest | that digest | none |
/// | is unavailable, and the service or this manager has an earlier digest for this tag | refused | |
/// | ... for a standalone task | this manager's image, as in `docker run` | none |
/// | otherwise names none | the tag | Docker's: each node resolves it |
/// | is not named, and no such image is loaded | the tag | tasks fail until it is loaded |
pub(crate) async fn pin(
    images: &dyn ResolveImage,
    lookup: Lookup,
    spec: &mut ServiceSpec,
    before: Option<&Service>,
    found: &mut Found,
) -> Result<()> {
    let image = spec.task.component.image.clone();
    let had = before.map(|service| &*service.spec);
    if let Some(kept) = had.and_then(|had| kept(lookup, spec, had)) {
        spec.task.component.image = kept;
        return Ok(());
    }
    // Admission refuses an empty name.
    if lookup == Lookup::Never || image.is_empty() {
        return Ok(());
    }
    let auth = spec.task.component.registry_auth.clone();
    let query = Query { image: image.clone(), auth, deployed: deployed(before).map(str::to_owned) };
    let (resolved, failure) = match found.look_up(images, query).await {
        Ok((resolved, stale)) => (Some(resolved), stale),
        Err(error) => match error.kind {
            ErrorKind::InvalidArgument | ErrorKind::FailedPrecondition => return Err(error),
            _ => (None, Some(error)),
        },
    };
    let has_run = |error: &Error| {
        let mut recent = had.into_iter().chain(before.and_then(|it| it.previous.as_deref()));
        error.kind == ErrorKind::Unavailable && recent.any(|had| is_pinned_under(&image, had))
    };
    if let Some(error) = failure.as_ref().filter(|it| resolved.is_some() || has_run(it))
        && !skep_api::standalone::is_marked(spec)
    {
        // Scaling, for example, asks for no new image.
        if !found.is_deploy && had.is_some_and(|had| had.task.component.image == image) {
            return Ok(());
        }
        let message = format!("cannot find the current image of {image}: {}", error.message);
        return Err(Error::new(ErrorKind::FailedPrecondition, message).hint(
            "try again when the registry is available, and pass --with-registry-auth if it needs a \
             login; or name a digest, or keep a stack's images with `--resolve-image changed`",
        ));
    }
    let Some(ResolvedImage { pinned, workload }) = resolved else {
        let is_missing = failure.as_ref().is_some_and(|error| error.kind == ErrorKind::NotFound);
        found.warn(unresolved(&image, is_missing));
        if let Some(error) = failure.filter(|error| error.kind != ErrorKind::NotFound) {
            found.warn(warnings::unreadable_image(&image, &error.message));
        }
        return Ok(());
    };
    found.workloads.extend(workload.map(|workload| (pinned.clone(), workload)));
    found.loaded.extend(images.loaded(&image));
    spec.task.component.image = pinned;
    Ok(())
}

/// The warning for an image without a digest. It begins as Docker's does.
fn unresolved(image: &str, is_missing: bool) -> Note {
    const NO_CONTAINERS: &str = "Skep runs WebAssembly components, not Linux containers";
    let host = Reference::parse(image).and_then(|reference| reference.host);
    let mut consequence = match host {
        None if is_missing && image.ends_with(".wasm") => {
            format!("To run a file, write `build: {image}`, or load it with `skep image load`.")
        }
        None if is_missing => format!(
            "The swarm has no image of that name, so its tasks fail until you build or load one. \
             {NO_CONTAINERS} such as Docker Hub's. `skep image ls` lists the images."
        ),
        _ => format!(
            "Each node will access {image} independently, possibly leading to different nodes \
             running different versions of the image."
        ),
    };
    if host.is_some_and(|host| host == "docker.io" || host.ends_with(".docker.io")) {
        consequence += &format!(" {NO_CONTAINERS}.");
    }
    warnings::unresolved(image, consequence)
}

/// The image of a service, if its description is stored and so need not be downloaded again.
pub(super) fn deployed(service: Option<&Service>) -> Option<&str> {
    let described = service.filter(|service| service.workload.is_some())?;
    Some(&described.spec.task.component.image)
}

/// Whether the image of `before` was resolved from the tag `image`. A pinned name has the default tag
/// and the default registry filled in.
fn is_pinned_under(image: &str, before: &ServiceSpec) -> bool {
    let Some((name, _)) = before.task.component.image.split_once('@') else { return false };
    let was_written = before.labels.get(STACK_IMAGE_LABEL).is_some_and(|label| label == image);
    [image.to_owned(), format!("{image}:latest")]
        .iter()
        .any(|tag| name == tag || (was_written && name.ends_with(&format!("/{tag}"))))
}

/// The previous spec's image, if the new spec refers to the same one.
pub(super) fn kept(lookup: Lookup, spec: &ServiceSpec, before: &ServiceSpec) -> Option<String> {
    let (image, had) = (&spec.task.component.image, &before.task.component.image);
    let same = match lookup {
        // Every update except a change of the image sends it back with its digest.
        Lookup::Always => image.contains('@') && image == had,
        Lookup::Changed | Lookup::Never => {
            let label = |spec: &ServiceSpec| spec.labels.get(STACK_IMAGE_LABEL).cloned();
            let written = label(spec).unwrap_or_else(|| image.clone());
            label(before) == Some(written) || had.split('@').next() == Some(image)
        }
    };
    (same && !skep_api::ExternalServer::is_bound(before)).then(|| had.clone())
}

#[cfg(test)]
mod tests;
