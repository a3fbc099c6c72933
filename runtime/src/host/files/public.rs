//! Opens the files that a node serves for a task. Like `skep cp`, this reaches no config or secret.

use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use wasmtime_wasi::p2::bindings::filesystem::types::{DescriptorType, OpenFlags, PathFlags};

use super::copy::in_memory;
use super::memory::Open;
use super::tree::{Found, MountPath, MountSource, Tree};

pub(crate) struct PublicFile {
    pub(crate) size: u64,
    pub(crate) modified: SystemTime,
    content: Content,
}

enum Content {
    Host(std::fs::File),
    Memory(Arc<Open>),
}

impl Tree {
    /// Opens the regular file at `directory`, followed by the relative path `rest`. This blocks.
    /// A link may not lead out of the directory, or out of a mount below it.
    pub(crate) fn open_public(&self, directory: &str, rest: &str) -> io::Result<PublicFile> {
        let split = |path: &str| {
            Vec::from_iter(path.split('/').filter(|it| !it.is_empty()).map(str::to_owned))
        };
        let (rest, follow) = (split(rest), PathFlags::SYMLINK_FOLLOW);
        let Found::MountPath(MountPath { mount, path }) =
            self.find(&[split(directory), rest.clone()].concat())
        else {
            return Err(ErrorKind::NotFound.into());
        };
        let (top, below) = path.split_at(path.len().saturating_sub(rest.len().max(1)));
        let joined = |names: &[String]| format!("./{}", names.join("/"));
        let (root, name) = match &self.mounts()[mount].source {
            MountSource::Host(_, space) => {
                (space.directory()?.open_dir(joined(top))?, joined(below))
            }
            MountSource::Overlay(overlay) => {
                let (root, real) = overlay.locate(&joined(&path), follow)?;
                if !Path::new(&real).starts_with(overlay.locate(&joined(top), follow)?.1) {
                    return Err(ErrorKind::NotFound.into());
                }
                (root, real)
            }
            MountSource::Memory(fs) => {
                let root = fs.root();
                let real = root.resolve_links(&path, follow).map_err(in_memory)?;
                let found = root.stat(&real).map_err(in_memory)?;
                if found.kind != DescriptorType::RegularFile || !real.starts_with(top) {
                    return Err(ErrorKind::NotFound.into());
                }
                let content =
                    Content::Memory(root.open(&real, OpenFlags::empty()).map_err(in_memory)?);
                return Ok(PublicFile { size: found.size, modified: found.modified, content });
            }
        };
        // Opening a pipe would wait for its other end.
        if !root.metadata(&name)?.is_file() {
            return Err(ErrorKind::NotFound.into());
        }
        let file = root.open(name)?.into_std();
        let found = file.metadata()?;
        Ok(PublicFile {
            size: found.len(),
            modified: found.modified()?,
            content: Content::Host(file),
        })
    }
}

impl PublicFile {
    /// Fails if the file has become shorter. This blocks.
    pub(crate) fn read(&self, at: u64, length: usize) -> io::Result<Vec<u8>> {
        match &self.content {
            Content::Host(file) => {
                let mut chunk = vec![0; length];
                file.read_exact_at(&mut chunk, at).map(|()| chunk)
            }
            Content::Memory(open) => match open.read(at, length).map_err(in_memory)? {
                chunk if chunk.len() == length => Ok(chunk),
                _ => Err(ErrorKind::UnexpectedEof.into()),
            },
        }
    }
}
