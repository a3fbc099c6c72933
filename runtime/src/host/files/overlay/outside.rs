//! Writes from outside the sandbox, for `skep cp`.

use std::fs::File;
use std::io;
use std::sync::Arc;

use rustix::fs::OFlags;
use wasmtime_wasi::p2::bindings::filesystem::types::PathFlags;

use super::Overlay;
use super::open::Entry;

impl Overlay {
    /// Whether the entry takes up room in the layer, unlike one of the image.
    pub(crate) fn is_in_layer(&self, path: &str) -> bool {
        let walk = self.read().and_then(|state| self.walk(&state, path, PathFlags::empty()));
        walk.is_ok_and(|it| it.last.upper.is_some())
    }

    /// Creates a file in the layer. `flags` says what happens if one exists.
    pub(crate) fn create_file(self: &Arc<Self>, path: &str, flags: OFlags) -> io::Result<File> {
        let flags = flags | OFlags::WRONLY | OFlags::CREATE;
        match self.open(path, PathFlags::SYMLINK_FOLLOW, flags)? {
            Entry::File(file, _) => Ok(file),
            Entry::Directory(_) => Err(io::ErrorKind::IsADirectory.into()),
        }
    }
}
