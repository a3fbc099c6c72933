//! Errors as gRPC statuses.

use skep_api::{CodedError, Error, ErrorCode, ErrorKind, Records, RetryAfter};
use skep_wire::{code_of, coded_status, from_status, records_of, to_status};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

const CODE: &str = "skep-code";
const MESSAGE_TEXT_BYTES_MAX: usize = 4096;
const HINT_BYTES_MAX: usize = 2048;
const RECORDS_BYTES_MAX: usize = 2048;

const KINDS: [ErrorKind; 9] = [
    ErrorKind::InvalidArgument,
    ErrorKind::NotFound,
    ErrorKind::AlreadyExists,
    ErrorKind::FailedPrecondition,
    ErrorKind::PermissionDenied,
    ErrorKind::Unimplemented,
    ErrorKind::Unavailable,
    ErrorKind::OutOfSequence,
    ErrorKind::Internal,
];

/// A status after a round trip through headers.
fn sent(status: &Status) -> Status {
    let response = status.clone().into_http::<()>();
    Status::from_header_map(response.headers()).expect("a status was sent")
}

#[test]
fn errors_cross_the_wire_unchanged() {
    for kind in KINDS {
        for hint in [None, Some(String::new()), Some("try `skep…`\nor not".to_owned())] {
            let error = Error { kind, message: "config `ä b` not\nfound, 100 %".to_owned(), hint };
            assert_eq!(from_status(&to_status(&error)), error);
            assert_eq!(from_status(&sent(&to_status(&error))), error);
        }
    }
}

#[test]
fn the_sent_code_decides_and_the_text_is_the_fallback() {
    for &code in ErrorCode::ALL {
        let reworded = CodedError::new(code, Error::invalid("new"));
        assert_eq!(code_of(&sent(&coded_status(&reworded))), Some(code));
        let error = code.error(&[]);
        let mut status = sent(&to_status(&error));
        assert_eq!(code_of(&status), error.code());
        assert_eq!(code_of(&Status::new(status.code(), status.message())), error.code());
        status.metadata_mut().insert(CODE, MetadataValue::from_static("of-a-later-release"));
        assert_eq!(code_of(&status), None);
    }
    let status = to_status(&Error::invalid("no such table: unknown method"));
    assert_eq!(status.metadata().get(CODE).unwrap(), "other");
    assert_eq!(code_of(&status), None);
}

#[test]
fn records_cross_the_wire_within_their_limit() {
    let error = Error::invalid("busy");
    let mut coded = CodedError::new(ErrorCode::RateLimited, error.clone());
    coded = coded.with(&RetryAfter::new(9));
    let status = sent(&coded_status(&coded));
    assert_eq!(from_status(&status), error);
    assert_eq!(records_of(status.metadata()).unwrap().get(), Ok(Some(RetryAfter::new(9))));
    assert_eq!(records_of(to_status(&error).metadata()), Ok(Records::default()));
    let large = format!(r#"{{"a": "{}"}}"#, "x".repeat(RECORDS_BYTES_MAX));
    coded.records = Records::decode(large.as_bytes()).unwrap();
    assert_eq!(coded_status(&coded).code(), Code::Internal);
}

#[test]
fn texts_that_would_not_fit_into_header_fields_are_cut() {
    let error = Error::invalid("ä".repeat(5000)).hint("ö".repeat(5000));
    let status = sent(&to_status(&error));
    let seen = from_status(&status);
    assert_eq!(seen.message.len(), MESSAGE_TEXT_BYTES_MAX - 1);
    assert!(seen.message.ends_with("ä…"));
    assert!(seen.hint.is_some_and(|hint| hint.len() <= HINT_BYTES_MAX && hint.ends_with('…')));
    let size: usize = to_status(&error)
        .into_http::<()>()
        .headers()
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len() + 32)
        .sum();
    assert!(size < 16 * 1024, "{size}");
}
