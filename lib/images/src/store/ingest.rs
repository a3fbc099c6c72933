//! How an image enters the store, the same from a registry, a peer or an archive: `describe`
//! reads its small documents, `fetch` brings its layers and examines them, `enter` indexes it.
//!
//! A blob that is already here is reused only if it matches its digest, so fetching an image again
//! repairs it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use skep_api::{App, Bytes, Digest, ImageInfo};

use super::local::not_runnable;
use super::{Inner, Job, Pins, no_such_image, on_files};
use crate::artifact::Claims;
use crate::blobs::{Partial, check_digest, digest_of};
use crate::component::{
    AnalysisError, Findings, analyse, check_imports, check_standalone, triggers_of,
};
use crate::index::{Image, Key, Origin};
use crate::layout::spin::{SpinApp, read_app};
use crate::layout::{
    Blob, COMPONENT_MAX, CONFIG_MAX, IMAGE_MAX, LayerKind, Layout, MANIFEST_MAX, Manifest, Program,
    read_manifest, site,
};
use crate::name::excerpt;
use crate::{ImageError, NotRunnable, ProcessDefaults, Transfer};

/// How deep indexes may be nested. `docker save` nests two.
const INDEXES_MAX: usize = 4;

/// Where the blobs of one image come from. The caller checks their digests.
#[async_trait]
pub(super) trait Source: Sync {
    /// The image's name, for errors.
    fn name(&self) -> &str;

    /// Reads a blob of at most `max` bytes into memory.
    async fn document(
        &self,
        what: &'static str,
        digest: Digest,
        max: Bytes,
    ) -> Result<Vec<u8>, ImageError>;

    async fn manifest(&self, digest: Digest) -> Result<Vec<u8>, ImageError> {
        self.document("manifest", digest, MANIFEST_MAX).await
    }

    /// Copies as much of a blob as the source has.
    async fn copy(
        &self,
        what: &'static str,
        blob: Blob,
        to: &mut Partial,
    ) -> Result<(), ImageError>;

    /// Whether [`Self::copy`] continues after the bytes that `to` already has.
    fn resumes(&self) -> bool {
        false
    }

    /// Whether the layers of an unfinished image are worth keeping for the next attempt.
    fn is_remote(&self) -> bool {
        self.resumes()
    }

    /// Reports that a blob is complete.
    fn completed(&self, _blob: Blob, _how: Transfer) {}
}

/// An image's manifest, config and app, parsed and checked.
pub(super) struct Offer {
    pub(super) name: String,
    pub(super) digest: Digest,
    pub(super) layout: Layout,
    pub(super) claims: Claims,
    pub(super) defaults: ProcessDefaults,
    pub(super) spin: Option<SpinApp>,
    listed_by: Option<Digest>,
    /// The blobs that were read for this.
    documents: Vec<Vec<u8>>,
}

impl Offer {
    /// The capabilities that its layout and its app need of a node.
    pub(super) fn needs(&self) -> impl Iterator<Item = String> {
        let of_app = self.spin.iter().flat_map(|spin| spin.needs.iter().cloned());
        of_app.chain(self.layout.capabilities().map(str::to_owned))
    }
}

impl Inner {
    /// Describes the image that a manifest or an index stands for.
    pub(super) async fn describe(
        &self,
        source: &dyn Source,
        digest: Digest,
    ) -> Result<Arc<Offer>, ImageError> {
        self.describe_manifest(source, checked_manifest(source, digest).await?).await
    }

    /// Like [`Self::describe`], for a manifest that is already at hand.
    pub(super) async fn describe_manifest(
        &self,
        source: &dyn Source,
        manifest: Vec<u8>,
    ) -> Result<Arc<Offer>, ImageError> {
        let name = source.name().to_owned();
        let refused = |reason| not_runnable(source.name(), reason);
        let requested = digest_of(&manifest);
        let (manifest, layout) = follow_indexes(source, manifest).await?;
        let digest = digest_of(&manifest);
        let config = checked_document(source, "config", layout.config, CONFIG_MAX).await?;
        let (claims, defaults) = layout.read_config(&config).map_err(refused)?;
        check_imports(&claims.imports, self.host_offers).map_err(refused)?;
        for (blob, _) in layout.layers.iter().filter(|(_, kind)| *kind == LayerKind::Wasm) {
            check_size(&name, "component", blob.size, COMPONENT_MAX)?;
        }
        check_size(&name, "content", layout.size(), IMAGE_MAX)?;
        let (mut documents, mut spin) = (vec![config, manifest], None);
        if let Program::App(blob) = layout.program {
            let app = checked_document(source, "Spin application", blob, MANIFEST_MAX).await?;
            spin = Some(read_app(&app).map_err(refused)?);
            documents.push(app);
        } else if layout.program == Program::Site {
            spin = Some(site::read(&documents[0]).map_err(refused)?);
        } else {
            check_standalone(&claims.exports).map_err(refused)?;
        }
        let listed_by = (requested != digest).then_some(requested);
        Ok(Arc::new(Offer { name, digest, layout, claims, defaults, spin, listed_by, documents }))
    }

    /// Stores all blobs of an image, and refuses it if it cannot run here.
    pub(super) async fn fetch(
        self: &Arc<Self>,
        source: &dyn Source,
        offer: &Arc<Offer>,
        pins: &mut Pins,
    ) -> Result<Image, ImageError> {
        self.fetch_except(source, offer, &[], pins).await
    }

    /// Like [`Self::fetch`], but does not read the layers that the caller has found `present`.
    pub(super) async fn fetch_except(
        self: &Arc<Self>,
        source: &dyn Source,
        offer: &Arc<Offer>,
        present: &[Blob],
        pins: &mut Pins,
    ) -> Result<Image, ImageError> {
        self.check_offer(offer, 0)?;
        for document in &offer.documents {
            pins.add(digest_of(document));
            self.blobs.put(document).await?;
        }
        let mut previous = None;
        for (blob, kind) in &offer.layout.layers {
            if let Some(done) = previous.replace(blob.digest).filter(|_| source.is_remote()) {
                self.blobs.retain(&done).await;
            }
            pins.add(blob.digest);
            self.blobs.restore(&blob.digest).await;
            let what = if *kind == LayerKind::Wasm { "component" } else { "layer" };
            if !present.contains(blob) {
                self.fetch_layer(source, what, *blob).await?;
            }
        }
        for (blob, _) in &offer.layout.layers {
            self.blobs.release(&blob.digest).await;
        }
        // Unpacked only to be checked: this node may never run the image.
        let runnable = self.assemble(offer, pins).await?;
        let components: Vec<_> = runnable.parts.iter().map(|part| Key(part.digest)).collect();
        let unpacked_size = Some(runnable.unpacked_size).filter(|size| *size > 0);
        let mounted = runnable.mount.as_ref().map_or(0, |(_, layer)| layer.size);
        let shared = |[wasm, deps]: [Blob; 2]| (Key(deps.digest), wasm.size + deps.size + mounted);
        self.check_offer(offer, unpacked_size.unwrap_or(0))?;
        let findings = match &offer.spin {
            Some(spin) => self.examine_app(&offer.name, &spin.app).await?,
            None => self.examine(&offer.name, components[0].0).await?,
        };
        if offer.spin.is_none() {
            check_standalone(&findings.exports).map_err(|why| not_runnable(&offer.name, why))?;
        }
        let layers = offer.layout.layers.iter().map(|(blob, _)| Key(blob.digest));
        let config = Key(offer.layout.config.digest);
        Ok(Image {
            config,
            component: components.first().copied().unwrap_or(config),
            size: offer.layout.size(),
            kind: findings.kind,
            imports: findings.imports,
            exports: findings.exports,
            created_secs: SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |t| t.as_secs()),
            layers: if offer.layout.is_basic { Vec::new() } else { layers.collect() },
            more_components: components.into_iter().skip(1).collect(),
            unpacked_size,
            base: offer.layout.base().map(shared),
            listed_by: offer.listed_by.map(Key),
            needs: offer.needs().collect(),
            triggers: offer
                .spin
                .as_ref()
                .map(|spin| spin.app.trigger_summary())
                .unwrap_or_default(),
        })
    }

    /// Indexes an image whose blobs are stored and pinned.
    pub(super) async fn enter(
        self: &Arc<Self>,
        digest: Digest,
        image: Image,
        name: Option<(String, Origin)>,
    ) -> Result<ImageInfo, ImageError> {
        // Read from the index as it was written: the image may be removed right afterwards.
        on_files(self, move |inner| {
            inner.claim(digest)?;
            inner.change(|index| {
                index.add(digest, image, name)?;
                index.info(digest).ok_or_else(|| no_such_image(digest.to_string()))
            })
        })
        .await
    }

    async fn fetch_layer(
        &self,
        source: &dyn Source,
        what: &'static str,
        blob: Blob,
    ) -> Result<(), ImageError> {
        let job_lock = self.job_lock(Job::Blob(blob.digest));
        let _guard = job_lock.lock().await;
        if self.may_reuse_layer(blob.digest)
            && self.blobs.verify(&blob.digest).await == Some(blob.size)
        {
            source.completed(blob, Transfer::Exists);
            return Ok(());
        }
        let finished = loop {
            let mut partial = match source.resumes() {
                true => self.blobs.resume(&blob.digest.hex(), Bytes(blob.size)).await?,
                false => self.blobs.create(Bytes(blob.size)).await?,
            };
            let is_resumed = partial.written() > 0;
            source.copy(what, blob, &mut partial).await?;
            if partial.written() < blob.size {
                let (name, got) = (source.name().to_owned(), partial.written());
                return Err(ImageError::Truncated { name, what, got, expected: blob.size });
            }
            let finished = partial.finish().await?;
            // What an earlier attempt left may be damaged. Dropping it deletes it.
            if finished.digest == blob.digest || !is_resumed {
                break finished;
            }
        };
        check_digest(source.name(), what, blob.digest, finished.digest)?;
        self.blobs.keep(finished).await?;
        source.completed(blob, Transfer::Downloaded);
        Ok(())
    }

    /// Analyses a component, and rejects one that cannot run here.
    pub(super) async fn examine(
        &self,
        name: &str,
        component: Digest,
    ) -> Result<Findings, ImageError> {
        let path = self.blobs.path(&component);
        let read = move || analyse(&mut std::fs::File::open(path).map_err(AnalysisError::Io)?);
        let findings = crate::blobs::blocking(read).await.map_err(|unread| match unread {
            AnalysisError::Refused(reason) => not_runnable(name, reason),
            AnalysisError::Io(error) => ImageError::io("read", self.blobs.path(&component))(error),
        })?;
        check_imports(&findings.imports, self.host_offers)
            .map_err(|reason| not_runnable(name, reason))?;
        Ok(findings)
    }

    /// The union of what an app's components import and export.
    async fn examine_app(&self, name: &str, app: &App) -> Result<Findings, ImageError> {
        let triggers = app.triggers();
        let (mut imports, mut exports) = (BTreeSet::new(), BTreeSet::new());
        for (index, component) in app.components.iter().enumerate() {
            let name = format!("{name} (component {})", excerpt(&component.id));
            let findings = self.examine(&name, component.digest).await?;
            let possible = triggers_of(&findings.exports);
            let invoking = triggers.iter().filter(|(_, invoked)| invoked.contains(&index));
            let mut needed = invoking.map(|(trigger, _)| component.export_for(*trigger));
            if let Some(trigger) = needed.find(|trigger| !possible.contains(trigger)) {
                let kind = trigger.workload_kind();
                let reason = if trigger.is_for_events()
                    || possible.iter().all(|it| it.is_for_events())
                {
                    format!("it does not export the handler of its `{}` trigger", trigger.name())
                } else {
                    format!("it is a {}, but its trigger needs a {kind}", findings.kind)
                };
                return Err(not_runnable(&name, NotRunnable::Config(reason)));
            }
            imports.extend(findings.imports);
            exports.extend(findings.exports);
        }
        let kind = app.workload_kind();
        Ok(Findings { kind, imports: Vec::from_iter(imports), exports: Vec::from_iter(exports) })
    }

    /// The manifest of an image that is here.
    pub(super) async fn manifest(&self, image: Digest) -> Result<(Vec<u8>, Layout), ImageError> {
        let bytes = self.blobs.read(&image).await?;
        match read_manifest(&bytes) {
            Ok(Manifest::Image(layout)) => Ok((bytes, layout)),
            Ok(Manifest::Index(_)) => Err(no_such_image(image.to_string())),
            Err(reason) => Err(not_runnable(&image.to_string(), reason)),
        }
    }
}

async fn follow_indexes(
    source: &dyn Source,
    mut manifest: Vec<u8>,
) -> Result<(Vec<u8>, Layout), ImageError> {
    for _ in 0..=INDEXES_MAX {
        match read_manifest(&manifest).map_err(|reason| not_runnable(source.name(), reason))? {
            Manifest::Image(layout) => return Ok((manifest, layout)),
            Manifest::Index(chosen) => manifest = checked_manifest(source, chosen).await?,
        }
    }
    let reason = format!("its indexes are nested more than {INDEXES_MAX} deep");
    Err(not_runnable(source.name(), NotRunnable::Config(reason)))
}

async fn checked_manifest(source: &dyn Source, digest: Digest) -> Result<Vec<u8>, ImageError> {
    let bytes = source.manifest(digest).await?;
    check_digest(source.name(), "manifest", digest, digest_of(&bytes))?;
    Ok(bytes)
}

async fn checked_document(
    source: &dyn Source,
    what: &'static str,
    blob: Blob,
    max: Bytes,
) -> Result<Vec<u8>, ImageError> {
    check_size(source.name(), what, blob.size, max)?;
    let bytes = source.document(what, blob.digest, max).await?;
    check_digest(source.name(), what, blob.digest, digest_of(&bytes))?;
    Ok(bytes)
}

pub(super) fn check_size(
    name: &str,
    what: &'static str,
    size: u64,
    max: Bytes,
) -> Result<(), ImageError> {
    if size > max.0 {
        return Err(ImageError::TooLarge { name: name.to_owned(), what, max });
    }
    Ok(())
}
