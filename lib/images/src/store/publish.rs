//! Pushing from the client, without a daemon.

use skep_api::Digest;

use super::remote::{reference, report};
use super::{ImageStore, no_such_image};
use crate::blobs::digest_of;
use crate::name::{ImageName, excerpt};
use crate::registry::publisher::Publisher;
use crate::registry::session::{Access, Session};
use crate::registry::upload::Outcome;
use crate::{Auth, ImageError, Progress, Transfer};

impl ImageStore {
    /// Checks that `name` is a tag at a registry, as [`Self::publish`] requires.
    pub fn check_publishable(name: &str) -> Result<(), ImageError> {
        destination(name).map(drop)
    }

    /// Like [`Self::push`], but returns the digest that the registry reports for the tag afterwards.
    /// It reads the registry's responses without a limit, so a daemon must not call it.
    pub async fn publish(
        &self,
        name: &str,
        auth: &Auth,
        progress: &dyn Progress,
    ) -> Result<Digest, ImageError> {
        let (inner, target) = (&self.inner, destination(name)?);
        inner.settings.check(&target)?;
        let digest = inner.find_name(&inner.index(), &target).ok_or_else(|| no_such_image(name))?;
        let (manifest, layout) = inner.manifest(digest).await?;
        let session = Box::pin(Session::open(&inner.settings, &target, auth, Access::Push)).await?;
        let mut publisher = Box::pin(Publisher::new(session, reference(&target))).await;
        for blob in layout.blobs() {
            let seen = |done| report(progress, blob, Transfer::Uploading, done);
            let transfer = publisher.put_blob(blob, &inner.blobs.path(&blob.digest), &seen).await?;
            report(progress, blob, transfer, blob.size);
        }
        let outcome = publisher.put_manifest(&layout.media_type, manifest.clone()).await?;
        let Outcome::Refused(refusal) = outcome else { return Ok(digest) };
        let (manifest, config, file) =
            inner.standard_form(&manifest, &layout).await?.ok_or(refusal)?;
        publisher.put_blob(config, file.path(), &|_| {}).await?;
        let digest = digest_of(&manifest);
        publisher.put_manifest(&layout.media_type, manifest).await?.stored().map(|()| digest)
    }
}

fn destination(text: &str) -> Result<ImageName, ImageError> {
    let name = ImageName::parse(text)?;
    if name.host.is_none() {
        return Err(ImageError::NoRegistry(name.to_string()));
    }
    if name.digest.is_some() {
        let reason = "push an image under a tag; its digest is computed from its content";
        return Err(ImageError::Name { name: excerpt(text), reason: reason.to_owned() });
    }
    Ok(name)
}
