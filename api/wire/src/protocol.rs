//! The protocol's number, which is part of every call's path: `/skep.v2.Control/GetService`.
//!
//! Releases add fields and calls, and keep the number. Only the calls of `upgrade.proto` remain in
//! `skep.v1`, so neither side can misread a call of the other protocol.

use skep_api::{Error, ErrorKind, Result};
use tonic::Status;

/// The header of an error from a daemon of this protocol.
pub(crate) const HEADER: &str = "skep-protocol";
/// The number of this protocol.
pub const PROTOCOL: u32 = 2;

/// What remains of the first protocol.
const UPGRADE_CALLS: [&str; 5] =
    ["Ca/", "Readmission/Reissue", "Transfers/", "NodeControl/Info", "NodeControl/Restart"];

/// Refuses a call of an earlier protocol. A node of 0.7.0 would take an error of another kind for a
/// reachable manager, or for its own removal.
pub fn check_protocol(path: &str) -> Result<()> {
    match path.strip_prefix("/skep.v1.") {
        Some(call) if !UPGRADE_CALLS.iter().any(|kept| call.starts_with(kept)) => {
            Err(earlier_caller())
        }
        _ => Ok(()),
    }
}

/// The refusal of a client or node of an earlier protocol.
pub fn earlier_caller() -> Error {
    let version = env!("CARGO_PKG_VERSION");
    let message =
        format!("this client or node is Skep 0.7.0 or earlier, and cannot talk to Skep {version}");
    Error::new(ErrorKind::FailedPrecondition, message)
        .hint(format!("install Skep {version}, and on a node run `skep daemon restart`"))
}

/// Explains an error with which a daemon of an earlier protocol has refused a call.
pub fn earlier_daemon(status: &Status) -> Option<Error> {
    let headers = status.metadata();
    (headers.contains_key(crate::status::CODE) && !headers.contains_key(HEADER)).then(|| {
        let version = env!("CARGO_PKG_VERSION");
        let message =
            format!("the daemon is Skep 0.7.0 or earlier, and cannot talk to Skep {version}");
        Error::new(ErrorKind::FailedPrecondition, message)
            .hint(format!("install Skep {version} on its machine, and run `skep daemon restart`"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_calls_of_an_upgrade_remain_of_the_first_protocol() {
        for (path, is_served) in [
            ("/skep.v2.Control/ListServices", true),
            ("/skep.v1.Control/ListServices", false),
            ("/skep.v1.Dispatcher/Session", false),
            ("/skep.v1.Raft/Append", false),
            ("/skep.v1.NodeControl/LeaveSwarm", false),
            ("/skep.v1.NodeControl/Restart", true),
            ("/skep.v1.Ca/Issue", true),
        ] {
            let refusal = check_protocol(path).err().map(|error| error.kind);
            assert_eq!(refusal, (!is_served).then_some(ErrorKind::FailedPrecondition), "{path}");
        }
    }

    #[test]
    fn an_earlier_daemon_differs_from_this_one_and_from_the_transport() {
        let mut status = crate::to_status(&Error::invalid("no"));
        assert_eq!(earlier_daemon(&status), None);
        assert_eq!(earlier_daemon(&Status::unavailable("no connection")), None);
        status.metadata_mut().remove(HEADER);
        assert!(earlier_daemon(&status).is_some());
    }
}
