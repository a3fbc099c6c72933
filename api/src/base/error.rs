//! Errors that reach a user: the value, the rule, and the fix.

use std::fmt;

use crate::{ErrorCode, ErrorDetail, ServiceOptions, Subject};

/// The kind of an error. Each variant lists its gRPC and HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The request breaks a rule. gRPC INVALID_ARGUMENT, HTTP 400.
    InvalidArgument,
    /// The object does not exist. gRPC NOT_FOUND, HTTP 404.
    NotFound,
    /// The name is taken. gRPC ALREADY_EXISTS, HTTP 409.
    AlreadyExists,
    /// A precondition is not met. gRPC FAILED_PRECONDITION, HTTP 400.
    FailedPrecondition,
    /// Not permitted. gRPC PERMISSION_DENIED, HTTP 403.
    PermissionDenied,
    /// The operation is not supported. gRPC UNIMPLEMENTED, HTTP 501.
    Unimplemented,
    /// No swarm, manager, leader or capacity. gRPC UNAVAILABLE, HTTP 503.
    Unavailable,
    /// The caller read an older version than is stored. gRPC ABORTED, HTTP 500 as in Swarm.
    OutOfSequence,
    /// An internal failure. gRPC INTERNAL, HTTP 500.
    Internal,
}

impl ErrorKind {
    /// The HTTP status that Docker's API gives for it (semantics part 13.1).
    pub const fn http_status(self) -> u16 {
        match self {
            Self::InvalidArgument | Self::FailedPrecondition => 400,
            Self::PermissionDenied => 403,
            Self::NotFound => 404,
            Self::AlreadyExists => 409,
            Self::OutOfSequence | Self::Internal => 500,
            Self::Unimplemented => 501,
            Self::Unavailable => 503,
        }
    }

    /// The name Swarm's texts give its gRPC code, as in `rpc error: code = NotFound desc = ...`.
    pub const fn rpc_name(self) -> &'static str {
        match self {
            Self::InvalidArgument => "InvalidArgument",
            Self::NotFound => "NotFound",
            Self::AlreadyExists => "AlreadyExists",
            Self::FailedPrecondition => "FailedPrecondition",
            Self::PermissionDenied => "PermissionDenied",
            Self::Unimplemented => "Unimplemented",
            Self::Unavailable => "Unavailable",
            Self::OutOfSequence => "Unknown",
            Self::Internal => "Internal",
        }
    }
}

/// An error for a user. Its texts may change, so a program reads only the other fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// What kind it is.
    pub kind: ErrorKind,
    /// The value and the rule, in one line without a full stop.
    pub message: String,
    /// The fix, shown after `hint: `.
    pub hint: Option<String>,
    /// Its cause, if a caller needs more than the kind.
    pub code: Option<ErrorCode>,
    /// A value that a caller needs.
    pub detail: Option<Box<ErrorDetail>>,
    /// The part of a stack that was refused.
    pub subject: Option<Box<Subject>>,
}

/// A result whose error can be shown to a user.
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// An error of that kind.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), hint: None, code: None, detail: None, subject: None }
    }

    /// A validation error.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::InvalidArgument, message)
    }

    /// The value of a service option's `label` breaks `rule`.
    pub fn invalid_option(label: &str, rule: impl Into<String>) -> Self {
        let (name, rule) =
            (label.strip_prefix(ServiceOptions::PREFIX).unwrap_or(label), rule.into());
        Self::invalid(format!("label {label}: {rule}"))
            .with_detail(ErrorDetail::InvalidOption { name: name.to_owned(), rule })
    }

    /// Swarm's error for an autolocked manager that has not been given its unlock key.
    pub fn locked() -> Self {
        let message = "Swarm is encrypted and needs to be unlocked before it can be used. Please \
                       use \"skep swarm unlock\" to unlock it.";
        Self::new(ErrorKind::Unavailable, message).with_code(ErrorCode::Locked)
    }

    /// A missing object.
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::NotFound, message)
    }

    /// Docker's error for a missing image.
    pub fn no_such_image(name: impl std::fmt::Display) -> Self {
        Self::not_found(format!("No such image: {name}")).with_code(ErrorCode::NoSuchImage)
    }

    /// An internal failure.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Internal, message)
    }

    /// The same error with a hint.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// The same error with a code.
    #[must_use]
    pub fn with_code(self, code: ErrorCode) -> Self {
        Self { code: Some(code), ..self }
    }

    /// The same error with a detail.
    #[must_use]
    pub fn with_detail(self, detail: ErrorDetail) -> Self {
        Self { detail: Some(Box::new(detail)), ..self }
    }

    /// The same error with a subject.
    #[must_use]
    pub fn about(self, subject: Subject) -> Self {
        Self { subject: Some(Box::new(subject)), ..self }
    }

    /// The same error with an [`ErrorDetail::Setting`].
    #[must_use]
    pub fn in_setting(self, path: &str) -> Self {
        self.with_detail(ErrorDetail::Setting(path.to_owned()))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
