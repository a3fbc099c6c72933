//! Slots stay with the data of their named volumes.

use skep_api::{Id, Node, NodeCondition, ReportedVolume, TaskState, VolumeReport};

use super::conditions::set_conditions;
use crate::tests::{Cluster, cluster, service_spec};
use crate::{Entry, Store, admit_volume_report, decide, explain_task, tell, volume_warnings};

const REQUIRED: &str = "label=skep.volume_affinity:required";
const NEW_ON_N1: &str = "volume is new: data starts empty on n1; its data is on n3, which is down";

/// Three nodes, on which services prefer their volumes. `db.1` runs on n3, which the scheduler would
/// choose last.
fn swarm(settings: &str) -> Cluster {
    let mut swarm = cluster("node n1 pause\nnode n2 pause\nnode n3");
    set_affinity(&mut swarm, Some(false));
    swarm.run(&format!("svc db {settings}\nrun\nnode n1 active\nnode n2 active\nrun"));
    swarm
}

/// Sets the swarm's `volume-affinity`: whether it is `required`.
pub(super) fn set_affinity(swarm: &mut Cluster, requires_volumes: Option<bool>) {
    let mut settings = swarm.view().settings();
    settings.requires_volumes = requires_volumes;
    swarm.apply(vec![swarm.view().put_record(skep_api::SwarmSettings::KEY, "", &settings)]);
}

/// The node of a slot's newest task, or the reason why it has none.
pub(super) fn place(swarm: &Cluster, slot: &str) -> String {
    let task = swarm.find(slot);
    let view = swarm.view();
    task.node.map_or(task.status.err, |node| view.node(node).unwrap().description.hostname.clone())
}

pub(super) fn warning(swarm: &Cluster, slot: &str) -> Option<String> {
    swarm.view().volume_warning(swarm.find(slot).id).map(str::to_owned)
}

pub(super) fn id(swarm: &Cluster, node: &str) -> Id<Node> {
    swarm.view().find_node(node).unwrap().id
}

/// Reports the volumes of a node, on which a user has removed the others that it had.
pub(super) fn report(swarm: &mut Cluster, node: &str, volumes: &[&str], former_ids: &[Id<Node>]) {
    let (view, node) = (swarm.view(), id(swarm, node));
    let volumes = volumes.iter().map(|name| ReportedVolume::new((*name).to_owned(), 1));
    let mut report = VolumeReport::new(volumes.collect(), former_ids.to_vec());
    report.removed.extend(view.volume_pages(node).flat_map(|it| it.volumes.keys().cloned()));
    swarm.apply(admit_volume_report(&view, node, &report).unwrap());
}

#[test]
fn a_slot_returns_to_its_volume() {
    for name in ["data", "data-{{.Task.Slot}}", "data-{{.Node.Hostname}}"] {
        for script in [
            "update db env=A=1",
            "update db env=A=1 update.order=start-first",
            "update db env=A=1\nrun\nrollback db",
            "state db.1 failed\nrun\nwait 10",
            "update db replicas=0\nrun\nupdate db replicas=1",
            "update db replicas=3\nrun\nupdate db replicas=1\nrun\nupdate db env=A=1",
            "history 0\nstate db.1 failed\nrun\nwait 10\nrun\nupdate db env=A=1",
            "node n3 unknown\nupdate db env=A=1\nrun\nnode n3 ready",
            &format!("rm db\nrun\nsvc db volume={name}"),
        ] {
            let mut swarm = swarm(&format!("volume={name}"));
            let first = swarm.find("db.1").id;
            swarm.run(&format!("{script}\nrun"));
            let task = swarm.find("db.1");
            assert!(task.id != first && task.status.state == TaskState::Running, "{script}");
            assert_eq!(
                (place(&swarm, "db.1"), warning(&swarm, "db.1")),
                ("n3".into(), None),
                "{name}: {script}"
            );
        }
    }
}

#[test]
fn a_volume_of_one_task_binds_nothing_and_neither_does_swarm_compatibility() {
    for (volume, script) in [("data-{{.Task.ID}}", ""), ("data", "compat swarm")] {
        let mut swarm = swarm(&format!("volume={volume}"));
        swarm.run(&format!("{script}\nupdate db env=A=1\nrun"));
        assert_eq!(place(&swarm, "db.1"), "n1", "{volume}");
    }
}

#[test]
fn each_run_of_a_job_finds_the_volume() {
    let mut swarm = swarm("mode=job:1/1 volume=data");
    swarm.run("state db.0 complete\nrun\nupdate db env=A=1\nrun");
    assert_eq!((swarm.find("db.0").job_iteration, place(&swarm, "db.0")), (1, "n3".into()));
}

#[test]
fn replicas_spread_keep_their_own_copies_and_are_not_rebalanced() {
    let mut swarm = swarm("volume=data replicas=2 label=skep.rebalance:true");
    swarm.run("update db replicas=4\nrun");
    let places = |swarm: &Cluster| ["db.1", "db.2", "db.3", "db.4"].map(|slot| place(swarm, slot));
    assert_eq!(places(&swarm), ["n3", "n3", "n1", "n2"]);
    swarm.run("update db replicas=2\nrun");
    assert_eq!([place(&swarm, "db.1"), place(&swarm, "db.2")], ["n3", "n3"]);
    swarm.run("update db replicas=0\nrun\nupdate db replicas=4\nrun");
    assert_eq!(places(&swarm), ["n3", "n3", "n1", "n2"]);
}

#[test]
fn a_refilled_slot_waits_for_the_task_that_still_uses_its_volume() {
    let mut swarm = swarm("volume=data");
    swarm.run("update db replicas=0\ndecide\nupdate db replicas=1\ndecide");
    assert_eq!(swarm.find("db.1").desired, TaskState::Ready);
    swarm.run("run");
    assert_eq!(swarm.find("db.1").status.state, TaskState::Running);
}

#[test]
fn services_that_share_a_volume_share_its_node() {
    let mut swarm = swarm("volume=data");
    swarm.run("svc reader volume=data\nsvc a volume=other\nsvc b volume=other\nrun");
    assert_eq!(["reader.1", "a.1", "b.1"].map(|slot| place(&swarm, slot)), ["n3", "n1", "n1"]);
    swarm.run("node n3 down\nrun");
    assert_eq!(["db.1", "reader.1"].map(|slot| place(&swarm, slot)), ["n2", "n2"]);
}

#[test]
fn a_volume_that_is_left_on_another_node_is_warned_of() {
    let mut swarm = swarm("volume=data");
    report(&mut swarm, "n2", &["extra"], &[]);
    swarm.run("update db volume=extra\nrun");
    let expected =
        "volume is new: extra starts empty on n3; its data is on n2, which cannot take the task";
    assert_eq!(warning(&swarm, "db.1").as_deref(), Some(expected));
}

#[test]
fn a_task_that_moves_is_warned_of_and_then_stays_with_its_new_data() {
    let mut swarm = swarm("volume=data");
    report(&mut swarm, "n3", &["data"], &[]);
    swarm.run("node n3 down");
    let before = swarm.view();
    assert_eq!(
        volume_warnings(&before, &service_spec("db", &["volume=data", "env=A=1"])),
        [
            "warning: db.1 has its volume data on n3, which is down: a task on another node gets a new volume"
        ]
    );
    let changes = decide(&before, &swarm.dirty, swarm.now, &mut swarm.ids.clone()).changes;
    let mut store = Store::restore(before.snapshot()).unwrap();
    let events = store.apply(before.version() + 1, &Entry { time: swarm.now, changes }).unwrap();
    let emitted = tell(&before, &store.view(), &events);
    let event = emitted.iter().find(|event| event.action == "warning").unwrap();
    assert_eq!(event.attributes["message"], NEW_ON_N1);

    swarm.run("run");
    assert_eq!(warning(&swarm, "db.1").as_deref(), Some(NEW_ON_N1));
    swarm.run("node n3 ready\nrun\nupdate db env=A=1\nrun");
    assert_eq!((place(&swarm, "db.1"), warning(&swarm, "db.1")), ("n1".into(), None));
    swarm.run("node n1 drain\nrun");
    assert!(warning(&swarm, "db.1").unwrap().starts_with("volume is new: data starts empty on n2"));
    swarm.run("rm db\nrun");
    assert_eq!(swarm.view().all::<crate::state::VolumeWarning>().count(), 0);
}

#[test]
fn a_required_volume_is_waited_for_until_the_option_is_changed() {
    for (script, state) in
        [("node n3 down", "is down"), ("rm node n3 force", "was removed from the swarm")]
    {
        let mut swarm = swarm(&format!("volume=data {REQUIRED}"));
        swarm.run(&format!("{script}\nrun"));
        assert_eq!(place(&swarm, "db.1"), format!("waiting for volume data on n3, which {state}"));
        let lines = explain_task(&swarm.view(), &swarm.find("db.1"), swarm.now);
        assert!(lines.last().unwrap().contains("skep problems"), "{lines:?}");
        swarm.run("update db label=skep.volume_affinity:preferred\nrun");
        assert_eq!(place(&swarm, "db.1"), "n1", "{script}");
    }
}

#[test]
fn a_node_that_rejoins_gets_its_slots_back() {
    let mut swarm = swarm(&format!("volume=data {REQUIRED}"));
    let former = id(&swarm, "n3");
    report(&mut swarm, "n1", &["data"], &[]);
    swarm.run("node n3 down\nrun\nnode again\nrun");
    assert_eq!(swarm.find("db.1").node, None, "another copy is not the data");
    report(&mut swarm, "again", &["data"], &[former]);
    swarm.run("run");
    assert_eq!((place(&swarm, "db.1"), warning(&swarm, "db.1")), ("again".into(), None));
}

#[test]
fn a_reported_volume_attracts_a_slot_without_a_home_unless_it_is_anothers() {
    let mut swarm = swarm("");
    let mut foreign = ReportedVolume::new("data".to_owned(), 9);
    foreign.tenant = Some("removed".to_owned());
    let foreign = VolumeReport::new(vec![foreign], Vec::new());
    swarm.apply(admit_volume_report(&swarm.view(), id(&swarm, "n2"), &foreign).unwrap());
    report(&mut swarm, "n3", &["data"], &[]);
    swarm.run("svc files volume=data\nrun");
    assert_eq!((place(&swarm, "files.1"), warning(&swarm, "files.1")), ("n3".into(), None));
}

#[test]
fn a_removed_or_restored_volume_changes_the_home() {
    let mut swarm = swarm(&format!("volume=data {REQUIRED}"));
    report(&mut swarm, "n3", &["data"], &[]);
    swarm.run("update db replicas=0\nrun");
    report(&mut swarm, "n3", &[], &[]);
    swarm.run("update db replicas=1\nrun");
    assert_eq!((place(&swarm, "db.1"), warning(&swarm, "db.1")), ("n1".into(), None));

    let [lost, restored] = ["n1", "n3"].map(|node| id(&swarm, node));
    swarm.run("rm node n1 force\nrun");
    let view = swarm.view();
    let mut edit = crate::write::volumes::edit::Edit::new(&view);
    edit.follow_node("data", lost, restored);
    swarm.apply(edit.changes());
    swarm.run("run");
    assert_eq!((place(&swarm, "db.1"), warning(&swarm, "db.1")), ("n3".into(), None));
}

#[test]
fn a_new_image_waits_for_room_on_the_volumes_node() {
    let image = |digit: &str| format!("image=db@sha256:{}", digit.repeat(64));
    let mut swarm = swarm(&format!("volume=data reserve-memory=5g {}", image("1")));
    swarm.run(&format!("update db reserve-memory=6g {}\ndecide\nrun", image("2")));
    assert_eq!(swarm.find("db.1").status.state, TaskState::Running);
    assert_eq!(place(&swarm, "db.1"), "n3");
}

#[test]
fn only_a_read_only_disk_outweighs_the_data() {
    for (condition, affinity, expected) in [
        (NodeCondition::DiskFull, "", "n3"),
        (NodeCondition::DiskReadOnly, "", "n1"),
        (NodeCondition::DiskReadOnly, REQUIRED, "n3"),
    ] {
        let mut swarm = swarm(&format!("volume=data {affinity}"));
        set_conditions(&mut swarm, "n3", &[condition]);
        swarm.run("update db env=A=1\nrun");
        assert_eq!(place(&swarm, "db.1"), expected, "{condition:?} {affinity}");
        assert_eq!(warning(&swarm, "db.1").is_some(), expected != "n3");
    }
}

#[test]
fn a_restored_state_warns_about_a_copy_that_may_be_newer() {
    let expected = "volume may be outdated: the restored swarm uses data on n3, but the copy on n1 \
                    may be newer";
    for is_known in [false, true] {
        let mut swarm = swarm("volume=data");
        report(&mut swarm, "n3", &["data"], &[]);
        if is_known {
            report(&mut swarm, "n1", &["data"], &[]);
        }
        swarm.apply(crate::begin_store_survey(&swarm.view()));
        report(&mut swarm, "n2", &["other"], &[]);
        assert_eq!(warning(&swarm, "db.1"), None);
        report(&mut swarm, "n1", &["data"], &[]);
        assert_eq!(warning(&swarm, "db.1").as_deref(), (!is_known).then_some(expected));

        swarm.run("wait 1\nupdate db env=A=1\nrun");
        assert_eq!(place(&swarm, "db.1"), "n3");
        assert_eq!(warning(&swarm, "db.1").as_deref(), Some(expected));
        // Another slot's volume of the same name is not a copy.
        swarm
            .run("update db env=A=2\nrun\nnode n1 pause\nnode n3 pause\nupdate db replicas=2\nrun");
        report(&mut swarm, "n2", &["data"], &[]);
        assert_eq!((place(&swarm, "db.2"), warning(&swarm, "db.1")), ("n2".into(), None));
    }
}
