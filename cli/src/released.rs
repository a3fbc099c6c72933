//! The fallbacks for daemons of earlier releases. Each names the releases that it serves.

pub(crate) mod history;
pub(crate) mod stop;

use tonic::{Code, Response, Status};

use crate::error::CliResult;

/// Whether a manager of 0.5.0 or earlier may lack the call. Those deny an unknown call to all but
/// administrators, so this also holds for a credential that may not make it.
pub(crate) fn manager_lacks_call(status: &Status) -> bool {
    is_unimplemented(status) || status.code() == Code::PermissionDenied
}

/// The same for a node of 0.3.0 or earlier, whose code depends on its role.
pub(crate) fn node_lacks_call(status: &Status) -> bool {
    manager_lacks_call(status) || status.code() == Code::Unavailable
}

/// Whether a daemon of any earlier release lacks the call. A denial does not count.
pub(crate) fn is_unimplemented(status: &Status) -> bool {
    status.code() == Code::Unimplemented
}

/// The response, or an empty one if [`manager_lacks_call`].
pub(crate) fn or_empty<T: Default>(response: Result<Response<T>, Status>) -> CliResult<T> {
    match response {
        Err(status) if manager_lacks_call(&status) => Ok(T::default()),
        response => Ok(response?.into_inner()),
    }
}
