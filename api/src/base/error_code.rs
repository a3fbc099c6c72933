//! The codes of errors. The code that finds a fault gives its error a code, and gRPC carries that.

use crate::{Error, Record, Records};

/// The cause of an [`Error`], for callers that need more than its kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
    /// An image that is to be removed has several names.
    SeveralNames,
    /// A rate limit is reached. The error has a [`RetryAfter`].
    RateLimited,
    /// The swarm lacks the shell of its tasks.
    ShellMissing,
}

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
        Self::SeveralNames,
        Self::RateLimited,
        Self::ShellMissing,
    ];

    /// Its name on the wire.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NodeNotFound => "node-not-found",
            Self::NodeRemoved => "node-removed",
            Self::MemberRemoved => "member-removed",
            Self::UnknownMethod => "unknown-method",
            Self::InvalidName => "invalid-name",
            Self::Locked => "locked",
            Self::StoreInUse => "store-in-use",
            Self::SeveralNames => "several-names",
            Self::RateLimited => "rate-limited",
            Self::ShellMissing => "shell-missing",
        }
    }
}

/// An error with its code and its data, for which [`Error`] has no fields.
///
/// It does not convert to [`Error`], so `?` cannot drop the code on the way to the response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CodedError {
    /// What a user reads. Its texts may change.
    pub error: Error,
    /// What a caller branches on.
    pub code: Option<ErrorCode>,
    /// The values that a caller needs.
    pub records: Records,
}

impl CodedError {
    /// `error` with that code.
    pub fn new(code: ErrorCode, error: Error) -> Self {
        Self { error, code: Some(code), records: Records::default() }
    }

    /// The same error with a value for its receiver.
    #[must_use]
    pub fn with(mut self, record: &impl Record) -> Self {
        self.records.put(record);
        self
    }
}

impl From<Error> for CodedError {
    fn from(error: Error) -> Self {
        Self { code: error.code(), error, records: Records::default() }
    }
}

/// When a refused request may succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RetryAfter {
    /// The time to wait.
    pub seconds: u64,
}

impl RetryAfter {
    /// After that many seconds.
    pub fn new(seconds: u64) -> Self {
        Self { seconds }
    }
}

impl Record for RetryAfter {
    const KIND: &'static str = "retry-after";
}
