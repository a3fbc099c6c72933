//! Errors as gRPC statuses.

use skep_api::{Error, ErrorCode, ErrorDetail, ErrorKind, Subject};
use skep_wire::{code_of, from_status, to_status};
use tonic::Status;
use tonic::metadata::MetadataValue;

const CODE: &str = "skep-code";
const MESSAGE_TEXT_BYTES_MAX: usize = 4096;
const HINT_BYTES_MAX: usize = 2048;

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
            let error = Error { hint, ..Error::new(kind, "config `ä b` not\nfound, 100 %") };
            assert_eq!(from_status(&to_status(&error)), error);
            assert_eq!(from_status(&sent(&to_status(&error))), error);
        }
    }
}

#[test]
fn only_the_sent_code_counts() {
    for &code in ErrorCode::ALL {
        let error = Error::invalid("any text").with_code(code);
        let mut status = sent(&to_status(&error));
        assert_eq!(from_status(&status), error);
        status.metadata_mut().insert(CODE, MetadataValue::from_static("of-a-later-release"));
        assert_eq!(code_of(&status), None);
    }
    assert_eq!(code_of(&Status::not_found("node not found")), None);
}

#[test]
fn the_codes_that_an_upgrade_needs_keep_their_names() {
    use ErrorCode::*;
    let names = [NodeNotFound, NodeRemoved, MemberRemoved, Locked].map(ErrorCode::name);
    assert_eq!(names, ["node-not-found", "node-removed", "member-removed", "locked"]);
}

#[test]
fn details_and_subjects_cross_the_wire_within_their_limit() {
    let refused = || Error::invalid("no");
    let service = |name: String| Subject::Object { kind: "service".into(), name };
    for error in [
        refused().with_detail(ErrorDetail::RaiseQuota("tasks".into())),
        refused().with_detail(ErrorDetail::ChangePolicy("ports".into())),
        refused().with_detail(ErrorDetail::RetryAfter(0)),
        refused().with_detail(ErrorDetail::WantedShell("skep-shell:1".into())),
        refused().in_setting("networks").about(Subject::Network("back".into())),
        refused().about(Subject::Port(2377)),
        Error::invalid_option("skep.idle", "must be a duration").about(service("web".into())),
    ] {
        assert_eq!(from_status(&sent(&to_status(&error))), error);
    }
    let large = refused().about(service("x".repeat(5000)));
    assert_eq!(from_status(&sent(&to_status(&large))), refused());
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
