//! What a manager does about what only later versions know: nothing is left out silently.
//!
//! Entries and snapshots say which feature level they need, in a field that every version reads
//! first. A manager that knows less takes no part any more, and keeps its data for the version that
//! does.

use prost::Message;
use skep_api::{Error, ErrorKind};
use skep_wire::pb;

/// What a manager says that meets what it does not know.
pub(crate) fn too_old(needed: u32, known: u32) -> Error {
    let message = format!(
        "the swarm's managers use feature level {needed}, and this version of Skep supports {known}"
    );
    Error::new(ErrorKind::FailedPrecondition, message).hint(
        "start this node with the version that the other managers run (`skep node ls` shows it); \
         its data was kept",
    )
}

/// The level that entries from another manager need.
pub(crate) fn of_entries(entries: &[pb::LogEntry]) -> u32 {
    let needed = entries.iter().map(|entry| match &entry.payload {
        Some(pb::log_entry::Payload::Normal(entry)) => entry.level,
        _ => 0,
    });
    needed.max().unwrap_or_default()
}

/// The level that a snapshot needs; what can't be read at all is for others to refuse.
pub(crate) fn of_snapshot(bytes: &[u8]) -> u32 {
    pb::Leveled::decode(bytes).map_or(0, |snapshot| snapshot.level)
}
