//! Lets a client read backups with the code that restores them.

use std::io::{Cursor, Read};
use std::path::Path;

use skep_api::Result;
use skep_manager::Backup;
use skep_runtime::FileTree;
use skep_wire::pb;
use tokio::runtime::Handle;

/// Opens a backed-up state as a rebuild does. Returns each stack with the ID of its tenant.
pub async fn backed_up_stacks(
    state: Vec<u8>,
    key: &str,
) -> Result<Vec<(pb::DeployStackRequest, Option<String>)>> {
    Ok(Backup::open(Cursor::new(state), key).await?.stacks())
}

/// The same, with all that the leader needs for a restore.
pub async fn saved_stacks(state: Vec<u8>, key: &str) -> Result<Vec<pb::BackedUpStack>> {
    Ok(Backup::open(Cursor::new(state), key).await?.saved_stacks())
}

/// Extracts a volume's backup into `directory` as a node does. It blocks, and needs a tokio runtime.
pub fn extract_volume(archive: &mut dyn Read, directory: &Path) -> Result<()> {
    FileTree::of_path(directory)?.restore(archive, &Handle::current())
}
