//! One record says which copy of a volume is current, through reboots, drains, restores and upgrades.

use skep_api::{Mount, MountKind, ReportedVolume, TaskState, UpdateState, VolumeReport};

use super::moves::{play, problem_kinds, swarm};
use super::volumes::{id, place, report, warning};
use crate::state::{OldVolume, Volume, VolumeHome};
use crate::tests::{Cluster, service_spec};
use crate::write::volumes::moves::{admit_restore, due, is_restored};
use crate::{Change, FEATURE_LEVEL, Object, Removal, Resource, foreign_volumes};

/// Each copy of `data` that a node has, with its status and whether a prune would take it.
fn copies(swarm: &Cluster) -> String {
    let view = swarm.view();
    let nodes = view.nodes().filter(|node| view.holds_volume("data", node.id));
    let mut lines = Vec::from_iter(nodes.map(|node| {
        let status = view.describe_copy("data", node.id).unwrap_or_else(|| "current".to_owned());
        let needs = view.needs(Resource::Volume { name: "data", node: Some(node.id) });
        let fate = if needs.check(Removal::Prune).is_ok() { ", prunable" } else { "" };
        format!("{} {}{fate}", node.description.hostname, status.split(';').next().unwrap())
    }));
    lines.sort();
    lines.join("; ")
}

/// The node of `db.1` if it runs, or else why it waits.
fn state(swarm: &Cluster) -> String {
    let place = place(swarm, "db.1");
    assert_eq!(swarm.find("db.1").status.state == TaskState::Running, place.len() == 2, "{place}");
    place
}

#[test]
fn a_task_never_gets_an_earlier_copy_and_a_prune_never_takes_the_data() {
    const MOVED: &str = "node n3 drain; copy; node n3 active";
    const AWAY: &str = "node n1 down; holds n2 data";
    const AT_HOME: &str = "n1 current; n3 old copy, prunable";
    const ELSEWHERE: &str = "n1 left behind; n2 current; n3 old copy";
    for (script, task, expected, problems) in [
        ("run", "n1", AT_HOME, ""),
        ("update db label=team:a; wait 60", "n1", AT_HOME, ""),
        ("stop n1", "it has 5m", "n1 current; n3 old copy", "unavailable"),
        ("stop n1; wait 280; node n1 ready", "n1", AT_HOME, ""),
        ("stop n1; wait 300", "n2", ELSEWHERE, "left-behind"),
        ("stop n1; node n1 drain", "n2", ELSEWHERE, "left-behind"),
        (
            "node n2 pause; node n1 down",
            "n3 has only an earlier copy",
            "n1 current; n3 old copy",
            "unavailable",
        ),
        (
            "require; node n1 down; wait 900",
            "which is down",
            "n1 current; n3 old copy",
            "unavailable",
        ),
        (
            "require; update db label=skep.volume_affinity:preferred; node n1 down",
            "n2",
            ELSEWHERE,
            "left-behind",
        ),
        (AWAY, "n2", ELSEWHERE, "left-behind"),
        (
            "AWAY; node n1 ready; copy",
            "n1",
            "n1 current; n2 unused copy; n3 old copy, prunable",
            "",
        ),
        ("AWAY; node n1 ready; copy; node n1 down", "n2", ELSEWHERE, "left-behind"),
        ("AWAY; node n1 ready; fail; lead; wait 900", "n2", ELSEWHERE, "left-behind"),
        ("AWAY; node n1 ready; check; fail", "n2", ELSEWHERE, "left-behind"),
        (
            "AWAY; node n1 ready; node n2 down",
            "has only an earlier copy",
            ELSEWHERE,
            "left-behind unavailable",
        ),
        (
            "update db replicas=0; holds n1; node n1 pause; update db replicas=1",
            "n2",
            "n2 current; n3 old copy, prunable",
            "",
        ),
    ] {
        for step in ["; ", "; lead; "] {
            let mut swarm = swarm("");
            let script = format!("{MOVED}; {}", script.replace("AWAY", AWAY)).replace("; ", step);
            play(&mut swarm, &script);
            assert!(state(&swarm).contains(task), "{script}: {}", state(&swarm));
            let found = copies(&swarm);
            assert_eq!(
                (found.as_str(), problem_kinds(&swarm).as_str()),
                (expected, problems),
                "{script}"
            );
            assert_eq!(due(&swarm.view()), [], "{script}");
        }
    }
}

#[test]
fn a_prune_spares_the_old_copy_of_a_volume_that_was_lost_and_created_again() {
    let mut swarm = swarm("");
    play(&mut swarm, "move data n1; copy");
    assert_eq!(copies(&swarm), "n1 current; n3 old copy, prunable");
    let new = VolumeReport::new(vec![ReportedVolume::new("data".to_owned(), 2)], Vec::new());
    swarm.apply(crate::admit_volume_report(&swarm.view(), id(&swarm, "n1"), &new).unwrap());
    assert_eq!(copies(&swarm), "n1 current; n3 old copy");
    let status = swarm.view().describe_copy("data", id(&swarm, "n3"));
    assert_eq!(status.unwrap(), "old copy; n1 has another volume of that name");
}

#[test]
fn what_a_scale_down_left_can_be_removed_by_name() {
    let mut swarm = swarm("");
    play(&mut swarm, "update db replicas=2; holds n1 data; update db replicas=1; wait 60");
    let (view, node) = (swarm.view(), Some(id(&swarm, "n1")));
    let needs = view.needs(Resource::Volume { name: "data", node });
    assert_eq!([Removal::Named, Removal::Prune].map(|it| needs.check(it).is_ok()), [true, false]);
}

#[test]
fn a_task_that_waits_beside_an_earlier_copy_is_offered_the_current_one_if_that_is_within_reach() {
    let mut swarm = swarm("");
    play(&mut swarm, "move data n1; copy; svc a volume=data constraint=node.hostname==n3");
    assert!(
        place(&swarm, "a.1").ends_with("`skep volume move data n3`"),
        "{}",
        place(&swarm, "a.1")
    );
    play(&mut swarm, "node n2 pause; node n1 down");
    assert!(state(&swarm).ends_with("--replace --from n3 data n3`"), "{}", state(&swarm));
    play(&mut swarm, "rm node n1 force");
    let status = swarm.view().describe_copy("data", id(&swarm, "n3"));
    assert_eq!(status.unwrap(), "old copy; the data was on n1, which is removed");
}

#[test]
fn a_global_task_on_an_earlier_copy_has_a_warning() {
    let mut swarm = swarm("");
    play(&mut swarm, "move data n1; copy; svc all mode=global volume=data");
    let differs = "volume differs: data on n3 is another copy; the latest data is on n1";
    assert!(warning(&swarm, "all.n3").unwrap().starts_with(differs));
    assert_eq!((warning(&swarm, "all.n1"), warning(&swarm, "all.n2")), (None, None));
}

#[test]
fn a_task_that_has_written_elsewhere_is_not_stopped_to_find_that_out() {
    let mut swarm = swarm("");
    play(&mut swarm, "node n3 down; holds n1 data");
    let task = swarm.find("db.1").id;
    play(&mut swarm, "node n3 ready");
    let [trial] = &due(&swarm.view())[..] else { panic!("no trial") };
    assert!(trial.is_trial && trial.checks[&id(&swarm, "n1")].blank.contains("data"));
    play(&mut swarm, "fail");
    assert_eq!((swarm.find("db.1").id, state(&swarm)), (task, "n1".into()));
}

#[test]
fn a_replica_that_shares_the_copy_of_another_does_not_return_by_itself() {
    let mut swarm = swarm("");
    play(&mut swarm, "update db replicas=3; node n3 down; node n3 ready");
    assert_eq!((due(&swarm.view()), problem_kinds(&swarm)), (vec![], "left-behind".into()));
    assert_eq!(copies(&swarm), "n1 current; n2 current; n3 current");
}

#[test]
fn a_first_task_that_was_never_seen_running_leaves_an_unknown_copy() {
    let mut swarm = swarm("");
    play(&mut swarm, "node n2 pause; node n3 pause");
    swarm.run("svc new volume=files\ndecide");
    report(&mut swarm, "n1", &["files"], &[]);
    swarm.run("node n2 active\nnode n1 down\ndecide");
    play(&mut swarm, "wait 60; node n1 ready");
    assert_eq!(place(&swarm, "new.1"), "n2");
    assert_ne!(problem_kinds(&swarm), "");
}

#[test]
fn a_replica_that_leaves_a_second_copy_still_misses_the_first() {
    let mut swarm = swarm("");
    play(&mut swarm, "node n2 pause; update db replicas=2; holds n1 data; node n1 down");
    assert_eq!((place(&swarm, "db.2"), problem_kinds(&swarm)), ("n3".into(), "left-behind".into()));
    play(&mut swarm, "node n2 active; node n3 down; holds n2 data");
    assert_eq!(place(&swarm, "db.2"), "n2");
    assert_eq!(problem_kinds(&swarm), "left-behind left-behind");
    play(&mut swarm, "node n1 ready; move --replace --from n1 data n1; copy");
    assert_eq!((place(&swarm, "db.2"), problem_kinds(&swarm)), ("n1".into(), "left-behind".into()));
}

#[test]
fn the_unseen_task_of_a_removed_service_leaves_an_unknown_copy() {
    let mut swarm = swarm("");
    play(&mut swarm, "node n2 pause; node n3 pause");
    swarm.run("svc new volume=files\ndecide\nrm new\ndecide\nnode n1 down\nnode n2 active");
    play(&mut swarm, "svc new volume=files; wait 60; node n1 ready; holds n1 files");
    assert_eq!((place(&swarm, "new.1"), problem_kinds(&swarm)), ("n2".into(), "ambiguous".into()));
}

#[test]
fn a_destination_takes_no_new_replica_during_its_check() {
    let mut swarm = swarm("");
    play(&mut swarm, "node n2 pause; node n3 drain; update db replicas=2");
    assert!(place(&swarm, "db.2").contains("is moving from n3 to n1"));
    play(&mut swarm, "copy");
    assert_eq!([place(&swarm, "db.1"), place(&swarm, "db.2")], ["n1", "n1"]);
}

#[test]
fn a_changed_constraint_or_a_rollback_takes_the_data_along() {
    const TO_N2: &str = "update db constraint=node.hostname==n2";
    for (script, task, problems) in [
        ("TO_N2; copy", "n2", ""),
        ("TO_N2; fail; wait 60; copy", "n2", ""),
        ("TO_N2; rollback db; wait 60; update db env=A=1", "n3", ""),
        ("TO_N2; check; rollback db; copy", "n2", ""),
        ("svc reader volume=data; TO_N2; copy", "n2", ""),
        ("svc reader volume=data constraint=node.hostname==n3; TO_N2; rm reader; copy", "n2", ""),
        ("holds n2 data; TO_N2; fail", "has no node to move to", "move-failing"),
        ("holds n2 data; TO_N2; fail; move --replace data n2; copy", "n2", ""),
    ] {
        for settings in ["", "label=skep.volume_affinity:required"] {
            let mut swarm = swarm(settings);
            let script = script.replace("TO_N2", TO_N2);
            play(&mut swarm, &script);
            assert!(state(&swarm).contains(task), "{script}: {}", state(&swarm));
            assert_eq!(problem_kinds(&swarm), problems, "{script}");
        }
    }
    let mut swarm = swarm("constraint=node.hostname==n3");
    let mut spec = service_spec("db", &["volume=data", "constraint=node.hostname==n2"]);
    spec.update.clone_from(&swarm.view().service_named("db").unwrap().spec.update);
    let view = swarm.view();
    let (db, write) =
        (view.service_named("db").unwrap(), crate::ServiceWrite::Spec(Box::new(spec)));
    swarm.apply(crate::admit_update_service(&view, db.id, db.meta.version, write).unwrap());
    play(&mut swarm, "run; copy; wait 60; rollback db; copy; wait 60");
    assert_eq!(
        (state(&swarm), copies(&swarm)),
        ("n3".into(), "n2 old copy, prunable; n3 current".into())
    );
}

#[test]
fn a_migration_gets_the_volume_that_its_deploy_moves() {
    const WAITS: &str = "label=skep.depends_on:migrate:completed_successfully";
    const N2: &str = "constraint=node.hostname==n2";
    for (kind, task) in [("", "migrate.1"), ("mode=job:1/1", "migrate.0")] {
        let create = format!("svc migrate volume=data restart=none {kind}");
        for (before, deploy) in [
            (format!("{create}; state {task} complete"), "update migrate image=migrate:2"),
            ("run".to_owned(), create.as_str()),
        ] {
            for affinity in ["preferred", "required"] {
                for (end, node) in [("complete", "n2"), ("failed; copy", "n3")] {
                    let case = format!("{deploy}, {affinity}, {end}");
                    let mut swarm = swarm("constraint=node.hostname==n3");
                    play(&mut swarm, &before);
                    let both = format!("{N2} label=skep.volume_affinity:{affinity}");
                    swarm.run(&format!("{deploy} {both}\nupdate db image=db:2 {WAITS} {both}"));
                    play(&mut swarm, "run; copy; wait 900; lead");
                    let seen = (place(&swarm, task), warning(&swarm, task), problem_kinds(&swarm));
                    assert_eq!(seen, ("n2".into(), None, String::new()), "{case}");
                    play(&mut swarm, &format!("state {task} {end}; wait 60"));
                    let seen = (state(&swarm), warning(&swarm, "db.1"), problem_kinds(&swarm));
                    assert_eq!(seen, (node.into(), None, String::new()), "{case}");
                }
            }
        }
    }
}

#[test]
fn the_start_deadline_of_an_update_counts_from_the_end_of_a_move() {
    for (script, expected) in [
        ("check; wait 3600; copy; wait 60", UpdateState::Completed),
        ("node n3 down; wait 900", UpdateState::Paused),
        ("fail; node n2 pause; wait 900", UpdateState::Paused),
    ] {
        let mut swarm = swarm("");
        play(&mut swarm, &format!("update db constraint=node.hostname==n2; {script}"));
        let view = swarm.view();
        assert_eq!(view.service_named("db").unwrap().update_state(), Some(expected), "{script}");
    }
}

#[test]
fn a_drain_stops_a_task_only_for_a_node_that_can_run_it() {
    for (script, reason) in [
        ("node n2 pause; node n1 pause", "no other node is active"),
        ("update db constraint=node.hostname==n3", "n1 cannot run db: scheduling constraints"),
        ("update db replicas=3", "n1 has other data of that name"),
    ] {
        for settings in ["", "update.order=start-first"] {
            let mut swarm = swarm(settings);
            play(&mut swarm, script);
            let task = swarm.find("db.1").id;
            play(&mut swarm, "node n3 drain; wait 900; lead");
            assert_eq!((swarm.find("db.1").id, state(&swarm)), (task, "n3".into()), "{script}");
            assert_eq!(problem_kinds(&swarm), "move-failing", "{script}");
            let said = crate::sole_data_warnings(&swarm.view(), id(&swarm, "n3")).join("");
            assert!(said.contains(reason) && said.contains("or end the drain"), "{script}: {said}");
            play(&mut swarm, "node n3 active");
            assert_eq!((swarm.find("db.1").id, problem_kinds(&swarm)), (task, String::new()));
        }
    }
}

#[test]
fn a_drain_asks_its_destination_about_binds_and_room_before_it_stops_a_task() {
    let mut swarm = swarm("");
    let view = swarm.view();
    let db = view.service_named("db").unwrap();
    let mut spec = skep_api::ServiceSpec::clone(&db.spec);
    let kind = MountKind::Bind { source: "/srv/a".to_owned() };
    spec.task.component.mounts.push(Mount { kind, target: "/a".to_owned(), read_only: false });
    let write = crate::ServiceWrite::Spec(Box::new(spec));
    swarm.apply(crate::admit_update_service(&view, db.id, db.meta.version, write).unwrap());
    let mut refusing = view.find_node("n1").unwrap().clone();
    refusing.description.advertise(&["wasip2"], &["http", "command"], &[]);
    refusing.description.allow_binds(["/other"]);
    swarm.apply(vec![Change::Update(Object::Node(refusing))]);
    play(&mut swarm, "run; node n3 drain");
    let [trial] = &due(&swarm.view())[..] else { panic!("no trial") };
    assert!(trial.is_trial && trial.checks[&id(&swarm, "n2")].binds.contains("/srv/a"));
    assert!(trial.checks[&id(&swarm, "n2")].needs_room);
    play(&mut swarm, "fail");
    assert_eq!((state(&swarm), problem_kinds(&swarm)), ("n3".into(), "move-failing".into()));
    play(&mut swarm, "wait 60; copy");
    assert_eq!(state(&swarm), "n2");
    play(&mut swarm, "update db replicas=0; node n3 active; node n2 drain");
    assert!(due(&swarm.view())[0].checks[&id(&swarm, "n3")].binds.contains("/srv/a"), "at rest");
}

#[test]
fn leftovers_do_not_block_a_drain() {
    const SCALED: &str = "update db replicas=2; holds n1 data; update db replicas=1";
    for script in [
        SCALED,
        "holds n1 data",
        "svc look volume=data mode=job:1/1 constraint=node.hostname==n3; state look.0 complete",
    ] {
        let mut swarm = swarm("");
        play(&mut swarm, &format!("node n2 pause; {script}; node n3 drain; copy"));
        assert_eq!(
            (state(&swarm), problem_kinds(&swarm)),
            ("n1".into(), String::new()),
            "{script}"
        );
    }
    let mut swarm = swarm("");
    play(
        &mut swarm,
        &format!("node n2 pause; {SCALED}; node n3 drain; copy; holds n1 data data.old-1"),
    );
    let (view, node) = (swarm.view(), Some(id(&swarm, "n1")));
    assert!(
        view.needs(Resource::Volume { name: "data.old-1", node }).check(Removal::Prune).is_err()
    );
    play(&mut swarm, "update db replicas=2");
    assert_eq!(problem_kinds(&swarm), "left-behind");
}

#[test]
fn a_restore_ends_with_the_task_on_the_restored_copy_or_is_refused() {
    for (script, node, outcome) in [
        ("run", "n3", Ok(())),
        ("run", "n2", Ok(())),
        ("move data n2; copy", "n3", Ok(())),
        ("node n3 down; holds n1 data; node n3 ready; fail", "n3", Ok(())),
        ("require; node n3 down", "n2", Ok(())),
        ("update db constraint=node.hostname!=n2", "n2", Err("node n2 cannot run db")),
    ] {
        let mut swarm = swarm("");
        play(&mut swarm, script);
        let target = id(&swarm, node);
        if let Err(reason) = outcome {
            let error = admit_restore(&swarm.view(), "data", target, &[].into()).unwrap_err();
            assert!(error.message.contains(reason), "{error}");
            continue;
        }
        report(&mut swarm, node, &["data"], &[]);
        swarm.apply(admit_restore(&swarm.view(), "data", target, &[].into()).unwrap());
        play(&mut swarm, "run");
        if !is_restored(&swarm.view(), "data", target) {
            play(&mut swarm, "copy");
        }
        assert_eq!(
            (state(&swarm), problem_kinds(&swarm)),
            (node.into(), String::new()),
            "{script}"
        );
    }
    let mut swarm = swarm("");
    play(&mut swarm, "rm db; holds n3; holds n1 data");
    swarm.apply(admit_restore(&swarm.view(), "data", id(&swarm, "n1"), &[].into()).unwrap());
    play(&mut swarm, "svc db volume=data constraint=node.hostname==n2; copy");
    assert_eq!(copies(&swarm), "n1 old copy, prunable; n2 current");
}

#[test]
fn a_task_stays_on_its_restored_volume() {
    for (before, node, after) in [
        ("rm db", "n1", "svc db volume=data"),
        ("node n2 pause; node n3 down; holds n1 data", "n1", "node n3 ready"),
    ] {
        let mut swarm = swarm("");
        play(&mut swarm, before);
        report(&mut swarm, node, &["data"], &[]);
        swarm.apply(admit_restore(&swarm.view(), "data", id(&swarm, node), &[].into()).unwrap());
        play(&mut swarm, after);
        assert_eq!((state(&swarm), due(&swarm.view())), (node.into(), Vec::new()), "{before}");
    }
}

#[test]
fn a_removed_service_returns_to_its_restored_volume_whichever_copies_remain() {
    for pruned in ["holds n1; holds n2", "holds n2; holds n1", "holds n2", "holds n1", "run"] {
        let mut swarm = swarm("");
        play(&mut swarm, "node n2 pause; update db replicas=2; holds n1 data; node n2 active");
        play(&mut swarm, "update db replicas=1; move --from n3 data n2; copy; holds n3");
        play(&mut swarm, &format!("rm db; {pruned}; holds n3 data"));
        swarm.apply(admit_restore(&swarm.view(), "data", id(&swarm, "n3"), &[].into()).unwrap());
        play(&mut swarm, "svc db volume=data");
        assert_eq!(place(&swarm, "db.1"), "n3", "{pruned}");
    }
}

#[test]
fn a_restored_leftover_takes_no_task_from_a_separate_volume() {
    let mut swarm = swarm("");
    play(&mut swarm, "node n2 pause; update db replicas=2; holds n1 data; node n1 pause");
    play(&mut swarm, "update db replicas=1; node n1 active");
    let own = state(&swarm);
    let [own_id, other] =
        [own.as_str(), if own == "n1" { "n3" } else { "n1" }].map(|it| id(&swarm, it));
    assert_eq!(
        [own_id, other].map(|it| swarm.view().is_leftover_volume("data", it)),
        [false, true]
    );
    swarm.apply(admit_restore(&swarm.view(), "data", other, &[own_id].into()).unwrap());
    play(&mut swarm, "run");
    assert_eq!((state(&swarm), due(&swarm.view())), (own, Vec::new()));
    assert!(copies(&swarm).split("; ").all(|it| it.contains("current")), "{}", copies(&swarm));
}

#[test]
fn an_earlier_copy_stays_one_when_its_node_joins_again() {
    let mut swarm = swarm("");
    play(&mut swarm, "move data n1; copy; node n3 down");
    let former = id(&swarm, "n3");
    play(&mut swarm, "rm node n3 force; node n4");
    report(&mut swarm, "n4", &["data"], &[former]);
    play(&mut swarm, "node n2 pause; node n1 down");
    assert!(state(&swarm).contains("n4 has only an earlier copy"), "{}", state(&swarm));
}

#[test]
fn a_stack_takes_back_only_its_own_volumes() {
    for (name, owner, is_read_only, other, is_foreign) in [
        ("blog_data", Some("blog"), true, None, true),
        ("blog_data", Some("blog"), false, None, false),
        ("media", Some("shop"), false, Some("volume=media"), false),
        ("media", None, false, Some("volume=media"), true),
        ("media", None, false, Some("volume=other"), false),
    ] {
        let mut swarm = swarm("");
        let mut volume = Volume::new(&swarm.view(), name, id(&swarm, "n1"));
        volume.stack = owner.map(str::to_owned);
        swarm.apply(vec![swarm.view().put_record(&volume.key(), "", &volume)]);
        other.iter().for_each(|mount| swarm.run(&format!("svc outside {mount}")));
        let mut spec = service_spec("shop_web", &[&format!("volume={name}")]);
        spec.task.component.mounts[0].read_only = is_read_only;
        let foreign = foreign_volumes(&swarm.view(), "shop", &[spec]);
        assert_eq!(foreign.contains_key(name), is_foreign, "{name} {owner:?} {other:?}");
    }
}

/// Replaces the records of volumes with those that a swarm of an earlier level has stored.
fn store_as_level(swarm: &mut Cluster, level: u32) {
    let view = swarm.view();
    let mut changes = view.remove_records::<Volume>(|_, _| true);
    for (_, volume) in view.all::<Volume>().filter(|_| level >= 6) {
        let left = volume.earlier.iter().filter(|it| it.cause == crate::state::CopyCause::Left);
        let home = serde_json::json!({
            "node": volume.node, "hostname": volume.hostname, "volumes": [volume.name],
            "since_ns": volume.slots.values().max(), "earlier": Vec::from_iter(left.map(|it| it.node)),
        });
        let home: VolumeHome = serde_json::from_value(home).unwrap();
        changes.extend(volume.slots.keys().map(|key| view.put_record(key, "", &home)));
        let old = OldVolume { successor: volume.node };
        let keys = volume.predecessors().map(|node| crate::state::copy_key(&volume.name, node));
        changes.extend(keys.map(|key| view.put_record(&key, "", &old)));
    }
    swarm.apply(changes);
    let mut snapshot = swarm.view().snapshot();
    snapshot.level = level;
    swarm.store = crate::Store::restore(snapshot).unwrap();
}

#[test]
fn the_first_pass_raises_the_level_and_leaves_a_task_with_its_data() {
    for level in [0, 5, 6, 9] {
        for write in ["", "update db env=A=1", "state db.1 failed"] {
            let mut swarm = swarm("");
            let task = swarm.find("db.1").id;
            store_as_level(&mut swarm, level);
            assert_eq!(copies(&swarm), "n3 current", "{level}");
            swarm.run(&format!("{write}\nlead\nrun\nwait 60\nrun"));
            let view = swarm.view();
            assert_eq!((view.level(), view.all::<Volume>().count()), (FEATURE_LEVEL, 1));
            assert_eq!(state(&swarm), "n3", "{level} {write}");
            assert_eq!(swarm.find("db.1").id == task, write.is_empty(), "{level} {write}");
        }
    }
}

#[test]
fn the_migration_keeps_the_current_copy_and_reports_what_it_cannot_tell() {
    for (script, expected, problems) in [
        ("move data n1; copy", "n1 current; n3 old copy, prunable", ""),
        ("move data n1; copy; node n3 down", "n1 current; n3 old copy, prunable", ""),
        (
            "move data n1; copy; node n1 down; holds n2 data",
            "n1 left behind; n2 current; n3 old copy",
            "left-behind",
        ),
        ("move data n1; copy; rm db", "n1 current, prunable; n3 old copy, prunable", ""),
        ("holds n2 data; node n2 down", "n2 current; n3 current", "ambiguous"),
        ("update db replicas=2; holds n1 data", "n1 current; n3 current", ""),
        (
            "svc all mode=global volume=data; holds n1 data; node n1 down",
            "n1 current; n2 current; n3 current",
            "",
        ),
        ("move data n1; holds n1 data", "n1 old copy; n3 current", ""),
    ] {
        // Each cut stands for the loss of the leader after that many changes.
        for cut in 0..5 {
            let mut swarm = swarm("");
            play(&mut swarm, script);
            store_as_level(&mut swarm, 9);
            let before = copies(&swarm);
            let mut changes = crate::query::volumes::migrate::migrate(&swarm.view());
            changes.truncate(cut);
            swarm.apply(changes);
            assert_eq!(copies(&swarm), before, "{script}, {cut}");
            play(&mut swarm, "lead");
            let view = swarm.view();
            assert_eq!(view.all::<VolumeHome>().count() + view.all::<OldVolume>().count(), 0);
            assert_eq!(
                (before, copies(&swarm)),
                (expected.into(), expected.into()),
                "{script}, {cut}"
            );
            assert_eq!(problem_kinds(&swarm), problems, "{script}, {cut}");
        }
    }
}

#[test]
fn the_records_of_removed_services_are_bounded() {
    let mut swarm = swarm("");
    let view = swarm.view();
    let mut volume = view.volume("data", id(&swarm, "n3")).unwrap().into_owned();
    volume.slots.extend((1..=101).map(|n| (format!("run{n}.0"), n)));
    let lost = (0..1001).map(|n| Volume::new(&view, &format!("v{n}"), skep_api::Id::from_u128(9)));
    swarm.apply(lost.chain([volume]).map(|it| view.put_record(&it.key(), "", &it)).collect());
    swarm.apply(crate::write::volumes::home::prune(&swarm.view()));
    let view = swarm.view();
    let slots = &view.volumes_named("data")[0].slots;
    assert_eq!(["db.1", "run1.0", "run2.0"].map(|it| slots.contains_key(it)), [true, false, true]);
    assert_eq!(view.all::<Volume>().count(), 1001);
}
