use skep_api::{Error, ErrorKind};
use skep_wire::{check_protocol, earlier_daemon, to_status};
use tonic::Status;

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
    let mut status = to_status(&Error::invalid("no"));
    assert_eq!(earlier_daemon(&status), None);
    assert_eq!(earlier_daemon(&Status::unavailable("no connection")), None);
    status.metadata_mut().remove("skep-protocol");
    assert!(earlier_daemon(&status).is_some());
}
