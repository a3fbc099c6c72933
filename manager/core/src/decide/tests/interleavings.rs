//! Sequences of changes that the simulator's operator found.

use skep_api::{SecretBytes, Service, TaskState, UpdateState, Workload, WorkloadKind};

use crate::testing::{Cluster, cluster};
use crate::{Change, FEATURE_LEVEL, Object, admit_rotate_secret};

fn deployed(settings: &str) -> Cluster {
    let mut swarm = cluster("node n1\nnode n2\nsecret key");
    swarm.apply(vec![Change::Level(FEATURE_LEVEL)]);
    swarm.run(&format!("svc web {settings}\nrun"));
    swarm
}

fn web(swarm: &Cluster) -> Service {
    swarm.view().service_named("web").unwrap().clone()
}

fn state(swarm: &Cluster) -> Option<UpdateState> {
    web(swarm).update_status.map(|status| status.state)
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

/// The update to `web:2` waits for a migration.
fn migrating(settings: &str) -> Cluster {
    let mut swarm = deployed(settings);
    swarm.run("history 0\nsvc migrate mode=job:1/1 restart=none\nrun");
    swarm.run("update web image=web:2 label=skep.depends_on:migrate:completed_successfully\nrun");
    swarm
}

fn running(swarm: &Cluster) -> Vec<String> {
    let view = swarm.view();
    let tasks = view.tasks_of(web(swarm).id).filter(|it| it.status.state == TaskState::Running);
    tasks.map(|task| view.spec_of(task).unwrap().task.component.image.clone()).collect()
}

#[test]
fn a_node_that_returns_during_a_migration_runs_the_previous_version() {
    let mut swarm = migrating("mode=global");
    swarm.run("node n1 drain\nnode n2 drain\nrun\nnode n1 active\nrun");
    assert_eq!(running(&swarm), ["web:1"]);
    swarm.run("update web image=web:3\nrun\nstate migrate.0 failed\nrun");
    assert_eq!(state(&swarm), Some(UpdateState::RollbackCompleted));
    assert_eq!(running(&swarm), ["web:1"]);
}

#[test]
fn a_missing_image_does_not_let_an_earlier_failing_release_stop_a_handler() {
    let mut swarm = deployed("");
    let describe = |swarm: &mut Cluster, workload| {
        let service = Service { workload, ..web(swarm) };
        swarm.apply(vec![Change::Update(Object::Service(service))]);
    };
    let handler = Workload { kind: WorkloadKind::Http, platform: String::new(), needs: vec![] };
    describe(&mut swarm, Some(handler));
    swarm.run("update web image=web:2\ndecide\nstate web.1 failed\ndecide\nstate web.1 ready");
    swarm.run("svc migrate mode=job:1/1");
    swarm.run("update web image=web:3 label=skep.depends_on:migrate:completed_successfully");
    describe(&mut swarm, None);
    swarm.run("wait 60\ndecide");
    assert!(swarm.find("web.1/a").is_wanted());
}
