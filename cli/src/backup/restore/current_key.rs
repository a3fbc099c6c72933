//! Finds the key file for an undo. A restore may read with a former key, but it saves the present
//! data with the current one, because the former one may have leaked.

use std::path::{Path, PathBuf};

use skep_backup::SecretKey;
use skep_wire::pb;

use crate::backup_source::{Source, key_paths};
use crate::client::Client;
use crate::error::CliResult;
use crate::user_file::read_text;

/// A key file has about 2 KiB.
const FILE_BYTES_MAX: u64 = 8192;
/// The entries of the key's directory that are tried, to bound the time.
const ENTRIES_MAX: usize = 1000;

/// The file with the swarm's current key: `given`, which opens `source`, one beside it, or the one
/// that this client last used.
pub(super) async fn find(
    client: &Client,
    source: &Source,
    given: &Path,
) -> CliResult<Option<PathBuf>> {
    let status = client.backups().get_restore(pb::GetRestoreRequest::default()).await;
    let recipient = crate::queries::empty_if_denied(status)?.recipient;
    if recipient.is_empty() {
        // The leader names its key only to an administrator.
        let status =
            client.backups().get_backup_status(pb::GetBackupStatusRequest::default()).await?;
        return Ok((status.get_ref().set == source.own().0).then(|| given.to_owned()));
    }
    Ok(match source.recipient() == recipient {
        true => Some(given.to_owned()),
        false => beside(given, &recipient)
            .or_else(|| key_paths::remembered(&recipient).filter(|it| has_key(it, &recipient))),
    })
}

fn beside(given: &Path, recipient: &str) -> Option<PathBuf> {
    let entries = std::fs::read_dir(given.with_file_name(".")).ok()?.flatten().take(ENTRIES_MAX);
    entries.map(|entry| given.with_file_name(entry.file_name())).find(|it| has_key(it, recipient))
}

fn has_key(path: &Path, recipient: &str) -> bool {
    let key = || SecretKey::parse(&read_text(path).ok()?).ok();
    path.metadata().is_ok_and(|it| it.is_file() && it.len() <= FILE_BYTES_MAX)
        && key().is_some_and(|key| key.public().to_string() == recipient)
}
