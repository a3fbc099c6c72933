//! How a manager handles data from later versions: nothing is dropped silently.
//!
//! Entries and snapshots state their feature level in a field that every version reads first. A
//! manager with a lower level stops participating and keeps its data for an upgrade.

use prost::Message;
use skep_api::{Error, ErrorKind};
use skep_wire::pb;

/// The error for an unsupported feature level.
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

/// The level that a snapshot needs; unreadable snapshots are rejected elsewhere.
pub(crate) fn of_snapshot(bytes: &[u8]) -> u32 {
    pb::Leveled::decode(bytes).map_or(0, |snapshot| snapshot.level)
}
