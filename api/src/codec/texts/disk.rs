//! The errors that a faulty disk causes. The released error types keep their source only as text.

use super::matches_any;

const FAILURES: &[&str] = &[
    // `EIO`, `ENOSPC`, `EROFS` and `EDQUOT`. Their descriptions depend on the C library.
    "* (os error 5)",
    "* (os error 28)",
    "* (os error 30)",
    "* (os error 122)",
    "no storage space",
    // SQLite.
    "disk I/O error",
    "database or disk is full",
    "database disk image is malformed",
    "attempt to write a readonly database",
    "unable to open database file*",
    // Skep's own checks of the free space.
    "No space left on device",
    "the disk is full",
    "the % disk is full",
    "a member's disk is %",
    "the disk is * on too many of the nodes that hold copies",
    "the mount or the disk is full",
    "it would use the space reserved by `--disk-reserve`",
    "the store has reached its size limit, or its home node's disk is full",
    "the store does not fit above the disk reserve of the home node",
    "the statement needs more temporary space than the home node has above its disk reserve",
    "the home node needs * above its disk reserve, and has *",
    "its node needs * above its disk reserve, and has *",
];

const TIMEOUTS: &[&str] = &[
    "the % timed out",
    "the store call timed out, and may still take effect",
    "the job timed out, and may still take effect",
    "database is locked",
    "the database is locked",
];

/// How a fault of the disk shows in an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskSymptom {
    Failure,
    /// A stalled disk may have held the operation up.
    Timeout,
}

impl DiskSymptom {
    /// Reads the source in `[CONTEXT: ]SOURCE[; ADVICE]`.
    pub(crate) fn of(message: &str) -> Option<Self> {
        let error = message.split_once("; ").map_or(message, |(error, _)| error);
        // The `tempfile` crate appends this to its source.
        let error = error.split_once(" at path \"").map_or(error, |(error, _)| error);
        let source = error.rsplit_once(": ").map_or(error, |(_, source)| source);
        if matches_any(FAILURES, source) || matches_any(FAILURES, error) {
            return Some(Self::Failure);
        }
        matches_any(TIMEOUTS, source).then_some(Self::Timeout)
    }
}
