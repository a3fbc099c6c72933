//! From an image's layers to its components and their directories.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use cap_std::fs::Dir;
use skep_api::Digest;

use super::ingest::Offer;
use super::local::not_runnable;
use super::runnable::SharedLayer;
use super::{Inner, Job, Pins, RunnableImage, RunnablePart, on_files};
use crate::blobs::hash_file;
use crate::files::{Budget, Unpacker, for_each_entry, open_layer};
use crate::layout::spin::SpinApp;
use crate::layout::{COMPONENT_MAX, LayerKind, Layout, Program};
use crate::name::excerpt;
use crate::{ImageError, NotRunnable, ProcessDefaults};

impl Inner {
    /// Unpacks an image whose layers are here. A program inside a tar layer becomes a blob.
    pub(super) async fn assemble(
        self: &Arc<Self>,
        offer: &Arc<Offer>,
        pins: &mut Pins,
    ) -> Result<RunnableImage, ImageError> {
        let shared = offer.clone();
        // One at a time, so that each sees the space that the others took.
        let has_files = offer.layout.layers.iter().any(|(_, kind)| *kind != LayerKind::Wasm);
        let turn = match has_files {
            true => Some(self.job_lock(Job::WriteFiles).lock_owned().await),
            false => None,
        };
        let unpacked = on_files(self, move |inner| (inner.unpack(&shared), turn).0).await;
        if unpacked.as_ref().is_err_and(|error| error.kind() == ErrorKind::StorageFull)
            && self.quota() < self.room()
        {
            self.check_quota(Some(offer.digest), self.quota() + offer.layout.size())?;
        }
        let (mut image, program) = unpacked.map_err(|error| unpack_error(&offer.name, error))?;
        if let Some(program) = program {
            let program = tokio::fs::File::from_std(program);
            let blob = self.blobs.receive(program, &offer.name, "component", COMPONENT_MAX).await?;
            pins.add(blob.digest);
            image.parts.push(self.part(blob.digest, image.directory.clone()));
            self.blobs.keep(blob).await?;
        }
        Ok(image)
    }

    pub(super) fn part(&self, digest: Digest, files: Option<PathBuf>) -> RunnablePart {
        RunnablePart { digest, path: self.blobs.path(&digest), files }
    }

    fn budget(&self) -> Budget {
        Budget::within(self.room().min(self.quota()))
    }

    /// Also returns the entrypoint's file, if that is the program. Blocks.
    fn unpack(&self, offer: &Offer) -> io::Result<(RunnableImage, Option<File>)> {
        let (root, mut budget) = (self.unpacked.fresh_path(), self.budget());
        let mut image = RunnableImage::new(offer.digest);
        image.directory = Some(root.clone());
        image.defaults = offer.defaults.clone();
        let mut program = None;
        if let Some(spin) = &offer.spin {
            image.parts = self.unpack_app(&offer.layout, spin, &root, &mut budget)?;
            image.app = Some(spin.app.clone());
        } else {
            self.unpack_layers(&offer.layout, &root, &mut budget)?;
            match offer.layout.program {
                Program::Layer(digest) => {
                    image.parts.push(self.part(digest, root.exists().then_some(root)));
                }
                _ => program = Some(open_program(&root, &offer.defaults)?),
            }
        }
        if let Some((target, layer)) = offer.layout.directory() {
            image.mount = Some((target, self.shared_layer(layer, &mut budget)?));
        }
        image.unpacked_size = budget.bytes;
        Ok((image, program))
    }

    /// Unpacks a directory layer, unless another image already has.
    fn shared_layer(&self, digest: Digest, budget: &mut Budget) -> io::Result<Arc<SharedLayer>> {
        let known = self.unpacked.layers.lock().get(&digest).and_then(Weak::upgrade);
        if let Some(layer) = known.filter(|layer| layer.path.is_dir()) {
            budget.bytes += layer.size;
            return Ok(layer);
        }
        let mut layer = SharedLayer { digest, path: self.unpacked.fresh_path(), size: 0 };
        let before = budget.bytes;
        Unpacker::create(&layer.path, budget)?.layer(&self.blobs.path(&digest))?;
        layer.size = budget.bytes - before;
        let layer = Arc::new(layer);
        let mut layers = self.unpacked.layers.lock();
        layers.retain(|_, layer| layer.strong_count() > 0);
        layers.insert(digest, Arc::downgrade(&layer));
        Ok(layer)
    }

    fn unpack_layers(&self, layout: &Layout, root: &Path, budget: &mut Budget) -> io::Result<()> {
        for (blob, kind) in &layout.layers {
            let layer = self.blobs.path(&blob.digest);
            match kind {
                LayerKind::Archive => Unpacker::create(root, budget)?.layer(&layer)?,
                LayerKind::File(path) => {
                    Unpacker::create(root, budget)?.file(
                        path.as_ref(),
                        blob.size,
                        File::open(layer)?,
                    )?;
                }
                LayerKind::Wasm | LayerKind::Data | LayerKind::Directory => {}
            }
        }
        Ok(())
    }

    /// Gives each component its own directory. An app names content by digest, and only its own
    /// layers are searched: it must not reach the blobs of other images.
    fn unpack_app(
        &self,
        layout: &Layout,
        spin: &SpinApp,
        root: &Path,
        budget: &mut Budget,
    ) -> io::Result<Vec<RunnablePart>> {
        let bundled = root.join("bundled");
        let contents = self.contents(layout, &bundled)?;
        *budget = self.budget();
        let mut parts = Vec::new();
        for (number, component) in spin.app.components.iter().enumerate() {
            let mut wasm = layout.layers.iter().filter(|(_, kind)| *kind == LayerKind::Wasm);
            if !wasm.any(|(blob, _)| blob.digest == component.digest) {
                return Err(missing("component", &component.id));
            }
            let directory = root.join(number.to_string());
            let mut unpacker = Unpacker::create(&directory, budget)?;
            for (path, digest) in &component.files {
                if let Some(content) = spin.inline.get(digest) {
                    unpacker.file(path.as_ref(), content.len() as u64, content.as_slice())?;
                } else {
                    let file =
                        File::open(contents.get(digest).ok_or_else(|| missing("file", path))?)?;
                    unpacker.file(path.as_ref(), file.metadata()?.len(), file)?;
                }
            }
            let files = (!component.files.is_empty()).then_some(directory);
            parts.push(self.part(component.digest, files));
        }
        fs::remove_dir_all(bundled)?;
        Ok(parts)
    }

    /// The layers and the files inside tar layers, by digest. The latter are written to `bundled`.
    fn contents(&self, layout: &Layout, bundled: &Path) -> io::Result<BTreeMap<Digest, PathBuf>> {
        fs::create_dir_all(bundled)?;
        let (mut contents, mut budget) = (BTreeMap::new(), self.budget());
        for (blob, kind) in &layout.layers {
            let layer = self.blobs.path(&blob.digest);
            if *kind != LayerKind::Archive {
                contents.insert(blob.digest, layer);
                continue;
            }
            for_each_entry(open_layer(&layer)?, |entry| {
                budget.charge(entry.size())?;
                // A duplicate adds no entry, so the next file overwrites it.
                let path = bundled.join(contents.len().to_string());
                io::copy(entry, &mut File::create(&path)?)?;
                contents.entry(hash_file(&path)?.0).or_insert(path);
                Ok(())
            })?;
        }
        Ok(contents)
    }
}

fn open_program(root: &Path, defaults: &ProcessDefaults) -> io::Result<File> {
    fs::create_dir_all(root)?;
    let root = Dir::open_ambient_dir(root, cap_std::ambient_authority())?;
    let paths = defaults.program_paths();
    let found =
        paths.iter().map(|path| path.trim_start_matches('/')).find(|path| root.is_file(path));
    Ok(root.open(found.ok_or_else(|| missing("entrypoint", defaults.program()))?)?.into_std())
}

fn missing(what: &str, name: &str) -> io::Error {
    io::Error::other(format!("the {what} `{}` is not in the image", excerpt(name)))
}

/// Tells a fault of the image from one of this machine.
fn unpack_error(name: &str, error: io::Error) -> ImageError {
    let is_bad_name = matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidFilename);
    if error.kind() == ErrorKind::StorageFull || (error.raw_os_error().is_some() && !is_bad_name) {
        return ImageError::io("unpack", name)(error);
    }
    let reason = format!("unpacking failed: {}", excerpt(&error.to_string()));
    not_runnable(name, NotRunnable::Config(reason))
}
