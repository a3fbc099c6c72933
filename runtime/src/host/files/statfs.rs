//! The size of a mount, which WASI cannot tell.
//!
//! A guest reads the link [`PREFIX`] followed by a path without links, and gets JSON.
//! Images contain their interpreter, so this cannot change.

use skep_storage::PATH_MAX;
use wasmtime_wasi::p2::FsResult;
use wasmtime_wasi::p2::bindings::filesystem::types::ErrorCode;

use super::tree::{Found, MountSource, Tree, components};

pub(super) const PREFIX: &str = ".skep-space/";

impl Tree {
    /// As in `/proc`, the figures are 0 for virtual files, and for an image without a layer.
    pub(super) async fn describe_mount(&self, path: &str) -> FsResult<String> {
        if path.len() > PATH_MAX {
            return Err(ErrorCode::NameTooLong.into());
        }
        let path = format!("/{path}");
        let names = components(&path).map_err(|_| ErrorCode::Invalid)?;
        let names = Vec::from_iter(names.into_iter().map(str::to_owned));
        let mount = match self.find(&names) {
            Found::MountPath(place) | Found::Directory(_, Some(place)) => {
                Some(&self.mounts()[place.mount])
            }
            _ => None,
        };
        let (capacity, read_only) = match mount.map(|mount| (&mount.source, mount)) {
            Some((MountSource::Overlay(overlay), _)) => {
                (overlay.layer.space.capacity().await, false)
            }
            Some((MountSource::Memory(fs), mount)) => (Some(fs.capacity()), mount.read_only),
            Some((MountSource::Host(_, space), mount)) if !mount.is_image => {
                (space.capacity().await, mount.read_only)
            }
            _ => (None, true),
        };
        if capacity.is_none() && !read_only {
            return Err(ErrorCode::NotPermitted.into());
        }
        let capacity = capacity.unwrap_or_default();
        let mut figures = serde_json::json!(capacity);
        figures["read_only"] = read_only.into();
        Ok(figures.to_string())
    }
}
