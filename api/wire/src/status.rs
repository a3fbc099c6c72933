//! Errors as gRPC statuses. Every field of an error crosses the wire unchanged.
//!
//! The code and the hint are headers, which nodes of every protocol read during an upgrade.

use prost::Message;
use skep_api::{Error, ErrorCode, ErrorDetail, ErrorKind, Subject};
use tonic::metadata::{BinaryMetadataValue, MetadataMap, MetadataValue};
use tonic::{Code, Status};

use crate::pb::error_details::{Detail, InvalidOption, Object, Subject as WireSubject};
use crate::{pb, protocol};

/// Carries an error's hint; `-bin`, so that any text may be in it.
const HINT: &str = "skep-hint-bin";
/// Carries `ErrorDetails`. The standard header is for `google.rpc.Status` alone.
const DETAILS: &str = "skep-details-bin";
/// Carries the name of an error's code, or `other`.
pub(crate) const CODE: &str = "skep-code";

/// The longest error message. It travels in headers, which hyper limits to 16 KiB, and
/// percent-encoding can triple it: 3 * 4096 plus a base64 hint fit.
const MESSAGE_TEXT_BYTES_MAX: usize = 4096;
/// The longest hint; see above.
const HINT_BYTES_MAX: usize = 2048;
/// The encoded details take their room from the message. Longer ones are left out.
const DETAILS_BYTES_MAX: usize = 2048;
const _: () = assert!(3 * MESSAGE_TEXT_BYTES_MAX + HINT_BYTES_MAX / 3 * 4 + 1024 < 16 * 1024);

/// The status that carries an error. A text beyond the limits is cut.
pub fn to_status(error: &Error) -> Status {
    let mut metadata = MetadataMap::new();
    metadata.insert(protocol::HEADER, MetadataValue::from(protocol::PROTOCOL));
    metadata.insert(CODE, MetadataValue::from_static(error.code.map_or("other", ErrorCode::name)));
    if let Some(hint) = &error.hint {
        let hint = cut(hint, HINT_BYTES_MAX);
        metadata.insert_bin(HINT, BinaryMetadataValue::from_bytes(hint.as_bytes()));
    }
    let detail = error.detail.clone().map(|detail| (*detail).into());
    let subject = error.subject.clone().map(|subject| (*subject).into());
    let mut details = pb::ErrorDetails { detail, subject }.encode_to_vec();
    if details.len() > DETAILS_BYTES_MAX {
        details.clear();
    }
    let message = cut(&error.message, MESSAGE_TEXT_BYTES_MAX - details.len());
    if !details.is_empty() {
        metadata.insert_bin(DETAILS, BinaryMetadataValue::from_bytes(&details));
    }
    Status::with_metadata(code(error.kind), message, metadata)
}

/// The error that a status carries, also if it comes from tonic itself.
pub fn from_status(status: &Status) -> Error {
    let header = |name| status.metadata().get_bin(name).and_then(|value| value.to_bytes().ok());
    let hint = header(HINT);
    // The error is worth showing without them.
    let details = pb::ErrorDetails::decode(header(DETAILS).unwrap_or_default()).unwrap_or_default();
    Error {
        kind: kind(status.code()),
        message: status.message().to_owned(),
        hint: hint.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()),
        code: code_of(status),
        detail: details.detail.map(|detail| Box::new(detail.into())),
        subject: details.subject.and_then(subject).map(Box::new),
    }
}

/// The code that a status carries, if this version knows it.
pub fn code_of(status: &Status) -> Option<ErrorCode> {
    let name = status.metadata().get(CODE)?;
    ErrorCode::ALL.iter().copied().find(|code| name == code.name())
}

impl From<ErrorDetail> for Detail {
    fn from(detail: ErrorDetail) -> Self {
        match detail {
            ErrorDetail::RaiseQuota(name) => Self::RaiseQuota(name),
            ErrorDetail::ChangePolicy(name) => Self::ChangePolicy(name),
            ErrorDetail::RetryAfter(seconds) => Self::RetryAfterSecs(seconds),
            ErrorDetail::InvalidOption { name, rule } => {
                Self::InvalidOption(InvalidOption { name, rule })
            }
            ErrorDetail::Setting(path) => Self::Setting(path),
            ErrorDetail::WantedShell(image) => Self::WantedShell(image),
        }
    }
}

impl From<Detail> for ErrorDetail {
    fn from(detail: Detail) -> Self {
        match detail {
            Detail::RaiseQuota(name) => Self::RaiseQuota(name),
            Detail::ChangePolicy(name) => Self::ChangePolicy(name),
            Detail::RetryAfterSecs(seconds) => Self::RetryAfter(seconds),
            Detail::InvalidOption(InvalidOption { name, rule }) => {
                Self::InvalidOption { name, rule }
            }
            Detail::Setting(path) => Self::Setting(path),
            Detail::WantedShell(image) => Self::WantedShell(image),
        }
    }
}

impl From<Subject> for WireSubject {
    fn from(subject: Subject) -> Self {
        match subject {
            Subject::Network(name) => Self::Network(name),
            Subject::Port(number) => Self::Port(number.into()),
            Subject::Object { kind, name } => Self::Object(Object { kind, name }),
        }
    }
}

fn subject(subject: WireSubject) -> Option<Subject> {
    Some(match subject {
        WireSubject::Network(name) => Subject::Network(name),
        WireSubject::Port(number) => Subject::Port(number.try_into().ok()?),
        WireSubject::Object(Object { kind, name }) => Subject::Object { kind, name },
    })
}

const fn code(kind: ErrorKind) -> Code {
    match kind {
        ErrorKind::InvalidArgument => Code::InvalidArgument,
        ErrorKind::NotFound => Code::NotFound,
        ErrorKind::AlreadyExists => Code::AlreadyExists,
        ErrorKind::FailedPrecondition => Code::FailedPrecondition,
        ErrorKind::PermissionDenied => Code::PermissionDenied,
        ErrorKind::Unimplemented => Code::Unimplemented,
        ErrorKind::Unavailable => Code::Unavailable,
        ErrorKind::OutOfSequence => Code::Aborted,
        ErrorKind::Internal => Code::Internal,
    }
}

const fn kind(code: Code) -> ErrorKind {
    match code {
        Code::InvalidArgument | Code::OutOfRange => ErrorKind::InvalidArgument,
        Code::NotFound => ErrorKind::NotFound,
        Code::AlreadyExists => ErrorKind::AlreadyExists,
        Code::FailedPrecondition => ErrorKind::FailedPrecondition,
        Code::PermissionDenied | Code::Unauthenticated => ErrorKind::PermissionDenied,
        Code::Unimplemented => ErrorKind::Unimplemented,
        Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded => ErrorKind::Unavailable,
        Code::Aborted => ErrorKind::OutOfSequence,
        Code::Ok | Code::Unknown | Code::ResourceExhausted | Code::Internal | Code::DataLoss => {
            ErrorKind::Internal
        }
    }
}

/// Truncates the text with an ellipsis if it is too long.
fn cut(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let ellipsis = '…';
    let end = text.floor_char_boundary(bytes_max - ellipsis.len_utf8());
    format!("{}{ellipsis}", &text[..end])
}
