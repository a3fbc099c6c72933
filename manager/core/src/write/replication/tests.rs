use std::collections::BTreeMap;

use skep_api::{
    AssignmentItem, Result, StoreGroupLeader, StoreGroupReport, StoreSpec, StoreTable, Tenant,
    Workload, WorkloadKind,
};

use super::*;
use crate::state::{AwaitingReplication, Change, Object};
use crate::tests::{Cluster, cluster, service_spec};
use crate::write::stores::{HeldStore, Retirement, StoreName, StoreReport};
use crate::{FEATURE_LEVEL, admit_create_service, admit_update_settings};

const REPLICATED: &str = r#"{"default": {"replicated": true}}"#;
const SINGLE: &str = r#"{"default": {"replicated": false}}"#;

/// A swarm whose nodes run this release, except those named `old...`.
fn swarm(script: &str) -> Cluster {
    let mut swarm = cluster("");
    run(&mut swarm, script);
    swarm
}

fn three_managers() -> Cluster {
    swarm("node a manager\nnode b manager\nnode c manager\nnode w")
}

/// Runs a script, then reconciles the group until nothing changes.
fn run(swarm: &mut Cluster, script: &str) {
    swarm.run(script);
    let view = swarm.view();
    for node in view.nodes() {
        let mut node = node.clone();
        node.description.level = FEATURE_LEVEL;
        node.description.advertise(&["wasip2"], &[], &[]);
        swarm.apply(vec![Change::Update(Object::Node(node))]);
    }
    for _ in 0..3 {
        let changes = reconcile_group(&swarm.view(), &mut swarm.ids);
        swarm.apply(changes);
    }
    assert_eq!(reconcile_group(&swarm.view(), &mut swarm.ids), []);
}

fn write(swarm: &mut Cluster, changes: Vec<Change>) -> Result<()> {
    admit_replication(&swarm.view(), &changes)?;
    swarm.apply(changes);
    run(swarm, "");
    Ok(())
}

/// Creates a service of the stack `shop` that uses key-value stores.
fn deploy(swarm: &mut Cluster, name: &str, stores: &str) -> Result<()> {
    let mut spec = service_spec(name, &["label=com.docker.stack.namespace:shop"]);
    spec.labels.insert(StoreSpec::OPTION.to_owned(), stores.to_owned());
    let mut changes = admit_create_service(&swarm.view(), spec, &mut swarm.ids)?.changes;
    for change in &mut changes {
        if let Change::Create(Object::Service(service)) = change {
            service.meta.stack = "shop".to_owned();
            let capabilities = ["wasi:keyvalue/store@0.2.0-draft".to_owned()].into();
            service.workload =
                Some(Workload { capabilities, ..Workload::new(WorkloadKind::Http, "wasip2") });
        }
    }
    write(swarm, changes)
}

fn set_default(swarm: &mut Cluster) -> Result<()> {
    let values = BTreeMap::from([("replicate-stores".to_owned(), "true".to_owned())]);
    let changes = Vec::from_iter(admit_update_settings(&swarm.view(), &values)?);
    write(swarm, changes)
}

fn id(swarm: &Cluster, node: &str) -> Id<Node> {
    swarm.view().find_node(node).unwrap().id
}

fn name() -> StoreName {
    StoreName::parse("shop/default").unwrap()
}

fn put_store(swarm: &mut Cluster, home: impl Into<StoreHome>) -> StoreRecord {
    let record = StoreRecord { id: swarm.ids.next(), home: home.into() };
    swarm.apply(vec![swarm.view().put_record("shop/default", "shop", &record)]);
    record
}

/// `node` reports that it leads, and that the wanted nodes are the voters.
fn settle(swarm: &mut Cluster, node: &str) {
    let view = swarm.view();
    let group = group(&view).unwrap();
    let mut leader = StoreGroupLeader::new(id(swarm, node), view.version());
    leader.voters.clone_from(&group.wanted);
    leader.current.clone_from(&group.wanted);
    leader.settled = Some(group.revision);
    leader.is_empty = !has_replicated_stores(&view);
    let change = admit_report(&view, leader.node, group.id, &StoreGroupReport::Leader(leader));
    swarm.apply(vec![change.unwrap()]);
    run(swarm, "");
}

/// Three managers that hold the store `shop/default`.
fn replicating() -> Cluster {
    let mut swarm = three_managers();
    deploy(&mut swarm, "shop_web", REPLICATED).unwrap();
    settle(&mut swarm, "a");
    put_store(&mut swarm, StoreHome::Group);
    settle(&mut swarm, "a");
    swarm
}

/// The wanted, the leaving and the retired nodes.
fn shown(swarm: &Cluster) -> [String; 3] {
    let view = swarm.view();
    let group = group(&view).unwrap();
    let leaving = group.members.difference(&group.wanted).collect();
    [group.wanted.iter().collect(), leaving, group.retired.keys().collect()]
        .map(|nodes: Vec<_>| nodes.into_iter().map(|node| host_name(&view, *node)).collect())
}

#[test]
fn a_deploy_needs_three_nodes_and_names_those_that_do_not_count() {
    for (script, reason) in [
        ("node a manager\nnode b\nnode c", "the swarm has 1 manager"),
        ("node a manager\nnode b manager\nnode c manager down", "3 managers; c is not ready"),
        (
            "node a manager\nnode b manager\nnode c manager label.skep.stores=true",
            "1 node labelled skep.stores=true",
        ),
    ] {
        let mut swarm = swarm(script);
        for error in [deploy(&mut swarm, "shop_web", REPLICATED), set_default(&mut swarm)] {
            let message = error.unwrap_err().message;
            assert!(message.contains("needs 3 nodes") && message.ends_with(reason), "{message}");
        }
        deploy(&mut swarm, "shop_web", SINGLE).unwrap();
        assert_eq!(group(&swarm.view()), None);
    }
}

#[test]
fn a_new_store_waits_for_the_group_and_follows_its_declaration_or_the_default() {
    let mut swarm = three_managers();
    let worker = id(&swarm, "w");
    let home = |swarm: &Cluster| first_home(&swarm.view(), &name(), worker).map_err(|e| e.kind);
    deploy(&mut swarm, "shop_web", "{}").unwrap();
    assert_eq!(home(&swarm), Ok(worker.into()));
    set_default(&mut swarm).unwrap();
    assert_eq!(home(&swarm), Err(skep_api::ErrorKind::Unavailable));
    settle(&mut swarm, "a");
    assert_eq!(home(&swarm), Ok(StoreHome::Group));
    deploy(&mut swarm, "shop_cache", SINGLE).unwrap();
    assert_eq!(home(&swarm), Ok(worker.into()));
    deploy(&mut swarm, "shop_orders", REPLICATED).unwrap();
    assert_eq!(home(&swarm), Ok(StoreHome::Group));
}

#[test]
fn only_a_declaration_converts_an_existing_store() {
    let mut swarm = three_managers();
    let worker = id(&swarm, "w");
    let record = put_store(&mut swarm, worker);
    set_default(&mut swarm).unwrap();
    settle(&mut swarm, "b");
    assert_eq!(due_conversions(&swarm.view()), []);
    deploy(&mut swarm, "shop_web", REPLICATED).unwrap();
    assert_eq!(due_conversions(&swarm.view()), [(name(), StoreHome::Group)]);
    run(&mut swarm, "node w down");
    assert_eq!(due_conversions(&swarm.view()), []);
    assert_eq!(
        store_warnings(&swarm.view(), &name(), record),
        ["store shop/default is not replicated yet: its home node is not available"]
    );
    put_store(&mut swarm, StoreHome::Group);
    deploy(&mut swarm, "shop_cache", SINGLE).unwrap();
    assert_eq!(due_conversions(&swarm.view()), []);
    run(&mut swarm, "rm shop_web");
    assert_eq!(due_conversions(&swarm.view()), [(name(), id(&swarm, "b").into())]);
}

#[test]
fn members_change_only_when_three_nodes_can_take_over() {
    let mut swarm = replicating();
    run(&mut swarm, "node c down\nnode w label.skep.stores=true\nnode x label.skep.stores=true");
    assert_eq!(shown(&swarm), ["abc", "", ""]);
    run(&mut swarm, "node a label.skep.stores=true");
    assert_eq!(shown(&swarm), ["awx", "bc", ""]);
    settle(&mut swarm, "a");
    assert_eq!(shown(&swarm), ["awx", "", "bc"]);
    run(&mut swarm, "node c gone\nnode x gone");
    settle(&mut swarm, "a");
    assert_eq!(shown(&swarm), ["aw", "", "b"]);
    let record = name().find(&swarm.view()).unwrap();
    assert!(store_warnings(&swarm.view(), &name(), record)[0].contains("only 2 of 3 copies"));
    deploy(&mut swarm, "shop_api", REPLICATED).unwrap();
    run(&mut swarm, "node b label.skep.stores=true");
    assert_eq!(shown(&swarm), ["abw", "", ""]);
}

/// Returns whether the report has changed the record.
fn send_report(swarm: &mut Cluster, node: &str, report: &StoreGroupReport) -> bool {
    let view = swarm.view();
    let change = admit_report(&view, id(swarm, node), group(&view).unwrap().id, report);
    let Some(change) = change else { return false };
    swarm.apply(vec![change]);
    run(swarm, "");
    true
}

#[test]
fn the_group_shrinks_as_demoted_members_leave() {
    let mut swarm = replicating();
    for (node, wanted) in [("c", "ab"), ("b", "a")] {
        assert!(!send_report(&mut swarm, node, &StoreGroupReport::Leaving));
        run(&mut swarm, &format!("node {node} worker"));
        assert!(send_report(&mut swarm, node, &StoreGroupReport::Leaving));
        assert_eq!(shown(&swarm), [wanted, node, ""]);
        settle(&mut swarm, "a");
        assert_eq!(leaving_warning(&swarm.view(), id(&swarm, node)), None);
        run(&mut swarm, &format!("node {node} gone"));
        assert_eq!(group_outage(&swarm.view()), None);
    }
}

#[test]
fn damaged_and_full_copies_are_shown_and_let_no_member_leave() {
    let mut swarm = replicating();
    let [a, b, c] = ["a", "b", "c"].map(|node| id(&swarm, node));
    let mut leader = group(&swarm.view()).unwrap().leader.clone().unwrap();
    (leader.current, leader.damaged, leader.full) = ([a].into(), [b].into(), [c].into());
    assert!(send_report(&mut swarm, "a", &StoreGroupReport::Leader(leader)));
    let view = swarm.view();
    assert_eq!(copies(&view), [(a, "serving"), (b, "damaged"), (c, "full")]);
    let warnings = store_warnings(&view, &name(), name().find(&view).unwrap()).join("\n");
    for part in ["node b has a damaged copy", "node c has no room", "only 1 of 3"] {
        assert!(warnings.contains(part), "{warnings}");
    }
    run(&mut swarm, "node a worker");
    assert!(!send_report(&mut swarm, "a", &StoreGroupReport::Leaving));
    assert!(leaving_warning(&swarm.view(), a).is_some());
}

#[test]
fn a_failed_founder_is_replaced_and_an_unused_group_ends() {
    let mut swarm = swarm("node a manager\nnode b manager\nnode c manager\nnode d manager");
    deploy(&mut swarm, "shop_web", REPLICATED).unwrap();
    let first = group(&swarm.view()).unwrap().id;
    run(&mut swarm, "node a down");
    assert_ne!(group(&swarm.view()).unwrap().id, first);
    assert_eq!(shown(&swarm), ["bcd", "", "abcd"]);
    settle(&mut swarm, "b");
    run(&mut swarm, "rm shop_web");
    assert_eq!(shown(&swarm), ["", "", "abcd"]);
}

#[test]
fn no_write_puts_a_tenants_copy_on_a_node_that_its_policy_excludes() {
    let mut swarm = three_managers();
    let allow = |swarm: &mut Cluster, nodes: &[&str]| {
        let mut tenant = Tenant::new("1".to_owned(), "shop");
        tenant.policy.nodes = nodes.iter().map(|node| (*node).to_owned()).collect();
        let change = swarm.view().put_record("shop", "shop", &tenant);
        write(swarm, vec![change])
    };
    let excludes = |outcome: Result<()>, node: &str| {
        let message = outcome.unwrap_err().message;
        assert!(message.contains(&format!("node {node}, which the policy of tenant")), "{message}");
    };
    allow(&mut swarm, &["a", "b"]).unwrap();
    excludes(deploy(&mut swarm, "shop_web", REPLICATED), "c");
    set_default(&mut swarm).unwrap();
    excludes(deploy(&mut swarm, "shop_web", "{}"), "c");
    allow(&mut swarm, &["a", "b", "c"]).unwrap();
    deploy(&mut swarm, "shop_web", REPLICATED).unwrap();
    settle(&mut swarm, "a");
    excludes(allow(&mut swarm, &["b", "c"]), "a");
    let mut promoted = swarm.view().find_node("w").unwrap().clone();
    promoted.spec.role = skep_api::NodeRole::Manager;
    excludes(write(&mut swarm, vec![Change::Update(Object::Node(promoted))]), "w");
    run(&mut swarm, "node joined manager");
    assert_eq!(shown(&swarm), ["abc", "", ""]);
}

#[test]
fn a_lost_majority_is_reported_and_recovered_from_one_copy() {
    let mut swarm = replicating();
    run(&mut swarm, "node a down\nnode b down");
    let (view, survivor) = (swarm.view(), id(&swarm, "c"));
    let outage = group_outage(&view).unwrap();
    assert!(outage.message.ends_with("2 of 3 nodes are not available (a, b)"), "{outage:?}");
    assert_eq!(possible_survivors(&view), [survivor, id(&swarm, "w")].into());
    let old = group(&view).unwrap().id;
    let longer = Survivor::new(survivor, old, 9, false);
    let other = |group, leads| Survivor::new(id(&swarm, "b"), group, 8, leads);
    let choose = |copies: &[Survivor], node| choose_survivor(&view, copies, node);
    assert_eq!(choose(&[longer, other(old, false)], None), Ok(longer));
    let earlier = other(Id::from_u128(1), false);
    assert_eq!(choose(&[longer, earlier], Some(earlier.node)), Ok(earlier));
    for (copies, reason) in [
        (vec![], "no available node has a usable copy"),
        (vec![longer, other(old, true)], "node b serves"),
        (vec![longer, earlier], "separated by an earlier recovery"),
    ] {
        assert!(choose(&copies, None).unwrap_err().message.contains(reason), "{reason}");
    }
    let change = admit_recovery(&view, longer, Some(old), &mut swarm.ids).unwrap();
    swarm.apply(vec![change]);
    assert!(admit_recovery(&swarm.view(), longer, Some(old), &mut swarm.ids).is_err());
    settle(&mut swarm, "c");
    assert_eq!(shown(&swarm), ["c", "", ""]);
    assert_eq!(group_outage(&swarm.view()), None);
    assert!(leaving_warning(&swarm.view(), survivor).is_some());
    run(&mut swarm, "node a ready\nnode b ready");
    assert_eq!(shown(&swarm), ["abc", "", ""]);
}

#[test]
fn after_a_restore_the_groups_unlisted_store_is_adopted_and_never_created_empty() {
    let mut swarm = replicating();
    let (view, record) = (swarm.view(), name().find(&swarm.view()).unwrap());
    let forgotten = view.remove_record::<StoreRecord>("shop/default");
    swarm.apply(forgotten.into_iter().chain(crate::begin_store_survey(&view)).collect());
    for node in view.nodes() {
        let (changes, _) =
            StoreReport::new(node.id.into(), b"", Vec::new()).admit_rest(&swarm.view());
        swarm.apply(changes);
    }
    let message = name().admit_first_use(&swarm.view()).unwrap_err().message;
    assert!(message.contains("replicated stores"), "{message}");
    assert!(admit_reporter(&swarm.view(), id(&swarm, "b")).is_err());
    admit_reporter(&swarm.view(), id(&swarm, "a")).unwrap();
    let held = HeldStore::new(record.id, name().identity(&view));
    let report = StoreReport::new(StoreHome::Group, b"", vec![held.clone()]);
    swarm.apply(report.admit_adoption(&swarm.view(), &held).unwrap());
    swarm.apply(Vec::from_iter(end_survey(&swarm.view())));
    assert_eq!(name().find(&swarm.view()), Ok(record));
    assert!(!is_survey_pending(&swarm.view()));

    let view = swarm.view();
    let mut removal = name().retire(&view, Some(record), Retirement::Delete);
    removal.extend(view.remove_record::<StoreRecord>("shop/default"));
    swarm.apply(removal);
    assert_eq!(report.admit_rest(&swarm.view()).1.delete, [record.id]);
}

#[test]
fn after_a_restore_without_the_group_no_new_group_replaces_its_copies() {
    let mut swarm = three_managers();
    let [a, b, c] = ["a", "b", "c"].map(|node| id(&swarm, node));
    assert!(!takes_group_copy(&swarm.view(), a));
    swarm.apply(crate::begin_store_survey(&swarm.view()));
    deploy(&mut swarm, "shop_web", REPLICATED).unwrap();
    let view = swarm.view();
    assert!(group(&view).is_none() && takes_group_copy(&view, a));
    let held = HeldStore::new(swarm.ids.next(), name().identity(&view));
    // A copy that lacks the store does not take back what another node has reported.
    for (node, stores) in [(a, vec![held]), (b, Vec::new())] {
        swarm.apply(StoreReport::of_group_copy(node, stores).admit_rest(&swarm.view()).0);
    }
    assert_eq!([a, b, c].map(|node| takes_group_copy(&swarm.view(), node)), [false, false, true]);
    for report in view.nodes().map(|node| StoreReport::new(node.id.into(), b"", Vec::new())) {
        swarm.apply(report.admit_rest(&swarm.view()).0);
    }
    assert!(!takes_group_copy(&swarm.view(), c));
    run(&mut swarm, "");
    assert_eq!(group(&swarm.view()), None);
    let message = name().admit_first_use(&swarm.view()).unwrap_err().message;
    assert!(message.contains("unclaimed data"), "{message}");
}

#[test]
fn a_restored_state_retires_no_copy_until_the_leader_has_confirmed_it() {
    let restore = |swarm: &mut Cluster, script: &str| {
        swarm.apply(crate::begin_store_survey(&swarm.view()));
        run(swarm, script);
    };
    let mut swarm = replicating();
    run(&mut swarm, "node c worker\nnode x manager");
    settle(&mut swarm, "a");
    assert_eq!(shown(&swarm), ["abx", "", "c"]);
    restore(&mut swarm, "");
    assert_eq!(shown(&swarm), ["abx", "c", ""]);
    settle(&mut swarm, "a");
    assert_eq!(shown(&swarm), ["abx", "", "c"]);

    // Saved while the group was starting, and while it was empty.
    for (has_started, expected) in [(false, ["", "", ""]), (true, ["abc", "", ""])] {
        let mut swarm = three_managers();
        deploy(&mut swarm, "shop_web", REPLICATED).unwrap();
        if has_started {
            settle(&mut swarm, "a");
        }
        restore(&mut swarm, "node a unknown\nrm shop_web");
        assert_eq!(shown(&swarm), expected);
    }
}

#[test]
fn a_members_disk_condition_is_named() {
    let mut swarm = replicating();
    let mut node = swarm.view().find_node("b").unwrap().clone();
    node.description.conditions = [skep_api::NodeCondition::DiskReadOnly].into();
    swarm.apply(vec![Change::Update(Object::Node(node))]);
    let view = swarm.view();
    let warnings = store_warnings(&view, &name(), name().find(&view).unwrap());
    assert_eq!(warnings, ["node b holds replicated stores, and its disk is read-only"]);
}

#[test]
fn after_a_rebuild_stores_run_on_one_node_until_there_are_three() {
    let mut swarm = replicating();
    swarm.run("rm shop_web\nnode b gone\nnode c gone");
    swarm.apply(forget_group(&swarm.view()));
    let home = id(&swarm, "a");
    let record = put_store(&mut swarm, home);
    run(&mut swarm, "");
    let warnings = store_warnings(&swarm.view(), &name(), record);
    assert!(warnings[0].ends_with("needs 3 nodes, and the swarm has 1 manager"), "{warnings:?}");
    assert_eq!(serde_json::to_string(&AwaitingReplication {}).unwrap(), "{}");
    run(&mut swarm, "node x manager\nnode y manager");
    settle(&mut swarm, "x");
    assert_eq!(due_conversions(&swarm.view()), [(name(), StoreHome::Group)]);
    put_store(&mut swarm, StoreHome::Group);
    run(&mut swarm, "");
    assert_eq!(swarm.view().all::<AwaitingReplication>().count(), 0);
}

#[test]
fn a_rebuild_keeps_a_group_of_which_a_worker_has_a_copy() {
    for (managers, is_kept) in [(&["a", "b"][..], true), (&["a", "b", "c"], false)] {
        let mut swarm = replicating();
        for host in managers {
            let mut node = swarm.view().find_node(host).unwrap().clone();
            node.role = skep_api::NodeRole::Manager;
            swarm.apply(vec![Change::Update(Object::Node(node))]);
        }
        swarm.apply(crate::write::backup::lose_nodes(&swarm.view(), id(&swarm, "w"), true));
        assert_eq!(name().find(&swarm.view()).unwrap().is_replicated(), is_kept);
    }
}

#[test]
fn members_get_the_stores_and_clients_the_members() {
    let mut swarm = replicating();
    run(&mut swarm, "task shop_web.1 running w");
    let view = swarm.view();
    let table = |node: &str| -> StoreTable {
        let mut items = crate::write::stores::assignments(&view, id(&swarm, node)).into_iter();
        let table = items.find_map(|item| match item {
            AssignmentItem::Stores(table) => Some(StoreTable::clone(&table)),
            _ => None,
        });
        table.unwrap()
    };
    let record = name().find(&view).unwrap();
    let member = table("b");
    let clients = &member.group.as_ref().unwrap().stores.hosted[&record.id].clients;
    assert_eq!(*clients, [id(&swarm, "w")].into());
    assert!(member.hosted.is_empty());
    let client = table("w").group.unwrap();
    assert_eq!((client.group.members.len(), client.group.leader), (3, None));
    assert_eq!(client.stores, StoreTable::default());
}

#[test]
fn a_write_that_relies_on_the_group_also_rewrites_its_record() {
    let is_guarded = |swarm: &Cluster, name: &str, home| {
        let record = StoreRecord { id: Id::from_u128(9), home };
        let mut changes = vec![swarm.view().put_record(name, "shop", &record)];
        guard_group(&swarm.view(), &mut changes);
        matches!(&changes[1..], [Change::Update(group)] if group.is_record::<StoreGroup>())
    };
    let mut swarm = three_managers();
    deploy(&mut swarm, "shop_web", REPLICATED).unwrap();
    let node = StoreHome::Node(id(&swarm, "w"));
    assert!(is_guarded(&swarm, "shop/default", StoreHome::Group));
    assert!(!is_guarded(&swarm, "shop/default", node));
    put_store(&mut swarm, StoreHome::Group);
    assert!(is_guarded(&swarm, "shop/default", node));
    assert!(!is_guarded(&swarm, "shop/other", StoreHome::Group));
}
