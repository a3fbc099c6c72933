use std::time::Duration;

use skep_api::{AssignmentKey, SecretBytes, TaskStatus};

use super::*;
use crate::tests::{Cluster, cluster};
use crate::{Change, FEATURE_LEVEL, Object, admit_rotate_secret, assignments, live_images};

pub(crate) const STAYS: &str = "label=skep.stay_on_disconnect:true";
pub(crate) const LATER: &str = "run\nwait 30\nrun\nwait 30\nrun";
const RETURNS: &str =
    "node n1 ready\ndecide\nstate web.n1 ready\ndecide\nstate web.n1/a shutdown\ndecide";

/// Runs `script` with two nodes that own their slots, and no history to spare.
pub(crate) fn devices(script: &str) -> Cluster {
    let mut swarm = cluster("node n1\nnode n2\nhistory 0");
    let mut changes = Vec::new();
    for mut node in swarm.view().nodes().cloned() {
        node.description.level = FEATURE_LEVEL;
        node.description.advertise(&["wasip2"], &["command", "http"], &[]);
        changes.push(Change::Update(Object::Node(node)));
    }
    swarm.apply(changes);
    swarm.run(&format!("{script}\nrun"));
    swarm
}

pub(crate) fn report(swarm: &mut Cluster, task: &str, state: TaskState, verdict: Verdict) {
    let status = TaskStatus { state, ..TaskStatus::default() }.with_verdict(verdict);
    swarm.apply(vec![Change::TaskStatus { task: swarm.find(task).id, status }]);
}

/// The image that runs on n1 some time after `script`.
pub(crate) fn image_after(swarm: &mut Cluster, script: &str) -> String {
    swarm.run(&format!("{script}\n{LATER}"));
    let (view, task) = (swarm.view(), swarm.find("web.n1"));
    let spec = view.spec_of(&task).filter(|_| task.status.state == TaskState::Running);
    spec.map(|spec| spec.task.component.image.clone()).unwrap_or_default()
}

/// An update that completed without n1.
fn missing_a_release(settings: &str) -> Cluster {
    devices(&format!(
        "secret key\nconfig file\nsvc web mode=global update.action=rollback {STAYS} {settings}\nrun
         node n1 down\nrun\nupdate web image=web:2\n{LATER}"
    ))
}

/// The same once n1 is back, and its new task is to start.
pub(crate) fn catching_up(settings: &str) -> Cluster {
    let mut swarm = missing_a_release(settings);
    swarm.run(RETURNS);
    swarm
}

#[test]
fn a_node_may_start_only_a_successor_that_cannot_move() {
    for (settings, task, may_start) in [
        ("mode=global", "web.n1", true),
        ("constraint=node.hostname==n1", "web.1", true),
        ("replicas=1", "web.1", false),
        ("mode=global-job", "web.n1", false),
    ] {
        let swarm = devices(&format!("svc web {STAYS} {settings}\nrun\nstate {task} failed"));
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
fn a_version_that_never_started_beside_a_running_task_is_not_the_fallback() {
    for state in [TaskState::Failed, TaskState::Shutdown] {
        let mut swarm = devices(&format!(
            "node n2 drain\nsvc web mode=global update.order=start-first {STAYS}"
        ));
        swarm.run("update web image=web:2\ndecide");
        let exit = Some(skep_api::ExitInfo { code: 1 });
        let status = TaskStatus { state, exit, ..TaskStatus::default() };
        swarm.apply(vec![Change::TaskStatus { task: swarm.find("web.n1").id, status }]);
        swarm.run(&format!("decide\nrollback web\n{LATER}"));
        assert_eq!(Vec::from_iter(live_images(&swarm.view())), ["web:1"], "{state:?}");
    }
}

#[test]
fn a_version_that_ran_and_failed_beside_a_running_task_is_not_the_fallback() {
    let mut swarm = devices(&format!(
        "node n2 drain\nsvc web mode=global update.order=start-first {STAYS}\nrun
         update web image=web:2\ndecide\nstate web.n1 running\nstate web.n1 failed\ndecide"
    ));
    swarm.run(&format!("rollback web\n{LATER}"));
    assert_eq!(Vec::from_iter(live_images(&swarm.view())), ["web:1"]);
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

/// A release that completed without n1, which has since tried it and rolled it back.
pub(crate) fn rolled_back(settings: &str) -> Cluster {
    let mut swarm = catching_up(&format!("secret=key config=file {settings}"));
    report(&mut swarm, "web.n1", TaskState::Failed, Verdict::RolledBack);
    assert_eq!(image_after(&mut swarm, ""), "web:1");
    swarm
}

/// The image, secret and config of each task that is to run on n1, and then on n2.
pub(crate) fn fleet(swarm: &Cluster) -> Vec<String> {
    let view = swarm.view();
    let tasks = ["n1", "n2"].map(|node| view.tasks_on(view.find_node(node).unwrap().id));
    let describe = |task: &Task| {
        let it = &view.spec_of(task).unwrap().task.component;
        format!("{} {} {}", it.image, it.secrets[0].name, it.configs[0].name)
    };
    tasks.into_iter().flatten().filter(|task| task.is_wanted()).map(describe).collect()
}

pub(crate) fn state(swarm: &Cluster) -> Option<UpdateState> {
    Some(swarm.view().service_named("web").unwrap().update_status.as_ref()?.state)
}

pub(crate) fn rotate(swarm: &mut Cluster, name: &str, byte: u8) {
    let (view, ids) = (swarm.view(), &mut swarm.ids);
    let rotation = match name {
        "file" => crate::admit_rotate_config(&view, name, vec![byte].into(), ids),
        _ => admit_rotate_secret(&view, name, SecretBytes::new(vec![byte]), ids),
    };
    swarm.write(rotation.unwrap().0);
}

#[test]
fn a_write_that_releases_nothing_leaves_a_node_that_rolled_back_alone() {
    for write in [
        "update web",
        "update web label=note:a\nrun\nupdate web label=note:b\nrun\nupdate web",
        "update web update.parallelism=2",
        "update web constraint=node.hostname!=n3",
        "update web label=note:a\nrun\nrollback web",
    ] {
        for history in [0, 5] {
            let mut swarm = rolled_back("");
            let tasks = |swarm: &Cluster| ["web.n1", "web.n2"].map(|slot| swarm.find(slot).id);
            let before = tasks(&swarm);
            swarm.run(&format!("history {history}\n{write}\n{LATER}"));
            assert_eq!(tasks(&swarm), before, "{write}");
            assert!(!state(&swarm).is_some_and(UpdateState::is_in_progress), "{write}");
            assert_eq!(image_after(&mut swarm, "state web.n1 failed"), "web:1", "{write}");
            assert_eq!(image_after(&mut swarm, "update web force=1"), "web:2", "{write}");
        }
    }
}

#[test]
fn a_node_that_fails_after_such_a_write_rolls_back_alone() {
    for (write, key) in [("update web", "key"), ("update web label=note:a", "key"), ("", "key-v2")]
    {
        let mut swarm = missing_a_release("secret=key config=file");
        if write.is_empty() {
            rotate(&mut swarm, "key", 101);
        }
        swarm.run(&format!("{write}\n{LATER}\n{RETURNS}"));
        report(&mut swarm, "web.n1", TaskState::Failed, Verdict::RolledBack);
        swarm.run(LATER);
        assert_eq!(fleet(&swarm), [1, 2].map(|it| format!("web:{it} {key} file")), "{write}");
        assert_eq!(state(&swarm), Some(UpdateState::Completed), "{write}");
    }
}

#[test]
fn the_rollback_of_a_later_release_spares_a_node_that_rolled_back() {
    let mut swarm = rolled_back("");
    let running = swarm.find("web.n1").id;
    swarm.run(&format!(
        "history 5\nupdate web image=web:3 update.parallelism=0\ndecide
         state web.n1 rejected\nstate web.n2 rejected\n{LATER}"
    ));
    assert_eq!(state(&swarm), Some(UpdateState::RollbackCompleted));
    assert_eq!(fleet(&swarm), ["web:1 key file", "web:2 key file"]);
    assert!(swarm.view().task(running).is_some_and(Task::is_wanted));
}

#[test]
fn a_node_that_rolls_back_two_releases_gets_neither_again() {
    let mut swarm = rolled_back("");
    swarm.run("history 5\nnode n2 drain\nrun\nupdate web image=web:3\ndecide");
    report(&mut swarm, "web.n1", TaskState::Rejected, Verdict::RolledBack);
    swarm.run(LATER);
    assert_eq!(fleet(&swarm), ["web:1 key file"]);
}

#[test]
fn a_release_that_was_rolled_back_everywhere_is_tried_again() {
    let mut swarm = rolled_back("");
    swarm.run(&format!("history 5\nrollback web\n{LATER}"));
    assert_eq!(image_after(&mut swarm, "update web image=web:2"), "web:2");
}

#[test]
fn rotations_reach_a_node_that_rolled_back_and_keep_its_version() {
    for order in ["stop-first", "start-first"] {
        let mut swarm = rolled_back(&format!("update.order={order}"));
        // Enough of them to remove the versions that the failed task had.
        for (round, name) in (2..9).flat_map(|round| [(round, "key"), (round, "file")]) {
            let old = swarm.find("web.n1").id;
            rotate(&mut swarm, name, 100 + round);
            swarm.run(LATER);
            let fleet = fleet(&swarm);
            assert!(fleet.len() == 2 && fleet[0].starts_with("web:1"), "{order}: {fleet:?}");
            assert!(fleet.iter().all(|it| it.contains(&format!("{name}-v{round}"))), "{fleet:?}");
            assert_ne!(swarm.find("web.n1").id, old);
            assert_eq!(state(&swarm), Some(UpdateState::Completed), "{order} {name}");
        }
    }
}

#[test]
fn a_node_that_rolled_back_follows_an_exchanged_secret_but_not_a_changed_config() {
    let mut swarm = rolled_back("");
    swarm.run("secret other\nconfig newer");
    for (is_secret, expected) in [
        (true, ["web:1 other file", "web:2 other file"]),
        (false, ["web:2 other newer", "web:2 other newer"]),
    ] {
        let view = swarm.view();
        let service = view.service_named("web").unwrap();
        let mut spec = (*service.spec).clone();
        let skep_api::ComponentSpec { secrets, configs, .. } = &mut spec.task.component;
        if is_secret {
            (secrets[0].id, secrets[0].name) =
                (view.secret_named("other").unwrap().id, "other".into());
        } else {
            (configs[0].id, configs[0].name) =
                (view.config_named("newer").unwrap().id, "newer".into());
        }
        let write = crate::ServiceWrite::Spec(Box::new(spec));
        let changes = crate::admit_update_service(&view, service.id, service.meta.version, write);
        swarm.write(changes.unwrap());
        swarm.run(LATER);
        assert_eq!(fleet(&swarm), expected);
    }
}

#[test]
fn a_node_that_rolled_back_follows_the_outcome_of_a_failed_rotation() {
    for (name, key, end) in
        [("key", "key-v2", UpdateState::Paused), ("file", "key", UpdateState::RollbackCompleted)]
    {
        let mut swarm = rolled_back("");
        rotate(&mut swarm, name, 101);
        swarm.run(&format!("run\nstate web.n2 failed\n{LATER}"));
        assert_eq!(fleet(&swarm), [1, 2].map(|it| format!("web:{it} {key} file")), "{name}");
        assert_eq!(state(&swarm), Some(end), "{name}");
    }
}

#[test]
fn a_node_that_missed_a_rotation_can_roll_back_a_release_but_never_the_secret() {
    for (release, is_monitored) in [("", false), ("update web image=web:2", true)] {
        let mut swarm = devices(&format!(
            "secret key\nconfig file\nsvc web mode=global update.action=rollback secret=key config=file {STAYS}
             run\nnode n1 down"
        ));
        rotate(&mut swarm, "key", 101);
        swarm.run(&format!("{LATER}\n{release}\n{LATER}\n{RETURNS}"));
        let granted = grant(&swarm.view(), &swarm.find("web.n1")).unwrap();
        assert_eq!(granted.monitor.is_some(), is_monitored);
        if is_monitored {
            report(&mut swarm, "web.n1", TaskState::Failed, Verdict::RolledBack);
        }
        swarm.run(LATER);
        assert_eq!(fleet(&swarm)[0], "web:1 key-v2 file");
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
    let previous = crate::query::rollout::previous_spec(&view, view.service(old.service).unwrap());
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
