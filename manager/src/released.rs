//! What only the data of an earlier release needs.

use skep_api::{Error, ErrorKind};

/// Release 0.1.0 left a gap in the log when it was killed while installing a snapshot.
pub(crate) fn incomplete_snapshot() -> Error {
    let message = "this manager's state is incomplete: an earlier version of Skep was interrupted \
                   while it installed a snapshot";
    Error::new(ErrorKind::FailedPrecondition, message).hint(
        "on another manager, run `skep node demote` and then `skep node promote` for this node",
    )
}
