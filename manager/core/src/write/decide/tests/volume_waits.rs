//! By default, whatever mounts a volume starts on nothing else until an operator asks for that.

use skep_api::{AssignmentItem, ReportedVolume, TaskState, VolumeReport};

use super::moves::{play, problem_kinds, swarm};
use super::volumes::{id, place, warning};
use crate::query::mounts::Mounts;
use crate::state::{Change, Object};
use crate::tests::{Cluster, service_spec};
use crate::{Removal, Resource, admit_abandon, admit_volume_report};

fn after(script: &str) -> Cluster {
    let mut swarm = swarm("");
    play(&mut swarm, &format!("default; {script}"));
    swarm
}

/// Whether the node of a slot's task is told that the volume must exist.
fn is_expected(swarm: &Cluster, slot: &str) -> bool {
    let (view, task) = (swarm.view(), swarm.find(slot));
    Mounts::of(&view, &task).unwrap().expects("data", task.node.unwrap())
}

fn cause(swarm: &Cluster) -> String {
    let mut all = crate::report::problems::list(&swarm.view(), &[], swarm.now).into_iter();
    all.find(|it| it.kind.starts_with("volume-")).unwrap().cause
}

fn may_remove(swarm: &Cluster, node: &str, removal: Removal) -> bool {
    let (view, node) = (swarm.view(), Some(id(swarm, node)));
    view.needs(Resource::Volume { name: "data", node }).check(removal).is_ok()
}

#[test]
fn a_task_waits_for_its_node_until_an_operator_abandons_the_volume() {
    for script in [
        "node n3 down; wait 90000",
        "stop n3; wait 900",
        "node n3 down; node n3 drain",
        "node n3 pause; update db env=A=1",
        "rm node n3 force",
        "node n3 down; rm db; svc db volume=data",
        "update db replicas=0; node n3 down; update db replicas=1",
    ] {
        let mut swarm = after(script);
        assert!(place(&swarm, "db.1").starts_with("waiting for volume data on n3"), "{script}");
        assert_eq!(problem_kinds(&swarm), "unavailable", "{script}");
        assert!(cause(&swarm).ends_with("`skep volume abandon --node n3 data`"), "{script}");
        play(&mut swarm, "abandon n3; holds n1 data");
        assert_eq!(place(&swarm, "db.1"), "n1", "{script}");
        play(&mut swarm, "node n1 down");
        assert!(place(&swarm, "db.1").starts_with("waiting"), "{script}: it holds only once");
    }
}

#[test]
fn a_command_has_the_id_of_a_node_whose_name_a_shell_would_interpret() {
    for name in ["lab 2", "a;b", "$(a)", "-a"] {
        let mut swarm = after("node n3 down; wait 90000");
        let mut node = swarm.view().node(id(&swarm, "n3")).unwrap().clone();
        let command = format!("`skep volume abandon --node {} data`", node.id);
        name.clone_into(&mut node.description.hostname);
        swarm.apply(vec![Change::Update(Object::Node(node))]);
        assert!(cause(&swarm).ends_with(&command), "{}", cause(&swarm));
    }
}

#[test]
fn a_new_slot_waits_for_an_existing_volume_and_then_gets_it() {
    const LEFTOVER: &str =
        "update db replicas=2 max-per-node=1; holds n1 data; update db replicas=1";
    for (before, script, slot) in [
        ("run", "svc other volume=data", "other.1"),
        ("run", "svc other volume=data replicas=3", "other.3"),
        ("run", "svc job mode=job:1/1 volume=data restart=none", "job.0"),
        ("run", "svc run volume=data standalone=keep", "run.1"),
        ("run", "update db replicas=2", "db.2"),
        ("update db replicas=0", "update db replicas=2", "db.2"),
        ("rm db", "svc renamed volume=data", "renamed.1"),
        ("rm db; holds n3 data files", "svc other volume=files", "other.1"),
        ("holds n1 data", "svc other volume=data", "other.1"),
        (LEFTOVER, "svc job mode=job:1/1 volume=data", "job.0"),
        (&format!("{LEFTOVER}; rm db"), "svc renamed volume=data", "renamed.1"),
        (
            "update db replicas=0",
            "svc cache volume=data label=skep.volume_affinity:preferred; svc other volume=data",
            "other.1",
        ),
    ] {
        let case = format!("{before}; node n3 down; {script}; lead");
        let mut swarm = after(&case);
        assert!(place(&swarm, slot).ends_with("on n3, which is down"), "{case}");
        assert!(problem_kinds(&swarm).contains("unavailable"), "{case}");
        play(&mut swarm, "node n3 ready");
        assert_eq!((place(&swarm, slot), warning(&swarm, slot)), ("n3".into(), None), "{case}");
    }
}

#[test]
fn a_further_replica_shares_the_volume_unless_it_cannot_run_there() {
    for (script, service, expected) in [
        ("update db replicas=3", "db", "n3 n3 n3"),
        ("update db replicas=3 max-per-node=2", "db", "n3 n3 n1"),
        ("node n3 pause; update db replicas=3", "db", "n3 n1 n2"),
        ("node n3 down; update db replicas=3 max-per-node=1; node n3 ready", "db", "n3 n1 n2"),
        ("node n3 down; update db replicas=3; abandon n3", "db", "n1 n1 n1"),
        ("node n3 drain; update db replicas=3; copy", "db", "n1 n1 n1"),
        ("rm db; svc new volume=files replicas=3", "new", "n1 n2 n3"),
        (
            "update db replicas=3 max-per-node=1; rm db; svc new volume=data replicas=3",
            "new",
            "n3 n1 n2",
        ),
    ] {
        let swarm = after(script);
        let mut places = [1, 2, 3].map(|slot| place(&swarm, &format!("{service}.{slot}")));
        let mut expected = Vec::from_iter(expected.split(' '));
        // The scheduler chooses freely among the nodes without data.
        let from = usize::from(expected[0] == "n3");
        places[from..].sort();
        expected[from..].sort_unstable();
        assert_eq!(places[..], expected[..], "{script}");
    }
}

#[test]
fn an_empty_copy_never_replaces_the_volume_of_a_removed_node() {
    const RUN: &str =
        "svc run volume=data label=skep.volume_affinity:preferred; holds n1 data; rm run";
    let mut swarm = after(&format!("node n3 down; {RUN}; rm node n3 force"));
    assert!(place(&swarm, "db.1").ends_with("which was removed from the swarm"));
    play(&mut swarm, "abandon n3");
    assert_eq!(place(&swarm, "db.1"), "n1");
}

#[test]
fn a_refused_run_suggests_a_move_only_while_the_volumes_node_is_up() {
    for (script, remedy) in
        [("run", "skep volume move data"), ("node n3 down", "abandon --node n3 data")]
    {
        let mut swarm = after(script);
        let words = ["volume=data", "standalone=keep", "constraint=node.hostname==n1"];
        let (view, spec) = (swarm.view(), service_spec("run", &words));
        let mut changes = crate::admit_create_service(&view, spec, &mut swarm.ids).unwrap().changes;
        let error = crate::write::volumes::admit_volumes(&view, None, &mut changes).err().unwrap();
        assert!(error.hint.as_ref().is_some_and(|it| it.contains(remedy)), "{script}: {error:?}");
    }
}

#[test]
fn a_run_is_refused_unless_it_can_go_to_its_volume_or_wait_for_it() {
    const ON_N1: &str = "constraint=node.hostname==n1";
    for (script, setting, refusal) in [
        ("run", "env=A=1", None),
        ("node n3 down", "env=A=1", None),
        ("run", ON_N1, Some("on node n3, where the task cannot run: the task is bound to another")),
        ("node n3 down", ON_N1, Some("the task is bound to another node")),
        ("node n3 pause", "env=A=1", Some("not available for new tasks")),
        ("run", "reserve-memory=900g", Some("insufficient resources")),
        ("rm db; rm node n3 force", ON_N1, Some("that node was removed")),
        ("rm db; rm node n3 force; abandon n3", ON_N1, None),
        ("compat swarm", ON_N1, None),
    ] {
        let mut swarm = after(script);
        let (view, spec) =
            (swarm.view(), service_spec("run", &["volume=data", "standalone=keep", setting]));
        let mut changes = crate::admit_create_service(&view, spec, &mut swarm.ids).unwrap().changes;
        match (crate::write::volumes::admit_volumes(&view, None, &mut changes), refusal) {
            (Err(error), Some(text)) => assert!(error.message.contains(text), "{script}: {error}"),
            (outcome, _) => assert!(outcome.is_ok() && refusal.is_none(), "{script}: {outcome:?}"),
        }
    }
}

#[test]
fn a_new_service_that_cannot_run_beside_the_volume_takes_it_along_or_waits() {
    const NEW: &str = "svc new volume=data constraint=node.hostname==n1";
    let swarm = after(&format!("rm db; {NEW}; copy"));
    assert_eq!((place(&swarm, "new.1"), problem_kinds(&swarm)), ("n1".into(), String::new()));
    let mut swarm = after(&format!("update db constraint=node.hostname==n3; {NEW}"));
    assert_eq!((swarm.find("new.1").node, problem_kinds(&swarm)), (None, "move-failing".into()));
    play(&mut swarm, "abandon n3; holds n1 data");
    let places = ["db.1", "new.1"].map(|slot| place(&swarm, slot)).join(" ");
    assert_eq!((places, problem_kinds(&swarm)), ("n3 n1".into(), String::new()));
}

#[test]
fn a_move_for_a_new_service_waits_for_a_job_that_must_not_restart() {
    const JOB: &str = "rm db; svc job mode=job:1/1 volume=data restart=none";
    let mut swarm = after(&format!("{JOB}; svc new volume=data constraint=node.hostname==n1"));
    assert!(cause(&swarm).contains("job: its task is running, and must not restart"));
    play(&mut swarm, "state job.0 complete; copy");
    assert_eq!([place(&swarm, "job.0"), place(&swarm, "new.1")], ["n3", "n1"]);
}

#[test]
fn a_drain_that_moves_its_volume_waits_for_a_task_that_must_not_restart() {
    for (mode, slot) in [("replicas=1", "once.1"), ("mode=job:1/1", "once.0")] {
        let mut swarm = after(&format!("rm db; svc once {mode} volume=data restart=none"));
        let id = swarm.find(slot).id;
        let state = |swarm: &Cluster| swarm.view().task(id).map(|it| (it.desired, it.status.state));
        let before = state(&swarm);
        assert_eq!(swarm.find(slot).status.state, TaskState::Running, "{mode}");
        play(&mut swarm, "node n3 drain; wait 60");
        assert_eq!((swarm.find(slot).id, state(&swarm)), (id, before), "{mode}");
        play(&mut swarm, "node n3 down");
        assert_eq!(state(&swarm).map(|it| it.1), Some(TaskState::Failed), "{mode}");
    }
}

#[test]
fn global_services_and_slots_that_prefer_their_volume_do_not_wait() {
    for (script, slot) in [
        ("node n3 down; svc other volume=data label=skep.volume_affinity:preferred", "other.1"),
        ("compat swarm; node n3 down; svc other volume=data", "other.1"),
        ("node n3 down; svc all mode=global volume=data", "all.n1"),
        ("update db label=skep.volume_affinity:preferred; node n3 down", "db.1"),
        ("compat swarm; node n3 down; wait 10", "db.1"),
    ] {
        assert_eq!(after(script).find(slot).status.state, TaskState::Running, "{script}");
    }
}

#[test]
fn a_missing_volume_is_expected_until_it_returns_or_is_abandoned() {
    for (script, slot) in [
        ("run", "db.1"),
        ("update db label=skep.volume_affinity:preferred", "db.1"),
        ("rm db; svc all mode=global volume=data", "all.n3"),
    ] {
        for (end, is_still_expected) in [("holds n3 data", true), ("abandon", false)] {
            let mut swarm = after(&format!("{script}; loses n3; lead"));
            assert!(is_expected(&swarm, slot), "{script}");
            assert_eq!(problem_kinds(&swarm), "missing", "{script}");
            play(&mut swarm, &format!("{end}; lead"));
            assert_eq!(is_expected(&swarm, slot), is_still_expected, "{script}; {end}");
            assert_eq!(problem_kinds(&swarm), "", "{script}; {end}");
        }
    }
    let swarm = after("update db replicas=0; holds n3; update db replicas=1; loses n1");
    assert_eq!(problem_kinds(&swarm), "missing", "it was lost before its first report");
    assert!(admit_abandon(&after("run").view(), "data", None).is_err());
}

#[test]
fn data_that_was_left_behind_stays_a_problem_while_its_disk_is_missing() {
    let left = "update db label=skep.volume_affinity:preferred; node n3 down; holds n1 data";
    for (end, expected) in [("holds n3 data", "left-behind"), ("abandon n3", "")] {
        let mut swarm = after(&format!("{left}; node n3 ready; loses n3"));
        assert!(cause(&swarm).contains("which is missing on n3"), "{}", cause(&swarm));
        play(&mut swarm, end);
        assert_eq!(problem_kinds(&swarm), expected, "{end}");
    }
}

#[test]
fn an_earlier_run_does_not_bring_an_abandoned_volume_back() {
    let mut swarm = after("wait 10; update db env=A=1; wait 10; loses n3; lead; abandon; lead");
    assert!(!is_expected(&swarm, "db.1"));
    play(&mut swarm, "holds n3 data");
    assert!(is_expected(&swarm, "db.1"));
}

#[test]
fn a_task_that_ran_unseen_after_an_abandon_leaves_an_unknown_copy() {
    let mut swarm = after("loses n3");
    swarm.run("update db env=A=1\ndecide\nstate db.1/a shutdown\ndecide");
    swarm.apply(admit_abandon(&swarm.view(), "data", None).unwrap().0);
    swarm.run("decide\nnode n3 down");
    play(&mut swarm, "wait 60; holds n1 data; node n3 ready; holds n3 data");
    assert_eq!((place(&swarm, "db.1"), problem_kinds(&swarm)), ("n1".into(), "ambiguous".into()));
}

#[test]
fn the_grant_names_a_recorded_volume() {
    let swarm = after("loses n3");
    let items = crate::assignments(&swarm.view(), id(&swarm, "n3"));
    let mut grants = items.into_values().filter_map(|item| match item {
        AssignmentItem::Task(task) => Some(task.grant.storage.recorded_volumes.clone()),
        _ => None,
    });
    assert_eq!(grants.next().unwrap(), ["data"]);
}

#[test]
fn the_earlier_copy_of_a_missing_volume_is_kept_and_can_be_used() {
    for rest in ["run", "update db replicas=0", "rm db"] {
        let mut swarm = after(&format!("move data n1; copy; {rest}"));
        assert!(may_remove(&swarm, "n3", Removal::Prune), "{rest}");
        play(&mut swarm, "loses n1");
        assert!(!may_remove(&swarm, "n3", Removal::Prune), "{rest}");
        assert_eq!(may_remove(&swarm, "n3", Removal::Named), rest == "rm db", "{rest}");
    }
    for to in ["n3", "n1"] {
        let mut swarm = after("move data n1; copy; loses n1");
        assert!(cause(&swarm).contains("`skep volume move --replace --from n3 data n3`"));
        play(&mut swarm, &format!("move --replace --from n3 data {to}; copy"));
        assert_eq!((place(&swarm, "db.1"), problem_kinds(&swarm)), (to.into(), String::new()));
    }
    let swarm = after("loses n3; node n3 drain");
    assert_eq!(
        (place(&swarm, "db.1"), problem_kinds(&swarm)),
        ("n3".into(), "move-failing missing".into())
    );
}

#[test]
fn the_only_data_of_a_resting_service_is_removed_only_by_force() {
    for (script, needs_force) in [
        ("update db replicas=0", true),
        ("rm db; svc job mode=job:1/1 volume=data; state job.0 complete", true),
        ("rm db; svc new replicas=0 volume=data", true),
        ("rm db; svc all mode=global volume=data; node n3 drain", true),
        ("update db replicas=0; move data n1; copy; node n1 down", true),
        ("update db replicas=0; move data n1; copy", false),
        ("compat swarm; update db replicas=0", false),
        ("rm db", false),
    ] {
        let swarm = after(script);
        let outcomes = [Removal::Named, Removal::Forced].map(|it| may_remove(&swarm, "n3", it));
        assert_eq!(outcomes, [!needs_force, true], "{script}");
    }
}

#[test]
fn a_node_with_more_volumes_than_one_report_holds_has_the_same_rules() {
    let mut swarm = after("run");
    let node = id(&swarm, "n3");
    let others = Vec::from_iter((0..2 * VolumeReport::VOLUMES_MAX).map(|it| format!("a{it}")));
    let mut send = |names: &[&[String]], removed: &[&str]| {
        let volumes = names.concat().into_iter().map(|name| ReportedVolume::new(name, 1));
        let mut report = VolumeReport::new(volumes.collect(), Vec::new());
        report.removed.extend(removed.iter().map(|it| (*it).to_owned()));
        for page in report.pages() {
            swarm.apply(admit_volume_report(&swarm.view(), node, &page).unwrap());
        }
        let view = swarm.view();
        (
            view.volumes_on(node).len(),
            view.volume_pages(node).map(|it| it.missing.len()).sum::<usize>(),
        )
    };
    let own = ["data".to_owned(), "last".to_owned()];
    assert_eq!(send(&[&others, &own], &[]), (3002, 0));
    assert_eq!(send(&[&others[1..], &own[..1]], &["a0"]), (3000, 1));
    assert_eq!(send(&[], &[]), (0, 3001));
    assert_eq!(send(&[&others, &own], &[]), (3002, 0));
    swarm.run("rm node n3 force");
    assert_eq!(swarm.view().all_volume_pages().filter(|it| it.0 == node).count(), 0);
}

#[test]
fn a_restored_state_waits_while_a_later_copy_is_ambiguous() {
    let restored = |moves: [u32; 2]| {
        let mut swarm = after("wait 5");
        swarm.apply(crate::begin_store_survey(&swarm.view()));
        for (node, moves) in [("n1", moves[0]), ("n3", moves[1])] {
            let volume = ReportedVolume { moves, ..ReportedVolume::new("data".to_owned(), 1) };
            let report = VolumeReport::new(vec![volume], Vec::new());
            swarm.apply(admit_volume_report(&swarm.view(), id(&swarm, node), &report).unwrap());
            play(&mut swarm, "wait 1");
        }
        swarm
    };
    assert_eq!(place(&restored([1, 2]), "db.1"), "n3", "the volume had moved back");
    for (choice, node) in [("abandon", "n3"), ("move --replace --from n1 data n1; copy", "n1")] {
        let mut swarm = restored([1, 0]);
        assert!(place(&swarm, "db.1").contains("whose copy on n1 may be newer"));
        assert_eq!(problem_kinds(&swarm), "ambiguous");
        play(&mut swarm, choice);
        assert_eq!((place(&swarm, "db.1"), problem_kinds(&swarm)), (node.into(), String::new()));
    }
    let mut swarm = after("wait 5");
    swarm.apply(crate::begin_store_survey(&swarm.view()));
    play(&mut swarm, "holds n1; holds n1 data");
    assert_eq!(place(&swarm, "db.1"), "n3", "a later volume of that name stops nothing");
}
