//! Volumes move with their tasks, and data that stays behind is a problem.

use skep_api::TaskState;

use super::volumes::{id, place, report, set_affinity, warning};
use crate::Change;
use crate::query::moves::hostname;
use crate::state::{OldVolume, Volume, VolumeHome, VolumeMove};
use crate::tests::{Cluster, cluster};
use crate::write::volumes::moves::{
    Load, MoveRequest, Transfer, admit_cancel, admit_move, conclude, due,
};

/// Three nodes on which services prefer their volumes. `db.1` has run on n3 with the volume `data`.
pub(super) fn swarm(settings: &str) -> Cluster {
    let mut swarm = cluster("node n1 pause\nnode n2 pause\nnode n3");
    set_affinity(&mut swarm, Some(false));
    swarm.run(&format!("svc db volume=data {settings}"));
    play(&mut swarm, "run; holds n3 data; node n1 active; node n2 active");
    swarm
}

/// Admits the arguments of `skep volume move`.
fn request(swarm: &Cluster, line: &str) -> skep_api::Result<Vec<Change>> {
    let words = Vec::from_iter(line.split(' ').map(str::to_owned));
    let [.., volume, to] = &words[..] else { panic!("{line}") };
    let from = words.iter().skip_while(|word| *word != "--from").nth(1).cloned();
    let replaces = line.contains("--replace");
    let request = MoveRequest { volume: volume.clone(), to: to.clone(), from, replaces };
    admit_move(&swarm.view(), &request).map(|admitted| admitted.0)
}

fn passed(swarm: &Cluster, transfer: &Transfer) -> Vec<Change> {
    conclude(&swarm.view(), &[(transfer.clone(), Ok(Load::default()))])
}

/// Runs each step until the swarm is quiet. `check` passes the first trial that is due, `copy` also
/// completes its transfer, and `fail` fails either. `stop` is a node's orderly stop, and `loses` a report
/// of its empty disk.
pub(super) fn play(swarm: &mut Cluster, script: &str) {
    for line in script.split("; ") {
        if line == "copy" && due(&swarm.view()).first().is_some_and(|it| it.is_trial) {
            play(swarm, "check");
        }
        let view = swarm.view();
        match Vec::from_iter(line.split(' '))[..] {
            ["holds", node, ref volumes @ ..] => report(swarm, node, volumes, &[]),
            ["loses", node] => {
                let empty = skep_api::VolumeReport::default();
                swarm.apply(crate::admit_volume_report(&view, id(swarm, node), &empty).unwrap());
            }
            ["default"] => set_affinity(swarm, None),
            ["abandon", ref node @ ..] => {
                swarm.apply(crate::admit_abandon(&view, "data", node.first().copied()).unwrap().0);
            }
            ["move" | "skep", ..] => swarm.apply(request(swarm, line).unwrap()),
            ["cancel"] => swarm.apply(admit_cancel(&view, "data", None).unwrap().0),
            ["require"] => {
                let values = [("volume-affinity".to_owned(), "required".to_owned())].into();
                swarm.apply(Vec::from_iter(crate::admit_update_settings(&view, &values).unwrap()));
            }
            ["stop", node] => {
                swarm.apply(Vec::from_iter(crate::note_orderly_stop(&view, id(swarm, node))));
                swarm.run(&format!("decide\nnode {node} down"));
            }
            ["check"] => swarm.apply(passed(swarm, &due(&view)[0])),
            ["fail"] => swarm.apply(conclude(&view, &[(due(&view).remove(0), Err("full".into()))])),
            ["copy"] => {
                let transfer = due(&view).into_iter().next().expect(script);
                let names = Vec::from_iter(transfer.volumes.iter().map(String::as_str));
                report(swarm, &hostname(&view, transfer.to), &names, &[]);
                swarm.apply(passed(swarm, &transfer));
            }
            _ => swarm.run(line),
        }
        swarm.run("decide\nwait 1\nrun");
    }
}

/// The kinds of the volumes' problems, without their prefix.
pub(super) fn problem_kinds(swarm: &Cluster) -> String {
    let all = crate::report::problems::list(&swarm.view(), &[], swarm.now);
    Vec::from_iter(all.iter().filter_map(|it| it.kind.strip_prefix("volume-"))).join(" ")
}

/// The commands of the volumes' problems.
fn problems(swarm: &Cluster) -> Vec<String> {
    let all = crate::report::problems::list(&swarm.view(), &[], swarm.now).into_iter();
    all.filter(|it| it.kind.starts_with("volume-")).map(|it| it.command).collect()
}

#[test]
fn a_task_runs_only_where_its_data_is_however_its_move_goes() {
    for (script, expected, problem_count) in [
        ("move data n2", "is moving from n3 to n2", 0),
        ("move data n2; lead; move data n2; copy; move data n2", "n2", 0),
        ("move data n2; copy; move data n3; copy; update db env=A=1", "n3", 0),
        ("move data n2; copy; move --replace --from n3 data n3; copy", "n3", 0),
        ("move data n2; update db env=A=1; copy", "n2", 0),
        ("move data n2; rm db; copy; svc db volume=data", "n2", 0),
        ("move data n2; cancel", "n3", 0),
        ("move data n2; fail", "n3", 1),
        ("move data n2; fail; cancel", "n3", 0),
        ("move data n2; holds n2 data; node n2 down; node n2 ready; move data n2; copy", "n2", 0),
        ("move data n2; node n3 down", "until that node is back", 1),
        ("move data n2; node n3 down; node n2 down", "on n3, which is down", 2),
        ("move data n2; node n3 down; node n3 ready; copy", "n2", 0),
        ("node n3 drain; copy; node n3 active; update db env=A=1", "n1", 0),
        ("node n3 drain; fail; copy", "n2", 0),
        ("node n3 drain; node n1 down; copy", "n2", 0),
        ("node n3 drain; fail; fail; wait 60; fail; fail", "n3", 1),
        ("node n3 drain; check; fail; fail", "n3", 1),
        ("node n3 drain; check; node n1 down; copy", "n2", 0),
        ("node n3 drain; fail; fail; wait 60; copy", "n1", 0),
        ("node n3 drain; fail; fail; node n3 active", "n3", 0),
        ("update db replicas=0; node n3 drain; copy; node n3 down; update db replicas=1", "n1", 0),
        ("rm db; node n3 drain; svc db volume=data; copy", "n1", 0),
        ("rm db; move data n2; copy; node n2 down; svc db volume=data", "n2, which is down", 1),
    ] {
        for settings in ["", "update.order=start-first", "label=skep.volume_affinity:required"] {
            let mut swarm = swarm(settings);
            play(&mut swarm, script);
            let (place, state) = (place(&swarm, "db.1"), swarm.find("db.1").status.state);
            assert!(place.ends_with(expected), "{script} ({settings}): {place}");
            assert_eq!(state == TaskState::Running, expected.len() == 2, "{script} ({settings})");
            assert_eq!(warning(&swarm, "db.1"), None, "{script} ({settings})");
            assert_eq!(problems(&swarm).len(), problem_count, "{script} ({settings})");
        }
    }
}

#[test]
fn a_copy_begins_after_the_tasks_have_ended_and_counts_only_for_its_own_move() {
    let mut swarm = swarm("");
    swarm.apply(request(&swarm, "data n2").unwrap());
    swarm.run("decide\nwait 3600\ndecide");
    assert_eq!(due(&swarm.view()), []);
    assert!(swarm.view().check_volume_removal("data").is_err());
    swarm.run("run");
    let first = due(&swarm.view()).remove(0);
    play(&mut swarm, "cancel; move data n2");
    assert_eq!(passed(&swarm, &first), []);
}

#[test]
fn volumes_that_are_used_together_move_together_and_an_old_copy_attracts_no_task() {
    let mut swarm = swarm("");
    play(&mut swarm, "svc a volume=data volume=logs; svc b volume=logs; holds n3 data logs");
    play(&mut swarm, "move data n2; svc during volume=logs; copy; svc after volume=logs");
    for slot in ["db.1", "a.1", "b.1", "during.1", "after.1"] {
        assert_eq!((place(&swarm, slot), warning(&swarm, slot)), ("n2".into(), None), "{slot}");
    }
    play(&mut swarm, "update db replicas=2");
    assert_eq!(place(&swarm, "db.2"), "n1");
}

#[test]
fn backups_follow_a_volume_through_its_moves() {
    let mut swarm = swarm("label=skep.backup_volumes:data");
    play(&mut swarm, "move data n2; copy; holds n3; move data n1; copy");
    let view = swarm.view();
    for node in view.nodes() {
        let successor = Some(id(&swarm, "n1")).filter(|it| *it != node.id);
        assert_eq!(view.volume_moved_to("data", node.id), successor);
        assert_eq!(
            crate::write::backup::chosen_volumes(&view, node).is_empty(),
            successor.is_some()
        );
    }
    play(&mut swarm, "rm db; holds n1; holds n2");
    assert_eq!(swarm.view().old_volumes(), []);
}

#[test]
fn a_rebuild_restores_a_volume_once_at_any_step_of_its_move() {
    use crate::write::backup;
    for (script, holder) in [("wait 1", "n3"), ("decide", "n2"), ("run", "n2")] {
        let mut swarm = swarm("label=skep.backup_volumes:data");
        play(&mut swarm, "move data n2");
        let [own, source, holder] = ["n1", "n3", holder].map(|node| id(&swarm, node));
        // The destination has not reported its copy yet.
        swarm.apply(passed(&swarm, &due(&swarm.view())[0]));
        swarm.run(script);
        swarm.apply(backup::lose_nodes(&swarm.view(), own, false));
        swarm.apply(vec![backup::start_rebuild(&swarm.view(), String::new())]);
        swarm.run("decide");
        let request = backup::Request { place: true, release: true, ..Default::default() };
        swarm.apply(backup::advance(&swarm.view(), &request).unwrap());
        let pending = backup::progress(&swarm.view()).unwrap().pending;
        assert_eq!(Vec::from_iter(pending.iter().map(|it| it.lost_node)), [holder], "{script}");
        swarm.apply(backup::restored_volume(&swarm.view(), holder, "data").unwrap());
        play(&mut swarm, "holds n1 data; lead; wait 9");
        assert_eq!((place(&swarm, "db.1"), warning(&swarm, "db.1")), ("n1".into(), None));
        assert_eq!(swarm.view().volume_moved_to("data", source), Some(own), "{script}");
    }
}

#[test]
fn a_late_report_of_a_replaced_task_leaves_the_home_with_its_successor() {
    let mut swarm = swarm("");
    swarm.run("wait 9\nstate db.1 failed\ndecide\nwait 9\ndecide");
    let late = swarm.find("db.1");
    assert_eq!((place(&swarm, "db.1"), late.status.started_at), ("n3".into(), None));
    play(&mut swarm, "node n3 down; wait 600");
    let home = |swarm: &Cluster| {
        let view = swarm.view();
        let volumes = view.volumes_named("data");
        let [volume] = &volumes[..] else { panic!("{volumes:?}") };
        volume.node
    };
    assert_eq!(home(&swarm), id(&swarm, "n1"));
    swarm.run("wait 9\nnode n3 ready\nstate db.1/b running\ndecide");
    assert!(swarm.view().task(late.id).unwrap().status.started_at.is_some());
    assert_eq!(home(&swarm), id(&swarm, "n1"));
}

#[test]
fn a_move_that_cannot_work_is_refused() {
    for (script, line, reason) in [
        ("run", "other n2", "volume other is not on any node"),
        ("run", "--from n1 data n2", "volume data is not on n1"),
        ("holds n2 data", "data n2", "node n2 has other data in a volume data"),
        ("update db replicas=2", "data n2", "several nodes have a volume data"),
        ("node n2 down", "data n2", "node n2 is not ready"),
        ("node n2 drain", "data n2", "node n2 cannot run tasks"),
        ("node n2 old", "data n2", "node n2 needs an upgrade"),
        ("update db constraint=node.hostname!=n2", "data n2", "cannot run db: scheduling"),
        ("svc j mode=job:1/1 volume=data", "data n2", "in use by job j"),
        ("update db volume=v-{{.Node.Hostname}}", "data n2", "named after its node"),
        ("move data n1", "data n2", "is moving from n3 to n1"),
        ("move data n1; copy", "--from n3 data n2", "is an old copy; its data is on n1"),
    ] {
        let mut swarm = swarm("");
        play(&mut swarm, script);
        let error = request(&swarm, line).expect_err(script);
        assert!(error.message.contains(reason), "{script}: {error}");
    }
}

#[test]
fn data_that_was_left_behind_is_a_problem_until_its_command_is_run_or_it_is_removed() {
    for (script, slot, to) in [
        ("node n3 down; holds n1 data; node n3 ready", "db.1", "n1"),
        ("update db replicas=3; node n3 down; node n3 ready", "db.1", "n3"),
        ("holds n3 data new; svc a volume=new constraint=node.hostname==n2", "a.1", "n2"),
        ("rm db; svc a volume=data constraint=node.hostname==n2", "a.1", "n2"),
    ] {
        let [mut returned, mut removed] = [swarm(""), swarm("")];
        play(&mut returned, script);
        let [command] = &problems(&returned)[..] else { panic!("{script}") };
        assert!(command.starts_with("skep volume move --replace --from n3 "), "{command}");
        let interim = returned.find(slot).node.unwrap();
        play(&mut returned, command);
        let view = returned.view();
        assert_eq!(Vec::from_iter(due(&view)[0].displaced(&view)), [interim], "{script}");
        play(&mut returned, "copy");
        assert_eq!((place(&returned, slot), problems(&returned)), (to.into(), vec![]), "{script}");
        assert_eq!(request(&returned, command), Ok(vec![]), "{script}");

        play(&mut removed, &format!("{script}; holds n3; holds n3 data new"));
        assert!(problems(&removed).is_empty(), "{script}");
    }
}

#[test]
fn the_stored_forms_are_stable() {
    fn check<T: skep_api::Record>(form: &str) {
        let form = form.replace("ID", "0000000000000000000000001");
        let parsed: T = serde_json::from_str(&form).unwrap();
        assert_eq!(serde_json::to_string(&parsed).unwrap(), form);
    }
    for phase in ["draining", "requested", "copied", "failed"] {
        let form = r#"{"volumes":["a"],"from":"ID","to":"ID","phase":"PHASE","returning":["db.1"],"error":"full","failed_on":["ID"],"retry_at":7}"#;
        check::<VolumeMove>(&form.replace("PHASE", phase));
    }
    check::<VolumeMove>(
        r#"{"volumes":[],"from":"ID","to":"ID","phase":"requested","returning":[],"error":"","failed_on":[],"retry_at":null,"awaits_check":true,"is_return":true}"#,
    );
    for cause in ["moved", "left", "blank", "replaced", "lost", "unknown", "displaced"] {
        let form = r#"{"name":"a","stack":"shop","tenant":"t1","node":"ID","hostname":"n1","slots":{"db.1":7},"bound_ns":8,"is_removed":true,"earlier":[{"node":"ID","cause":"CAUSE","slots":["db.1"],"is_final":true,"is_removed":true}]}"#;
        check::<Volume>(&form.replace("CAUSE", cause));
    }
    check::<VolumeHome>(
        r#"{"node":"ID","hostname":"n2","volumes":["data"],"since_ns":7,"stack":"shop","tenant":"t1","earlier":["ID"]}"#,
    );
    check::<VolumeMove>(
        r#"{"volumes":[],"from":"ID","to":null,"phase":"draining","returning":[],"error":"","failed_on":[],"retry_at":null,"is_queued":true,"bytes":7,"failed_copies":2}"#,
    );
    check::<Volume>(
        r#"{"name":"a","node":"ID","hostname":"n1","released":["db.1"],"earlier":[{"node":"ID","cause":"unknown","is_rival":true}]}"#,
    );
    check::<crate::state::NodeVolumes>(
        r#"{"volumes":{"a":{"created_secs":1,"moves":2,"opts_out":true}},"missing":{"b":{"created_secs":1}},"restored_ns":7}"#,
    );
    check::<OldVolume>(r#"{"successor":"ID"}"#);
    check::<VolumeHome>(
        r#"{"node":"ID","hostname":"n1","volumes":["a"],"since_ns":7,"missed":["ID"],"is_binding":true}"#,
    );
}

#[test]
fn a_prune_spares_the_data_of_a_service_without_tasks_and_a_removal_by_name_does_not() {
    for (script, name, is_spared) in [
        ("update db replicas=0", "data", true),
        ("node n1 pause; node n2 pause; node n3 drain", "data", true),
        ("svc job mode=global-job volume=out; state job.n3 complete", "out", true),
        ("svc many replicas=0 volume=part{{.Task.Slot}}", "part2", true),
        ("move data n2; copy; node n2 down", "data", true),
        ("move data n2; copy", "data", false),
        ("rm db", "data", false),
        ("run", "other", false),
    ] {
        let mut swarm = swarm("");
        play(&mut swarm, script);
        let view = swarm.view();
        let node = Some(view.find_node("n3").unwrap().id);
        let pruned =
            view.needs(crate::Resource::Volume { name, node }).check(crate::Removal::Prune);
        assert_eq!(pruned.is_err(), is_spared, "{script}");
        assert_eq!(view.check_volume_removal(name), Ok(()), "{script}");
    }
}
