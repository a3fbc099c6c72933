use skep_api::{
    Id, NodeRole, NodeSpec, NodeState, Role, SecretBytes, StoreRecord, TaskState, Workload,
    WorkloadKind,
};

use crate::report::problems;
use crate::tests::{Cluster, cluster};
use crate::{
    Change, Force, Object, StoreName, StreamRequest, admit_remove_node, admit_rotate_secret,
    admit_task_stream, admit_update_node, begin_store_survey, explain_service, waits_for,
};

const KEY_VALUE: &str = "wasi:keyvalue/store@0.2.0-draft";
const SETTLE: &str = "run\nwait 90000\nlead\nrun\nwait 90\nrun\nwait 90\nrun";

/// `web` runs on the held node `a`, as a new leader finds it. Node `b` is free.
fn held(settings: &str) -> Cluster {
    cluster(&format!("node a\nsvc web {settings}\nrun\nnode a old unknown\nnode b\nrun"))
}

fn play(swarm: &mut Cluster, script: &str) {
    script.split("; ").for_each(|line| swarm.run(&format!("{line}\n{SETTLE}")));
}

/// The node of each wanted task of `web`, or `-` for none, and its image's tag if that is 2.
fn wanted(swarm: &Cluster) -> String {
    let view = swarm.view();
    let tasks = view.tasks_of(view.service_named("web").unwrap().id).filter(|it| it.is_wanted());
    let mut all = Vec::from_iter(tasks.map(|task| {
        let node = task.node.and_then(|node| view.node(node));
        let is_new = view.spec_of(task).unwrap().task.component.image.ends_with(":2");
        let tag = if is_new { ":2" } else { "" };
        format!("{}{tag}", node.map_or("-", |it| &it.description.hostname))
    }));
    all.sort();
    all.join(" ")
}

#[test]
fn only_a_described_node_of_an_earlier_level_that_is_not_down_is_held() {
    for (settings, expected) in [
        ("", false),
        ("old", true),
        ("old unknown", true),
        ("old drain", true),
        ("old manager seated", true),
        ("old down", false),
        ("upgraded", false),
    ] {
        let swarm = cluster(&format!("node a {settings}"));
        assert_eq!(swarm.view().find_node("a").unwrap().is_held(), expected, "{settings}");
    }
}

#[test]
fn a_held_node_keeps_its_tasks_and_gets_no_new_ones() {
    const UPDATE: &str = "update web image=web:2";
    const UPGRADED: &str = "update web image=web:2; node a upgraded ready";
    for (settings, script, expected) in [
        ("", "", "a"),
        ("", "update web replicas=3", "a b b"),
        ("", "node a ready; update web replicas=3", "a b b"),
        ("reserve-cpu=2", "node a cpu=1", "a"),
        ("label=skep.scale_to_zero:idle=60s", "", "a"),
        ("", UPDATE, "a"),
        ("volume=data", UPDATE, "a"),
        ("volume=data update.order=start-first", UPDATE, "a"),
        ("label=skep.rollout:1", UPDATE, "a"),
        ("mode=global", UPDATE, "a b:2"),
        ("mode=global label=skep.rollout:1", UPDATE, "a b:2"),
        ("volume=data", UPGRADED, "a:2"),
        ("mode=global", UPGRADED, "a:2 b:2"),
        ("", "node a drain", "b"),
        ("update.order=start-first", "node a drain", "b"),
        ("mode=global", "node a drain", "b"),
        ("volume=data", "node a drain", "a"),
        ("mode=global volume=data", "node a drain", "a b"),
        ("volume=data", "update web replicas=0; node a drain; update web replicas=1", "-"),
        ("", "rm node a force", "b"),
        ("volume=data label=skep.volume_affinity:preferred", "rm node a force", "b"),
    ] {
        let mut swarm = held(settings);
        play(&mut swarm, script);
        assert_eq!(wanted(&swarm), expected, "{settings}: {script}");
    }
    let swarm = cluster("node a old\nnode b\nsvc web mode=global\nrun");
    assert_eq!(wanted(&swarm), "b");
}

#[test]
fn its_task_stays_in_the_routes_and_outlasts_the_upgrade() {
    let mut swarm = held("label=skep.routes:a.test");
    let task = swarm.find("web.1").id;
    for script in ["", "node a upgraded ready"] {
        play(&mut swarm, script);
        let (view, found) = (swarm.view(), swarm.find("web.1"));
        assert_eq!((found.id, found.status.state), (task, TaskState::Running), "{script}");
        assert_eq!(crate::route_statuses(&view, &view)[0].tasks, 1, "{script}");
    }
}

#[test]
fn an_update_says_which_node_it_waits_for() {
    for settings in ["", "volume=data", "replicas=2 label=skep.rollout:1"] {
        let mut swarm = held(settings);
        play(&mut swarm, "update web image=web:2");
        let view = swarm.view();
        let web = view.service_named("web").unwrap();
        let wait = waits_for(&view, web, swarm.now).expect(settings).to_string();
        assert!(wait.ends_with("to be upgraded"), "{settings}: {wait}");
        let said = format!("{:?}", explain_service(&view, web, swarm.now));
        assert!(said.contains("node a needs an upgrade"), "{settings}: {said}");
    }
}

#[test]
fn a_held_node_is_a_problem_and_only_force_removes_it() {
    for script in ["", "node a drain", "node a ready"] {
        let mut swarm = held("volume=data");
        play(&mut swarm, script);
        let view = swarm.view();
        let [problem] = &problems::list(&view, &[], swarm.now)[..] else { panic!("{script}") };
        assert!(problem.cause.contains("needs an upgrade") && problem.cause.ends_with("go stale"));
        let refusal = admit_remove_node(&view, view.find_node("a").unwrap().id, Force::No);
        assert_eq!(refusal.unwrap_err().message, "node a needs an upgrade");
    }
}

#[test]
fn a_manager_that_a_recovery_has_left_out_is_not_held() {
    for (is_recovered, state, expected) in
        [(false, NodeState::Unknown, "a"), (true, NodeState::Down, "b")]
    {
        let mut swarm = held("");
        swarm.run("node a manager seated\nrun");
        if is_recovered {
            swarm.apply(begin_store_survey(&swarm.view()));
        }
        play(&mut swarm, "node a worker unseated");
        assert_eq!(swarm.view().find_node("a").unwrap().status.state, state);
        assert_eq!(wanted(&swarm), expected);
    }
}

#[test]
fn the_users_of_a_store_on_a_held_node_stay_where_it_admits_them() {
    for (script, expected) in [
        ("update web replicas=4", "a b b b"),
        ("update web replicas=4; node a upgraded ready; update web replicas=5", "a b b b c"),
        ("node a drain", "a b"),
        ("node b drain", "- a"),
    ] {
        let mut swarm = cluster("node a\nnode b\nsvc web replicas=2\nrun\nnode c");
        let view = swarm.view();
        let mut web = view.service_named("web").unwrap().clone();
        let mut workload = Workload::new(WorkloadKind::Http, "wasip2");
        workload.capabilities.insert(KEY_VALUE.to_owned());
        web.workload = Some(workload);
        let home = view.find_node("a").unwrap().id.into();
        let store = StoreRecord { id: Id::from_u128(1), home };
        let store = view.put_record("service:web/default", "", &store);
        let mut changes = vec![Change::Update(Object::Service(web)), store];
        for mut node in view.nodes().cloned() {
            node.description.advertise(&["wasip2"], &["http"], &[KEY_VALUE]);
            changes.push(Change::Update(Object::Node(node)));
        }
        swarm.apply(changes);
        swarm.run("node a old unknown\nrun");
        play(&mut swarm, script);
        assert_eq!(wanted(&swarm), expected, "{script}");
    }
}

#[test]
fn a_service_is_rebalanced_and_scaled_down_only_after_the_upgrade() {
    for (settings, demand, [before, after]) in [
        ("replicas=2 label=skep.rebalance:true", None, ["a a", "a b"]),
        ("label=skep.autoscale:max=2,requests=1", Some(2), ["a a", "a"]),
    ] {
        let mut swarm = cluster(&format!("node a\nsvc web {settings}\nrun"));
        let service = swarm.view().service_named("web").unwrap().id;
        swarm.apply(Vec::from_iter(demand.map(|tasks| Change::ServiceDemand { service, tasks })));
        swarm.run("run\nnode a old unknown\nnode b\nrun");
        for (script, expected) in [("", before), ("node a upgraded ready", after)] {
            play(&mut swarm, script);
            assert_eq!(wanted(&swarm), expected, "{settings}: {script}");
        }
    }
}

#[test]
fn a_rotation_restarts_its_task_only_after_the_upgrade() {
    for settings in ["", "mode=global"] {
        let mut swarm = cluster(&format!("node a\nsecret key\nsvc web secret=key {settings}\nrun"));
        let task = swarm.view().tasks().next().unwrap().id;
        swarm.run("node a old unknown\nnode b\nrun\nwait 1");
        let content = SecretBytes::new(b"new".to_vec());
        let rotation = admit_rotate_secret(&swarm.view(), "key", content, &mut swarm.ids);
        swarm.write(rotation.unwrap().0);
        for (script, stays) in [("", true), ("node a ready", true), ("node a upgraded", false)] {
            play(&mut swarm, script);
            let is_wanted = swarm.view().task(task).is_some_and(|it| it.is_wanted());
            assert_eq!(is_wanted, stays, "{settings}: {script}");
        }
    }
}

#[test]
fn a_store_moves_neither_from_nor_to_a_held_node() {
    for (from, to) in [("a", "b"), ("b", "a")] {
        let mut swarm = held("");
        let view = swarm.view();
        let [from, to] = [from, to].map(|host| view.find_node(host).unwrap().id);
        let store = StoreRecord { id: Id::from_u128(1), home: from.into() };
        swarm.apply(vec![view.put_record("service:web/default", "", &store)]);
        let name = StoreName::parse("service:web/default").unwrap();
        let refusal = name.admit_move(&swarm.view(), to.into()).unwrap_err();
        assert_eq!(refusal.message, "node a needs an upgrade");
        swarm.run("node a upgraded ready");
        assert_eq!(name.admit_move(&swarm.view(), to.into()).unwrap().0, store);
    }
}

#[test]
fn exec_and_a_promotion_say_that_it_needs_an_upgrade() {
    for (script, expected) in [
        ("", Some("node a needs an upgrade")),
        ("node a ready", Some("node a needs an upgrade")),
        ("node a upgraded ready", None),
    ] {
        let mut swarm = held("");
        swarm.run(script);
        let view = swarm.view();
        let node = view.find_node("a").unwrap();
        let spec = NodeSpec { role: NodeRole::Manager, ..node.spec.clone() };
        let promotion = admit_update_node(&view, node.id, node.meta.version, spec, &[].into());
        let (target, role) = ("web", Role::Admin);
        let exec = StreamRequest { target, node: None, is_exec: true, role, stack: None };
        for error in [promotion.err(), admit_task_stream(&view, exec).err()] {
            assert_eq!(error.map(|it| it.message).as_deref(), expected, "{script}");
        }
    }
}
