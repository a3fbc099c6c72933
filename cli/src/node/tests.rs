use std::collections::BTreeMap;

use clap::Parser;
use serde_json::{Value, json};
use skep_api::{
    Bytes, Digest, Id, Meta, NanoCpus, NodeDescription, NodeState, NodeStatus, RaftSeat,
};

use super::list::{RowContext, digest, more, wanted};
use super::*;
use crate::args::{Cli, Verb};

fn parsed(line: &str) -> args::Node {
    let args = ["skep", "node"].into_iter().chain(line.split(' '));
    let Verb::Node(verb) = Cli::try_parse_from(args).expect("it parses").verb else {
        panic!("not a verb of nodes");
    };
    verb
}

fn changed(line: &str) -> CliResult<NodeSpec> {
    let args::Node::Update(args) = parsed(&format!("update {line}")) else {
        panic!("not node update");
    };
    let labels = BTreeMap::from([("zone".to_owned(), "a".to_owned())]);
    let mut spec = NodeSpec { labels, ..NodeSpec::default() };
    change(&mut spec, &args).map(|()| spec)
}

#[test]
fn flags_change_what_they_name_and_nothing_else() {
    let labels = |all: &[(&str, &str)]| -> BTreeMap<String, String> {
        all.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    };
    let base = || NodeSpec { labels: labels(&[("zone", "a")]), ..NodeSpec::default() };
    for (line, expected) in [
        ("n1", base()),
        ("--availability drain n1", NodeSpec { availability: Availability::Drain, ..base() }),
        ("--availability=pause n1", NodeSpec { availability: Availability::Pause, ..base() }),
        ("--role manager n1", NodeSpec { role: NodeRole::Manager, ..base() }),
        (
            "--label-add disk=ssd --label-rm zone n1",
            NodeSpec { labels: labels(&[("disk", "ssd")]), ..base() },
        ),
    ] {
        assert_eq!(changed(line).ok(), Some(expected), "{line}");
    }
}

#[test]
fn invalid_values_are_refused_in_swarms_words() {
    for (line, message) in [
        ("--availability foo n1", "Error response from daemon: invalid Availability: \"foo\""),
        ("--role foo n1", "Error response from daemon: invalid Role: \"foo\""),
        ("--label-rm nosuch n1", "key nosuch doesn't exist in node's labels"),
    ] {
        assert_eq!(changed(line).map_err(|error| error.message), Err(message.to_owned()));
    }
}

#[test]
fn several_nodes_are_promoted_and_demoted_at_once() {
    let names = |verb| match verb {
        args::Node::Promote(names) => ("promote", names.names),
        args::Node::Demote(names) => ("demote", names.names),
        other => panic!("{other:?}"),
    };
    assert_eq!(names(parsed("promote n1 n2")), ("promote", vec!["n1".into(), "n2".into()]));
    assert_eq!(names(parsed("demote n1")), ("demote", vec!["n1".into()]));
    assert!(Cli::try_parse_from(["skep", "node", "promote"]).is_err());
}

fn node(number: u128, role: NodeRole) -> Node {
    Node {
        id: Id::from_u128(number),
        meta: Meta::default(),
        spec: NodeSpec { role, ..NodeSpec::default() },
        description: NodeDescription {
            hostname: format!("node{number}"),
            cpus: NanoCpus(4_000_000_000),
            memory: Bytes(256 << 20),
            tasks_max: Some(9000),
            engine_version: "0.1.0".to_owned(),
            capabilities: ["wasip2".to_owned(), "wasip1".to_owned()].into(),
            ..NodeDescription::default()
        },
        status: NodeStatus { state: NodeState::Ready, ..NodeStatus::default() },
        role,
        seat: (role == NodeRole::Manager)
            .then(|| RaftSeat { raft_id: 7, addr: "10.99.0.1:2377".to_owned() }),
    }
}

#[test]
fn behaviour_191_role_changes_are_reported_in_dockers_words() {
    let (worker, manager) = (node(1, NodeRole::Worker), node(2, NodeRole::Manager));
    for (name, node, role, text) in [
        ("n1", &worker, NodeRole::Manager, "Node n1 promoted to a manager in the swarm."),
        ("n2", &manager, NodeRole::Worker, "Manager n2 demoted in the swarm."),
        ("n2", &manager, NodeRole::Manager, "Node 0000000000000000000000002 is already a manager."),
        ("n1", &worker, NodeRole::Worker, "Node 0000000000000000000000001 is already a worker."),
    ] {
        assert_eq!(role_message(name, node, role), text);
    }
}

fn about() -> RowContext {
    let id = |number: u128| Id::<Node>::from_u128(number).to_string();
    RowContext {
        leader: id(1),
        reachable: [id(1), id(2)].into(),
        own: id(2),
        root: Some(Digest([1; 32])),
    }
}

#[test]
fn a_row_has_dockers_keys_and_no_other() {
    let row = about().row(&node(1, NodeRole::Manager), true);
    let expected = json!({
        "ID": "0000000000000000000000001",
        "Self": false,
        "Hostname": "node1",
        "Status": "Ready",
        "Availability": "Active",
        "ManagerStatus": "Leader",
        "TLSStatus": "Unknown",
        "EngineVersion": "0.1.0"
    });
    assert_eq!(Value::Object(row), expected);
}

#[test]
fn managers_are_leader_reachable_or_not() {
    let mut joining = node(4, NodeRole::Manager);
    joining.seat = None;
    for (node, status) in [
        (node(1, NodeRole::Manager), "Leader"),
        (node(2, NodeRole::Manager), "Reachable"),
        (node(3, NodeRole::Manager), "Unreachable"),
        (joining, ""),
        (node(5, NodeRole::Worker), ""),
    ] {
        assert_eq!(about().row(&node, false)["ManagerStatus"], status, "{}", node.id);
    }
}

#[test]
fn the_star_marks_the_node_that_is_asked_in_tables_only() {
    let own = node(2, NodeRole::Manager);
    assert_eq!(about().row(&own, true)["ID"], "0000000000000000000000002 *");
    assert_eq!(about().row(&own, false)["ID"], "0000000000000000000000002");
    assert_eq!(about().row(&own, false)["Self"], true);
}

#[test]
fn a_certificate_is_of_the_root_or_needs_rotation() {
    let with = |issuer| {
        let mut node = node(1, NodeRole::Worker);
        node.description.issuer = issuer;
        node
    };
    let unknown = RowContext { root: None, ..about() };
    for (about, issuer, status) in [
        (about(), Some(Digest([1; 32])), "Ready"),
        (about(), Some(Digest([2; 32])), "Needs Rotation"),
        (about(), None, "Unknown"),
        (unknown, Some(Digest([1; 32])), "Unknown"),
    ] {
        assert_eq!(about.row(&with(issuer), false)["TLSStatus"], status);
    }
}

#[test]
fn a_roots_digest_is_that_of_its_der() {
    // Base64 of "abc": the digest covers the bytes, not their armour.
    let pem = "-----BEGIN CERTIFICATE-----\nYWJj\n-----END CERTIFICATE-----\n";
    let hex = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    assert_eq!(digest(pem).map(|digest| digest.hex()), Some(hex.to_owned()));
    assert_eq!(digest("no certificate"), None);
}

#[test]
fn the_wide_list_says_what_a_node_can_run() {
    let row = more(&node(1, NodeRole::Worker));
    let expected =
        json!({ "CPUs": "4", "Memory": "256MiB", "TasksMax": "9000", "WASI": "0.1, 0.2" });
    assert_eq!(Value::Object(row), expected);
}

#[test]
fn filters_are_dockers() {
    let read = |filters: &[&str]| {
        wanted(&filters.iter().map(|filter| (*filter).to_owned()).collect::<Vec<_>>())
    };
    let all = ["id=a", "name=n", "label=os=x", "node.label=zone=a", "role=Manager"];
    let (request, membership) = read(&all).expect("all are known");
    assert_eq!(request.id_prefixes, ["a"]);
    assert_eq!(request.name_prefixes, ["n"]);
    assert_eq!(request.labels, ["os=x"]);
    assert_eq!(request.node_labels, ["zone=a"]);
    assert_eq!(request.roles, ["manager"]);
    assert!(membership.is_empty());
    let (request, membership) = read(&["membership=pending"]).expect("it is known");
    assert_eq!(request, pb::ListRequest::default());
    assert_eq!(membership, ["pending".to_owned()].into());
    for (filter, message) in [
        ("bogus=1", "Error response from daemon: Invalid filter 'bogus'"),
        ("role=boss", "Error response from daemon: Invalid role filter: 'boss'"),
        ("membership=x", "Error response from daemon: Invalid membership filter: 'x'"),
    ] {
        assert_eq!(read(&[filter]).map_err(|error| error.message), Err(message.to_owned()));
    }
}

#[test]
fn an_unknown_reserved_label_is_accepted_with_a_warning() {
    assert!(changed("--label-add skep.hearbeat=60s n1").is_ok());
    for key in ["skep.hearbeat", "Skep.Heartbeat"] {
        let warning = label_warning(key, "").expect(key);
        assert!(warning.ends_with("did you mean `skep.heartbeat`?"), "{warning}");
    }
    for key in ["skep.heartbeat", "zone", "skeptic"] {
        assert_eq!(label_warning(key, ""), None, "{key}");
    }
    assert_eq!(label_warning("skep.stores", "true"), None);
    assert!(label_warning("skep.stores", "yes").expect("a warning").contains("has no effect"));
}

#[test]
fn a_node_that_is_down_shows_when_it_was_seen_and_that_its_certificate_expired() {
    let mut device = node(1, NodeRole::Worker);
    let seen = |device: &skep_api::Node| super::dates::fields(device)["LastSeen"].to_string();
    device.status.state = skep_api::NodeState::Ready;
    device.description.certificate_expiry = Some(skep_api::Time::from_secs(9));
    assert!(seen(&device).contains("now") && super::dates::warning(&device).is_none());
    device.status.state = skep_api::NodeState::Down;
    assert!(seen(&device).contains("or earlier"));
    assert!(super::dates::warning(&device).unwrap().contains("skep node readmit"));
    device.description.last_seen = Some(skep_api::Time::from_secs(1));
    device.description.certificate_expiry = Some(skep_api::Time::from_nanos(u64::MAX));
    assert!(seen(&device).ends_with("years ago\"") && super::dates::warning(&device).is_none());
}
