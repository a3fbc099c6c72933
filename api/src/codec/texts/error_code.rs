//! The codes that Skep 0.4.0 and earlier hold as a kind and a text. A later code has no text.

use super::matches;
use crate::ErrorKind::{
    FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unavailable,
};
use crate::{Error, ErrorCode, ErrorKind};

const RELEASED: [(ErrorCode, ErrorKind, &str); 7] = [
    (ErrorCode::NodeNotFound, NotFound, "node not found"),
    (ErrorCode::NodeRemoved, PermissionDenied, "Permission denied: node % was removed from swarm"),
    (ErrorCode::MemberRemoved, PermissionDenied, "raft: member was removed from the cluster"),
    (ErrorCode::UnknownMethod, PermissionDenied, "Permission denied: unknown method %"),
    (ErrorCode::InvalidName, InvalidArgument, "name must be valid as a DNS name component"),
    (
        ErrorCode::Locked,
        Unavailable,
        "Swarm is encrypted and needs to be unlocked before it can be used. Please use \
         \"skep swarm unlock\" to unlock it.",
    ),
    (ErrorCode::StoreInUse, FailedPrecondition, "store % is in use by *"),
];

/// [`ErrorCode::UnknownMethod`] from Skep 0.1.0.
const NO_CALL: &str = "Permission denied: there is no call %";

impl ErrorCode {
    /// The error with this code. `values` are what its text names: a node, a method's path, or a
    /// store and its services. A code that is newer than Skep 0.4.0 has only its name as a text.
    pub fn error(self, values: &[&str]) -> Error {
        let row = RELEASED.into_iter().find(|(code, ..)| *code == self);
        let (_, kind, pattern) = row.unwrap_or((self, FailedPrecondition, self.name()));
        let values = values.iter().copied().chain(std::iter::repeat(""));
        let parts = pattern.split(super::WILDCARDS).zip(values);
        Error::new(kind, String::from_iter(parts.flat_map(|(literal, value)| [literal, value])))
    }
}

impl Error {
    /// Its code, if its text has one. For a gRPC status, use `skep_wire::code_of`.
    pub fn code(&self) -> Option<ErrorCode> {
        let row = RELEASED.into_iter().find(|&(code, kind, pattern)| {
            // The protocol of replicated stores carries no kind.
            (kind == self.kind || code == ErrorCode::MemberRemoved)
                && (matches(pattern, &self.message)
                    || (code == ErrorCode::UnknownMethod && matches(NO_CALL, &self.message)))
        });
        row.map(|(code, ..)| code)
    }
}
