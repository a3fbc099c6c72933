//! The codes of errors. [`Error`] cannot gain a field, so it holds its code as a kind and a text.

use super::matches;
use crate::{Error, ErrorKind};

/// The cause of an [`Error`], for callers that need more than its kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorCode {
    /// The node is not in the store: it was removed, or never joined.
    NodeNotFound,
    /// The caller's certificate belongs to a removed node.
    NodeRemoved,
    /// A Raft group has removed the member.
    MemberRemoved,
    /// The manager predates the gRPC method.
    UnknownMethod,
    /// A name is not a DNS label.
    InvalidName,
    /// The manager waits for its unlock key.
    Locked,
    /// Services use the store.
    StoreInUse,
}

/// [`ErrorCode::UnknownMethod`] from Skep 0.1.0.
const NO_CALL: &str = "Permission denied: there is no call %";

impl ErrorCode {
    /// Every code.
    pub const ALL: &'static [Self] = &[
        Self::NodeNotFound,
        Self::NodeRemoved,
        Self::MemberRemoved,
        Self::UnknownMethod,
        Self::InvalidName,
        Self::Locked,
        Self::StoreInUse,
    ];

    /// Its name on the wire.
    pub const fn name(self) -> &'static str {
        self.row().0
    }

    /// The error with this code. `values` are what its text names: a node, a method's path, or a
    /// store and its services.
    pub fn error(self, values: &[&str]) -> Error {
        let (_, kind, pattern) = self.row();
        let values = values.iter().copied().chain(std::iter::repeat(""));
        let parts = pattern.split(super::WILDCARDS).zip(values);
        Error::new(kind, String::from_iter(parts.flat_map(|(literal, value)| [literal, value])))
    }

    const fn row(self) -> (&'static str, ErrorKind, &'static str) {
        use ErrorKind::{
            FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unavailable,
        };
        match self {
            Self::NodeNotFound => ("node-not-found", NotFound, "node not found"),
            Self::NodeRemoved => (
                "node-removed",
                PermissionDenied,
                "Permission denied: node % was removed from swarm",
            ),
            Self::MemberRemoved => {
                ("member-removed", PermissionDenied, "raft: member was removed from the cluster")
            }
            Self::UnknownMethod => {
                ("unknown-method", PermissionDenied, "Permission denied: unknown method %")
            }
            Self::InvalidName => {
                ("invalid-name", InvalidArgument, "name must be valid as a DNS name component")
            }
            Self::Locked => (
                "locked",
                Unavailable,
                "Swarm is encrypted and needs to be unlocked before it can be used. Please use \
                 \"skep swarm unlock\" to unlock it.",
            ),
            Self::StoreInUse => ("store-in-use", FailedPrecondition, "store % is in use by *"),
        }
    }
}

impl Error {
    /// Its code, if it has one. For a gRPC status, use `skep_wire::code_of`.
    pub fn code(&self) -> Option<ErrorCode> {
        ErrorCode::ALL.iter().copied().find(|&code| {
            let (_, kind, pattern) = code.row();
            // The protocol of replicated stores carries no kind.
            (kind == self.kind || code == ErrorCode::MemberRemoved)
                && (matches(pattern, &self.message)
                    || (code == ErrorCode::UnknownMethod && matches(NO_CALL, &self.message)))
        })
    }
}
