//! The faults that other commands show, and acknowledgements.

use skep_api::{Id, Node, StoreRecord};

use super::*;
use crate::{FEATURE_LEVEL, Object};

fn current(script: &str) -> Cluster {
    let mut swarm = cluster("node n1");
    swarm.run(script);
    swarm
}

fn node(swarm: &Cluster, name: &str) -> Id<Node> {
    swarm.view().find_node(name).unwrap().id
}

fn report(swarm: &mut Cluster, from: &str, faults: &NodeFaults) {
    let change = faults.clone().admit(&swarm.view(), node(swarm, from)).unwrap();
    swarm.apply(Vec::from_iter(change));
}

/// Gives the service `web` a store on `home`.
fn add_store(swarm: &mut Cluster, home: &str) -> Id<StoreRecord> {
    let record = StoreRecord { id: swarm.ids.next(), home: node(swarm, home).into() };
    swarm.apply(vec![swarm.view().put_record("service:web/default", "", &record)]);
    record.id
}

fn acknowledge(swarm: &mut Cluster, name: &str, secs: Option<u64>) -> skep_api::Result<()> {
    let (view, duration) = (swarm.view(), secs.map(Duration::from_secs));
    let problems = list(&view, &[], swarm.now);
    swarm.apply(vec![Acknowledgement::admit(&view, &problems, name, duration, swarm.now)?]);
    Ok(())
}

/// One scan of the leader.
fn scan(swarm: &mut Cluster, watch: &mut Watch) -> Vec<String> {
    let view = swarm.view();
    watch.observe(&view, list(&view, &[], swarm.now), swarm.now);
    swarm.apply(watch.ended_acknowledgements(&view, swarm.now));
    shown(swarm)
}

#[test]
fn a_port_is_one_problem_for_all_tasks_and_throttling_is_none() {
    for (error, expected) in [
        ("\"port 8080 is in use\" 8080", &["port-closed web"][..]),
        ("\"it listens on 81\" wrong-target", &["port-closed web"]),
        ("\"throttled by its log rate limit\"", &[]),
    ] {
        let states = format!("state web.1 running {error}\nstate web.2 running {error}");
        assert_eq!(shown(&current(&format!("svc web replicas=2\nrun\n{states}"))), expected);
    }
}

#[test]
fn a_device_that_is_shown_as_failing_is_a_problem() {
    let swarm = current("svc web mode=global\ndecide\nstate web.n1 ready \"waits for a manager\"");
    assert_eq!(shown(&swarm), ["replicas-missing web"]);
}

#[test]
fn a_node_reports_only_its_own_tasks_and_their_stores() {
    let mut swarm = current("svc web\nrun\nnode n2");
    let faults = NodeFaults {
        failing_requests: [swarm.find("web.1").id].into(),
        full_stores: [add_store(&mut swarm, "n1")].into(),
        ..NodeFaults::default()
    };
    report(&mut swarm, "n2", &faults);
    assert_eq!(swarm.view().all::<NodeFaults>().count(), 0);
    report(&mut swarm, "n1", &faults);
    assert_eq!(shown(&swarm), ["requests-failing web", "store-full service:web/default"]);
    assert_eq!(failing_services(&swarm.view()).len(), 1);
    swarm.run("update web replicas=0\nrun");
    assert!(shown(&swarm).is_empty() && failing_services(&swarm.view()).is_empty());
}

#[test]
fn a_failing_trigger_is_a_problem_unless_failing_requests_cover_it() {
    let mut swarm = current("svc web\nrun");
    let task = swarm.find("web.1").id;
    for (triggers, requests, expected) in [
        (Some(task), None, &["trigger-failing web"][..]),
        (Some(task), Some(task), &["requests-failing web"]),
        (None, None, &[]),
    ] {
        let mut faults = NodeFaults::default();
        faults.failing_triggers.extend(triggers);
        faults.failing_requests.extend(requests);
        report(&mut swarm, "n1", &faults);
        assert_eq!(shown(&swarm), expected);
    }
}

#[test]
fn a_route_is_a_problem_if_only_other_settings_can_make_it_work() {
    for (settings, expected) in [
        ("a.test", &[][..]),
        ("a.test replicas=0", &[]),
        (r#"{"host":"a.test","path":"/x","weight":0}"#, &["route-failing a.test/x"]),
    ] {
        let mut swarm = current("");
        let mut node = swarm.view().find_node("n1").unwrap().clone();
        node.description.level = FEATURE_LEVEL;
        swarm.apply(vec![Change::Update(Object::Node(node))]);
        swarm.run(&format!("svc web label=skep.routes:{settings}\nrun"));
        assert_eq!(shown(&swarm), expected, "{settings}");
    }
}

#[test]
fn an_unreachable_node_is_a_problem_unless_its_traffic_is_relayed() {
    let relayed = "the node connects outbound, or a manager relays its traffic";
    for (state, cause, expected) in [
        ("ready", "connection refused", &["node-unreachable n1"][..]),
        ("ready", relayed, &[]),
        ("down", "connection refused", &["node-down n1"]),
    ] {
        let mut swarm = current(&format!("node n1 {state}"));
        let mut node = swarm.view().find_node("n1").unwrap().clone();
        node.status.message = format!("mesh address [::1]:1 is unreachable: {cause}");
        node.status.is_relayed = cause == relayed;
        swarm.apply(vec![Change::Update(Object::Node(node))]);
        assert_eq!(shown(&swarm), expected, "{state} {cause}");
    }
}

#[test]
fn a_stray_copy_is_one_problem_while_a_service_uses_its_store() {
    let name = crate::StoreName::parse("service:web/default").unwrap();
    for (home, kind) in [(None, "store-unclaimed"), (Some("n1"), "store-degraded")] {
        let mut swarm = current("svc web\nrun\nnode n2");
        if let Some(home) = home {
            add_store(&mut swarm, home);
        }
        assert!(shown(&swarm).is_empty());
        let (id, node) = (Id::<StoreRecord>::from_u128(7), node(&swarm, "n2"));
        let identity = name.identity(&swarm.view());
        let copy =
            serde_json::json!({"id": id, "node": node, "identity": identity, "state": "unclaimed"});
        let copy: crate::state::StoreCopy = serde_json::from_value(copy).unwrap();
        swarm.apply(vec![swarm.view().put_record(&format!("{id}@{node}"), "", &copy)]);
        assert_eq!(shown(&swarm), [format!("{kind} {name}")]);
        swarm.run("rm web");
        assert!(shown(&swarm).is_empty());
    }
}

#[test]
fn one_offline_device_is_one_problem_that_names_its_consequences() {
    let mut swarm = current("node n2\nsvc web constraint=node.hostname==n2\nrun");
    add_store(&mut swarm, "n2");
    swarm.run("node n2 down\ndecide\nwait 600\ndecide");
    let (name, error) = ("photos".to_owned(), "its node is not available".to_owned());
    let backups =
        [BackupHealth { name, error, node: Some(node(&swarm, "n2")), ..Default::default() }];
    let alerts = |swarm: &Cluster| {
        Vec::from_iter(
            list(&swarm.view(), &backups, swarm.now).into_iter().filter(Problem::is_alerting),
        )
    };
    let [down] = &alerts(&swarm)[..] else { panic!("{:?}", alerts(&swarm)) };
    assert!(["photos", "service:web/default"].iter().all(|it| down.cause.contains(it)), "{down:?}");
    // The operator wanted the node off, but not the service.
    swarm.run("node n2 drain down\ndecide");
    let kinds = Vec::from_iter(alerts(&swarm).into_iter().map(|it| it.kind));
    assert_eq!(kinds, ["replicas-missing", "store-unavailable"]);
    swarm.run("rm web");
    assert_eq!(alerts(&swarm), []);
}

#[test]
fn a_store_without_its_files_is_one_problem() {
    let (swarm, store) = (current("svc web\nrun"), "service:web/default");
    let (view, node) = (swarm.view(), Some(node(&swarm, "n1")));
    let (name, error) = (format!("store {store}"), "no such file".to_owned());
    let backups = [BackupHealth { name, error, node, ..Default::default() }];
    let missing = of_missing_store(&view, &crate::StoreName::parse(store).unwrap(), swarm.now);
    assert_eq!(list_with(&view, &backups, vec![missing.clone()], swarm.now), [missing]);
}

#[test]
fn a_worker_is_replaced_only_by_a_namesake_that_joined_after_it_went_down() {
    for (script, count) in [
        ("node pi worker\nwait 9\nnode pi down\nwait 9\nnode new", 0),
        ("node pi worker\nnode new\nwait 9\nnode pi down", 1),
        ("node pi manager seated\nwait 9\nnode pi down\nwait 9\nnode new", 1),
    ] {
        let mut swarm = current(script);
        let mut new = swarm.view().find_node("new").unwrap().clone();
        new.description.hostname = "pi".to_owned();
        swarm.apply(vec![Change::Update(Object::Node(new))]);
        assert_eq!(shown(&swarm).len(), count, "{script}");
    }
}

#[test]
fn an_acknowledgement_ends_when_its_problem_changes_or_ends() {
    for (change, count) in
        [("wait 9000", 0), ("update web image=web:2", 1), ("node n1 label.a=b", 1)]
    {
        let mut swarm = current("svc web constraint=node.labels.a==b\nrun");
        let mut watch = Watch::new(swarm.now);
        acknowledge(&mut swarm, "web", None).unwrap();
        assert!(scan(&mut swarm, &mut watch).is_empty());
        swarm.run(&format!("{change}\nrun"));
        scan(&mut swarm, &mut watch);
        swarm.run("node n1 label.a=c\nrun");
        assert_eq!(scan(&mut swarm, &mut watch).len(), count, "{change}");
    }
}

#[test]
fn an_acknowledgement_for_a_time_outlasts_a_recovery() {
    let mut swarm = current("node n1 down");
    let mut watch = Watch::new(swarm.now);
    assert!(acknowledge(&mut swarm, "n2", None).unwrap_err().message.contains("`n2`"));
    assert!(acknowledge(&mut swarm, "n1", Some(0)).unwrap_err().message.contains("from 1s"));
    acknowledge(&mut swarm, "n1", Some(600)).unwrap();
    for (script, count) in [("node n1 ready", 0), ("wait 500\nnode n1 down", 0), ("wait 100", 1)] {
        swarm.run(script);
        assert_eq!(scan(&mut swarm, &mut watch).len(), count, "{script}");
    }
    assert_eq!(swarm.view().all::<Acknowledgement>().count(), 0);
}

#[test]
fn a_new_leader_keeps_the_acknowledgement_of_a_problem_that_it_has_yet_to_see() {
    let mut swarm = current("node n1 down");
    acknowledge(&mut swarm, "n1", None).unwrap();
    let watch = Watch::new(swarm.now);
    let ended = |secs| {
        watch
            .ended_acknowledgements(&swarm.view(), swarm.now.after(Duration::from_secs(secs)))
            .len()
    };
    assert_eq!([ended(59), ended(60)], [0, 1]);
}

#[test]
fn an_acknowledged_problem_is_neither_sent_nor_reported_as_resolved() {
    let acknowledged_from = |start: u64| {
        move |at: u64| {
            let acknowledgement = (at >= start).then_some(Acknowledgement::Until(Time::ZERO));
            let known = |it| Problem { acknowledgement: acknowledgement.clone(), ..it };
            Vec::from_iter(lost(0..u64::from(at < 300)).into_iter().map(known))
        }
    };
    let sent = |start| messages(&mut webhook(WebhookType::Json), 0..500, acknowledged_from(start));
    assert_eq!((sent(30), sent(100)), (vec![], vec![(60, 1, 0), (360, 0, 1)]));
}

#[test]
fn acknowledgements_and_faults_keep_their_stored_form() {
    let stored = include_str!("../../../../../../tests/golden/level-9.problems.json").trim();
    let records: (Acknowledgement, Acknowledgement, NodeFaults) =
        serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&records).unwrap(), stored);
}
