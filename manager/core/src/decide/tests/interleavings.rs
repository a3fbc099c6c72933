//! Sequences of changes that the simulator's operator found.

use skep_api::{SecretBytes, Service, TaskState, UpdateState};

use crate::testing::{Cluster, cluster};
use crate::{Change, FEATURE_LEVEL, admit_rotate_secret};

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
