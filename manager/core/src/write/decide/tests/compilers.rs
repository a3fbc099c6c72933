//! Workers without a compiler, after the managers have moved to another wasmtime version.

use skep_api::TaskState::{Pending, Running};
use skep_api::{NodeEngine, UpdateState};

use crate::tests::{Cluster, cluster};
use crate::{Change, Object, explain_task};

const OLD: &str = "wasmtime-48.0.8-2a-x86_64";
const NEW: &str = "wasmtime-48.0.12-2a-x86_64";

fn set_engine(swarm: &mut Cluster, name: &str, engine: &str, compiles_for: &[&str]) {
    let view = swarm.view();
    let mut node = view.nodes().find(|node| node.description.hostname == name).unwrap().clone();
    node.description.engine = NodeEngine::new(engine, compiles_for, &[]);
    swarm.apply(vec![Change::Update(Object::Node(node))]);
}

/// `web` runs on `w1` alone, and the manager was upgraded since.
fn upgraded(options: &str) -> Cluster {
    let mut swarm = cluster("node m1 manager seated drain\nnode w1");
    set_engine(&mut swarm, "m1", OLD, &["x86_64"]);
    set_engine(&mut swarm, "w1", OLD, &[]);
    swarm.run(&format!("svc web image=web@1 {options}\nrun"));
    set_engine(&mut swarm, "m1", NEW, &["x86_64"]);
    swarm
}

fn update_state(swarm: &Cluster) -> UpdateState {
    swarm.view().service_named("web").unwrap().update_status.as_ref().unwrap().state
}

#[test]
fn a_task_keeps_running_until_its_worker_can_get_the_new_images_code() {
    for (options, slot) in [
        ("replicas=1", "web.1"),
        ("replicas=1 reserve-cpu=3", "web.1"),
        ("replicas=1 update.order=start-first", "web.1"),
        ("mode=global", "web.w1"),
    ] {
        let mut swarm = upgraded(options);
        swarm.run("update web image=web@2\nrun\nwait 30\nrun");
        let old = swarm.find(&format!("{slot}/a"));
        assert_eq!((old.desired, old.status.state), (Running, Running), "{options}");
        let new = swarm.find(slot);
        assert!(new.status.err.contains("no manager compiles for 1 node"), "{options}: {new:?}");
        let reason = &explain_task(&swarm.view(), &new, swarm.now)[0];
        assert!(reason.starts_with("w1: has no compiler") && reason.contains("48.0.8"), "{reason}");

        set_engine(&mut swarm, "w1", NEW, &[]);
        swarm.run("run\nwait 10\nrun");
        assert_eq!(update_state(&swarm), UpdateState::Completed, "{options}");
    }
}

#[test]
fn the_old_task_also_outlasts_the_updates_start_deadline() {
    for action in ["pause", "continue", "rollback"] {
        let mut swarm = upgraded(&format!("update.action={action}"));
        swarm.run("update web image=web@2\nrun\nwait 3600\nrun\nwait 3600\nrun");
        let old = swarm.find("web.1/a");
        assert_eq!((old.desired, old.status.state), (Running, Running), "{action}");
    }
}

#[test]
fn the_old_task_also_stays_for_an_unpinned_image_and_in_swarms_mode() {
    for script in ["update web image=web:2", "compat swarm\nupdate web image=web@2"] {
        let mut swarm = upgraded("update.order=stop-first");
        swarm.run(&format!("{script}\nrun\nwait 30\nrun"));
        let old = swarm.find("web.1/a");
        assert_eq!((old.desired, old.status.state), (Running, Running), "{script}");
    }
}

#[test]
fn a_task_with_an_unpinned_image_restarts() {
    let mut swarm = upgraded("image=web:1");
    swarm.run("state web.1 failed\nrun\nwait 60\nrun");
    assert_eq!(swarm.find("web.1").status.state, Running);
}

#[test]
fn the_worker_gets_further_tasks_only_of_images_that_it_ran() {
    let mut swarm = upgraded("replicas=1");
    swarm.run("update web replicas=2 env=A=1\nrun\nwait 10\nrun\nwait 10\nrun");
    assert_eq!(update_state(&swarm), UpdateState::Completed);
    assert_eq!(swarm.find("web.2").status.state, Running);

    swarm.run("svc other image=other@2\nrun");
    assert_eq!(swarm.find("other.1").status.state, Pending);
    swarm.run("node w2\nrun");
    assert_eq!(swarm.find("other.1").status.state, Running);
    assert_ne!(swarm.find("other.1").node, swarm.find("web.1").node);
}

#[test]
fn a_new_image_reaches_the_worker_if_a_manager_keeps_a_compiler_for_its_engine() {
    for (engine, state) in [
        (OLD, Running),
        ("wasmtime-48.0.8-2ac-x86_64+v3", Running),
        ("wasmtime-48.0.8-2a-aarch64", Pending),
        ("wasmtime-48.0.9-2a-x86_64", Pending),
        ("wasmtime-48.0.12-1a-x86_64", Pending),
    ] {
        let mut swarm = upgraded("replicas=1");
        set_engine(&mut swarm, "w1", engine, &[]);
        swarm.run("svc other image=other@2\nrun");
        let mut manager = swarm.view().nodes().find(|node| node.seat.is_some()).unwrap().clone();
        manager.description.engine = NodeEngine::new(NEW, &["x86_64"], &[format!("{OLD}+v2")]);
        swarm.apply(vec![Change::Update(Object::Node(manager))]);
        swarm.run("run");
        assert_eq!(swarm.find("other.1").status.state, state, "{engine}");
    }
}
