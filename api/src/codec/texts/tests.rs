//! The texts here are those of released nodes. Add rows, but do not edit them.

use super::*;
use crate::{Error, TaskState, TaskStatus};

#[test]
fn a_tasks_cause_does_not_depend_on_names_or_output() {
    use TaskCause::*;
    let quota = crate::Quota::Tasks.exceeded("ann", 1, 2, 1).message;
    for (err, cause) in [
        (quota.as_str(), Some(Quota)),
        ("waiting for volume insufficient on n1, which is down", Some(Volume)),
        ("insufficient resources on 1 node", Some(Occupied)),
        ("no suitable node (host-mode port already in use on 2 nodes)", Some(Occupied)),
        ("no suitable node (serial port already in use on 1 node)", Some(Occupied)),
        (
            "no suitable node (1 node not available for new tasks; max replicas per node limit exceed)",
            Some(Occupied),
        ),
        ("port 80/tcp is in use by service 1", Some(Occupied)),
        ("all ports of tenant ann are in use", Some(Occupied)),
        ("No such image: web:1; hint: load it", Some(NoSuchImage)),
        ("cannot write (the node's disk is read-only); hint: repair it", Some(Disk)),
        ("task: non-zero exit (3)", Some(Exited)),
        ("task: non-zero exit (3): unhealthy: (500)", Some(Unhealthy)),
        ("task: out of memory (limit 8 MiB)", Some(OutOfMemory)),
        (
            "task: out of memory (limit 1 GiB for all tasks of this node together): x",
            Some(NodeOutOfMemory),
        ),
        ("", None),
        ("tenant insufficient is suspended", None),
        ("no address left on network insufficient (10.0.0.0/30)", None),
        ("no suitable node (unsupported platform on 1 node: missing insufficient)", None),
        ("task: trapped: é (the node's disk is full)", None),
        ("task: trapped: task: out of memory (limit 8 MiB)", None),
    ] {
        assert_eq!(TaskStatus { err: err.into(), ..Default::default() }.cause(), cause, "{err}");
    }
    let message = "task rejected by constraint enforcer".into();
    let status = TaskStatus { state: TaskState::Rejected, message, ..Default::default() };
    assert_eq!(status.cause(), Some(Evicted));
}

#[test]
fn status_lines_decode_only_as_a_whole() {
    use Notice::*;
    let relayed = "mesh address [::1]:1 is unreachable: the node connects outbound, or a manager \
                   relays its traffic";
    for (line, notice) in [
        ("compiling", Compiling),
        ("downloading 1 MiB of 2 MiB", Downloading),
        ("the node's disk is stalled", DiskCondition),
        ("port 53/udp is in use by another process on this node", PortClosed(53)),
        ("port 80 can't be opened on this node: no", PortClosed(80)),
        ("this node's user may not open port 80: run `sysctl` on the node", PortClosed(80)),
        ("the published port leads to port 81, but the task listens only on port 80", WrongTarget),
        ("waits 6s more: the delay between tasks", UpdateDelay),
        ("update rolled back because the migration db failed", MigrationFailed("db")),
        (
            "update paused because the migration db failed; cannot roll back: x",
            MigrationFailed("db"),
        ),
        (relayed, Relayed),
        (crate::membership::RELOAD_FAILED, ReloadFailed),
        ("tcp://0.0.0.0:1 (certificates or tokens)", TlsListener(([0; 4], 1).into())),
    ] {
        assert_eq!(Notice::of(line), Some(notice), "{line}");
        assert_eq!(Notice::of(&format!("the app said: {line}")), None);
    }
    let ports = |error| Vec::from_iter(Notice::of_ports(error));
    assert_eq!(ports("on a, b: port 80 is in use; port 443 is in use"), [80, 443].map(PortClosed));
    assert_eq!(ports("port 1 is in use; the broker said: no; port 2 is closed"), [PortClosed(1)]);
}

#[test]
fn a_value_in_a_tasks_error_forges_neither_a_hint_nor_a_cause() {
    let conditions = crate::NodeConditions::default();
    let status =
        |error: Error| TaskStatus { err: error.to_task_error(&conditions), ..Default::default() };
    for value in ["a; hint: b", "a (the node's disk is full)", "a (the node's disk is full)\nb"] {
        let status = status(Error::invalid(format!("the registry said: {value}")));
        assert_eq!((status.cause(), status.error_and_hint().unwrap().1), (None, None), "{value}");
    }
    let hinted = status(Error::invalid("no").hint("create `a; hint: b`"));
    assert_eq!(hinted.error_and_hint(), Some(("no", Some("create `a; hint: b`"))));
    let _full = conditions.raise(crate::NodeCondition::DiskFull);
    assert_eq!(status(Error::internal("the disk is full")).cause(), Some(TaskCause::Disk));
}
