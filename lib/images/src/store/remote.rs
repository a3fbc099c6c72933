//! The store's registry operations: resolve, pull and push.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use skep_api::{Bytes, Digest, ImageInfo, SecretBytes, Workload};

use super::ingest::{Offer, Source};
use super::{ImageStore, Inner, Job, Pins, Resolved, no_such_image, on_files};
use crate::auth::other_registry;
use crate::blobs::{Finished, Partial, digest_of};
use crate::index::{Key, Origin};
use crate::layout::{Blob, CONFIG_MAX, Layout, standard};
use crate::name::{ImageName, excerpt};
use crate::registry::session::{Access, Session};
use crate::registry::upload::Outcome;
use crate::{Auth, ImageError, Progress, ProgressStep, Silent, Transfer};

/// The result of resolving a name.
#[derive(Debug)]
pub struct Resolution {
    /// The image.
    pub image: Resolved,
    /// Why the registry could not say what the tag means now. If this is set, `image` is the one
    /// that was last pulled or pushed under that tag, and the user must be told.
    pub stale: Option<ImageError>,
}

/// Why an image is fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// To inspect it, which needs its layers only for some layouts.
    Describe,
    ProveAccess,
    Pull,
}

/// One request for an image, the same at each mirror and at the registry.
#[derive(Clone, Copy)]
struct Download<'a> {
    name: &'a ImageName,
    purpose: Purpose,
    /// A pinned name that the caller already uses. Nothing is fetched if it is still current.
    deployed: Option<&'a str>,
    progress: &'a dyn Progress,
}

impl ImageStore {
    /// Like [`Self::resolve_tag`], for a caller that accepts the last pulled image while the
    /// registry is unavailable.
    pub async fn resolve(&self, name: &str, auth: &Auth) -> Result<Resolved, ImageError> {
        let Resolution { image, stale } = self.resolve_tag(name, auth, None).await?;
        if let Some(error) = stale {
            tracing::warn!(%error, image = image.pinned, "using the previously pulled image");
        }
        Ok(image)
    }

    /// Finds what a name stands for, here or at its registry. Layers are fetched only for layouts
    /// whose config does not say what kind of workload the image is.
    ///
    /// A name that was loaded here stands for what was loaded, until it is pushed. For any other tag the registry is
    /// asked, as Docker does at each deploy. If the result is the pinned name `deployed`, nothing is
    /// downloaded, and the workload is known only if the image is here.
    pub async fn resolve_tag(
        &self,
        name: &str,
        auth: &Auth,
        deployed: Option<&str>,
    ) -> Result<Resolution, ImageError> {
        let name = ImageName::parse(name)?;
        let inner = &self.inner;
        let index = inner.index();
        let local = inner.find_name(&index, &name);
        let known = inner.known_name(&index, &name).filter(|_| name.digest.is_none());
        let pushed = known.as_ref().is_some_and(|known| inner.pushed.lock().contains(known));
        let pulled = known.is_some_and(|known| {
            index.names.get(&known).is_some_and(|target| target.origin == Origin::Pulled)
        });
        let is_remote = pushed || pulled || local.is_none();
        let Some(remote) = inner.remote_name(&name).filter(|_| is_remote) else {
            let digest = local.ok_or_else(|| no_such_image(name.to_string()))?;
            let image = resolved(&name, digest, index.workload(digest));
            return Ok(Resolution { image, stale: None });
        };
        let download =
            Download { name: &remote, purpose: Purpose::Describe, deployed, progress: &Silent };
        match (inner.download(download, auth).await, local) {
            (Ok(image), _) => Ok(Resolution { image, stale: None }),
            // Nodes would take the loaded image for a tag that stays unpinned.
            (Err(error), Some(digest))
                if pushed
                    || matches!(
                        error,
                        ImageError::Unreachable { .. } | ImageError::Registry { .. }
                    ) =>
            {
                let image = resolved(&remote, digest, index.workload(digest));
                Ok(Resolution { image, stale: Some(error) })
            }
            (Err(error), _) => Err(error),
        }
    }

    /// Sets the loaded names that mean their registries' images. A manager keeps them loaded, because
    /// the swarm lists them.
    pub fn set_pushed(&self, names: BTreeSet<String>) {
        *self.inner.pushed.lock() = names;
    }

    /// On any other node, treats a loaded name as if it had been pulled.
    pub async fn mark_pushed(&self, name: String) -> Result<(), ImageError> {
        on_files(&self.inner, move |inner| {
            inner.change(|index| {
                index.names.entry(name).and_modify(|target| target.origin = Origin::Pulled);
                Ok(())
            })
        })
        .await
    }

    /// Pulls an image even if it is cached, which proves that `auth` has access to it. Returns its
    /// name with the digest. Cached layers are not transferred again.
    pub async fn prove_access(&self, name: &str, auth: &Auth) -> Result<String, ImageError> {
        self.renew_access(name, auth, None).await
    }

    /// Like [`Self::prove_access`], for a caller that may already run the pinned name `deployed`.
    /// If the registry confirms that name to `auth`, nothing is downloaded.
    pub async fn renew_access(
        &self,
        name: &str,
        auth: &Auth,
        deployed: Option<&str>,
    ) -> Result<String, ImageError> {
        let parsed = ImageName::parse(name)?;
        let remote = self.inner.remote_name(&parsed).ok_or_else(|| no_such_image(name))?;
        let download =
            Download { name: &remote, purpose: Purpose::ProveAccess, deployed, progress: &Silent };
        Ok(self.inner.download(download, auth).await?.pinned)
    }

    /// The digest of the manifest or index that a tag has at a mirror or its registry, if a HEAD request
    /// can tell. Registries do not count that as a pull.
    pub async fn tag_digest(&self, name: &str, auth: &Auth) -> Result<Option<Digest>, ImageError> {
        let settings = &self.inner.settings;
        let parsed = ImageName::parse(name)?;
        let remote = self.inner.remote_name(&parsed).ok_or_else(|| no_such_image(name))?;
        settings.check(&remote)?;
        let tag = reference(&remote);
        for mirror in settings.mirrors_of(&remote) {
            if let Ok(session) =
                Session::open(settings, &mirror, &Auth::FromConfig, Access::Pull).await
                && let Ok(Some(digest)) = session.manifest_digest(&tag).await
            {
                return Ok(Some(digest));
            }
        }
        let session = Session::open(settings, &remote, auth, Access::Pull).await?;
        session.manifest_digest(&tag).await
    }

    /// `name` with the default registry filled in, if it needs that and this node has one.
    pub fn qualified(&self, name: &str) -> String {
        let remote = ImageName::parse(name).ok().and_then(|name| self.inner.remote_name(&name));
        remote.map_or_else(|| name.to_owned(), |remote| remote.to_string())
    }

    /// The login in an `X-Registry-Auth` header, unless it names another registry than the one that
    /// this node would pull `name` from.
    pub fn bound_login<'a>(
        &self,
        name: &str,
        header: Option<&'a SecretBytes>,
    ) -> Option<&'a SecretBytes> {
        let host = ImageName::parse(name).ok().and_then(|name| self.inner.remote_name(&name)?.host);
        header.filter(|it| host.is_none_or(|host| other_registry(it.expose(), &host).is_none()))
    }

    /// Whether this node should try an image's registry before the managers: it has a mirror for
    /// it, or it is a manager itself.
    pub fn prefers_registry(&self, name: &str) -> bool {
        let has_mirror = |name: ImageName| !self.inner.settings.mirrors_of(&name).is_empty();
        self.inner.outbox.lock().strong_count() > 0 || ImageName::parse(name).is_ok_and(has_mirror)
    }

    /// Checks that a registry accepts the credentials. It is named as Docker's clients name one: by its
    /// host, or by an address that begins with it.
    pub async fn check_login(&self, registry: &str, auth: &Auth) -> Result<(), ImageError> {
        let bare = registry.trim_start_matches("https://").trim_start_matches("http://");
        let host = bare.split('/').next().filter(|host| !host.is_empty()).unwrap_or("docker.io");
        let name = ImageName::parse(&format!("{host}/login"))?;
        self.inner.settings.check(&ImageName { repository: String::new(), ..name.clone() })?;
        let host = name.host.ok_or_else(|| ImageError::Name {
            name: excerpt(registry),
            reason: "it is not a registry host".to_owned(),
        })?;
        Session::check_login(&self.inner.settings, host, auth).await
    }

    /// Fetches an image from its registry. One that is here already, by its digest, is not
    /// fetched again unless it is damaged.
    pub async fn pull(
        &self,
        name: &str,
        auth: &Auth,
        progress: &dyn Progress,
    ) -> Result<ImageInfo, ImageError> {
        let name = ImageName::parse(name)?;
        let Some(remote) = self.inner.remote_name(&name) else {
            let index = self.inner.index();
            let digest = self.inner.find_name(&index, &name);
            let digest = digest.ok_or_else(|| no_such_image(name.to_string()))?;
            if !self.inner.is_intact(digest).await {
                return Err(no_such_image(name.to_string()));
            }
            return self.inner.info(digest);
        };
        let job_lock = self.inner.job_lock(Job::Pull(remote.to_string()));
        let mut pulled = job_lock.lock().await;
        if let Some(Ok(info)) = pulled.map(|digest| self.inner.info(digest)) {
            return Ok(info);
        }
        let digest = match name.digest.and_then(|digest| self.inner.index().by_digest(digest)) {
            Some(digest) if self.inner.is_intact(digest).await => digest,
            _ => {
                let download =
                    Download { name: &remote, purpose: Purpose::Pull, deployed: None, progress };
                self.inner.download(download, auth).await?.digest
            }
        };
        let info = self.inner.name_pulled(&remote, digest).await?;
        *pulled = Some(digest);
        Ok(info)
    }

    /// Sends an image to the registry that its name names. Returns its digest.
    ///
    /// If the registry refuses its media types, it is pushed with standard ones, and so gets another
    /// digest there.
    pub async fn push(
        &self,
        name: &str,
        auth: &Auth,
        progress: &dyn Progress,
    ) -> Result<Digest, ImageError> {
        let name = ImageName::parse(name)?;
        let digest = self.inner.find_name(&self.inner.index(), &name);
        let digest = digest.ok_or_else(|| no_such_image(name.to_string()))?;
        let remote = self.inner.remote_name(&name);
        let remote = remote.ok_or_else(|| ImageError::NoRegistry(name.to_string()))?;
        Box::pin(self.inner.push(&remote, digest, auth, progress)).await
    }
}

impl Inner {
    /// Tries the registry's mirrors, then the registry. A mirror never gets its credentials.
    async fn download(
        self: &Arc<Self>,
        download: Download<'_>,
        auth: &Auth,
    ) -> Result<Resolved, ImageError> {
        self.settings.check(download.name)?;
        for mirror in self.settings.mirrors_of(download.name) {
            match Box::pin(self.download_from(&mirror, download, &Auth::FromConfig)).await {
                Ok(image) => return Ok(image),
                Err(error) => tracing::info!(%error, %mirror, "a mirror did not supply the image"),
            }
        }
        Box::pin(self.download_from(download.name, download, auth)).await
    }

    async fn download_from(
        self: &Arc<Self>,
        location: &ImageName,
        download: Download<'_>,
        auth: &Auth,
    ) -> Result<Resolved, ImageError> {
        let Download { name, purpose, deployed, progress } = download;
        let session = Session::open(&self.settings, location, auth, Access::Pull).await?;
        let source = Remote { store: self, session, name: name.to_string(), progress };
        let mut cached = None;
        if self.may_be_known(download).await
            && let Some(digest) = source.session.manifest_digest(&reference(name)).await?
        {
            let image = self.image_behind(digest).await;
            if deployed == Some(name.pinned(image).as_str()) {
                return Ok(resolved(name, image, self.index().workload(image)));
            }
            cached = match self.cached_manifest(digest).await {
                None if image != digest => self.cached_manifest(image).await,
                found => found,
            };
        }
        let manifest = match cached {
            Some(manifest) => manifest,
            None => source.download_manifest(&reference(name)).await?,
        };
        let offer = self.describe_manifest(&source, manifest).await?;
        let is_described = offer.layout.is_basic
            || offer.claims.workload().is_some()
            || self.index().by_digest(offer.digest).is_some();
        if purpose != Purpose::Describe || !is_described {
            // Only a pull replaces a loaded name.
            let digest = (purpose != Purpose::Pull).then_some(offer.digest);
            let name = ImageName { digest: name.digest.or(digest), ..name.clone() };
            Box::pin(self.store_offer(&source, &offer, &name)).await?;
        }
        if purpose == Purpose::Describe {
            self.remember_claims(&offer);
        }
        let workload = self.index().workload(offer.digest).or_else(|| offer.claims.workload());
        Ok(resolved(name, offer.digest, workload))
    }

    /// Whether a HEAD request could save the download of the manifest.
    async fn may_be_known(&self, download: Download<'_>) -> bool {
        match (download.purpose, download.name.digest) {
            (Purpose::Describe | Purpose::ProveAccess, _) => true,
            (Purpose::Pull, Some(digest)) => self.cached_manifest(digest).await.is_some(),
            (Purpose::Pull, None) => self.known_name(&self.index(), download.name).is_some(),
        }
    }

    async fn store_offer(
        self: &Arc<Self>,
        source: &Remote<'_>,
        offer: &Arc<Offer>,
        name: &ImageName,
    ) -> Result<(), ImageError> {
        if self.tenant.is_some() {
            // A manifest can name a layer that is cached here from another repository.
            for (blob, _) in &offer.layout.layers {
                source.session.check_access(blob.digest).await?;
            }
        }
        let _turn = self.tenant_turn().await;
        let _permit = self.pulls.acquire().await;
        let mut pins = Pins::new(self);
        let entered = match self.fetch(source, offer, &mut pins).await {
            Ok(image) => self.enter(offer.digest, image, self.name_to_set(name)).await,
            Err(error) => Err(error),
        };
        self.settle(pins, entered).await.map(drop)
    }

    async fn push(
        self: &Arc<Self>,
        name: &ImageName,
        digest: Digest,
        auth: &Auth,
        progress: &dyn Progress,
    ) -> Result<Digest, ImageError> {
        self.settings.check(name)?;
        let (bytes, layout) = self.manifest(digest).await?;
        let session = Session::open(&self.settings, name, auth, Access::Push).await?;
        let blobs: Vec<_> = layout.blobs().collect();
        for blob in blobs {
            let path = self.blobs.path(&blob.digest);
            let seen = |done| report(progress, blob, Transfer::Uploading, done);
            let transfer = session.upload_if_missing(blob, &path, &seen).await?;
            report(progress, blob, transfer, blob.size);
        }
        let tag = reference(name);
        let outcome = session.put_manifest(&tag, &layout.media_type, bytes.clone()).await?;
        let Outcome::Refused(refusal) = outcome else { return Ok(digest) };
        // A name with a digest allows no other form.
        let form = self.standard_form(&bytes, &layout).await?.filter(|_| name.digest.is_none());
        let (manifest, config, file) = form.ok_or(refusal)?;
        session.upload_if_missing(config, file.path(), &|_| {}).await?;
        let digest = digest_of(&manifest);
        session.put_manifest(&tag, &layout.media_type, manifest).await?.stored().map(|()| digest)
    }

    /// The manifest with standard media types, and its config in a temporary file. `None` if the
    /// image has no other form.
    pub(super) async fn standard_form(
        &self,
        manifest: &[u8],
        layout: &Layout,
    ) -> Result<Option<(Vec<u8>, Blob, Finished)>, ImageError> {
        let config = self.blobs.read(&layout.config.digest).await?;
        let Some((manifest, config)) = standard::convert(manifest, &config) else {
            return Ok(None);
        };
        let file = self.blobs.receive(config.as_slice(), "the image", "config", CONFIG_MAX).await?;
        Ok(Some((manifest, Blob { digest: file.digest, size: file.size }, file)))
    }

    /// Gives an image that is here the name it was just pulled by.
    async fn name_pulled(
        self: &Arc<Self>,
        name: &ImageName,
        digest: Digest,
    ) -> Result<ImageInfo, ImageError> {
        let index = self.index();
        let image = index.images.get(&Key(digest)).cloned();
        let image = image.ok_or_else(|| no_such_image(name.to_string()))?;
        if let Some((tagged, origin)) = self.name_to_set(name)
            && index
                .names
                .get(&tagged)
                .is_none_or(|target| target.image != Key(digest) || target.origin != origin)
        {
            let shown = name.to_string();
            on_files(self, move |inner| {
                inner.change(|index| {
                    // It may have been removed since, together with its blobs.
                    if !index.images.contains_key(&Key(digest)) {
                        return Err(no_such_image(shown));
                    }
                    index.add(digest, image, Some((tagged, origin)))
                })
            })
            .await?;
        }
        self.info(digest)
    }

    /// The name that a pull sets. A tag beside a digest was this image's when it was pinned: it is
    /// shown, where Docker shows `<none>`, unless a user gave that name to something else.
    fn name_to_set(&self, name: &ImageName) -> Option<(String, Origin)> {
        // A name would let other users find a tenant's image.
        let tagged = name.tagged().filter(|_| self.tenant.is_none())?;
        let index = self.index();
        let loaded = index.names.get(&tagged).is_some_and(|target| target.origin == Origin::Loaded);
        let may_replace = name.digest.is_none() && self.stack_images.is_none();
        (may_replace || !loaded).then_some((tagged, Origin::Pulled))
    }
}

/// A registry as the source of one image.
struct Remote<'a> {
    store: &'a Inner,
    session: Session<'a>,
    name: String,
    progress: &'a dyn Progress,
}

impl Remote<'_> {
    async fn download_manifest(&self, reference: &str) -> Result<Vec<u8>, ImageError> {
        let manifest = self.session.manifest(&self.name, reference).await?;
        self.store.cache_manifest(&manifest).await;
        Ok(manifest)
    }
}

#[async_trait]
impl Source for Remote<'_> {
    fn name(&self) -> &str {
        &self.name
    }

    async fn document(
        &self,
        what: &'static str,
        digest: Digest,
        max: Bytes,
    ) -> Result<Vec<u8>, ImageError> {
        self.session.small_blob(&self.name, what, digest, max).await
    }

    async fn manifest(&self, digest: Digest) -> Result<Vec<u8>, ImageError> {
        match self.store.cached_manifest(digest).await {
            Some(manifest) => Ok(manifest),
            None => self.download_manifest(&digest.to_string()).await,
        }
    }

    async fn copy(
        &self,
        what: &'static str,
        blob: Blob,
        to: &mut Partial,
    ) -> Result<(), ImageError> {
        let seen = |done| report(self.progress, blob, Transfer::Downloading, done);
        self.session.download(what, blob, to, &seen).await
    }

    fn resumes(&self) -> bool {
        true
    }

    fn completed(&self, blob: Blob, how: Transfer) {
        report(self.progress, blob, how, blob.size);
    }
}

/// The reference to request: the digest, or else the tag.
pub(super) fn reference(name: &ImageName) -> String {
    match (&name.digest, &name.tag) {
        (Some(digest), _) => digest.to_string(),
        (None, tag) => tag.clone().unwrap_or_default(),
    }
}

fn resolved(name: &ImageName, digest: Digest, workload: Option<Workload>) -> Resolved {
    Resolved { pinned: name.pinned(digest), digest, workload }
}

pub(super) fn report(progress: &dyn Progress, blob: Blob, transfer: Transfer, done: u64) {
    progress.report(&ProgressStep {
        digest: blob.digest,
        transfer,
        done: Bytes(done),
        total: Bytes(blob.size),
    });
}
