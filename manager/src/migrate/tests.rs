//! The old forms here are those of released versions. Add rows, but do not edit them.

use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use serde_json::{Value, json};
use skep_api::{
    Cluster, ClusterSpec, Id, IdGen, Meta, Node, NodeCondition, NodeDescription, PortConfig,
    Provenance, RoutePorts, Service, ServiceSpec, TaskCause, TaskState, TaskStatus, Time, Verdict,
    Workload, WorkloadKind,
};
use skep_manager_core::{
    Change, Entry, Object, StackRequest, Store, View, admit_stack, note_interfaces, revision,
};

use super::*;
use crate::encode::{entry_from_pb, entry_to_pb, snapshot_from_pb, snapshot_to_pb};

const KEY_VALUE: &str = "wasi:keyvalue/store@0.2.0-draft";

/// Converts a message, and checks that a second conversion changes nothing.
fn migrated<T: Clone + PartialEq + std::fmt::Debug>(mut message: T, convert: fn(&mut T)) -> T {
    convert(&mut message);
    let mut again = message.clone();
    convert(&mut again);
    assert_eq!(again, message);
    message
}

fn old_node(platforms: &[&str], labels: &[(&str, &str)]) -> NodeDescription {
    let platforms = platforms.iter().map(|&it| it.to_owned()).collect();
    let engine_labels = labels.iter().map(|&(key, value)| (key.into(), value.into())).collect();
    let old = pb::NodeDescription { platforms, engine_labels, level: 10, ..Default::default() };
    migrated(old, node::description).try_into().unwrap()
}

#[test]
fn a_node_keeps_its_level_and_shows_the_same_engine_labels() {
    let shown = [
        ("skep.compiles_for", "x86_64,aarch64"),
        ("skep.devices", "/a|/b,/c"),
        ("skep.engine", "wasmtime-48.0.12-3a-x86_64+v3"),
        ("skep.kept_compilers", "wasmtime-48.0.8-2a-x86_64"),
        ("skep.routes.error", "port 8443 is in use"),
        ("skep.routes.http_port", "0"),
        ("skep.routes.https_port", "8443"),
        ("skep.seal_key", "file"),
    ];
    let hidden = [
        ("skep.capabilities", "trigger:http,routes,apps,wasi:logging/logging,worker-only"),
        ("skep.conditions", "later,disk-full"),
        ("skep.last_seen", "1970-01-01T00:00:01Z"),
        ("skep.certificate_expiry", "1970-01-01T00:00:02Z"),
    ];
    let node = old_node(&["wasip2", "wasip2+apps"], &[&shown[..], &hidden].concat());
    let shown = shown.map(|(key, value)| (key.to_owned(), value.to_owned()));
    assert_eq!(node.engine_labels(), BTreeMap::from(shown));
    let names = ["trigger:http", "wasi:logging/logging", "wasip2", "worker-only"];
    assert_eq!(Vec::from_iter(&node.capabilities), names);
    assert_eq!(node.conditions, BTreeSet::from([NodeCondition::DiskFull]));
    let dates = [1, 2].map(|second| Some(Time::from_secs(second)));
    assert_eq!([node.last_seen, node.certificate_expiry], dates);
    assert_eq!((node.level, node.serial_port("/c")), (10, Some(1)));
    assert_eq!(node.closed_route_ports, [8443]);

    let first = old_node(&["wasip2"], &[]);
    assert!(first.has("wasip2") && first.has("trigger:command") && first.has("trigger:http"));
    assert_eq!((first.engine.has_compiler(), first.route_ports), (None, RoutePorts::default()));
}

fn old_status(state: TaskState, message: &str, err: &str) -> TaskStatus {
    let (state, message, err) = (state as u32, message.to_owned(), err.to_owned());
    let old = pb::TaskStatus { state, message, err, ..Default::default() };
    migrated(old, texts::task_status).try_into().unwrap()
}

#[test]
fn a_tasks_cause_does_not_depend_on_names_or_output() {
    use TaskCause::*;
    for (err, cause) in [
        ("quota `tasks` exceeded for tenant ann: 1 in use", Some(Quota)),
        ("waiting for volume insufficient on n1, which is down", Some(Volume)),
        ("insufficient resources on 1 node", Some(Occupied)),
        ("no suitable node (host-mode port already in use on 2 nodes)", Some(Occupied)),
        (
            "no suitable node (1 node not available; max replicas per node limit exceed)",
            Some(Occupied),
        ),
        ("port 80/tcp is in use by service 1", Some(Occupied)),
        ("all ports of tenant ann are in use", Some(Occupied)),
        ("No such image: web:1; hint: load it", Some(NoSuchImage)),
        ("cannot write (the node's disk is read-only); hint: repair it", Some(Disk)),
        ("task: non-zero exit (3)", Some(Exited)),
        ("task: non-zero exit (3): unhealthy: (500)", Some(Unhealthy)),
        ("task: out of memory (limit 8 MiB)", Some(OutOfMemory)),
        ("task: out of memory: the tenant's memory quota", Some(TenantOutOfMemory)),
        (
            "task: out of memory (limit 1 GiB for all tasks of this node together): x",
            Some(NodeOutOfMemory),
        ),
        ("", None),
        ("tenant insufficient is suspended", None),
        ("no suitable node (unsupported platform on 1 node: missing insufficient)", None),
        ("task: trapped: é (the node's disk is full)", None),
        ("task: trapped: task: out of memory (limit 8 MiB)", None),
    ] {
        let status = old_status(TaskState::Failed, "", err);
        assert_eq!((status.cause, status.err.as_str()), (cause, err));
    }
}

#[test]
fn a_status_keeps_its_hint_ports_progress_and_verdict() {
    use TaskState::{Failed, Preparing, Rejected, Running};
    let hinted = old_status(Rejected, "", "no; hint: create `a; hint: b`");
    assert_eq!(hinted.error_and_hint(), Some(("no", Some("create `a; hint: b`"))));
    assert_eq!(old_status(Failed, "", "task: trapped: a; hint: b").hint, None);
    let ports = "port 53/udp is in use; the published port leads to port 1, but no; port 2 is shut";
    let ports = old_status(Running, "started", ports);
    assert_eq!((ports.closed_ports, ports.cause), (vec![53], Some(TaskCause::WrongTarget)));
    for (state, message, cause) in [
        (Rejected, "task rejected by constraint enforcer", TaskCause::Evicted),
        (Preparing, "compiling", TaskCause::Compiling),
        (Preparing, "downloading 1 MiB of 2 MiB", TaskCause::Downloading),
    ] {
        assert_eq!(old_status(state, message, "").cause, Some(cause));
    }
    for (message, verdict) in [
        ("not confirmed by its node", Some(Verdict::Unconfirmed)),
        ("confirmed by its node", Some(Verdict::Confirmed)),
        ("rolled back by its node", Some(Verdict::RolledBack)),
        ("started", None),
    ] {
        assert_eq!(old_status(Running, message, "").verdict, verdict);
    }
}

#[test]
fn the_messages_of_updates_and_nodes_keep_their_meaning() {
    let message = "update paused because the migration db failed; cannot roll back: x".to_owned();
    let update = migrated(pb::UpdateStatus { message, ..Default::default() }, texts::update_status);
    assert_eq!(update.failed_migration.as_deref(), Some("db"));
    let cause = "the node connects outbound, or a manager relays its traffic";
    let message = format!("mesh address [::1]:1 is unreachable: {cause}");
    assert!(
        migrated(pb::NodeStatus { message, ..Default::default() }, texts::node_status).is_relayed
    );
}

#[test]
fn a_provisioner_keeps_its_templates() {
    for (stack, role, templates) in [
        ("@provisioner", pb::Role::Provisioner, &[][..]),
        ("@provisioner:a,b", pb::Role::Provisioner, &["a", "b"]),
        ("@provisioner:", pb::Role::Provisioner, &[""]),
        ("provisioner", pb::Role::Viewer, &[]),
    ] {
        let read = migrated(pb::Access { stack: Some(stack.into()), ..Default::default() }, access);
        assert_eq!((read.role(), read.stack.is_some()), (role, role == pb::Role::Viewer));
        assert_eq!(read.templates, templates);
    }
}

#[test]
fn a_task_keeps_its_node_labels_and_its_generic_resources() {
    let stored = include_str!("../../../tests/golden/level-7.frozen-labels.txt").trim_end();
    let count = |count| pb::Generic { generic: Some(pb::generic::Generic::Count(count)) };
    let generic = BTreeMap::from([(stored.to_owned(), count(0)), ("gpu".to_owned(), count(1))]);
    let (generic, labels) = migrated((generic, None), |it| node_labels(&mut it.0, &mut it.1));
    assert_eq!(Vec::from_iter(generic.into_keys()), ["gpu"]);
    let values = [("site".to_owned(), "barn".to_owned())].into();
    assert_eq!(labels, Some(pb::FrozenLabels { values, is_whole: false }));
}

#[test]
fn records_get_the_fields_of_their_ports_and_workloads() {
    let old = (json!({"name": "a@b@::1"}), json!({"platform": "wasip3+apps,interpreters,a:b/c"}));
    let new = (
        json!({"name": "a@b", "host_ip": "::1"}),
        json!({"platform": "wasip3", "capabilities": ["a:b/c"], "content": "interpreted"}),
    );
    let [old, new] = [old, new].map(|(port, workload)| {
        let spec = json!({"spec": {"endpoint": {"ports": [port]}}});
        [
            ("pin/a/b", json!({"spec": spec, "workload": workload})),
            ("revision-spec/s/1", spec),
            ("rollout/a", json!({"workload": workload})),
            ("rollout/b", json!({"workload": null})),
            ("rollback-workload/a", workload),
            ("retained-connectivity/a", json!({"entries": [{"ports": [port]}]})),
            ("pin", json!({"workload": {"platform": "wasip2+apps"}})),
        ]
    });
    for ((name, old), (_, new)) in old.into_iter().zip(new) {
        let (name, data) = (name.to_owned(), old.to_string().into_bytes());
        let read = migrated(pb::ConfigSpec { name, data, ..Default::default() }, records::record);
        assert_eq!(serde_json::from_slice::<Value>(&read.data).unwrap(), new, "{}", read.name);
    }
}

#[test]
fn a_pruned_service_keeps_the_address_of_its_port() {
    let record = |name: &str, host_ip: Option<String>| {
        let port = pb::PortConfig { name: name.to_owned(), host_ip, ..Default::default() };
        let endpoint = Some(pb::EndpointSpec { ports: vec![port], ..Default::default() });
        let spec = Some(pb::ServiceSpec { endpoint, ..Default::default() });
        let service = pb::Service { spec, ..Default::default() }.encode_to_vec();
        let json = json!({"stack": "s", "service": BASE64_STANDARD.encode(service)});
        let (name, data) = ("pruned-service/a".to_owned(), json.to_string().into_bytes());
        pb::ConfigSpec { name, data, ..Default::default() }
    };
    assert_eq!(migrated(record("@::1", None), records::record), record("", Some("::1".into())));
}

/// The changes of a deploy of one service with this port and workload, and of its revision.
fn deploy(view: &View, port: PortConfig, workload: &Workload, imports: &[&str]) -> Vec<Change> {
    let mut spec = ServiceSpec { name: "s_web".to_owned(), ..ServiceSpec::default() };
    "web:1".clone_into(&mut spec.task.component.image);
    let mode = skep_api::PublishMode::Host;
    spec.endpoint.ports.push(PortConfig { target: 80, published: 8080, mode, ..port });
    let request = StackRequest { stack: "s".into(), services: vec![spec], ..Default::default() };
    let mut changes = admit_stack(view, request, &mut IdGen::from_u64(view.version())).unwrap().0;
    for change in &mut changes {
        if let Change::Create(Object::Service(it)) | Change::Update(Object::Service(it)) = change {
            it.workload = Some(workload.clone());
        }
    }
    note_interfaces(view, &mut changes, |_| imports.iter().map(|&it| it.to_owned()).collect());
    let by = ("ann", &Provenance::default(), Time::ZERO);
    changes.extend(revision::record(view, &changes, by, &|_| Vec::new()));
    changes
}

fn web(store: &Store) -> Service {
    store.view().service_named("s_web").unwrap().clone()
}

fn revision_ids(store: &Store) -> Vec<String> {
    let view = store.view();
    let history = revision::History::of(&view, "s", &|_| Vec::new());
    history.entries().map(|entry| entry.id.clone()).collect()
}

#[test]
fn an_unchanged_deploy_after_the_upgrade_changes_no_service_and_adds_no_revision() {
    let entry = |changes| Entry { time: Time::from_secs(1), changes };
    let names = format!("trigger:http,layers,interpreters,apps,{KEY_VALUE}");
    let description = old_node(&["wasip3"], &[("skep.capabilities", names.as_str())]);
    let (meta, spec, status, role) = Default::default();
    let node = Node { id: Id::from_u128(2), meta, spec, description, status, role, seat: None };
    let swarm =
        Cluster { id: Id::from_u128(1), meta: Meta::default(), spec: ClusterSpec::default() };
    let founding = entry([Object::Cluster(swarm), Object::Node(node)].map(Change::Create).into());
    let [mut old, mut replayed] = [Store::new(), Store::new()];
    for store in [&mut old, &mut replayed] {
        store.apply(1, &founding).unwrap();
    }

    let empty = old.view();

    // With the old forms in its fields, a spec has the bytes and the digest that 0.7.0 gave it.
    let port = PortConfig { name: "@127.0.0.1".to_owned(), ..PortConfig::default() };
    let platform = format!("wasip3+apps,interpreters,layers,{KEY_VALUE}");
    let first =
        entry(deploy(&old.view(), port, &Workload::new(WorkloadKind::Http, &platform), &[]));
    old.apply(2, &first).unwrap();
    let read = entry_from_pb(pb::Entry { level: 10, ..entry_to_pb(&first) }).unwrap();
    for level in [10, TYPED_LEVEL] {
        assert_eq!(entry_from_pb(pb::Entry { level, ..entry_to_pb(&read) }).unwrap(), read);
    }
    replayed.apply(2, &read).unwrap();
    let stored = pb::Snapshot { level: 10, ..snapshot_to_pb(&old.view().snapshot()) };
    let mut upgraded = Store::restore(snapshot_from_pb(stored).unwrap()).unwrap();
    assert_eq!(upgraded.view().snapshot(), replayed.view().snapshot());

    let (before, port) = (web(&upgraded), PortConfig::default());
    let port = PortConfig { host_ip: "127.0.0.1".parse().ok(), ..port };
    let (fresh, imports) =
        (Workload::new(WorkloadKind::Http, "wasip3"), [KEY_VALUE, "interpreters", "layers"]);
    let again = deploy(&upgraded.view(), port.clone(), &fresh, &imports);
    assert!(!again.iter().any(revision::is_recording), "{again:?}");
    upgraded.apply(3, &entry(again)).unwrap();
    assert_eq!(web(&upgraded).spec, before.spec);
    assert_eq!((revision_ids(&upgraded), revision_ids(&old).len()), (revision_ids(&old), 1));
    let created = deploy(&empty, port, &fresh, &imports);
    assert_eq!(created.iter().find_map(Change::written_service).unwrap().workload, before.workload);
}
