//! The texts here are those of released nodes. Add rows, but do not edit them.

use super::*;
use crate::ErrorKind::{
    FailedPrecondition, Internal, InvalidArgument, NotFound, PermissionDenied, Unavailable,
};
use crate::{Error, ErrorCode};

#[test]
fn each_code_has_its_released_name_kind_and_text() {
    let locked = "Swarm is encrypted and needs to be unlocked before it can be used. Please use \
                  \"skep swarm unlock\" to unlock it.";
    let rows: [(_, &[&str], _, _); 7] = [
        ("node-not-found", &[], NotFound, "node not found"),
        (
            "node-removed",
            &["ID"],
            PermissionDenied,
            "Permission denied: node ID was removed from swarm",
        ),
        ("member-removed", &[], PermissionDenied, "raft: member was removed from the cluster"),
        ("unknown-method", &["/a/B"], PermissionDenied, "Permission denied: unknown method /a/B"),
        ("invalid-name", &[], InvalidArgument, "name must be valid as a DNS name component"),
        ("locked", &[], Unavailable, locked),
        ("store-in-use", &["s/db", "a, b"], FailedPrecondition, "store s/db is in use by a, b"),
    ];
    for later in &ErrorCode::ALL[rows.len()..] {
        assert_eq!(later.error(&[]).code(), None, "{later:?} must not be read from a text");
    }
    for (&code, (name, values, kind, text)) in ErrorCode::ALL.iter().zip(rows) {
        let error = Error::new(kind, text);
        assert_eq!((code.name(), error.code()), (name, Some(code)));
        assert_eq!(code.error(values), error);
        assert_eq!(Error::new(kind, format!("service {text}")).code(), None);
        assert_eq!(Error::new(Internal, text).code().is_some(), code == ErrorCode::MemberRemoved);
    }
    let denied = |why| Error::new(PermissionDenied, format!("Permission denied: {why}")).code();
    assert_eq!(denied("there is no call /skep.v1.Stores/List"), Some(ErrorCode::UnknownMethod));
    assert_eq!(denied("/skep.v1.Transfers/Get is not available to nodes"), None);
    assert_eq!(denied("node a says that b was removed from swarm"), None);
}

#[test]
fn only_an_errors_source_points_to_the_disk() {
    use DiskSymptom::*;
    for (message, symptom) in [
        ("cannot record the move: No space left on device (os error 28); free some", Some(Failure)),
        ("cannot write: Read-only file system (os error 30) at path \"/a\"", Some(Failure)),
        ("cannot store a download of 1 MiB: No space left on device", Some(Failure)),
        ("unable to open database file: /a/db", Some(Failure)),
        ("the database is locked; try again", Some(Timeout)),
        ("No such image: space:1", None),
        ("service space not found", None),
        ("no such table: disk", None),
        ("UNIQUE constraint failed: users.locked", None),
        ("cannot open `a (os error 28)`: Permission denied (os error 13)", None),
    ] {
        assert_eq!(DiskSymptom::of(message), symptom, "{message}");
    }
}

#[test]
fn a_quoted_hint_or_reason_has_no_meaning() {
    use Detail::*;
    let quota = crate::Quota::Tasks.exceeded("ann", 1, 2, 1).hint.unwrap();
    for (text, detail) in [
        (quota.as_str(), RaiseQuota("tasks")),
        ("an administrator can allow it with `skep tenant update --ports`", ChangePolicy("ports")),
        ("try again in 61 s", RetryAfter(61)),
        (
            "label skep.idle: `a: b` must be a duration",
            InvalidOption("idle", "`a: b` must be a duration"),
        ),
        ("its content does not match its digest", WrongDigest),
        ("the store is moving to another node; the call had no effect", StoreMoving),
        ("the home node needs an upgrade", UnknownStoreRequest),
    ] {
        assert_eq!(Detail::of(text), Some(detail), "{text}");
        assert_eq!(Detail::of(&format!("no such table: {text}")), None);
    }
    assert_eq!(Detail::of("no (through the proxy `p:1`) (`r` refers to this host)"), Some(Proxy));
    assert_eq!(Detail::of("try again in a moment"), None);
}
