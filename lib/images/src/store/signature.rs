//! Finds an image's cosign signatures in its repository.
//!
//! | place | written by |
//! |---|---|
//! | the tag `sha256-HEX.sig` | cosign 2 |
//! | the referrers API, filtered and then unfiltered | cosign 3. Some registries list its bundles under another type. |
//! | the index under the tag `sha256-HEX` | cosign 3, while the registry lacks that API |
//!
//! A search that fails somewhere or reaches a limit continues elsewhere. If it then finds nothing,
//! the result is that error, never "unsigned". Referrers that are listed as other artifacts are not
//! candidates; the last few are tried only in case a registry mislabels them.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use serde_json::Value;
use skep_api::{Bytes, Digest, SigningKey};

use super::ImageStore;
use super::remote::reference;
use crate::blobs::digest_of;
use crate::cosign::{BUNDLE_ARTIFACT, Likelihood, is_signature, items, json, likelihood, verifies};
use crate::index::Key;
use crate::layout::{Manifest, read_manifest};
use crate::name::ImageName;
use crate::registry::session::{Access, Session};
use crate::{Auth, ImageError};

/// How many pages of one list of referrers are read. A page commonly has 100 entries or more.
const PAGES_MAX: usize = 1000;
/// How many referrers that may be signatures are downloaded, and how many signatures are verified.
/// Signing in every build of an unchanged image takes years to add this many.
const SIGNATURES_MAX: usize = 1000;
/// How many referrers that are listed as other artifacts are tried, in case their type is wrong.
const OTHERS_MAX: usize = 64;
/// How many requests may fail before the search ends: by then the registry is the likely cause.
const FAILURES_MAX: usize = 8;
/// How long the search of one repository may hold up a deploy.
const SEARCH_MAX: Duration = Duration::from_secs(300);
/// The size of a signature. One with a certificate and a log entry has about 10 KiB.
const SIGNATURE_BYTES_MAX: Bytes = Bytes::kib(256);

const ACT: &str = "list the signatures";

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
        let listed_by = self.inner.index().images.get(&Key(image)).and_then(|held| held.listed_by);
        let mut indexes = vec![reference(name)];
        indexes.extend(name.tag.clone());
        indexes.extend(listed_by.map(|index| index.0.to_string()));
        indexes.retain(|reference| *reference != image.to_string());
        indexes.dedup();
        let search = Box::pin(repository.has_signature(image, &indexes));
        let result = tokio::time::timeout(SEARCH_MAX, search).await;
        result.map_err(|_| repository.limit_reached(format!("{} s", SEARCH_MAX.as_secs())))?
    }
}

struct Repository<'a> {
    session: Session<'a>,
    name: String,
    keys: &'a [SigningKey],
}

impl Repository<'_> {
    /// `cosign sign` on the tag of a multi-platform image signs only its index, so this also tries
    /// those of `indexes` that list the image.
    async fn has_signature(&self, image: Digest, indexes: &[String]) -> Result<bool, ImageError> {
        let mut result = Search::new(self, image).run().await;
        let mut searched = BTreeSet::new();
        for reference in indexes {
            if matches!(result, Ok(true)) {
                break;
            }
            let index = self.manifest(reference).await?;
            let lists = matches!(read_manifest(&index), Ok(Manifest::Index(to)) if to == image);
            if lists && searched.insert(digest_of(&index)) {
                let found = Search::new(self, digest_of(&index)).run().await;
                if !matches!(found, Ok(false)) {
                    result = found;
                }
            }
        }
        result
    }

    /// A manifest, or no bytes if it does not exist.
    async fn manifest(&self, reference: &str) -> Result<Vec<u8>, ImageError> {
        match Box::pin(self.session.manifest(&self.name, reference)).await {
            Err(ImageError::NoSuchImage { .. }) => Ok(Vec::new()),
            result => result,
        }
    }

    fn limit_reached(&self, limit: String) -> ImageError {
        self.session.failed(ACT, format!("the search reached its limit of {limit}"))
    }
}

/// The search for a signature of one manifest or index. Its steps return whether they found one.
struct Search<'a> {
    repository: &'a Repository<'a>,
    subject: Digest,
    /// The referrers that were downloaded.
    tried: BTreeSet<Digest>,
    /// The last referrers whose descriptors do not say what they are.
    untyped: VecDeque<Digest>,
    /// The last referrers that are listed as other artifacts.
    others: VecDeque<Digest>,
    verified: usize,
    /// The last signature layer. All layers of a `.sig` tag normally have the same content.
    layer: Option<(Digest, Vec<u8>)>,
    /// Why the search may have missed a signature.
    failures: Vec<ImageError>,
}

impl<'a> Search<'a> {
    fn new(repository: &'a Repository<'a>, subject: Digest) -> Self {
        Self {
            repository,
            subject,
            tried: BTreeSet::new(),
            untyped: VecDeque::new(),
            others: VecDeque::new(),
            verified: 0,
            layer: None,
            failures: Vec::new(),
        }
    }

    async fn run(mut self) -> Result<bool, ImageError> {
        let tag = format!("sha256-{}", self.subject.hex());
        let is_found = self.try_manifest(&format!("{tag}.sig")).await?
            || self.try_referrers(Some(BUNDLE_ARTIFACT)).await?
            || self.try_referrers(None).await?
            || self.try_fallback_tag(&tag).await?
            || self.try_deferred().await?;
        match self.failures.into_iter().next() {
            Some(error) if !is_found => Err(error),
            _ => Ok(is_found),
        }
    }

    async fn try_referrers(&mut self, artifact_type: Option<&str>) -> Result<bool, ImageError> {
        let repository = self.repository;
        let mut url = repository.session.referrers_url(self.subject, artifact_type)?;
        for number in 1..=PAGES_MAX {
            let page = match Box::pin(repository.session.referrers(url.clone())).await {
                Ok(Some(page)) => page,
                Ok(None) if number == 1 => return Ok(false),
                Ok(None) => {
                    let reason = format!("it does not serve page {number} of the referrers");
                    return self.tolerate(repository.session.failed(ACT, reason));
                }
                Err(error) => return self.tolerate(error),
            };
            if self.try_index(&page.index).await? {
                return Ok(true);
            }
            match page.next {
                Some(next) if next != url => url = next,
                _ => return Ok(false),
            }
        }
        self.tolerate(repository.limit_reached(format!("{PAGES_MAX} pages of referrers")))
    }

    async fn try_fallback_tag(&mut self, tag: &str) -> Result<bool, ImageError> {
        match self.repository.manifest(tag).await {
            Ok(index) => self.try_index(&index).await,
            Err(error) => self.tolerate(error),
        }
    }

    /// Tries the referrers that are listed as signatures, newest first, and defers the others.
    async fn try_index(&mut self, index: &[u8]) -> Result<bool, ImageError> {
        let mut signatures = Vec::new();
        for descriptor in items(&json(index)["manifests"]) {
            let Some(digest) = digest_in(descriptor) else { continue };
            match likelihood(descriptor) {
                Likelihood::Signature => signatures.push(digest),
                // One more than can be tried, so that the limit is reported.
                Likelihood::Unknown => defer(&mut self.untyped, digest, SIGNATURES_MAX + 1),
                Likelihood::Other => defer(&mut self.others, digest, OTHERS_MAX),
            }
        }
        self.try_each(signatures, SIGNATURES_MAX).await
    }

    async fn try_deferred(&mut self) -> Result<bool, ImageError> {
        let untyped = std::mem::take(&mut self.untyped).into();
        let others = std::mem::take(&mut self.others).into();
        Ok(self.try_each(untyped, SIGNATURES_MAX).await?
            || self.try_each(others, SIGNATURES_MAX + OTHERS_MAX).await?)
    }

    /// Tries referrers from the last, until the search has downloaded `tried_max` in all.
    async fn try_each(
        &mut self,
        referrers: Vec<Digest>,
        tried_max: usize,
    ) -> Result<bool, ImageError> {
        for referrer in referrers.into_iter().rev() {
            if !self.tried.insert(referrer) {
                continue;
            }
            if self.tried.len() > tried_max {
                return Err(self.repository.limit_reached(format!("{SIGNATURES_MAX} referrers")));
            }
            if self.try_manifest(&referrer.to_string()).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn try_manifest(&mut self, reference: &str) -> Result<bool, ImageError> {
        let manifest = match self.repository.manifest(reference).await {
            Ok(manifest) => json(&manifest),
            Err(error) => return self.tolerate(error),
        };
        for layer in items(&manifest["layers"]).iter().rev() {
            let Some(digest) = digest_in(layer).filter(|_| is_signature(layer)) else { continue };
            if self.try_layer(layer, digest).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn try_layer(&mut self, layer: &Value, digest: Digest) -> Result<bool, ImageError> {
        let Repository { session, name, keys } = self.repository;
        self.verified += 1;
        if self.verified > SIGNATURES_MAX {
            return Err(self.repository.limit_reached(format!("{SIGNATURES_MAX} signatures")));
        }
        let content = match self.layer.take() {
            Some((last, content)) if last == digest => Ok(content),
            _ => Box::pin(session.small_blob(name, "signature", digest, SIGNATURE_BYTES_MAX)).await,
        };
        match content {
            Ok(content) => {
                let is_valid = verifies(layer, &content, self.subject, keys);
                self.layer = Some((digest, content));
                Ok(is_valid)
            }
            // An attestation has the same type, and can be large.
            Err(ImageError::TooLarge { .. }) => Ok(false),
            Err(error) => self.tolerate(error),
        }
    }

    /// Records a failure, and ends the search if there were too many.
    fn tolerate(&mut self, error: ImageError) -> Result<bool, ImageError> {
        self.failures.push(error);
        if self.failures.len() < FAILURES_MAX { Ok(false) } else { Err(self.failures.remove(0)) }
    }
}

/// Adds a referrer to a queue that keeps the last `max`.
fn defer(queue: &mut VecDeque<Digest>, referrer: Digest, max: usize) {
    if queue.contains(&referrer) {
        return;
    }
    if queue.len() == max {
        queue.pop_front();
    }
    queue.push_back(referrer);
}

fn digest_in(descriptor: &Value) -> Option<Digest> {
    descriptor["digest"].as_str()?.parse().ok()
}
