//! Writes the image of an interpreted app or a static site.
//!
//! Layers are not compressed, so that a transfer can send only their changes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use oci_distribution::manifest::IMAGE_LAYER_MEDIA_TYPE;
use serde_json::Value;
use skep_api::{Digest, StaticSite};

use super::archive::write_image;
use super::local::not_runnable;
use crate::artifact::{CONFIG_TYPE, LAYER_TYPE, Layer, to_json, write_config, write_manifest};
use crate::blobs::digest_of;
use crate::component::{AnalysisError, analyse};
use crate::files::PackedSite;
use crate::index::Key;
use crate::layout::{Blob, DIRECTORY_TYPE, SOURCES_DIRECTORY, site};
use crate::{FilesSource, ImageError, NotRunnable, pack_files};

/// An image that is made of local files. The same names and contents give the same digest.
#[derive(Debug, Clone)]
pub struct SourceImage(Content, Option<Process>);

/// What a Dockerfile adds to a program.
#[derive(Debug, Clone)]
struct Process {
    files: PathBuf,
    config: Value,
}

#[derive(Debug, Clone)]
enum Content {
    Interpreted { interpreter: PathBuf, deps: PathBuf, app: PathBuf },
    Component(PathBuf),
    Site { root: PathBuf, site: StaticSite },
}

impl SourceImage {
    /// An interpreter component, with the directories that it sees at `/deps` and `/app`.
    pub fn interpreted(interpreter: &Path, deps: &Path, app: &Path) -> Self {
        Self(
            Content::Interpreted {
                interpreter: interpreter.into(),
                deps: deps.into(),
                app: app.into(),
            },
            None,
        )
    }

    /// A static site. `fallback` is the file in `root` that is served for unknown pages. The
    /// rules of its `_headers` and `_redirects` apply, and those files are not served.
    pub fn site(root: &Path, fallback: Option<&str>) -> Self {
        let site =
            StaticSite { fallback: fallback.map(|path| path.trim_start_matches('/').to_owned()) };
        Self(Content::Site { root: root.into(), site }, None)
    }

    /// A component, for [`Self::with_process`].
    pub fn component(path: &Path) -> Self {
        Self(Content::Component(path.into()), None)
    }

    /// Adds `files` at the root, and defaults in the form of a container image's `config`. An
    /// interpreted app moves to their `WorkingDir`.
    pub fn with_process(self, files: &Path, config: Value) -> Self {
        Self(self.0, Some(Process { files: files.into(), config }))
    }

    /// Writes it as an OCI archive without a name, and returns its digest. Blocks.
    pub fn write(&self, output: impl Write) -> Result<Digest, ImageError> {
        self.write_without(None, output)
    }

    /// Like [`Self::write`], without the interpreter and the dependencies. A store accepts that under
    /// the name of an image that has them. Their digests are kept in the directory `cache`.
    pub fn write_update(&self, cache: &Path, output: impl Write) -> Result<Digest, ImageError> {
        let Content::Interpreted { interpreter, deps, .. } = &self.0 else {
            return self.write(output);
        };
        let mut stamps = Vec::new();
        for path in [interpreter, deps] {
            stamp(path, &mut stamps).map_err(ImageError::io("read", path))?;
        }
        stamps.sort();
        // Another version may pack the same files differently.
        let name = format!("{}-{}", env!("CARGO_PKG_VERSION"), digest_of(&stamps.concat()).hex());
        let record = cache.join(name);
        let base: [(Key, u64); 2] =
            match serde_json::from_slice(&fs::read(&record).unwrap_or_default()) {
                Ok(base) => base,
                Err(_) => {
                    let base = base_layers(interpreter, deps)?
                        .map(|bytes| (Key(digest_of(&bytes)), bytes.len() as u64));
                    // A missing or partial record only costs the next build its time.
                    let _ =
                        fs::create_dir_all(cache).and_then(|()| fs::write(&record, to_json(&base)));
                    base
                }
            };
        self.write_without(Some(base.map(|(Key(digest), size)| Blob { digest, size })), output)
    }

    fn write_without(
        &self,
        base: Option<[Blob; 2]>,
        output: impl Write,
    ) -> Result<Digest, ImageError> {
        let mut blobs = BTreeMap::new();
        let mut add = |bytes: Vec<u8>| {
            let blob = Blob { digest: digest_of(&bytes), size: bytes.len() as u64 };
            blobs.insert(blob.digest, bytes);
            blob
        };
        let (manifest, config) = match &self.0 {
            Content::Interpreted { interpreter, deps, app } => {
                let [wasm, deps] = match base {
                    Some(base) => base,
                    None => base_layers(interpreter, deps)?.map(&mut add),
                };
                let layers = vec![
                    (LAYER_TYPE, wasm, "interpreter.wasm"),
                    (DIRECTORY_TYPE, deps, "deps.tar"),
                    (IMAGE_LAYER_MEDIA_TYPE, add(self.pack_files(Some(app))?), "app.tar"),
                ];
                self.describe(interpreter, &layers)?
            }
            Content::Component(path) => {
                let wasm = add(fs::read(path).map_err(ImageError::io("read", path))?);
                let files = (IMAGE_LAYER_MEDIA_TYPE, add(self.pack_files(None)?), "files.tar");
                self.describe(path, &[(LAYER_TYPE, wasm, "component.wasm"), files])?
            }
            Content::Site { root, site } => {
                if let Some(path) = &site.fallback
                    && !root.join(path).is_file()
                {
                    let reason = format!("its fallback `{path}` is not one of its files");
                    return Err(not_runnable(&root.to_string_lossy(), NotRunnable::Config(reason)));
                }
                let mut packed = PackedSite::of_directory(root)?;
                let layer = add(std::mem::take(&mut packed.layer));
                site::write(site.clone(), &packed, layer)
            }
        };
        let manifest = add(manifest);
        add(config);
        write_image(manifest, blobs, output).map_err(ImageError::io("write", "the archive"))?;
        Ok(manifest.digest)
    }

    fn pack_files(&self, app: Option<&Path>) -> Result<Vec<u8>, ImageError> {
        let home = self.1.as_ref().and_then(|it| it.config["WorkingDir"].as_str());
        let app = app.map(|app| FilesSource::new(app, home.unwrap_or(SOURCES_DIRECTORY)));
        let others = self.1.iter().map(|it| FilesSource::new(&it.files, "/"));
        pack(&Vec::from_iter(others.chain(app)))
    }

    /// The manifest and the config.
    fn describe(&self, program: &Path, layers: &[Layer]) -> Result<(Vec<u8>, Vec<u8>), ImageError> {
        let mut file = File::open(program).map_err(ImageError::io("read", program))?;
        let findings = analyse(&mut file).map_err(|error| match error {
            AnalysisError::Refused(why) => not_runnable(&program.to_string_lossy(), why),
            AnalysisError::Io(error) => ImageError::io("read", program)(error),
        })?;
        let config = write_config(layers, &findings, self.1.as_ref().map(|it| it.config.clone()));
        Ok((write_manifest(CONFIG_TYPE, &config, layers), config))
    }
}

fn base_layers(interpreter: &Path, deps: &Path) -> Result<[Vec<u8>; 2], ImageError> {
    Ok([
        fs::read(interpreter).map_err(ImageError::io("read", interpreter))?,
        pack(&[FilesSource::new(deps, "/")])?,
    ])
}

/// Lists the path, size and time of everything in a tree.
fn stamp(path: &Path, stamps: &mut Vec<Vec<u8>>) -> io::Result<()> {
    let found = path.symlink_metadata()?;
    stamps.push(format!("{} {} {:?}", path.display(), found.len(), found.modified()?).into_bytes());
    if found.is_dir() {
        path.read_dir()?.try_for_each(|entry| stamp(&entry?.path(), stamps))?;
    }
    Ok(())
}

fn pack(sources: &[FilesSource]) -> Result<Vec<u8>, ImageError> {
    let mut layer = Vec::new();
    pack_files(sources, &mut layer)?;
    Ok(layer)
}
