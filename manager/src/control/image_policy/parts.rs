//! The parts of a composed image: their digests in the spec, and their signatures.
//!
//! | the image | under signing keys |
//! |---|---|
//! | is signed | Each part that it lists as an image must be signed too. Its own signature covers the others. |
//! | is not signed | It must have nothing but the components of signed images, byte for byte, and their connections. |
//!
//! The first row also applies to each part, which may itself be composed.

use skep_api::{
    ComposedPart, Digest, Error, ErrorKind, Reference, Result, SecretBytes, ServiceSpec,
    SigningKey, excerpt,
};
use skep_images::{Auth, Composition, ImageStore, Silent};
use skep_manager_core::pinned_digest;

use crate::control::Inner;
use crate::control::image::Found;
use crate::images::{credentials, fetch_unnamed};
use crate::warnings;

/// How many parts, with their own parts, are verified. Each takes requests to a registry.
const PARTS_MAX: usize = 64;

const UNSIGNED: &str = "has no signature by a trusted key";
const SIGN: &str = "push it to a registry, then run `cosign sign --key cosign.key IMAGE`";

/// One set of keys, and the image to check against them.
pub(super) struct Policy<'a> {
    pub(super) owner: String,
    pub(super) keys: Vec<SigningKey>,
    pub(super) store: &'a ImageStore,
    pub(super) image: &'a str,
    pub(super) login: Option<&'a SecretBytes>,
}

impl Inner {
    /// Refuses a pinned image without the parts that `spec` asks for, and records their digests.
    pub(super) async fn record_parts(
        &self,
        stack: &str,
        spec: &mut ServiceSpec,
        had: Option<&ServiceSpec>,
        found: &mut Found,
    ) -> Result<()> {
        spec.labels.retain(|label, _| !ComposedPart::is_label(label));
        let (image, wanted) = (spec.task.component.image.clone(), ComposedPart::declared(spec));
        let had = had.filter(|had| had.task.component.image == image);
        if let Some(had) = had.filter(|had| ComposedPart::declared(had) == wanted) {
            spec.labels.extend(
                (*had.labels).clone().into_iter().filter(|it| ComposedPart::is_label(&it.0)),
            );
            return Ok(());
        }
        if wanted.is_empty() {
            if had.is_some() {
                found.warn(warnings::kept_parts(&spec.name));
            }
            return Ok(());
        }
        let Some(digest) = pinned_digest(&image) else {
            let name = &spec.name;
            return Err(Error::invalid(format!(
                "the parts of service {name} cannot be checked, because {image} was not resolved"
            ))
            .hint("build it with --build, or check the name and the login, and leave image resolution on"));
        };
        Box::pin(self.fetch_composed(spec)).await;
        if !self.store.holds(&digest) {
            Box::pin(self.pull_for(stack, spec)).await?;
        }
        ComposedPart::record(&self.store.composition(&image).await?.parts, spec)
    }

    /// Gets a composed image from another manager, because it may be in no registry.
    pub(super) async fn fetch_composed(&self, spec: &ServiceSpec) {
        if let Some(digest) = pinned_digest(&spec.task.component.image)
            && !ComposedPart::declared(spec).is_empty()
            && !self.store.holds(&digest)
        {
            Box::pin(fetch_unnamed(&self.group, &self.store, digest)).await;
        }
    }
}

impl Policy<'_> {
    /// `requested` is the name that resolved to the image.
    pub(super) async fn check(&self, requested: &str) -> Result<()> {
        let Err(unsigned) = self.expect_signed(requested, self.image).await else {
            return self
                .signed_components(self.composition(self.image).await?.parts)
                .await
                .map(drop);
        };
        // An unsigned image is not downloaded.
        let Composition { parts, content } =
            self.store.composition(self.image).await.unwrap_or_default();
        let is_pinned = pinned_digest(self.image).is_some();
        let Some(content) = content.filter(|_| is_pinned && !parts.is_empty()) else {
            return Err(unsigned);
        };
        let signed = self.signed_components(parts).await?;
        if !content.is_empty() && content.iter().all(|component| signed.contains(component)) {
            return Ok(());
        }
        Err(unsigned.hint(format!("compose it only from signed images, or {SIGN}")))
    }

    /// The components of those `parts` that are images. Fails unless all are signed.
    async fn signed_components(&self, mut parts: Vec<ComposedPart>) -> Result<Vec<Digest>> {
        let mut components = Vec::new();
        while let Some(part) = parts.pop() {
            let Some(image) = part.image else { continue };
            if components.len() == PARTS_MAX {
                return Err(self.refused(self.image, &format!("has more than {PARTS_MAX} parts")));
            }
            self.expect_signed(&part.name, &image).await?;
            parts.extend(self.composition(&image).await?.parts);
            components.push(self.store.inspect(&image)?.component);
        }
        Ok(components)
    }

    async fn expect_signed(&self, requested: &str, pinned: &str) -> Result<()> {
        let digest = pinned_digest(pinned).ok_or_else(|| {
            self.refused(pinned, "was not resolved to a digest")
                .hint("check the name and the login, and leave image resolution on")
        })?;
        let auth = self.auth(requested)?;
        match Box::pin(self.store.is_signed(requested, digest, &auth, &self.keys)).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(self.refused(pinned, UNSIGNED).hint(SIGN)),
            Err(error) => Err(self.refused(pinned, &format!("cannot be verified: {error}"))),
        }
    }

    /// Downloads a signed image, to see its parts.
    async fn composition(&self, pinned: &str) -> Result<Composition> {
        let failed = |error: skep_images::ImageError| {
            self.refused(pinned, &format!("cannot be verified: {error}"))
        };
        if self.store.inspect(pinned).is_err() {
            Box::pin(self.store.pull(pinned, &self.auth(pinned)?, &Silent))
                .await
                .map_err(failed)?;
        }
        self.store.composition(pinned).await.map_err(failed)
    }

    /// An image chooses its parts' registries, so the service's login goes only to the image's own.
    fn auth(&self, name: &str) -> Result<Auth> {
        let [own, other] = [self.image, name].map(|name| {
            Reference::parse(&self.store.qualified(name)).and_then(|it| it.host).map(str::to_owned)
        });
        credentials(self.login.filter(|_| own == other))
    }

    fn refused(&self, pinned: &str, reason: &str) -> Error {
        let subject = match pinned == self.image {
            true => pinned.to_owned(),
            false => {
                let [part, whole] =
                    [pinned, self.image].map(|it| excerpt(it.split('@').next().unwrap_or(it)));
                format!("the part {part} of {whole}")
            }
        };
        let message = format!("{} requires signed images, and {subject} {reason}", self.owner);
        Error::new(ErrorKind::FailedPrecondition, message)
    }
}
