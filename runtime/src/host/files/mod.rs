//! The virtual file system: the one tree that a guest sees.
//!
//! A guest gets one directory, `/`, whose paths are resolved by name in the host's memory. It holds
//! read-only files and their parent directories ([`tree`]), file systems in memory ([`memory`]),
//! and single files ([`mounted_file`]) and directories of the host. In those, wasmtime-wasi takes over: it resolves paths beneath an
//! open directory, so that neither `..` nor a link leads out of it. The upper layer wins: a config
//! placed inside a volume hides the volume's own file, and listings show both layers.
//!
//! Beneath all of these lie the image's files, with the task's changes to them ([`overlay`]).
//!
//! Writes to the host's directories count against their [`skep_storage::Space`], and open files
//! there against [`OPEN_FILES_MAX`].
//!
//! `..` is resolved by name before any lookup, and never leads above the descriptor that a path
//! starts from. A link inside a volume resolves within the volume, so it reaches the volume's own
//! file even if a config hides that file.

mod archive;
pub(crate) mod blobs;
mod copy;
mod database_locks;
mod descriptor;
mod devices;
mod host;
mod host_files;
mod image;
mod listing;
mod memory;
mod memory_streams;
mod merged;
mod modes;
mod mounted_file;
mod open;
mod open_files;
mod overlay;
#[cfg(feature = "wasi-0-3")]
mod p3;
mod port;
mod public;
mod range_locks;
mod read_stream;
mod resolve;
mod statfs;
mod threads;
mod tree;
mod writable;
pub(crate) mod written;

use std::collections::BTreeMap;
use std::sync::Arc;

use wasmtime::component::HasData;
use wasmtime_wasi::filesystem::WasiFilesystemCtxView;

pub(crate) use archive::{Exchange, Transfer};
pub use archive::{FileTree, PathStat};
pub(crate) use copy::Access;
pub use copy::TaskFile;
pub(crate) use descriptor::Fd;
pub use image::ImageFiles;
pub(crate) use listing::Listing;
pub use memory::MEMORY_ENTRY_COST;
pub use open_files::OPEN_FILES_MAX;
pub use overlay::versions::{ImageListing, follow_image, list_image};
pub(crate) use tree::Tree;
pub use writable::WritableLayer;

/// One instance's files.
pub(crate) struct Files {
    tree: Arc<Tree>,
    /// The handle of each host mount's root, opened on first use.
    roots: Vec<Option<u32>>,
    /// The accounting of each open host file and directory, including those roots, by handle.
    opened: BTreeMap<u32, Arc<open_files::Opened>>,
    task: Option<Arc<super::task::Task>>,
    guards_databases: bool,
    /// Whether the instance has asked for [`modes`].
    has_modes: bool,
    locks: database_locks::Locks,
    /// The name that a listing has just returned, until the guest asks for an identity.
    listed: Option<String>,
    #[cfg(feature = "wasi-0-3")]
    call_permits: p3::CallPermits,
}

impl Files {
    pub(crate) fn new(tree: Arc<Tree>) -> Self {
        Self {
            roots: vec![None; tree.mounts().len()],
            opened: BTreeMap::new(),
            guards_databases: false,
            has_modes: false,
            task: None,
            locks: database_locks::Locks::default(),
            listed: None,
            #[cfg(feature = "wasi-0-3")]
            call_permits: p3::CallPermits::default(),
            tree,
        }
    }

    /// Turns on [`database_locks`], as for an interpreter.
    pub(crate) fn guard_databases(&mut self) {
        self.guards_databases = true;
    }

    /// How many handles it has opened for itself.
    pub(crate) fn own_handles(&self) -> usize {
        self.roots.iter().flatten().count()
    }

    pub(crate) fn of_task(task: &Arc<super::task::Task>) -> Self {
        Self {
            task: Some(task.clone()),
            guards_databases: task.interpreter.is_some(),
            ..Self::new(task.tree.clone())
        }
    }
}

/// The state that a file system call uses.
pub(crate) struct FilesView<'a> {
    pub(crate) wasi: WasiFilesystemCtxView<'a>,
    pub(crate) files: &'a mut Files,
}

/// The type that stands for [`FilesView`] in the linker.
pub(crate) struct HasFiles;

impl HasData for HasFiles {
    type Data<'a> = FilesView<'a>;
}
