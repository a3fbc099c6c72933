//! Local operations: loading, tagging, removing.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use skep_api::{Bytes, Digest, ImageInfo};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::archive::{ARCHIVE_MAX, TAR_BLOCK_SIZE, starts_archive};
use super::ingest::{Source, check_size};
use super::{Force, ImageStore, Inner, Pins, Prune, Pruned, Removed, no_such_image, on_files};
use crate::blobs::{Blobs, Finished, Partial, digest_of};
use crate::index::{Key, Origin};
use crate::layout::{Blob, COMPONENT_MAX, IMAGE_MAX};
use crate::name::{ImageName, excerpt};
use crate::{ImageError, NotRunnable, artifact};

impl ImageStore {
    /// Loads a component from a wasm file under the name `tag`. The same file gives the same digest
    /// in every store.
    pub async fn load(
        &self,
        tag: &str,
        source: impl AsyncRead + Unpin + Send,
    ) -> Result<ImageInfo, ImageError> {
        self.load_with_files(tag, 0, source).await
    }

    /// Like [`Self::load`], but the first `files_size` bytes of `source` are a tar archive of the
    /// image's read-only files.
    pub async fn load_with_files(
        &self,
        tag: &str,
        files_size: u64,
        source: impl AsyncRead + Unpin + Send,
    ) -> Result<ImageInfo, ImageError> {
        let name = ImageName::parse(tag)?;
        let Some(tagged) = name.tagged().filter(|_| name.digest.is_none()) else {
            let reason =
                "load an image under a tag; its digest is computed from its content".to_owned();
            return Err(ImageError::Name { name: excerpt(tag), reason });
        };
        let _turn = self.inner.tenant_turn().await;
        let mut pins = Pins::new(&self.inner);
        let loaded = Box::pin(self.inner.load(tagged, files_size, source, &mut pins)).await;
        self.inner.settle(pins, loaded).await
    }

    /// Adds a name to an image, moving it from any other image.
    pub async fn tag(&self, source: &str, target: &str) -> Result<(), ImageError> {
        let name = ImageName::parse(target)?;
        let Some(tagged) = name.tagged().filter(|_| name.digest.is_none()) else {
            let reason = "refusing to create a tag with a digest reference".to_owned();
            return Err(ImageError::Name { name: excerpt(target), reason });
        };
        let source = source.to_owned();
        on_files(&self.inner, move |inner| {
            inner.change(|index| {
                let digest = inner.find(index, &source)?;
                let image = index.images.get(&Key(digest)).cloned();
                let image = image.ok_or_else(|| no_such_image(source))?;
                index.add(digest, image, Some((tagged, Origin::Loaded)))
            })
        })
        .await
    }

    /// Removes the images for which `is_used` is false, and returns them.
    pub async fn prune(
        &self,
        which: Prune,
        is_used: impl Fn(Digest) -> bool + Send + 'static,
    ) -> Result<Pruned, ImageError> {
        on_files(&self.inner, move |inner| {
            let before = inner.blobs.size()?;
            let mut pruned = inner.forget_unused(which, is_used)?;
            inner.sweep()?;
            let after = inner.blobs.size()?;
            pruned.freed = Bytes(before.0.saturating_sub(after.0));
            Ok(pruned)
        })
        .await
    }

    /// Removes a name if it exists, and the image with its last name unless it is `needed`.
    pub async fn remove_name(
        &self,
        name: &str,
        needed: BTreeSet<Digest>,
    ) -> Result<(), ImageError> {
        let name = ImageName::parse(name)?.tagged().unwrap_or_default();
        on_files(&self.inner, move |inner| {
            inner.change(|index| {
                if let Some(Key(image)) = index.names.remove(&name).map(|target| target.image)
                    && index.names_of(image).is_empty()
                    && !needed.contains(&image)
                {
                    index.forget(image);
                }
                Ok(())
            })?;
            inner.sweep()
        })
        .await
    }

    /// Removes a name, and the image with its last name. The caller must protect images that tasks
    /// still run.
    pub async fn remove(&self, name: &str, force: Force) -> Result<Removed, ImageError> {
        let name = name.to_owned();
        on_files(&self.inner, move |inner| {
            let removed = inner.forget(&name, force)?;
            inner.sweep()?;
            Ok(removed)
        })
        .await
    }
}

impl Inner {
    /// Finishes an import, and cleans up if it failed.
    pub(super) async fn settle<T>(
        self: &Arc<Self>,
        pins: Pins,
        outcome: Result<T, ImageError>,
    ) -> Result<T, ImageError> {
        drop(pins);
        if outcome.is_err()
            && let Err(error) = on_files(self, |inner| inner.sweep()).await
        {
            // The first error is the one to show; the next sweep tries again.
            tracing::warn!(%error, "cannot remove unused blobs");
        }
        outcome
    }

    async fn load(
        self: &Arc<Self>,
        tagged: String,
        files_size: u64,
        mut source: impl AsyncRead + Unpin + Send,
        pins: &mut Pins,
    ) -> Result<ImageInfo, ImageError> {
        check_size(&tagged, "content", files_size, IMAGE_MAX)?;
        let mut head = Vec::new();
        let read = (&mut source).take(TAR_BLOCK_SIZE).read_to_end(&mut head).await;
        read.map_err(ImageError::io("receive", tagged.as_str()))?;
        let is_archive = files_size == 0 && starts_archive(&head);
        let mut source = std::io::Cursor::new(head).chain(source);
        if is_archive {
            let archive = self.receive(source, &tagged, "archive", ARCHIVE_MAX).await?;
            return Box::pin(self.load_archive_as(tagged, archive, pins)).await;
        }
        let mut files = None;
        if files_size > 0 {
            let archive = (&mut source).take(files_size);
            let archive = self.receive(archive, &tagged, "content", IMAGE_MAX).await?;
            files = Some(self.keep(archive, pins).await?);
        }
        let component = self.receive(source, &tagged, "component", COMPONENT_MAX).await?;
        let component = self.keep(component, pins).await?;
        let findings = self.examine(&tagged, component.digest).await?;
        let (manifest, config) = artifact::write(component, files, &findings);
        pins.add(digest_of(&config));
        self.blobs.put(&config).await?;
        let stored = Stored { blobs: &self.blobs, name: &tagged };
        let offer = self.describe_manifest(&stored, manifest).await?;
        let image = self.fetch(&stored, &offer, pins).await?;
        self.enter(offer.digest, image, Some((tagged, Origin::Loaded))).await
    }

    /// Stops reading an upload that alone exceeds the tenant's quota.
    async fn receive(
        &self,
        source: impl AsyncRead + Unpin + Send,
        name: &str,
        what: &'static str,
        max: Bytes,
    ) -> Result<Finished, ImageError> {
        let source = source.take(self.quota().saturating_add(1));
        let received = self.blobs.receive(source, name, what, max).await?;
        if received.size > self.quota() {
            self.check_quota(None, received.size)?;
        }
        Ok(received)
    }

    async fn keep(&self, finished: Finished, pins: &mut Pins) -> Result<Blob, ImageError> {
        let blob = Blob { digest: finished.digest, size: finished.size };
        pins.add(blob.digest);
        self.blobs.keep(finished).await.map(|()| blob)
    }

    pub(super) fn info(&self, digest: Digest) -> Result<ImageInfo, ImageError> {
        self.index().info(digest).ok_or_else(|| no_such_image(digest.to_string()))
    }

    fn forget_unused(
        &self,
        which: Prune,
        is_used: impl Fn(Digest) -> bool,
    ) -> Result<Pruned, ImageError> {
        self.change(|index| {
            let mut pruned = Pruned::default();
            for key in index.images.keys().copied().collect::<Vec<_>>() {
                let names = index.names_of(key.0);
                if is_used(key.0) || (which == Prune::Unnamed && !names.is_empty()) {
                    continue;
                }
                pruned.untagged.extend(index.forget(key.0));
                pruned.deleted.push(key.0);
            }
            Ok(pruned)
        })
    }

    fn forget(&self, text: &str, force: Force) -> Result<Removed, ImageError> {
        self.change(|index| {
            let digest = self.find(index, text)?;
            let by_name = ImageName::parse(text)
                .ok()
                .filter(|name| name.digest.is_none())
                .and_then(|name| self.known_name(index, &name));
            let names = index.names_of(digest);
            let untagged = match by_name {
                Some(name) => vec![name],
                None if names.len() > 1 && force == Force::No => {
                    let short = digest.hex().chars().take(12).collect();
                    return Err(ImageError::SeveralNames {
                        digest: short,
                        names: names.join(", "),
                    });
                }
                None => names,
            };
            for name in &untagged {
                index.names.remove(name);
            }
            let last = index.names_of(digest).is_empty();
            if last {
                index.images.remove(&Key(digest));
            }
            Ok(Removed { untagged, deleted: last.then_some(digest) })
        })
    }
}

/// The store's own blobs as the source of an image.
pub(super) struct Stored<'a> {
    pub(super) blobs: &'a Blobs,
    pub(super) name: &'a str,
}

#[async_trait]
impl Source for Stored<'_> {
    fn name(&self) -> &str {
        self.name
    }

    async fn document(
        &self,
        _: &'static str,
        digest: Digest,
        _: Bytes,
    ) -> Result<Vec<u8>, ImageError> {
        self.blobs.read(&digest).await
    }

    /// A blob is copied only if the store has no intact one.
    async fn copy(&self, _: &'static str, blob: Blob, _: &mut Partial) -> Result<(), ImageError> {
        Err(self.blobs.damaged(&blob.digest))
    }
}

pub(super) fn not_runnable(name: &str, reason: NotRunnable) -> ImageError {
    ImageError::NotRunnable { name: name.to_owned(), reason }
}
