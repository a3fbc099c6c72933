mod guards;
mod unplaced;

use std::collections::BTreeSet;

use skep_api::{TaskState, UpdateState, Verdict};

use super::*;
use crate::query::owned_slot::tests::{
    LATER, STAYS, catching_up, devices, fleet, image_after, report, rolled_back, rotate, state,
};
use crate::state::Resuming;
use crate::tests::{Cluster, cluster, service_spec};
use crate::{
    ServiceWrite, admit_pin_node, admit_resuming_report, admit_unpin_node, admit_update_service,
    device_states, live_images, placement_warnings, rollout_status, service_status,
};

fn n1(swarm: &Cluster) -> Id<Node> {
    swarm.slot("n1").node().unwrap()
}

fn pin(swarm: &mut Cluster) {
    swarm.write(admit_pin_node(&swarm.view(), n1(swarm), None).unwrap().changes);
}

fn unpin(swarm: &mut Cluster) {
    swarm.write(admit_unpin_node(&swarm.view(), n1(swarm), None).unwrap().changes);
}

fn pinned(settings: &str) -> Cluster {
    let mut swarm = devices(&format!(
        "secret key\nconfig file\nsvc web mode=global secret=key config=file {settings}"
    ));
    pin(&mut swarm);
    swarm
}

/// The counts, and the progress and hold of n1.
fn shown(swarm: &Cluster) -> String {
    let view = swarm.view();
    let service = view.service_named("web").unwrap();
    let counts = service_status(&view, service);
    let mut words = vec![format!("{}/{}", counts.running, counts.desired)];
    if let Some(device) = device_states(&view, service).iter().find(|it| it.node.id == n1(swarm)) {
        words.push(device.progress.name().to_owned());
        words.extend(device.target.hold.map(|hold| hold.name().to_owned()));
    }
    words.join(" ")
}

fn serving(swarm: &Cluster) -> Vec<Id<Task>> {
    let view = swarm.view();
    view.tasks().filter(|it| it.is_wanted() && state::runs(&view, it)).map(|it| it.id).collect()
}

#[test]
fn the_stored_forms_are_stable() {
    let stored = include_str!("../../../../../tests/golden/level-8.targets.json").trim();
    let records: (Pin, Resuming) = serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&records).unwrap(), stored);
}

#[test]
fn a_device_that_does_not_serve_is_still_wanted() {
    for (settings, script, expected) in [
        ("", "", "2/2 running"),
        ("", "state web.n1 failed", "1/2 failing"),
        ("restart=none", "state web.n1 failed", "1/2 failing"),
        ("", "node n1 pause\nstate web.n1 failed", "1/2 failing"),
        ("restart=none", "state web.n1 complete", "1/1 finished"),
        (STAYS, "node n1 down", "1/2 offline"),
        (STAYS, "state web.n1 failed\nrun\nnode n1 down", "1/2 offline"),
        (STAYS, "node n1 drain", "1/1"),
        ("", "node n1 down", "1/1"),
        ("", "node n3 pause", "2/2 running"),
        ("mode=global-job restart=none", "state web.n1 failed\nstate web.n2 complete", "0/1"),
        ("mode=global-job", "state web.n1 failed\nstate web.n2 complete", "0/1"),
    ] {
        let swarm = devices(&format!("svc web mode=global {settings}\nrun\n{script}"));
        assert_eq!(shown(&swarm), expected, "{settings} {script}");
    }
}

#[test]
fn a_resuming_task_neither_counts_nor_proves_its_version() {
    for settings in ["", "label=skep.rollout:100%"] {
        let mut swarm = devices(&format!(
            "node n2 drain\nsvc web mode=global {settings}\nrun\nupdate web image=web:2"
        ));
        let (task, other) = (swarm.find("web.n1").id, swarm.slot("n2").node().unwrap());
        assert_eq!(admit_resuming_report(&swarm.view(), other, [task].into()), None);
        for (tasks, expected, update) in [
            ([task].into(), "0/1 resuming", UpdateState::Updating),
            ([].into(), "1/1 running", UpdateState::Completed),
        ] {
            swarm.apply(Vec::from_iter(admit_resuming_report(&swarm.view(), n1(&swarm), tasks)));
            swarm.run(LATER);
            assert_eq!((shown(&swarm).as_str(), state(&swarm)), (expected, Some(update)));
        }
    }
}

#[test]
fn the_status_of_a_finished_update_follows_its_devices() {
    let mut swarm = rolled_back("");
    assert_eq!(shown(&swarm), "2/2 running rolled-back");
    for (script, expected) in [
        ("", ("completed", "update completed; held back on 1 of 2 nodes (rolled-back: 1)")),
        ("node n2 drain\nrun", ("reverted", "no node runs the current version (rolled-back: 1)")),
    ] {
        swarm.run(script);
        let view = swarm.view();
        let status = rollout_status(&view, view.service_named("web").unwrap(), swarm.now);
        assert_eq!((status.state, status.message.as_str()), expected);
    }
}

#[test]
fn a_pinned_device_keeps_its_release_until_it_is_unpinned() {
    for settings in ["", STAYS, "update.order=start-first", "label=skep.rollout:1"] {
        let mut swarm = pinned(settings);
        for script in [
            "update web image=web:2",
            "state web.n1 failed",
            "node n1 down\nrun\nwait 90000\nrun\nupdate web image=web:3\nrun\nnode n1 ready",
            "rollback web\nstate web.n1 failed",
            "update web",
            "update web constraint=node.hostname==n2",
            "node n1 drain\nrun\nnode n1 active",
            "update web constraint=node.role==worker force=1",
        ] {
            assert_eq!(image_after(&mut swarm, script), "web:1", "{settings} {script}");
            assert_eq!(shown(&swarm), "2/2 running pinned", "{settings} {script}");
            assert!(!state(&swarm).is_some_and(UpdateState::is_in_progress), "{settings} {script}");
        }
        unpin(&mut swarm);
        assert_eq!(image_after(&mut swarm, ""), "web:2", "{settings}");
    }
}

#[test]
fn the_removal_of_a_pinned_service_warns_of_its_pins() {
    let view = pinned("").view();
    let removal = [Change::Remove(crate::Key::Service(view.service_named("web").unwrap().id))];
    let warning = "service web: this change removes it from pinned nodes too, and ends those pins";
    assert_eq!(crate::removal_warnings(&view, &removal), [warning]);
}

#[test]
fn a_pinned_version_is_live_until_its_node_or_service_is_gone() {
    for script in ["node n1 gone", "rm web"] {
        let mut swarm = pinned("");
        swarm.run(&format!("node n1 down\nupdate web image=web:2\n{LATER}"));
        assert!(live_images(&swarm.view()).any(|image| image == "web:1"));
        swarm.run(&format!("{script}\nrun"));
        assert_eq!(pin::all(&swarm.view()).count(), 0);
    }
}

#[test]
fn a_rotation_reaches_a_pinned_device() {
    let release = format!("update web image=web:2\n{LATER}");
    for settings in ["", STAYS, "update.order=start-first"] {
        for (before, after) in [
            ("", format!("{LATER}\n{release}")),
            ("", release.clone()),
            (release.as_str(), String::new()),
            ("update web image=web:2\ndecide", String::new()),
            ("node n1 down\nrun", format!("{LATER}\n{release}\nnode n1 ready")),
        ] {
            let mut swarm = pinned(settings);
            let old = swarm.find("web.n1").id;
            swarm.run(before);
            rotate(&mut swarm, "key", 101);
            swarm.run(&format!("{after}\n{LATER}"));
            assert_eq!(
                fleet(&swarm),
                ["web:1 key-v2 file", "web:2 key-v2 file"],
                "{before}; {after}"
            );
            assert!(!serving(&swarm).contains(&old), "{settings} {before}; {after}");
        }
    }
}

#[test]
fn a_missed_rotation_reaches_a_pinned_device_after_a_release_without_that_secret() {
    let mut swarm = pinned("");
    swarm.run("node n1 down\nrun");
    rotate(&mut swarm, "key", 101);
    swarm.run(LATER);
    swarm.write(update(&swarm, &["mode=global", "image=web:2"]).unwrap());
    assert_eq!(image_after(&mut swarm, &format!("{LATER}\nnode n1 ready")), "web:1");
    let (view, task) = (swarm.view(), swarm.find("web.n1"));
    assert_eq!(view.spec_of(&task).unwrap().task.component.secrets[0].name, "key-v2");
}

#[test]
fn a_pin_holds_no_version_that_has_only_failed() {
    let stopped = "update web image=web:2\ndecide\nstate web.n1 ready\ndecide
                   state web.n1/a shutdown\ndecide";
    for failure in
        ["state web.n1 failed", "state web.n1 running\nstate web.n1 failed\nrollback web"]
    {
        let mut swarm = devices("node n2 drain\nsvc web mode=global");
        swarm.run(&format!("{stopped}\n{failure}"));
        assert!(admit_pin_node(&swarm.view(), n1(&swarm), None).is_err(), "{failure}");
    }
}

#[test]
fn a_device_that_rolls_back_outside_an_update_begins_none() {
    let mut swarm =
        devices(&format!("node n2 drain\nsvc web mode=global update.action=rollback {STAYS}"));
    swarm.run(&format!("update web image=web:2\n{LATER}\nrollback web\ndecide"));
    swarm.run("state web.n1 ready\ndecide\nstate web.n1/a shutdown\nupdate web label=a:b\ndecide");
    report(&mut swarm, "web.n1", TaskState::Failed, Verdict::RolledBack);
    assert_eq!((image_after(&mut swarm, "run\nlead").as_str(), state(&swarm)), ("web:2", None));
}

#[test]
fn a_write_during_a_failing_rollback_takes_no_further_slot() {
    let mut swarm = devices(&format!("svc web mode=global\nrun\nupdate web image=web:2\n{LATER}"));
    swarm.run("rollback web\ndecide");
    let view = swarm.view();
    let first = view.tasks().find(|it| it.desired == TaskState::Ready).unwrap().slot;
    let slot = if first == swarm.slot("n1") { "web.n1" } else { "web.n2" };
    swarm.run(&format!("state {slot} ready\ndecide\nstate {slot}/a shutdown\ndecide"));
    swarm.run(&format!("state {slot} failed\nupdate web label=a:b\ndecide"));
    let view = swarm.view();
    assert_eq!(view.tasks().filter(|it| it.is_wanted() && it.slot != first).count(), 1);
}

#[test]
fn a_mistyped_constraint_fails_although_all_devices_are_pinned() {
    let mut swarm = devices("node n2 drain\nsvc web mode=global");
    pin(&mut swarm);
    let before = serving(&swarm);
    swarm.run("update web constraint=node.hostname==typo\nrun");
    unpin(&mut swarm);
    swarm.run(LATER);
    assert_eq!((serving(&swarm), state(&swarm)), (before, Some(UpdateState::Paused)));
}

#[test]
fn an_unpinned_slot_drops_the_task_that_kept_its_version() {
    let mut swarm = pinned("");
    rotate(&mut swarm, "key", 101);
    swarm.run("decide\nstate web.n1/a shutdown\nstate web.n2/a shutdown\ndecide");
    unpin(&mut swarm);
    swarm.run("decide");
    let before = swarm.view().tasks().count();
    swarm.run("lead\ndecide");
    assert_eq!(swarm.view().tasks().count(), before);
}

#[test]
fn a_device_that_has_rolled_back_is_a_problem() {
    let mut swarm = catching_up("");
    report(&mut swarm, "web.n1", TaskState::Failed, Verdict::RolledBack);
    assert_eq!(image_after(&mut swarm, "run"), "web:1");
    let problems = crate::report::problems::list(&swarm.view(), &[], swarm.now);
    assert_eq!(Vec::from_iter(problems.iter().map(|it| it.kind.as_str())), ["device-rolled-back"]);
}

#[test]
fn an_excluded_device_does_not_retry_a_version_that_it_has_rolled_back() {
    let mut swarm = catching_up("");
    swarm.run("update web image=web:3 constraint=node.hostname==typo update.action=pause\ndecide");
    report(&mut swarm, "web.n1", TaskState::Failed, Verdict::RolledBack);
    assert_eq!(image_after(&mut swarm, ""), "web:1");
}

const OPEN: &str = r#"label=skep.routes:[{"host":"a.test"}]"#;
const CLOSED: &str = r#"label=skep.routes:[{"host":"a.test","allow_from":["10.0.0.0/8"]}]"#;

#[test]
fn a_pin_revives_no_release_whose_protection_is_forgotten() {
    let mut swarm = devices(&format!("svc web mode=global {CLOSED}\nrun\nnode n1 down"));
    swarm.run(&format!("update web image=web:2 {OPEN}\n{LATER}"));
    assert!(admit_pin_node(&swarm.view(), n1(&swarm), None).is_err());
}

#[test]
fn a_device_that_is_active_again_has_no_fallback_whose_protection_is_forgotten() {
    let mut swarm = devices(&format!("history 5\nsvc web mode=global {STAYS} {CLOSED}"));
    swarm.run("node n1 drain\nrun");
    swarm.run(&format!("update web image=web:2 {OPEN}\n{LATER}\n{LATER}\nnode n1 active\ndecide"));
    assert_eq!(BTreeSet::from_iter(live_images(&swarm.view())), ["web:2"].into());
    assert!(admit_pin_node(&swarm.view(), n1(&swarm), None).is_err());
}

#[test]
fn a_pinned_task_keeps_the_protection_that_its_release_had_last() {
    let mut swarm = pinned(OPEN);
    for (image, routes) in [(2, CLOSED), (3, OPEN), (1, CLOSED), (4, OPEN)] {
        swarm.run(&format!("update web image=web:{image} {routes}\n{LATER}"));
    }
    let view = swarm.view();
    assert!(view.routes_of(view.service_named("web").unwrap().id)[0].allow_from.is_some());
}

#[test]
fn a_restored_service_does_not_wait_for_a_failed_migration() {
    let mut swarm = devices(
        "svc migrate mode=job:1/1 restart=none\nrun\nstate migrate.0 failed
         svc web label=skep.depends_on:migrate:completed_successfully",
    );
    let removed = Box::new(swarm.view().service_named("web").unwrap().clone());
    swarm.run("rm web\nrun");
    let steps = [crate::RollbackStep::Restore(removed)];
    let admitted = crate::admit_rollback_stack(&swarm.view(), "s", &steps, &mut swarm.ids);
    swarm.write(admitted.unwrap().0);
    swarm.run(LATER);
    assert_eq!((serving(&swarm).len(), state(&swarm)), (1, Some(UpdateState::RollbackCompleted)));
}

#[test]
fn a_failed_migration_also_removes_the_held_task_of_an_overtaken_update() {
    let mut swarm = devices(
        "svc migrate mode=job:1/1 restart=none\nrun\nstate migrate.0 complete
         svc web label=skep.depends_on:migrate:completed_successfully",
    );
    let before = serving(&swarm);
    swarm.run(
        "update web image=web:2\ndecide\nupdate migrate image=migrate:3\nupdate web image=web:3",
    );
    swarm.run("decide\nstate migrate.0 failed\ndecide");
    let view = swarm.view();
    let wanted = view.tasks_of(view.service_named("web").unwrap().id).filter(|it| it.is_wanted());
    assert_eq!(Vec::from_iter(wanted.map(|it| it.id)), before);
}

#[test]
fn a_pin_during_an_update_keeps_what_has_run() {
    for steps in ["", "state web.n1 ready\ndecide"] {
        let mut swarm = devices("svc web mode=global update.parallelism=2");
        swarm.run(&format!("update web image=web:2\ndecide\n{steps}"));
        pin(&mut swarm);
        assert_eq!(image_after(&mut swarm, ""), "web:1");
        unpin(&mut swarm);
        assert_eq!(image_after(&mut swarm, ""), "web:2");
    }
}

#[test]
fn a_pinned_device_migrates_only_once_it_is_unpinned() {
    let mut swarm = devices(
        "svc migrate mode=global-job restart=none
         svc web mode=global label=skep.depends_on:migrate:completed_successfully
         run\nstate migrate.n1 complete\nstate migrate.n2 complete",
    );
    pin(&mut swarm);
    let release =
        "update migrate image=migrate:2\nupdate web image=web:2\nrun\nstate migrate.n2 complete";
    assert_eq!(image_after(&mut swarm, release), "web:1");
    assert_eq!((serving(&swarm).len(), state(&swarm)), (2, Some(UpdateState::Completed)));
    unpin(&mut swarm);
    swarm.run(LATER);
    assert_eq!(shown(&swarm), "2/2 running migration");
    assert_eq!(image_after(&mut swarm, "state migrate.n1 complete"), "web:2");
}

#[test]
fn a_pinned_device_that_returns_starts_during_a_rollback_of_a_service_with_migrations() {
    let mut swarm = devices(
        "svc migrate mode=job:1/1 restart=none\nrun\nstate migrate.0 complete
         svc web mode=global label=skep.depends_on:migrate:completed_successfully",
    );
    swarm.run(&format!("update web image=web:2\n{LATER}"));
    pin(&mut swarm);
    swarm.run("rollback web\ndecide\nnode n1 down\ndecide\nnode n1 ready\ndecide\nwait 61\ndecide");
    assert_eq!(state(&swarm), Some(UpdateState::RollbackStarted));
    assert_eq!(swarm.find("web.n1").desired, TaskState::Running);
    assert_eq!(image_after(&mut swarm, ""), "web:2");
}

#[test]
fn a_pin_says_what_it_cannot_hold() {
    let mut unconfirmed = catching_up("");
    report(&mut unconfirmed, "web.n1", TaskState::Running, Verdict::Unconfirmed);
    for (swarm, stack, words) in [
        (devices("svc web replicas=2"), None, "runs no global service"),
        (devices("svc web mode=global"), Some("typo"), "stack `typo` not found"),
        (unconfirmed, None, "has yet to confirm"),
    ] {
        let error = admit_pin_node(&swarm.view(), n1(&swarm), stack).unwrap_err();
        assert!(error.message.contains(words), "{error}");
    }
    let swarm = devices("svc web mode=global\nsvc db replicas=2");
    let outcome = admit_pin_node(&swarm.view(), n1(&swarm), None).unwrap();
    assert!(outcome.services == ["web"] && outcome.warnings[0].ends_with(": db"), "{outcome:?}");
}

#[test]
fn no_task_stops_for_one_that_cannot_be_placed() {
    let typo = "constraint=node.labels.kind==metre";
    for mode in ["mode=global", "replicas=2", "mode=global label=skep.rollout:1"] {
        for change in [typo, &format!("{typo} image=web:2"), "reserve-memory=99g"] {
            for (action, end) in
                [("pause", UpdateState::Paused), ("rollback", UpdateState::RollbackCompleted)]
            {
                let mut swarm = devices(&format!("svc web {mode} update.action={action}"));
                let before = serving(&swarm);
                swarm.run(&format!("update web {change}\nrun\nwait 700\n{LATER}"));
                assert_eq!(
                    (serving(&swarm), state(&swarm)),
                    (before, Some(end)),
                    "{mode} {change}"
                );
            }
        }
    }
}

#[test]
fn a_node_that_is_written_right_after_a_mistyped_constraint_keeps_its_task() {
    for mode in ["mode=global", "replicas=2"] {
        let mut swarm = devices(&format!("svc web {mode}"));
        let before = serving(&swarm);
        swarm.run(&format!("update web constraint=node.hostname==typo\nnode n1 cpu=3\n{LATER}"));
        assert_eq!(serving(&swarm), before, "{mode}");
    }
}

#[test]
fn an_unchanged_write_begins_no_update_for_a_device_that_lags() {
    for (is_pinned, leaves, returns) in
        [(false, "node n1 pause", "node n1 active"), (true, "node n1 down", "node n1 ready")]
    {
        let mut swarm = devices("svc web mode=global update.action=rollback");
        if is_pinned {
            pin(&mut swarm);
        }
        swarm.run(&format!("{leaves}\nupdate web image=web:2\n{LATER}\nupdate web\n{returns}"));
        swarm.run(if is_pinned { "run" } else { "" });
        unpin(&mut swarm);
        swarm.run("decide");
        assert_eq!(state(&swarm), Some(UpdateState::Completed), "{leaves}");
        assert_eq!(image_after(&mut swarm, ""), "web:2", "{leaves}");
    }
}

#[test]
fn an_excluded_device_recovers_while_the_update_is_paused() {
    for change in ["", "image=web:2"] {
        let mut swarm = devices(&format!(
            "svc web mode=global\nrun\nupdate web constraint=node.hostname==typo {change}"
        ));
        for script in ["state web.n1 failed", "node n1 down\nrun\nnode n1 ready", "update web"] {
            assert_eq!(image_after(&mut swarm, script), "web:1", "{change} {script}");
            assert_eq!(shown(&swarm), "2/2 running excluded");
        }
    }
}

#[test]
fn excluded_devices_stop_at_the_pace_of_the_update() {
    for (change, expected) in [
        ("constraint=node.hostname==n1", [4, 3, 2, 1].as_slice()),
        ("constraint=node.hostname==n1 update.parallelism=2", &[4, 2, 1]),
        ("constraint=node.hostname==n1 image=web:2", &[4, 3, 2, 1]),
        ("constraint=node.hostname==n1 image=web:2 label=skep.rollout:1", &[4, 3, 2, 1]),
        ("constraint=node.hostname==none update.action=continue", &[4, 3, 2, 1, 0]),
    ] {
        let mut swarm = devices("node n3\nnode n4\nsvc web mode=global update.delay=10");
        swarm.run(&format!("update web {change}"));
        let mut counts = Vec::new();
        for _ in 0..15 {
            counts.push(serving(&swarm).len());
            swarm.run("run\nwait 6");
        }
        counts.dedup();
        assert_eq!(
            (&counts[..], state(&swarm)),
            (expected, Some(UpdateState::Completed)),
            "{change}"
        );
    }
}

#[test]
fn excluded_devices_with_a_rejected_task_stop_one_at_a_time() {
    let mut swarm = devices("node n3\nsvc web mode=global update.parallelism=3 update.delay=10");
    swarm.run("update web image=web:2\ndecide");
    swarm.run("state web.n1 rejected\nstate web.n2 rejected\nstate web.n3 rejected");
    let settings = ["mode=global", "update.delay=10", "update.action=continue"];
    swarm.write(
        update(&swarm, &[&settings[..], &["constraint=node.hostname==n9"]].concat()).unwrap(),
    );
    swarm.run("decide");
    assert_eq!(serving(&swarm).len(), 2);
}

#[test]
fn devices_count_and_restart_while_stages_overtake_a_mistyped_constraint() {
    let stages = r#"label=skep.rollout:[{"count":1,"manual":true}]"#;
    let mut swarm = devices("svc web mode=global\nrun\nupdate web constraint=node.hostname==typo");
    swarm.write(update(&swarm, &["mode=global", "image=web:2", stages]).unwrap());
    swarm.run(LATER);
    assert!(shown(&swarm).starts_with("2/2"), "{}", shown(&swarm));
    swarm.run(&format!("state web.n1 failed\nstate web.n2 failed\n{LATER}"));
    assert_eq!(serving(&swarm).len(), 2);
}

#[test]
fn a_device_that_loses_its_label_loses_its_task_without_an_update() {
    let swarm = devices(
        "svc web mode=global update.action=rollback\nrun\nupdate web constraint=node.labels.off!=yes
         run\nnode n1 label.off=yes\nnode n2 label.off=yes",
    );
    assert_eq!((serving(&swarm).len(), state(&swarm)), (0, None));
}

fn update(swarm: &Cluster, settings: &[&str]) -> skep_api::Result<Vec<Change>> {
    let view = swarm.view();
    let service = view.service_named("web").unwrap();
    let write = ServiceWrite::Spec(Box::new(service_spec("web", settings)));
    admit_update_service(&view, service.id, service.meta.version, write)
}

#[test]
fn a_write_says_how_many_tasks_it_removes_or_cannot_place() {
    for (mode, change, words) in [
        ("mode=global", "image=web:2", ""),
        ("mode=global", "reserve-memory=8g", ""),
        ("mode=global", "constraint=node.role==worker", ""),
        ("mode=global", "constraint=node.hostname==n1", "removes 1 task, from n2"),
        ("mode=global", "constraint=node.hostname==n9", "fail instead of removing 2 tasks"),
        ("mode=global", "reserve-memory=9g", "2 tasks cannot be placed"),
        ("replicas=4", "constraint=node.hostname==n1", "moves 2 tasks away from n2"),
        ("replicas=4", "constraint=node.hostname==n9", "4 tasks cannot be placed"),
        ("replicas=3", "reserve-memory=5g", "1 task cannot be placed"),
    ] {
        let swarm = devices(&format!("svc web {mode} reserve-memory=1g"));
        let changes = update(&swarm, &[mode, "reserve-memory=1g", change]).unwrap();
        let text = placement_warnings(&swarm.view(), &changes).join("");
        assert!(text.contains(words) && text.is_empty() == words.is_empty(), "{change}: {text}");
    }
}

#[test]
fn a_slot_with_tasks_on_two_nodes_moves_if_either_is_excluded() {
    let mut swarm = devices("svc web constraint=node.hostname==n1");
    swarm.run("update web constraint=node.hostname==n2 image=web:2\ndecide");
    for node in ["n1", "n2"] {
        let words = format!("moves 1 task away from {node}");
        let constraint = format!("constraint=node.hostname!={node}");
        let changes = update(&swarm, &["image=web:3", &constraint]).unwrap();
        let text = placement_warnings(&swarm.view(), &changes).join("");
        assert!(text.contains(&words), "{node}: {text}");
    }
}
