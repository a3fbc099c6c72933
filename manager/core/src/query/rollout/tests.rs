//! Roll-outs as scripts. Each version is an image `web:N`, and is shown as `N`.

use skep_api::{AssignmentItem, Mode, Slot, TaskState, UpdateState, WorkloadKind};

use super::*;
use crate::tests::{Cluster, cluster};
use crate::write::calendar::{SwarmClock, follow};
use crate::{
    Object, Promotion, RolloutStatus, Store, admit_abort_rollout, admit_promote_rollout,
    admit_remove_secret, note_rollouts, pinned_digest, rollout_status,
};

const NODES: &str = "node n1\nnode n2\nnode n3\nnode n4";
const CANARY: &str = r#"{"constraint":"node.hostname==n1","watch":"60s"}"#;
const MANUAL: &str = r#"{"count":1,"watch":"10s","manual":true}"#;
const UPDATE: &str = "update web image=web:2\nrun";

/// `web:1` on four nodes, with these stages and settings.
fn deployed(stages: &str, settings: &str) -> Cluster {
    let mut swarm = cluster(NODES);
    swarm.run(&format!("secret key\nsvc web label=skep.rollout:[{stages}] {settings}\nrun"));
    swarm
}

fn web(swarm: &Cluster) -> Service {
    swarm.view().service_named("web").unwrap().clone()
}

/// The version that runs in each slot after `script`, or `-`.
fn after(swarm: &mut Cluster, script: &str) -> String {
    swarm.run(&format!("{script}\nrun\nlead\nrun"));
    let (view, web) = (swarm.view(), web(swarm));
    let slots: Vec<_> = match web.replicas() {
        Some(replicas) => (1..=replicas).map(Slot::Number).collect(),
        None => (1..=view.nodes_len()).map(|n| swarm.slot(&format!("n{n}"))).collect(),
    };
    let version = |slot| {
        let mut tasks = view.tasks_in(web.id, slot);
        let task = tasks.find(|it| it.is_wanted() && it.status.state == TaskState::Running);
        task.map_or("-", |task| &view.spec_of(task).unwrap().task.component.image[4..5])
    };
    slots.into_iter().map(version).collect()
}

fn count(versions: &str, version: char) -> usize {
    versions.matches(version).count()
}

fn status(swarm: &Cluster) -> RolloutStatus {
    rollout_status(&swarm.view(), &web(swarm), swarm.now)
}

fn promote(swarm: &mut Cluster, promotion: Promotion) -> skep_api::Result<()> {
    let changes = admit_promote_rollout(&swarm.view(), web(swarm).id, promotion);
    changes.map(|changes| swarm.write(changes))
}

fn abort(swarm: &mut Cluster) -> skep_api::Result<()> {
    admit_abort_rollout(&swarm.view(), web(swarm).id).map(|changes| swarm.write(changes))
}

fn assigned(swarm: &Cluster, node: &str) -> impl Iterator<Item = AssignmentItem> + use<> {
    crate::assignments(&swarm.view(), swarm.slot(node).node().unwrap()).into_values()
}

/// The name of the first node on which `version` runs.
fn node_with(versions: &str, version: char) -> String {
    format!("n{}", versions.find(version).unwrap() + 1)
}

#[test]
fn a_paused_update_reaches_no_further_slot() {
    let mut swarm = deployed("", "mode=global restart=none update.delay=100 port=80:80");
    swarm.run("node n2 down\nnode n3 down\nnode n4 down\nrun");
    assert_eq!(after(&mut swarm, &format!("{UPDATE}\nstate web.n1 failed")), "----");
    assert_eq!(after(&mut swarm, "node n2 ready\nnode n5"), "-1--1");
    // As in Swarm, a write resumes it. The third version still falls back to the first.
    assert_eq!(count(&after(&mut swarm, "update web image=web:3"), '3'), 1);
    let failing = node_with(&after(&mut swarm, ""), '3');
    swarm.run(&format!("state web.{failing} failed\nrun"));
    assert_eq!(&after(&mut swarm, "node n3 ready")[2..3], "1");

    let mut swarm = deployed("", "replicas=3 update.delay=100");
    swarm.run(&format!("{UPDATE}\nstate web.1 failed\nrun\nstate web.2 failed\nrun"));
    assert_eq!(after(&mut swarm, "wait 6"), "211");

    let mut swarm = deployed("", "mode=global restart=none update.delay=100");
    swarm.run("compat swarm\nnode n2 down\nnode n3 down\nnode n4 down\nrun");
    assert_eq!(after(&mut swarm, &format!("{UPDATE}\nstate web.n1 failed\nrun\nnode n5")), "----2");
}

#[test]
fn a_node_keeps_the_previous_version_until_its_stage_opens() {
    let mut swarm = deployed(CANARY, "mode=global");
    assert_eq!(after(&mut swarm, UPDATE), "2111");
    assert_eq!(after(&mut swarm, "node n2 down\nrun\nnode n2 ready\nnode n5"), "21111");
    assert_eq!(after(&mut swarm, "state web.n3 failed\nrun\nwait 6"), "21111");
    assert_eq!(after(&mut swarm, "node n4 down\nwait 53"), "211-1");
    assert_eq!(after(&mut swarm, "wait 2"), "222-2");
    assert_eq!(after(&mut swarm, "wait 6"), "222-2");
    assert_eq!(status(&swarm).state, "completed");
    assert_eq!(after(&mut swarm, "node n4 ready"), "22222");
    assert_eq!(swarm.view().services_with::<Rollout>().count(), 0);
}

#[test]
fn a_stage_passes_only_on_a_node_that_was_watched_online() {
    for stays in ["", "label=skep.stay_on_disconnect:true"] {
        let mut swarm = deployed(CANARY, &format!("mode=global {stays}"));
        assert_eq!(
            after(&mut swarm, &format!("node n1 down\nrun\n{UPDATE}\nwait 900"))[1..],
            *"111"
        );
        assert_eq!(status(&swarm).state, "blocked");
        assert_eq!(after(&mut swarm, "node n1 ready"), "2111");
        assert_eq!(after(&mut swarm, "wait 30\nnode n1 down\nrun\nwait 900")[1..], *"111");
        assert_eq!(after(&mut swarm, "node n1 ready"), "2111", "its reports may be on their way");
        assert_eq!(after(&mut swarm, "wait 61"), "2222");
    }
}

#[test]
fn offline_canaries_get_a_bounded_number_of_substitutes() {
    let mut swarm = deployed("1", "mode=global");
    let mut versions = after(&mut swarm, &format!("node n5\nnode n6\nrun\n{UPDATE}"));
    for _ in 0..4 {
        assert_eq!(count(&versions, '2'), 1, "{versions}");
        versions = after(&mut swarm, &format!("node {} down", node_with(&versions, '2')));
    }
    assert_eq!([count(&versions, '1'), count(&versions, '2')], [2, 0]);
    assert_eq!(
        status(&swarm).message,
        "stage 1 of 2 has nothing to observe: its nodes are offline (4)"
    );
}

#[test]
fn a_failed_stage_stays_paused_until_a_user_decides() {
    let failed = || {
        let mut swarm = deployed(MANUAL, "replicas=3");
        swarm.run(&format!("history 0\n{UPDATE}\nstate web.1 failed \"boom\"\nrun"));
        swarm
    };
    let mut swarm = failed();
    assert_eq!(
        after(&mut swarm, "wait 6\nrun\nupdate web\nrun\nupdate web replicas=4\nwait 99"),
        "2111"
    );
    let shown = status(&swarm);
    assert_eq!(shown.message, "update paused in stage 1 of 2 because 1 of 1 replicas failed");
    assert_eq!((shown.failed, shown.failures[0].slot, &*shown.failures[0].reason), (1, 1, "boom"));
    let versions = shown.versions.iter().map(|it| (it.role, &*it.image, it.running));
    assert_eq!(Vec::from_iter(versions), [("current", "web:2", 1), ("previous", "web:1", 3)]);
    assert!(promote(&mut swarm, Promotion::AfterPass).is_err());
    abort(&mut swarm).unwrap();
    assert_eq!(after(&mut swarm, "run\nwait 6"), "1111");
    assert_eq!(web(&swarm).spec.mode, Mode::Replicated { replicas: 4 });
    assert!(abort(&mut swarm).is_err());
    assert_eq!(after(&mut swarm, "rollback web"), "1111", "no rollback leads past the stages");
    assert_eq!(after(&mut swarm, UPDATE), "2111");
    assert_eq!(status(&swarm).state, "watching", "the first attempt's failure does not count");

    let mut swarm = failed();
    promote(&mut swarm, Promotion::Forced).unwrap();
    assert_eq!(after(&mut swarm, "run\nwait 6\nrun\nwait 6"), "222");
    assert_eq!(status(&swarm).state, "completed");
}

#[test]
fn each_stage_has_its_own_threshold() {
    let mut swarm = deployed(r#"{"count":4,"max_failures":"25%"}"#, "replicas=6 restart=none");
    assert_eq!(after(&mut swarm, &format!("{UPDATE}\nstate web.1 failed")), "-22211");
    assert_eq!(after(&mut swarm, "wait 6"), "-22222");
    assert_eq!(status(&swarm).state, "watching");
    swarm.run("state web.2 failed\nrun");
    assert_eq!(status(&swarm).state, "paused", "a late failure counts against the open stage");

    let mut swarm = deployed("1", "replicas=2 label=skep.start_deadline:20s");
    swarm.run("update web reserve-memory=99g\nrun\nwait 200\nrun");
    let shown = status(&swarm);
    assert_eq!(shown.state, "paused");
    assert!(shown.failures[0].reason.starts_with("still pending at its start deadline: no suit"));
}

#[test]
fn a_manual_stage_waits_while_the_service_scales() {
    let mut swarm = deployed(&format!("{MANUAL},\"50%\""), "replicas=2");
    assert_eq!(after(&mut swarm, UPDATE), "21");
    assert!(promote(&mut swarm, Promotion::AfterPass).is_err());
    assert_eq!(after(&mut swarm, "wait 11\nrun\nupdate web replicas=6\nrun\nwait 900"), "211111");
    assert_eq!(status(&swarm).state, "awaiting_promotion");
    promote(&mut swarm, Promotion::AfterPass).unwrap();
    assert!(promote(&mut swarm, Promotion::AfterPass).is_err(), "a repeat opens nothing more");
    assert_eq!(after(&mut swarm, ""), "222111");
    assert_eq!(after(&mut swarm, "wait 6"), "222222");
}

#[test]
fn a_second_update_starts_again_and_falls_back_to_the_last_good_version() {
    let mut swarm = deployed(r#"1,{"count":3,"manual":true}"#, "replicas=4 update.action=rollback");
    assert_eq!(after(&mut swarm, &format!("history 1\n{UPDATE}\nwait 6")), "2221");
    assert_eq!(after(&mut swarm, "update web image=web:3"), "3221");
    assert_eq!(after(&mut swarm, "node n5\nstate web.1 failed \"boom\"\nrun\nwait 6"), "1111");
    assert_eq!(status(&swarm).state, "rollback_completed");

    let mut swarm = deployed(MANUAL, "replicas=2");
    assert_eq!(after(&mut swarm, &format!("{UPDATE}\nupdate web image=web:1")), "11");
    assert_eq!(swarm.view().services_with::<Rollout>().count(), 0, "the way back has no stages");
}

#[test]
fn a_canary_replica_runs_on_the_nodes_of_its_stage() {
    let mut swarm = deployed(CANARY, "replicas=2 constraint=node.hostname!=n1");
    assert_eq!(after(&mut swarm, "update web image=web:2 constraint=node.role==worker"), "21");
    assert_eq!(swarm.find("web.1").node, swarm.slot("n1").node());
    assert_eq!(after(&mut swarm, "node n1 down"), "11");
    assert_eq!(after(&mut swarm, "node n1 ready"), "21");
}

#[test]
fn a_drained_replica_hands_over_to_the_previous_version() {
    let mut swarm = deployed(MANUAL, "replicas=4 update.order=start-first");
    swarm.run(UPDATE);
    let old = swarm.find("web.4");
    let view = swarm.view();
    let node = &view.node(old.node.unwrap()).unwrap().description.hostname;
    assert_eq!(after(&mut swarm, &format!("node {node} drain")), "2111");
    assert!(!swarm.view().task(old.id).unwrap().is_wanted());
}

#[test]
fn the_previous_version_keeps_its_nodes_and_host_ports() {
    let mut swarm = deployed(CANARY, "mode=global constraint=node.hostname!=n4 host-port=81:80");
    let update = "update web image=web:2 constraint=node.hostname!=n3 no-port= host-port=82:80";
    assert_eq!(
        after(&mut swarm, &format!("{update}\nrun\nnode n2 down\nrun\nnode n2 ready")),
        "211-"
    );
    assert_eq!(["web.n1", "web.n2"].map(|slot| swarm.find(slot).ports[0].published), [82, 81]);
    assert_eq!(after(&mut swarm, "wait 61\nrun\nwait 6"), "22-2");
}

#[test]
fn the_previous_version_stays_available_without_a_task() {
    let image = format!("web:1@sha256:{}", "1".repeat(64));
    let sleeps = "label=skep.scale_to_zero:idle=10s";
    let mut swarm = deployed(MANUAL, &format!("replicas=2 secret=key image={image} {sleeps}"));
    swarm.run("history 0\nwait 60\nrun");
    assert_eq!(swarm.view().tasks_len(), 0);
    let mut spec = ServiceSpec::clone(&web(&swarm).spec);
    spec.task.component.secrets.clear();
    let write = crate::ServiceWrite::Spec(Box::new(spec));
    let Service { id, meta, .. } = web(&swarm);
    swarm.write(crate::admit_update_service(&swarm.view(), id, meta.version, write).unwrap());
    swarm.run("update web image=web:2");

    swarm.store = Store::restore(swarm.view().snapshot()).unwrap();
    let view = swarm.view().of_stack("");
    assert!(view.images_needed(None).contains(&pinned_digest(&image).unwrap()));
    assert!(admit_remove_secret(&view, view.secret_named("key").unwrap().id).is_err());
    assert_eq!(after(&mut swarm, "run\nwait 900"), "21");
    swarm.run("rm web\nrun");
    assert_eq!(swarm.view().kept_specs().count(), 0);
}

#[test]
fn no_rollback_takes_a_version_past_its_stages() {
    let mut swarm = deployed(CANARY, "mode=global");
    swarm.run(&format!("{UPDATE}\nupdate web label=note:x\nrun"));
    assert_eq!(after(&mut swarm, "rollback web 1\nrun\nwait 6"), "2111");
    abort(&mut swarm).unwrap();
    assert_eq!(after(&mut swarm, "run\nwait 6"), "1111");
    assert_eq!(after(&mut swarm, "rollback web 1"), "2111", "the version that was aborted");
    assert_eq!(after(&mut swarm, "wait 61\nrun\nwait 6"), "2222");
    assert_eq!(after(&mut swarm, "rollback web"), "1111", "it was rolled out completely");
}

#[test]
fn the_previous_version_may_call_on_a_network_that_the_new_one_leaves() {
    let callers = |swarm: &Cluster| {
        assigned(swarm, "n2").find_map(|item| match item {
            AssignmentItem::Names(table) => Some(table.callers.len()),
            _ => None,
        })
    };
    let mut swarm = deployed(CANARY, "mode=global");
    swarm.run("net back\nupdate web net=back\nrun\nwait 61\nrun\nwait 6\nrun");
    assert_eq!(after(&mut swarm, "update web image=web:2 no-net="), "2111");
    assert_eq!(callers(&swarm), Some(3));
    swarm.run("state web.n1 failed\nrun");
    assert_eq!((status(&swarm).state, callers(&swarm)), ("paused", Some(3)));
}

#[test]
fn the_previous_version_keeps_its_kind_of_workload() {
    let workload = |kind| Some(Workload::new(kind, ""));
    let write = |swarm: &mut Cluster, mut changes: Vec<Change>, workload: Option<Workload>| {
        let [Change::Update(Object::Service(next))] = changes.as_mut_slice() else {
            panic!("one service is written")
        };
        next.workload = workload;
        swarm.write(changes);
    };
    let mut swarm = deployed(CANARY, "mode=global host-port=81:80");
    let unchanged = vec![Change::Update(Object::Service(web(&swarm)))];
    write(&mut swarm, unchanged, workload(WorkloadKind::Http));
    // The tasks then have an earlier spec version than the one that the record names.
    swarm.run("update web label=note:x\nrun");
    let Service { id, meta, spec, .. } = web(&swarm);
    let mut spec = ServiceSpec::clone(&spec);
    spec.task.component.image = "web:2".to_owned();
    let update = crate::ServiceWrite::Spec(Box::new(spec));
    let changes = crate::admit_update_service(&swarm.view(), id, meta.version, update).unwrap();
    write(&mut swarm, changes, workload(WorkloadKind::Command));
    assert_eq!(after(&mut swarm, ""), "2111");
    let kinds = ["n1", "n2"].map(|node| {
        assigned(&swarm, node).find_map(|item| match item {
            AssignmentItem::Port(route) => route.kind,
            _ => None,
        })
    });
    assert_eq!(kinds, [Some(WorkloadKind::Command), Some(WorkloadKind::Http)]);

    // As on a leader that does not hold the previous image.
    let changes = admit_abort_rollout(&swarm.view(), id).unwrap();
    write(&mut swarm, changes, None);
    assert_eq!(web(&swarm).workload, workload(WorkloadKind::Http));
}

#[test]
fn replicas_from_before_a_scaling_have_the_previous_version() {
    let mut swarm = deployed(MANUAL, "replicas=2");
    assert_eq!(after(&mut swarm, &format!("update web replicas=4\nrun\n{UPDATE}")), "2111");
    let tasks = ["web.1", "web.2", "web.4"].map(|slot| swarm.find(slot));
    assert_ne!(tasks[1].spec_version, tasks[2].spec_version);
    assert_eq!(tasks.map(|task| is_previous(&swarm.view(), &task)), [false, true, true]);
    let versions = status(&swarm).versions.into_iter().map(|it| (it.role, it.running));
    assert_eq!(Vec::from_iter(versions), [("current", 1), ("previous", 3)]);
}

#[test]
fn a_node_without_the_previous_serial_port_waits_for_its_stage() {
    let mut swarm = deployed(CANARY, "mode=global label=skep.devices:/a");
    for (name, ports) in [("n1", "/a /b"), ("n2", "/a /b"), ("n3", "/b")] {
        let mut node = swarm.view().find_node(name).unwrap().clone();
        node.description.devices = ports.split(' ').map(|it| vec![it.to_owned()]).collect();
        swarm.apply(vec![Change::Update(Object::Node(node))]);
    }
    assert_eq!(after(&mut swarm, ""), "11--");
    assert_eq!(after(&mut swarm, "update web image=web:2 label=skep.devices:/b"), "21--");
    assert_eq!(swarm.view().tasks_in(web(&swarm).id, swarm.slot("n3")).count(), 0);
    assert_eq!(after(&mut swarm, "wait 61"), "222-");
    abort(&mut swarm).unwrap();
    assert_eq!(after(&mut swarm, "run\nwait 6"), "11--");
    assert_eq!(status(&swarm).state, "rollback_completed");
}

#[test]
fn an_update_during_a_rollback_never_falls_back_to_the_rejected_version() {
    let mut swarm = deployed(CANARY, "mode=global update.action=rollback");
    assert_eq!(after(&mut swarm, &format!("{UPDATE}\nwait 61\nrun\nwait 6")), "2222");
    assert_eq!(after(&mut swarm, "rollback web"), "1111");
    assert_eq!(status(&swarm).state, "rollback_started");
    assert_eq!(after(&mut swarm, "update web image=web:3\nrun\nnode n5"), "31111");
    assert_eq!(after(&mut swarm, "state web.n1 failed\nrun\nwait 6"), "11111");
}

#[test]
fn an_update_of_a_fleet_that_is_all_offline_keeps_the_previous_version() {
    let mut swarm = deployed("", "mode=global label=skep.stay_on_disconnect:true");
    swarm.run(&format!("node n1 down\nnode n2 down\nnode n3 down\nnode n4 down\nrun\n{UPDATE}"));
    swarm.run("wait 900\nrun\nnode n1 ready\nrun\nstate web.n1 failed\nrun");
    assert_eq!(status(&swarm).state, "paused");
    assert_eq!(after(&mut swarm, "node n2 ready\nnode n5")[1..], *"1111");
}

#[test]
fn an_offline_canary_beside_a_tolerated_failure_gets_a_substitute() {
    let stage = r#"{"count":2,"watch":"60s","max_failures":1}"#;
    let mut swarm = deployed(stage, "mode=global restart=none port=80:80");
    let failing = node_with(&after(&mut swarm, UPDATE), '2');
    let offline = node_with(&after(&mut swarm, &format!("state web.{failing} failed")), '2');
    assert_eq!(count(&after(&mut swarm, &format!("node {offline} down")), '2'), 1);
    assert_eq!(count(&after(&mut swarm, "wait 61"), '2'), 2);
}

#[test]
fn aborting_an_update_without_stages_keeps_the_scale() {
    let mut swarm = deployed("", "replicas=3 update.delay=100");
    swarm.run(&format!("{UPDATE}\nupdate web replicas=5\nrun"));
    abort(&mut swarm).unwrap();
    assert_eq!(after(&mut swarm, "run\nwait 6"), "11111");
}

#[test]
fn a_time_without_managers_neither_fails_nor_passes_a_stage() {
    let boot_a_day_later = |swarm: &mut Cluster| {
        let date = swarm.view().date(swarm.now).after(std::time::Duration::from_secs(24 * 3600));
        swarm.apply(follow(&swarm.view(), swarm.now, date, SwarmClock::Resumed));
    };
    let mut swarm = deployed(CANARY, "mode=global label=skep.start_deadline:20s");
    swarm.run("update web image=web:2\ndecide\nnode n1 unknown\nwait 900\ndecide");
    swarm.run("node n1 ready\ndecide");
    assert_eq!(status(&swarm).state, "updating", "its report may be on its way");
    swarm.run("run");
    boot_a_day_later(&mut swarm);
    assert_eq!(after(&mut swarm, ""), "2111");
    assert_eq!(after(&mut swarm, "wait 61"), "2222");

    let mut swarm = deployed("1", "replicas=2 label=skep.start_deadline:20s");
    swarm.run("update web reserve-memory=99g\nrun");
    boot_a_day_later(&mut swarm);
    swarm.run("lead\nrun");
    assert_eq!(status(&swarm).state, "updating");
    swarm.run("wait 200\nrun");
    assert_eq!(status(&swarm).state, "paused");
}

#[test]
fn a_forced_promotion_completes_once_the_only_replica_has_recovered() {
    let mut swarm = deployed("1", "replicas=1");
    swarm.run(&format!("{UPDATE}\nstate web.1 failed\nrun"));
    promote(&mut swarm, Promotion::Forced).unwrap();
    assert_eq!(after(&mut swarm, "run\nwait 6"), "2");
    swarm.run("wait 60\nrun");
    assert_eq!(status(&swarm).state, "completed");
}

#[test]
fn the_first_stage_waits_for_a_migration_and_other_nodes_do_not() {
    let mut swarm = deployed(CANARY, "mode=global");
    swarm.run("svc migrate restart=none");
    let update = "update web image=web:2 label=skep.depends_on:migrate:completed_successfully";
    assert_eq!(after(&mut swarm, &format!("{update}\nrun\nnode n5")), "11111");
    assert_eq!(after(&mut swarm, "state migrate.1 complete"), "21111");
}

#[test]
fn a_record_that_precedes_its_update_is_kept() {
    let mut swarm = deployed(CANARY, "mode=global");
    let service = web(&swarm);
    let mut spec = ServiceSpec::clone(&service.spec);
    spec.task.component.image = "web:2".to_owned();
    let write = crate::ServiceWrite::Spec(Box::new(spec));
    let view = swarm.view();
    let mut changes =
        crate::admit_update_service(&view, service.id, service.meta.version, write).unwrap();
    note_rollouts(&view, &mut changes);
    for change in changes {
        swarm.apply(vec![change]);
        swarm.run("lead\nrun");
    }
    assert_eq!(after(&mut swarm, ""), "2111");
    assert_eq!(web(&swarm).update_status.unwrap().state, UpdateState::Updating);
}

#[test]
fn stages_are_refused_where_they_could_not_work() {
    for (settings, expected) in [
        ("label=skep.rollout:1 mode=global-job", "a global job has no rolling updates"),
        ("label=skep.rollout:1 update.action=continue", "would ignore stages"),
        ("label=skep.rollout:ring==a", "its key is unknown"),
        ("label=skep.rollout:node.id==", "value '' is invalid"),
    ] {
        let mut swarm = cluster("node n1");
        let spec = crate::tests::service_spec("web", &Vec::from_iter(settings.split(' ')));
        let error = crate::admit_create_service(&swarm.view(), spec, &mut swarm.ids).unwrap_err();
        assert!(error.message.contains(expected), "{settings}: {error}");
    }
}

#[test]
fn the_stored_format_is_pinned() {
    let stored = concat!(
        r#"{"previous":3,"workload":{"is_http":true,"platform":"wasip2","needs":["wasi:sockets/"]},"#,
        r#""first":9,"stage":1,"opened_at":5,"watched_since":7,"passed":true,"halted":"why","#,
        r#""accepted":["2"],"tolerated":{"unusable_check":true,"missing_listener":false}}"#
    );
    let record: Rollout = serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&record).unwrap(), stored);
    assert!(record.accepts_failure_of(Slot::Number(2)));
}
