//! Errors as gRPC statuses: kind, code, message and hint cross the wire unchanged.

use skep_api::{CodedError, Error, ErrorCode, ErrorKind};
use tonic::metadata::{BinaryMetadataValue, MetadataMap, MetadataValue};
use tonic::{Code, Status};

use crate::protocol;
use crate::records::{RECORDS_BYTES_MAX, attach_records};

/// Carries an error's hint; `-bin`, so that any text may be in it.
const HINT: &str = "skep-hint-bin";
/// Carries the name of an error's code, or `other`. Skep 0.3.0 and earlier do not send it.
pub(crate) const CODE: &str = "skep-code";

/// The longest error message. It travels in headers, which hyper limits to 16 KiB, and
/// percent-encoding can triple it: 3 * 4096 plus a base64 hint fit.
const MESSAGE_TEXT_BYTES_MAX: usize = 4096;
/// The longest hint; see above.
const HINT_BYTES_MAX: usize = 2048;
const _: () = assert!(3 * MESSAGE_TEXT_BYTES_MAX + HINT_BYTES_MAX / 3 * 4 + 1024 < 16 * 1024);

/// The status that carries an error. A text beyond the limits is cut.
pub fn to_status(error: &Error) -> Status {
    coded_status(&error.clone().into())
}

/// Like [`to_status`], with the code and the records that the error got where it arose.
pub fn coded_status(coded: &CodedError) -> Status {
    let (error, mut metadata) = (&coded.error, MetadataMap::new());
    metadata.insert(protocol::HEADER, MetadataValue::from_static(protocol::NUMBER));
    metadata.insert(CODE, MetadataValue::from_static(coded.code.map_or("other", ErrorCode::name)));
    if let Err(too_large) = attach_records(&mut metadata, &coded.records) {
        return to_status(&too_large);
    }
    if let Some(hint) = &error.hint {
        let hint = cut(hint, HINT_BYTES_MAX);
        metadata.insert_bin(HINT, BinaryMetadataValue::from_bytes(hint.as_bytes()));
    }
    // The records take their room from the message.
    let taken = if coded.records.is_empty() { 0 } else { RECORDS_BYTES_MAX };
    let message = cut(&error.message, MESSAGE_TEXT_BYTES_MAX - taken);
    Status::with_metadata(code(error.kind), message, metadata)
}

/// The error that a status carries, also if it comes from tonic itself.
pub fn from_status(status: &Status) -> Error {
    let hint = status.metadata().get_bin(HINT).and_then(|value| value.to_bytes().ok());
    Error {
        kind: kind(status.code()),
        message: status.message().to_owned(),
        hint: hint.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()),
    }
}

/// The code that a status carries, if this version knows it. The text counts only if none was sent.
pub fn code_of(status: &Status) -> Option<ErrorCode> {
    match status.metadata().get(CODE) {
        Some(name) => ErrorCode::ALL.iter().copied().find(|code| name == code.name()),
        None => from_status(status).code(),
    }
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
