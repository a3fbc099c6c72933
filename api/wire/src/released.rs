//! How a peer of an earlier release, from 0.1.0 on, refuses a call that was added since.

use skep_api::ErrorCode;
use tonic::{Code, Status};

use crate::code_of;

/// Whether a manager or node has refused a call that it does not have.
pub fn is_unknown_call(status: &Status) -> bool {
    status.code() == Code::Unimplemented || code_of(status) == Some(ErrorCode::UnknownMethod)
}

/// Whether a manager may lack the call that a node has made. A released manager denies a method that
/// it does not know, so any denial counts.
pub fn is_unknown_or_denied(status: &Status) -> bool {
    matches!(status.code(), Code::Unimplemented | Code::PermissionDenied)
}
