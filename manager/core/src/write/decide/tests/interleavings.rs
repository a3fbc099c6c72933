//! Sequences of changes that the simulator's operator found.

use skep_api::{SecretBytes, Service, TaskState, UpdateState, Workload, WorkloadKind};

use crate::tests::{Cluster, cluster};
use crate::{Change, Object, admit_rotate_secret};

fn deployed(settings: &str) -> Cluster {
    let mut swarm = cluster("node n1\nnode n2\nsecret key");
    swarm.run(&format!("svc web {settings}\nrun"));
    swarm
}

fn web(swarm: &Cluster) -> Service {
    swarm.view().service_named("web").unwrap().clone()
}

fn state(swarm: &Cluster) -> Option<UpdateState> {
    web(swarm).update_status.map(|status| status.state)
}

/// Sets what the managers know of the service's image.
fn describe(swarm: &mut Cluster, kind: Option<WorkloadKind>) {
    let workload = kind.map(|kind| Workload::new(kind, ""));
    let service = Service { workload, ..web(swarm) };
    swarm.apply(vec![Change::Update(Object::Service(service))]);
}

fn rotate(swarm: &mut Cluster) {
    let content = SecretBytes::new(b"new".to_vec());
    let (changes, _) = admit_rotate_secret(&swarm.view(), "key", content, &mut swarm.ids).unwrap();
    swarm.write(changes);
}

#[test]
fn a_node_that_missed_a_start_first_update_catches_up_in_that_order() {
    let mut swarm = deployed("mode=global update.order=start-first");
    swarm.run("node n1 pause\nupdate web force=1\nrun\nwait 6\nrun");
    assert_eq!(state(&swarm), Some(UpdateState::Completed));
    swarm.run("node n1 active\ndecide");
    assert_eq!(["web.n1/a", "web.n1/b"].map(|it| swarm.find(it).desired), [TaskState::Running; 2]);
    swarm.run("run");
    assert!(!swarm.find("web.n1/a").is_wanted());
}

#[test]
fn a_rotation_restarts_the_previous_version_of_a_global_service_start_first() {
    let stages = r#"label=skep.rollout:[{"count":1,"manual":true}]"#;
    let mut swarm = deployed(&format!("mode=global secret=key update.order=start-first {stages}"));
    swarm.run("update web image=web:2\nrun");
    let rotated_at = swarm.view().time();
    rotate(&mut swarm);
    swarm.run("run");
    let view = swarm.view();
    let wanted = view.tasks().filter(|task| task.is_wanted());
    assert_eq!(Vec::from_iter(wanted.map(|task| task.meta.created_at > rotated_at)), [true; 2]);
}

#[test]
fn a_rotation_stops_no_task_while_its_node_lacks_a_label() {
    let stages = r#"label=skep.rollout:[{"count":1,"manual":true}]"#;
    let site = "env=SITE={{.Node.Labels.site}}";
    let labels = "node n1 label.site=barn\nnode n2 label.site=well\nrun";
    let mut swarm =
        deployed(&format!("mode=global secret=key update.order=stop-first {site} {stages}"));
    swarm.run(&format!("{labels}\nupdate web image=web:2\nrun"));
    for name in ["n1", "n2"] {
        let mut node = swarm.view().find_node(name).unwrap().clone();
        node.spec.labels.clear();
        swarm.apply(vec![Change::Update(Object::Node(node))]);
    }
    let rotated_at = swarm.view().time();
    rotate(&mut swarm);
    for (script, is_new) in [("run", false), (labels, true)] {
        swarm.run(script);
        let view = swarm.view();
        let running = view.tasks().filter(|task| task.status.state == TaskState::Running);
        assert_eq!(Vec::from_iter(running.map(|it| it.meta.created_at > rotated_at)), [is_new; 2]);
    }
}

/// The update to `web:2` waits for a migration.
fn migrating(settings: &str) -> Cluster {
    let mut swarm = deployed(settings);
    swarm.run("history 0\nsvc migrate mode=job:1/1 restart=none\nrun");
    swarm.run("update web image=web:2 label=skep.depends_on:migrate:completed_successfully\nrun");
    swarm
}

fn running(swarm: &Cluster) -> Vec<String> {
    let view = swarm.view();
    let tasks = view
        .tasks_of(web(swarm).id)
        .filter(|it| it.is_wanted() && it.status.state == TaskState::Running);
    tasks.map(|task| view.spec_of(task).unwrap().task.component.image.clone()).collect()
}

#[test]
fn a_node_that_returns_during_a_migration_runs_the_previous_version() {
    let mut swarm = migrating("mode=global");
    // Otherwise the drain would fail it.
    swarm.run("update migrate restart=on-failure attempts=1 delay=0\nrun");
    swarm.run("node n1 drain\nnode n2 drain\nrun\nnode n1 active\nrun");
    assert_eq!(running(&swarm), ["web:1"]);
    swarm.run(
        "update web image=web:3\nrun\nstate migrate.0 failed\nrun\nstate migrate.0 failed\nrun",
    );
    assert_eq!(state(&swarm), Some(UpdateState::RollbackCompleted));
    assert_eq!(running(&swarm), ["web:1"]);
}

#[test]
fn a_missing_image_does_not_let_an_earlier_failing_release_stop_a_handler() {
    let mut swarm = deployed("");
    describe(&mut swarm, Some(WorkloadKind::Http));
    swarm.run("update web image=web:2\ndecide\nstate web.1 failed\ndecide\nstate web.1 ready");
    swarm.run("svc migrate mode=job:1/1");
    swarm.run("update web image=web:3 label=skep.depends_on:migrate:completed_successfully");
    describe(&mut swarm, None);
    swarm.run("wait 60\ndecide");
    assert!(swarm.find("web.1/a").is_wanted());
}

#[test]
fn a_missing_image_does_not_make_a_rotation_stop_an_overtaken_handler_first() {
    let mut swarm = deployed("replicas=2 secret=key label=skep.rollout:1");
    describe(&mut swarm, Some(WorkloadKind::Http));
    swarm.run("update web image=web:2\nrun\nwait 8\nrun");
    assert_eq!(running(&swarm), ["web:2"; 2]);
    let old = ["web.1", "web.2"].map(|slot| swarm.find(slot).id);
    swarm.run("update web image=web:3");
    describe(&mut swarm, None);
    rotate(&mut swarm);
    swarm.run("decide");
    assert_eq!(old.map(|id| swarm.view().task(id).unwrap().is_wanted()), [true; 2]);
}

#[test]
fn a_canary_that_loses_its_node_moves_and_gets_no_substitute() {
    let mut swarm = deployed(r#"replicas=4 label=skep.rollout:[{"count":1,"manual":true}]"#);
    swarm.run("update web image=web:2\nrun");
    let node = swarm.view().node(swarm.find("web.1").node.unwrap()).unwrap().clone();
    swarm.run(&format!("node {} down\nrun", node.description.hostname));
    assert_eq!(running(&swarm), ["web:2", "web:1", "web:1", "web:1"]);
}

#[test]
fn a_failed_migration_does_not_return_to_a_release_that_never_ran() {
    let mut swarm = deployed("");
    swarm.run("update web image=web:2\ndecide\nstate web.1 failed\ndecide");
    swarm.run("svc migrate mode=job:1/1 restart=none");
    swarm.run("update web image=web:3 label=skep.depends_on:migrate:completed_successfully");
    swarm.run("decide\nstate migrate.0 failed\ndecide");
    assert_eq!(web(&swarm).spec.task.component.image, "web:1");
}

#[test]
fn a_rollback_to_fewer_replicas_keeps_the_slot_that_serves() {
    let mut swarm = deployed("update.order=start-first");
    let old = swarm.find("web.1").id;
    swarm.run("update web image=web:2 replicas=2\ndecide\nrollback web\ndecide");
    assert!(swarm.view().task(old).unwrap().is_wanted());
}

#[test]
fn a_version_whose_only_task_is_moving_is_kept_for_an_abort() {
    let mut swarm = deployed("");
    describe(&mut swarm, Some(WorkloadKind::Http));
    swarm.run("node n1 down\nnode n2 down\ndecide\nrm web.1/a\nupdate web image=web:2");
    assert!(crate::admit_abort_rollout(&swarm.view(), web(&swarm).id).is_ok());
}

#[test]
fn the_rollback_of_a_rotation_is_not_applied_to_the_tasks_with_the_new_content() {
    let mut swarm = deployed("secret=key");
    rotate(&mut swarm);
    swarm.run("run\nwait 6\nrun\nrollback web\nupdate web image=web:2");
    let spec = swarm.view().spec_of(&swarm.find("web.1")).unwrap().clone();
    assert_eq!(spec.task.component.secrets[0].name, "key-v2");
}

#[test]
fn scaling_down_during_an_update_removes_the_slot_on_a_lost_node() {
    for node in ["n1", "n2"] {
        let mut swarm = migrating("replicas=2");
        swarm.run(&format!("node {node} down\nupdate web replicas=1\ndecide"));
        assert_eq!(running(&swarm), ["web:1"], "{node}");
    }
}

#[test]
fn a_rollback_rejects_a_task_whose_node_met_only_the_new_constraints() {
    let swarm = cluster(
        "node n1 label.zone=a
         svc web replicas=2 constraint=node.labels.zone==a update.delay=100
         run
         update web force=1 constraint=node.role==worker
         run
         node n1 label.zone=b
         run
         rollback web
         run",
    );
    assert_eq!(swarm.find("web.2/a").status.state, TaskState::Rejected);
}
