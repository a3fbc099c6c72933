//! Finds an image's cosign signatures in its repository.

use serde_json::Value;
use skep_api::{Bytes, Digest, SigningKey};

use super::ImageStore;
use super::remote::reference;
use crate::blobs::digest_of;
use crate::cosign::{is_signature, items, json, verifies};
use crate::index::Key;
use crate::layout::{Manifest, read_manifest};
use crate::name::ImageName;
use crate::registry::session::{Access, Session};
use crate::{Auth, ImageError};

/// How many referrers, and how many layers of the `.sig` tag, are tried. Each costs a request.
const SIGNATURES_MAX: usize = 64;
/// The size of a signature. One with a certificate and a log entry has about 10 KiB.
const SIGNATURE_BYTES_MAX: Bytes = Bytes::kib(256);

impl ImageStore {
    /// Whether one of `keys` signed the manifest `image`, or an index that lists it. `name` is the
    /// reference that resolved to it.
    pub async fn is_signed(
        &self,
        name: &str,
        image: Digest,
        auth: &Auth,
        keys: &[SigningKey],
    ) -> Result<bool, ImageError> {
        let Some(name) = self.inner.remote_name(&ImageName::parse(name)?) else { return Ok(false) };
        self.inner.settings.check(&name)?;
        for mirror in self.inner.settings.mirrors_of(&name) {
            if let Ok(true) =
                Box::pin(self.is_signed_at(&mirror, image, &Auth::FromConfig, keys)).await
            {
                return Ok(true);
            }
        }
        Box::pin(self.is_signed_at(&name, image, auth, keys)).await
    }

    async fn is_signed_at(
        &self,
        name: &ImageName,
        image: Digest,
        auth: &Auth,
        keys: &[SigningKey],
    ) -> Result<bool, ImageError> {
        let session = Session::open(&self.inner.settings, name, auth, Access::Pull).await?;
        let repository = Repository { session, name: name.to_string(), keys };
        if repository.has_signature(image).await? {
            return Ok(true);
        }
        // `cosign sign` on the tag of a multi-platform image signs only its index.
        let listed_by = self.inner.index().images.get(&Key(image)).and_then(|held| held.listed_by);
        let mut references = vec![reference(name)];
        references.extend(name.tag.clone());
        references.extend(listed_by.map(|index| index.0.to_string()));
        references.dedup();
        for reference in references {
            let index = repository.manifest(&reference).await?;
            let lists = matches!(read_manifest(&index), Ok(Manifest::Index(to)) if to == image);
            if lists && repository.has_signature(digest_of(&index)).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

struct Repository<'a> {
    session: Session<'a>,
    name: String,
    keys: &'a [SigningKey],
}

impl Repository<'_> {
    async fn has_signature(&self, subject: Digest) -> Result<bool, ImageError> {
        let tag = format!("sha256-{}", subject.hex());
        if self.holds_signature(&format!("{tag}.sig"), SIGNATURES_MAX, subject).await? {
            return Ok(true);
        }
        let mut referrers = json(&self.session.referrers(subject).await?);
        if items(&referrers["manifests"]).is_empty() {
            referrers = json(&self.manifest(&tag).await?);
        }
        for referrer in items(&referrers["manifests"]).iter().rev().take(SIGNATURES_MAX) {
            let Some(digest) = digest_in(referrer) else { continue };
            if self.holds_signature(&digest.to_string(), 1, subject).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Tries the last `layers` layers of a manifest.
    async fn holds_signature(
        &self,
        reference: &str,
        layers: usize,
        subject: Digest,
    ) -> Result<bool, ImageError> {
        let manifest = json(&self.manifest(reference).await?);
        for layer in items(&manifest["layers"]).iter().rev().take(layers) {
            let Some(digest) = digest_in(layer).filter(|_| is_signature(layer)) else { continue };
            match self
                .session
                .small_blob(&self.name, "signature", digest, SIGNATURE_BYTES_MAX)
                .await
            {
                Ok(content) if verifies(layer, &content, subject, self.keys) => return Ok(true),
                // An attestation has the same type, and can be large.
                Ok(_) | Err(ImageError::TooLarge { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// A manifest, or no bytes if it does not exist.
    async fn manifest(&self, reference: &str) -> Result<Vec<u8>, ImageError> {
        match self.session.manifest(&self.name, reference).await {
            Err(ImageError::NoSuchImage { .. }) => Ok(Vec::new()),
            result => result,
        }
    }
}

fn digest_in(descriptor: &Value) -> Option<Digest> {
    descriptor["digest"].as_str()?.parse().ok()
}
