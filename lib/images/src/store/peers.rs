//! Transfers between the stores of a swarm: serving blobs and fetching images.
//!
//! A peer is trusted no more than a registry: every blob is checked against its digest, and images
//! that cannot run here are rejected.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use skep_api::{Bytes as Size, Digest, ImageInfo};
use tokio::io::AsyncReadExt;
use tokio_util::io::StreamReader;

use super::ingest::{Source, check_size};
use super::{ImageStore, Inner, Job, Pins};
use crate::ImageError;
use crate::blobs::{Partial, check_digest};
use crate::index::{Key, Origin};
use crate::layout::{Blob, IMAGE_MAX};
use crate::name::ImageName;

/// A source of image blobs.
#[async_trait]
pub trait BlobSource: Send + Sync {
    /// Streams the blob with this digest. The reader verifies it.
    async fn read(&self, digest: Digest) -> std::io::Result<Pieces>;
}

/// A blob's chunks.
pub type Pieces = BoxStream<'static, std::io::Result<Bytes>>;

impl ImageStore {
    /// The file of a blob that an image here needs.
    pub fn blob(&self, digest: &Digest) -> Option<PathBuf> {
        let there = self.inner.index().needs(*digest) && self.inner.blobs.has(digest);
        there.then(|| self.inner.blobs.path(digest))
    }

    /// Whether the image of that digest is here.
    pub fn holds(&self, image: &Digest) -> bool {
        self.inner.index().images.contains_key(&Key(*image))
    }

    /// The blobs of an image that is here: its manifest, its config, its component.
    pub fn blobs_of(&self, image: &Digest) -> Option<[Digest; 3]> {
        let index = self.inner.index();
        let found = index.images.get(&Key(*image))?;
        Some([*image, found.config.0, found.component.0])
    }

    /// All blobs of an image, with its files and further components; none if it is not here.
    pub fn all_blobs_of(&self, image: &Digest) -> Vec<Digest> {
        self.inner.blobs_of(*image)
    }

    /// Whether a blob is here and matches its digest.
    pub async fn is_blob_intact(&self, blob: &Digest) -> bool {
        self.inner.blobs.verify(blob).await.is_some()
    }

    /// Replaces a damaged blob with a peer's copy. It waits for no other transfer, which may itself
    /// be waiting for this blob.
    pub async fn restore_blob(
        &self,
        blob: Digest,
        source: &dyn BlobSource,
    ) -> Result<(), ImageError> {
        let name = blob.to_string();
        let pieces = source.read(blob).await.map_err(|error| not_given(&name, &error))?;
        let blobs = &self.inner.blobs;
        let finished = blobs.receive(StreamReader::new(pieces), &name, "blob", IMAGE_MAX).await?;
        check_digest(&name, "blob", blob, finished.digest)?;
        blobs.keep(finished).await
    }

    /// Fetches an image from a peer, with an optional name. An image that is already present is
    /// only tagged.
    pub async fn adopt(
        &self,
        image: Digest,
        name: Option<&str>,
        source: &dyn BlobSource,
    ) -> Result<ImageInfo, ImageError> {
        let shown = name.map_or_else(|| image.to_string(), str::to_owned);
        self.adopt_from(image, name, &Peer { source, name: &shown }).await
    }

    pub(super) async fn adopt_from(
        &self,
        image: Digest,
        name: Option<&str>,
        source: &dyn Source,
    ) -> Result<ImageInfo, ImageError> {
        let tagged = match name {
            Some(name) => ImageName::parse(name)?.tagged().map(|name| (name, Origin::Loaded)),
            None => None,
        };
        let mut pins = Pins::new(&self.inner);
        let adopted = Box::pin(self.inner.adopt(image, tagged, source, &mut pins)).await;
        self.inner.settle(pins, adopted).await
    }
}

impl Inner {
    async fn adopt(
        self: &Arc<Self>,
        image: Digest,
        name: Option<(String, Origin)>,
        source: &dyn Source,
        pins: &mut Pins,
    ) -> Result<ImageInfo, ImageError> {
        let job_lock = self.job_lock(Job::Adopt(image));
        let mut adopted = job_lock.lock().await;
        if let (None, Some(Ok(info))) = (&name, adopted.map(|digest| self.info(digest))) {
            return Ok(info);
        }
        let offer = self.describe(source, image).await?;
        let fetched = self.fetch(source, &offer, pins).await?;
        let info = self.enter(offer.digest, fetched, name).await?;
        *adopted = Some(info.digest);
        Ok(info)
    }
}

/// A [`BlobSource`] as the source of one image.
pub(super) struct Peer<'a> {
    pub(super) source: &'a dyn BlobSource,
    pub(super) name: &'a str,
}

#[async_trait]
impl Source for Peer<'_> {
    fn name(&self) -> &str {
        self.name
    }

    async fn document(
        &self,
        what: &'static str,
        digest: Digest,
        max: Size,
    ) -> Result<Vec<u8>, ImageError> {
        let failed = |error| not_given(self.name, &error);
        let pieces = self.source.read(digest).await.map_err(failed)?;
        let mut bytes = Vec::new();
        StreamReader::new(pieces).take(max.0 + 1).read_to_end(&mut bytes).await.map_err(failed)?;
        check_size(self.name, what, bytes.len() as u64, max)?;
        Ok(bytes)
    }

    async fn copy(
        &self,
        what: &'static str,
        blob: Blob,
        to: &mut Partial,
    ) -> Result<(), ImageError> {
        let failed = |error| not_given(self.name, &error);
        let mut pieces = self.source.read(blob.digest).await.map_err(failed)?;
        while let Some(piece) = pieces.try_next().await.map_err(failed)? {
            if to.write(&piece).await?.is_err() {
                let (name, max) = (self.name.to_owned(), Size(blob.size));
                return Err(ImageError::TooLarge { name, what, max });
            }
        }
        Ok(())
    }
}

fn not_given(name: &str, error: &std::io::Error) -> ImageError {
    ImageError::Peer { name: name.to_owned(), reason: error.to_string() }
}
