use std::time::Duration;

use skep_api::{AssignmentKey, SecretBytes, TaskStatus};

use super::*;
use crate::testing::{Cluster, cluster};
use crate::{Change, FEATURE_LEVEL, Object, admit_rotate_secret, assignments, live_images};

const STAYS: &str = "label=skep.stay_on_disconnect:true";
const LATER: &str = "run\nwait 30\nrun\nwait 30\nrun";

/// Runs `script` with two nodes that own their slots, and no history to spare.
fn devices(script: &str) -> Cluster {
    let mut swarm = cluster("node n1\nnode n2\nhistory 0");
    let mut changes = vec![Change::Level(FEATURE_LEVEL)];
    for mut node in swarm.view().nodes().cloned() {
        node.description.level = FEATURE_LEVEL;
        node.description.advertise(&["wasip2"], &["command", "http"], &[]);
        changes.push(Change::Update(Object::Node(node)));
    }
    swarm.apply(changes);
    swarm.run(&format!("{script}\nrun"));
    swarm
}

fn report(swarm: &mut Cluster, task: &str, state: TaskState, verdict: Verdict) {
    let status = TaskStatus { state, ..TaskStatus::default() }.with_verdict(verdict);
    swarm.apply(vec![Change::TaskStatus { task: swarm.find(task).id, status }]);
}

/// The image that runs on n1 some time after `script`.
fn image_after(swarm: &mut Cluster, script: &str) -> String {
    swarm.run(&format!("{script}\n{LATER}"));
    let (view, task) = (swarm.view(), swarm.find("web.n1"));
    let spec = view.spec_of(&task).filter(|_| task.status.state == TaskState::Running);
    spec.map(|spec| spec.task.component.image.clone()).unwrap_or_default()
}

/// An update that completed without n1, whose new task is now to start.
fn catching_up(settings: &str) -> Cluster {
    let mut swarm = devices(&format!(
        "secret key\nsvc web mode=global update.action=rollback {STAYS} {settings}\nrun
         node n1 down\nrun\nupdate web image=web:2\n{LATER}"
    ));
    swarm.run("node n1 ready\ndecide\nstate web.n1 ready\ndecide\nstate web.n1/a shutdown\ndecide");
    swarm
}

#[test]
fn a_node_may_start_only_a_successor_that_cannot_move() {
    for (settings, task, may_start) in [
        ("mode=global", "web.n1", true),
        ("mode=global", "web.released", false),
        ("constraint=node.hostname==n1", "web.1", true),
        ("replicas=1", "web.1", false),
        ("mode=global-job", "web.n1", false),
    ] {
        let swarm = devices(&format!(
            "node released\nsvc web {STAYS} {settings}\nrun\nstate {task} failed"
        ));
        let delay = grant(&swarm.view(), &swarm.find(task)).and_then(|it| it.start_delay);
        assert_eq!(delay > Some(Duration::from_secs(4)), may_start, "{settings} {task}");
    }
}

#[test]
fn the_previous_version_is_live_until_the_node_confirms_the_next() {
    let mut swarm = catching_up("");
    for (verdict, is_live) in [(Verdict::Unconfirmed, true), (Verdict::Confirmed, false)] {
        report(&mut swarm, "web.n1", TaskState::Running, verdict);
        swarm.run(LATER);
        let view = swarm.view();
        assert_eq!(live_images(&view).any(|image| image == "web:1"), is_live);
        let on_node = view.tasks_on(view.find_node("n1").unwrap().id);
        assert_eq!(on_node.filter(|it| view.needs_image_of(it)).count() == 2, is_live);
        assert_eq!(grant(&view, &swarm.find("web.n1")).unwrap().monitor.is_some(), is_live);
    }
}

#[test]
fn a_node_keeps_the_secrets_of_an_ended_task_only_while_its_slot_continues() {
    for (script, keeps) in [("node n1 down", true), ("node n1 drain", false), ("rm web", false)] {
        let mut swarm = catching_up("secret=key");
        swarm.run(&format!("{script}\ndecide"));
        let view = swarm.view();
        let key = AssignmentKey::Secret(view.secret_named("key").unwrap().id);
        let items = assignments(&view, view.find_node("n1").unwrap().id);
        assert_eq!(items.contains_key(&key), keeps, "{script}");
    }
}

#[test]
fn a_node_that_rolls_back_after_the_update_keeps_its_version_until_the_next() {
    for settings in ["", "restart=none"] {
        let mut swarm = catching_up(settings);
        report(&mut swarm, "web.n1", TaskState::Failed, Verdict::RolledBack);
        assert_eq!(image_after(&mut swarm, "run\nlead"), "web:1");
        assert_eq!(image_after(&mut swarm, "update web image=web:3"), "web:3");
    }
}

/// A release that completed without n1, which is back and has yet to migrate.
fn left_behind(release: &str) -> Cluster {
    let needs = "label=skep.depends_on:migrate:completed_successfully";
    devices(&format!(
        "history 5\nsecret key\nsecret pin\nsvc migrate mode=global-job restart=none
         svc web mode=global secret=key secret=pin {STAYS} {needs}
         run\nstate migrate.n1 complete\nstate migrate.n2 complete\nrun\nnode n1 down\nrun
         update migrate image=migrate:2\nupdate web image=web:2\nrun
         state migrate.n2 complete\n{LATER}\nnode n1 ready\nrun\n{release}"
    ))
}

#[test]
fn a_rotation_that_would_miss_an_unmigrated_node_is_refused() {
    let (mut swarm, content) = (left_behind(""), || SecretBytes::new(vec![101]));
    let first = admit_rotate_secret(&swarm.view(), "key", content(), &mut swarm.ids);
    swarm.write(first.unwrap().0);
    let second = admit_rotate_secret(&swarm.view(), "pin", content(), &mut swarm.ids);
    assert!(second.is_err_and(|error| error.message.contains("unmigrated")));
    image_after(&mut swarm, "");
    assert!(admit_rotate_secret(&swarm.view(), "pin", content(), &mut swarm.ids).is_ok());
}

#[test]
fn a_rotation_during_another_reaches_an_unmigrated_node() {
    let mut swarm = left_behind("");
    let old = swarm.find("web.n1");
    for byte in [101, 102] {
        let content = SecretBytes::new(vec![byte]);
        let rotation = admit_rotate_secret(&swarm.view(), "key", content, &mut swarm.ids);
        swarm.write(rotation.unwrap().0);
    }
    let view = swarm.view();
    let previous = crate::rollout::previous_spec(&view, view.service(old.service).unwrap());
    assert_eq!(previous.unwrap().task.component.secrets[0].name, "key-v2");
    assert_eq!(image_after(&mut swarm, ""), "web:1");
    let (view, task) = (swarm.view(), swarm.find("web.n1"));
    assert_ne!(task.id, old.id);
    assert_eq!(view.spec_of(&task).unwrap().task.component.secrets[0].name, "key-v3");
}

#[test]
fn a_rotation_reaches_an_unmigrated_node_and_keeps_its_version() {
    for release in ["", r#"update web force=1 label=skep.rollout:[{"count":1,"manual":true}]"#] {
        let mut swarm = left_behind(release);
        let (old, content) = (swarm.find("web.n1").id, SecretBytes::new(b"new".to_vec()));
        let rotation = admit_rotate_secret(&swarm.view(), "key", content, &mut swarm.ids);
        swarm.write(rotation.unwrap().0);
        assert_eq!(image_after(&mut swarm, ""), "web:1", "{release}");
        let (view, task) = (swarm.view(), swarm.find("web.n1"));
        assert_ne!(task.id, old, "{release}");
        assert_eq!(view.spec_of(&task).unwrap().task.component.secrets[0].name, "key-v2");
    }
}

#[test]
fn a_returning_node_waits_for_its_own_migration() {
    for (stays, meanwhile) in [(STAYS, "web:1"), ("", "")] {
        for (outcome, in_the_end) in [
            ("state migrate.n1 complete", "web:2"),
            ("state migrate.n1 failed\nrun\nstate web.n1 failed", meanwhile),
            ("state migrate.n1 failed\nrun\nrollback web", "web:1"),
            ("rm migrate", "web:2"),
        ] {
            let mut swarm = devices(&format!(
                "history 5\nsvc migrate mode=global-job restart=none
                 svc web mode=global {stays} label=skep.depends_on:migrate:completed_successfully
                 run\nstate migrate.n1 complete\nstate migrate.n2 complete\nrun\nnode n1 down\nrun
                 update migrate image=migrate:2\nupdate web image=web:2\nrun
                 state migrate.n2 complete\n{LATER}"
            ));
            assert_eq!(image_after(&mut swarm, "node n1 ready"), meanwhile);
            // A held task cannot fail.
            let outcome = if stays.is_empty() {
                outcome.replace("web.n1 failed", "web.n1 rejected")
            } else {
                outcome.to_owned()
            };
            assert_eq!(image_after(&mut swarm, &outcome), in_the_end, "{stays} {outcome}");
        }
    }
}
