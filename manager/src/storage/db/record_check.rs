//! Finds damaged records of the replicated state while the file is still unmodified.
//!
//! Raft would find them too, but only after the file was opened for writing. Bytes that are not an
//! entry or a snapshot at all are left for their readers to report.

use prost::Message;
use skep_manager_core::RecordError;
use skep_wire::pb;

use super::DbError;
use crate::crypt::RecordLocation;
use crate::encode::object_from_pb;

/// Checks the records that a log entry writes.
pub(super) fn entry(place: RecordLocation, bytes: &[u8]) -> Result<(), DbError> {
    use pb::change::Change;
    let payload = pb::LogEntry::decode(bytes).ok().and_then(|entry| entry.payload);
    let Some(pb::log_entry::Payload::Normal(entry)) = payload else { return Ok(()) };
    let written = entry.changes.into_iter().filter_map(|change| match change.change? {
        Change::Create(object) | Change::Update(object) => Some(object),
        _ => None,
    });
    check(written).map_err(|error| DbError::Content(place, error.to_string()))
}

/// Checks the records in a snapshot.
pub(super) fn snapshot(bytes: &[u8]) -> Result<(), DbError> {
    let objects = pb::Snapshot::decode(bytes).into_iter().flat_map(|snapshot| snapshot.objects);
    check(objects).map_err(|error| DbError::Snapshot(error.to_string()))
}

fn check(objects: impl Iterator<Item = pb::Object>) -> Result<(), RecordError> {
    objects
        .filter(|object| matches!(object.object, Some(pb::object::Object::Config(_))))
        .filter_map(|config| object_from_pb(config).ok())
        .try_for_each(|config| config.check_record())
}
