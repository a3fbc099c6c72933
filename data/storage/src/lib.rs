//! A task's storage, as both the runtime and the stores see it: the calls to a store, the disk space
//! of volumes and layers, and the archive of a volume.

pub mod archive;
mod disk_reserve;
mod space;
mod stores;

use std::path::Path;

use skep_runtime_base::Pipe;

pub use self::disk_reserve::DiskReserve;
pub use self::space::{
    BLOCK_COST, BYTES_PER_NAME, Capacity, ModeChange, SEEK_COST, Space, SpaceLease, permitted_mode,
};
pub use self::stores::{
    KeyPage, KeyValueStore, SqlConnection, SqlRows, SqlValue, StoreError, StoreResult, Stores,
};

/// The longest path, as on Linux.
pub const PATH_MAX: usize = 4096;
/// How a database begins, unless it is still empty.
pub const SQLITE_MAGIC: &[u8] = b"SQLite format 3\0";
/// A volume's directory of unfinished blobs. No container can have its name.
pub const BLOB_UPLOADS: &str = ".skep-uploads";
/// How the name of a layer begins that ends with its task.
pub const LAYER_PREFIX: &str = ".new-.layer";
/// How the name of a layer begins that outlives its task.
pub const KEPT_LAYER_PREFIX: &str = ".layer-";
/// How the name of a tenant's directory of layers begins.
pub const TENANT_LAYERS_PREFIX: &str = ".layers-";

/// A tenant's confined processes, each of which serves the store in one directory.
#[async_trait::async_trait]
pub trait StoreProcesses: Send + Sync {
    /// Connects to the process for `directory`, which may read and write only the regular files there.
    fn connect(&self, directory: &Path) -> skep_api::Result<Pipe>;

    /// Like [`Self::connect`], but starts no process.
    fn connect_if_running(&self, directory: &Path) -> Option<Pipe>;

    /// Ends the process for `directory`, and waits until none can touch the files there.
    async fn stop(&self, directory: &Path);
}
