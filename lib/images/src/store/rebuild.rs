//! Rebuilds a lost index from the blobs, which needs no network. Only the images' names are gone.

use std::path::Path;
use std::sync::Arc;

use skep_api::Digest;

use super::local::Stored;
use super::{ImageStore, ImagesConfig, Inner, Pins};
use crate::index::{FILE, Index};
use crate::layout::MANIFEST_MAX;
use crate::{ImageError, RegistryOptions};

impl ImageStore {
    /// Like [`Self::open_with`], for a store whose images are needed only by digest. A damaged index
    /// is set aside and rebuilt, and so is a missing one. Blocks.
    pub async fn open_or_rebuild(
        root: &Path,
        config: ImagesConfig,
        options: &RegistryOptions,
    ) -> Result<Self, ImageError> {
        let file = root.join(FILE);
        if let Err(error) = Index::read(root) {
            tracing::warn!(%error, "rebuilding the list of images");
            // On a read-only disk, each start rebuilds it in memory.
            let _ = std::fs::rename(&file, file.with_added_extension("damaged"));
        } else if file.exists() {
            return Self::open_with(root, config, options);
        }
        let store = Self::with_index(root, Index::default(), config, options)?;
        let (inner, mut index) = (&store.inner, Index::default());
        for blob in inner.blobs.all().unwrap_or_default() {
            if inner.blobs.path(&blob).metadata().is_ok_and(|it| it.len() <= MANIFEST_MAX.0)
                && let Err(error) = Box::pin(inner.recover(blob, &mut index)).await
            {
                tracing::debug!(%blob, %error, "not the manifest of a complete image");
            }
        }
        // It is written once, so that an interrupted rebuild starts over.
        if let Err(error) = index.write(root) {
            tracing::warn!(%error, "the rebuilt list of images was not saved");
        }
        *inner.index.write() = Arc::new(index);
        Ok(store)
    }
}

impl Inner {
    async fn recover(
        self: &Arc<Self>,
        manifest: Digest,
        index: &mut Index,
    ) -> Result<(), ImageError> {
        let name = manifest.to_string();
        let source = Stored { blobs: &self.blobs, name: &name };
        let offer = self.describe(&source, manifest).await?;
        let image = self.fetch(&source, &offer, &mut Pins::new(self)).await?;
        index.add(offer.digest, image, None)
    }
}
