//! Updates that wait for a migration.

use skep_api::{IdGen, TaskState, UpdateState};

use crate::tests::{Cluster, cluster, service_spec};
use crate::{Change, StackRequest, admit_stack};

const WAITS: &str = "label=skep.depends_on:migrate:completed_successfully";
/// A migration as a one-shot service and as a job, each with the name of its task.
const KINDS: [(&str, &str); 2] =
    [("restart=none", "migrate.1"), ("restart=none mode=job:1/1", "migrate.0")];

/// Two replicas of `web:1` that run after a first migration.
fn deployed(migration: &str, task: &str, web: &str) -> Cluster {
    let mut swarm = cluster("node n1\nnode n2");
    swarm.run(&format!(
        "svc migrate {migration}\nsvc web replicas=2 {WAITS} {web}\nrun\nstate {task} complete\nrun"
    ));
    assert_eq!(running(&swarm), ["web:1", "web:1"]);
    swarm
}

fn running(swarm: &Cluster) -> Vec<String> {
    let view = swarm.view();
    let tasks = view.tasks_of(view.service_named("web").unwrap().id);
    let tasks = tasks.filter(|task| task.status.state == TaskState::Running);
    tasks.map(|task| view.spec_of(task).unwrap().task.component.image.clone()).collect()
}

/// The image in the spec of `web`, and the state of its update.
fn stored(swarm: &Cluster) -> (String, Option<UpdateState>) {
    let view = swarm.view();
    let web = view.service_named("web").unwrap();
    (web.spec.task.component.image.clone(), web.update_status.as_ref().map(|status| status.state))
}

const UPDATE: &str = "update migrate image=migrate:2\nupdate web image=web:2\nrun";
const LATER: &str = "run\nwait 30\nrun\nwait 30\nrun";

#[test]
fn an_update_waits_for_its_migration_across_a_change_of_leader() {
    for (migration, task) in KINDS {
        let mut swarm = deployed(migration, task, "");
        swarm.run(&format!("{UPDATE}\nwait 3600\nlead\nrun"));
        assert_eq!(running(&swarm), ["web:1", "web:1"], "{migration}");
        swarm.run(&format!("state {task} complete\n{LATER}"));
        assert_eq!(running(&swarm), ["web:2", "web:2"], "{migration}");
    }
}

#[test]
fn a_failed_migration_restores_the_spec_and_touches_no_task() {
    let rolls_back = ("restart=none update.action=rollback", "migrate.1");
    for (migration, task) in KINDS.into_iter().chain([rolls_back]) {
        let mut swarm = deployed(migration, task, "");
        let before = swarm.find("web.1").id;
        swarm.run(&format!("{UPDATE}\nstate {task} failed\n{LATER}"));
        assert_eq!(stored(&swarm), ("web:1".to_owned(), Some(UpdateState::RollbackCompleted)));
        assert_eq!(swarm.find("web.1").id, before, "{migration}");
        let view = swarm.view();
        let status = view.service_named("web").unwrap().update_status.as_ref().unwrap();
        assert_eq!(status.message, "update rolled back because the migration migrate failed");
        assert_eq!(status.failed_migration.as_deref(), Some("migrate"));
    }
}

#[test]
fn a_migration_that_is_retried_without_limit_fails_after_a_while() {
    let mut swarm = deployed("restart=on-failure", "migrate.1", "");
    swarm.run(&format!("{UPDATE}\nstate migrate.1 failed\nrun\nwait 10\nrun"));
    swarm.run("state migrate.1 failed\nrun");
    assert_eq!(stored(&swarm), ("web:2".to_owned(), Some(UpdateState::Updating)));
    swarm.run("wait 60\nrun\nstate migrate.1 failed\nrun");
    assert_eq!(stored(&swarm).0, "web:1");
}

#[test]
fn no_task_of_the_new_spec_starts_during_the_migration() {
    for event in
        ["state web.1 failed", "node n1 drain\nrun\nnode n1 active", "update web replicas=3"]
    {
        let mut swarm = deployed("restart=none", "migrate.1", "");
        swarm.run(&format!("{UPDATE}\n{event}\n{LATER}"));
        assert_eq!(running(&swarm), ["web:1", "web:1"], "{event}");
        swarm.run(&format!("state migrate.1 failed\n{LATER}"));
        assert_eq!(running(&swarm), ["web:1", "web:1"], "{event}");
        assert_eq!(stored(&swarm).0, "web:1", "{event}");
    }
}

#[test]
fn a_later_migration_starts_no_task_of_the_release_that_it_overtook() {
    let mut swarm = deployed("restart=none", "migrate.1", "");
    swarm.run(&format!("{UPDATE}\nupdate web replicas=5\nrun"));
    swarm.run("update migrate image=migrate:3\nupdate web image=web:3 update.delay=600\nrun");
    swarm.run(&format!("{LATER}\nstate migrate.1 complete\n{LATER}"));
    let images = running(&swarm);
    assert!(images.len() == 5 && !images.contains(&"web:2".to_owned()), "{images:?}");
}

#[test]
fn no_rollback_leads_to_a_spec_that_never_got_past_its_migration() {
    for end in ["state migrate.1 failed", "rollback web", "rollback web 1"] {
        let mut swarm = deployed("restart=none", "migrate.1", "");
        swarm.run(&format!("{UPDATE}\nupdate web image=web:3 replicas=3\nrun\n{end}\n{LATER}"));
        assert_eq!(running(&swarm), ["web:1", "web:1"], "{end}");
        let view = swarm.view();
        let history = &view.service_named("web").unwrap().history;
        assert!(history.iter().all(|old| old.spec.task.component.image == "web:1"), "{end}");
    }
}

#[test]
fn a_rollback_and_a_restart_do_not_wait() {
    let mut swarm = deployed("restart=none", "migrate.1", "");
    swarm.run(&format!("{UPDATE}\nstate migrate.1 complete\n{LATER}"));
    swarm.run(&format!("rollback migrate\nrollback web\nrun\nstate migrate.1 failed\n{LATER}"));
    assert_eq!(running(&swarm), ["web:1", "web:1"]);
    let before = swarm.find("web.1").id;
    swarm.run(&format!("update web force=1\n{LATER}"));
    assert_ne!(swarm.find("web.1").id, before);
    assert_eq!(running(&swarm), ["web:1", "web:1"]);
}

#[test]
fn a_service_that_never_started_stays_held_through_updates_and_failures() {
    let mut swarm = cluster(&format!("node n1\nsvc migrate restart=none\nsvc web {WAITS}\nrun"));
    swarm.run(&format!("state migrate.1 failed\nrun\n{UPDATE}\nstate migrate.1 failed\n{LATER}"));
    assert_eq!(running(&swarm), [""; 0]);
    swarm.run(&format!("update migrate image=migrate:3\nrun\nstate migrate.1 complete\n{LATER}"));
    assert_eq!(running(&swarm), ["web:2"]);
}

#[test]
fn a_service_without_tasks_returns_to_its_spec_too() {
    let mut swarm = deployed("restart=none", "migrate.1", "");
    swarm.run(&format!("update web replicas=0\n{LATER}"));
    swarm.run("update migrate image=migrate:2\nupdate web image=web:2\nrun");
    swarm.run(&format!("state migrate.1 failed\n{LATER}"));
    assert_eq!(stored(&swarm).0, "web:1");
}

#[test]
fn an_unchanged_migration_runs_again_only_if_it_asks_to_or_has_failed() {
    for (migration, task) in KINDS {
        let mut swarm = deployed(migration, task, "");
        swarm.run(&format!("update web image=web:2\n{LATER}"));
        assert_eq!(running(&swarm), ["web:2", "web:2"], "{migration}");

        let mut swarm = deployed(&format!("{migration} label=skep.before_update:true"), task, "");
        swarm.run(&format!("update web replicas=1\n{LATER}"));
        assert_eq!(swarm.find(task).status.state, TaskState::Complete, "{migration}");
        swarm.run(&format!("update web image=web:2\n{LATER}"));
        assert_eq!(running(&swarm), ["web:1"], "{migration}");
        swarm.run(&format!("state {task} complete\n{LATER}"));
        assert_eq!(running(&swarm), ["web:2"], "{migration}");
    }
}

#[test]
fn a_deploy_retries_a_failed_migration_and_writes_it_first() {
    for (migration, task) in KINDS {
        let mut swarm = cluster("node n1");
        let mut ids = IdGen::from_u64(77);
        let mut deploy = |swarm: &mut Cluster, image: &str| {
            let settings: Vec<_> = migration.split(' ').collect();
            let services =
                vec![service_spec("web", &[WAITS, image]), service_spec("migrate", &settings)];
            let request = StackRequest { stack: "s".to_owned(), services, ..Default::default() };
            let (changes, _) = admit_stack(&swarm.view(), request, &mut ids).unwrap();
            let name = |change: &Change| match change {
                Change::Create(object) | Change::Update(object) => object.name().to_owned(),
                other => panic!("{other:?}"),
            };
            let names: Vec<_> = changes.iter().map(name).collect();
            swarm.apply(changes);
            names
        };
        assert_eq!(deploy(&mut swarm, "image=web:1"), ["migrate", "web"]);
        swarm.run(&format!("run\nstate {task} failed\n{LATER}"));
        assert_eq!(deploy(&mut swarm, "image=web:1"), ["migrate"]);
        swarm.run(&format!("run\nstate {task} complete\n{LATER}"));
        assert_eq!(running(&swarm), ["web:1"], "{migration}");
        deploy(&mut swarm, "image=web:2");
        swarm.run(LATER);
        assert_eq!(running(&swarm), ["web:2"], "{migration}");
    }
}

#[test]
fn a_service_that_is_scaled_to_zero_wakes_although_a_later_migration_failed() {
    let mut swarm = deployed("restart=none", "migrate.1", "label=skep.scale_to_zero:idle=60s");
    swarm.run("wait 6\nrun");
    swarm.run("wait 600\nrun\nupdate migrate image=migrate:2\nrun\nstate migrate.1 failed\nrun");
    assert_eq!(running(&swarm), [""; 0]);
    let view = swarm.view();
    let web = view.service_named("web").unwrap().id;
    swarm.apply(Vec::from_iter(crate::demand(&view, web, 1, swarm.now)));
    swarm.run("run");
    assert_eq!(running(&swarm), ["web:1", "web:1"]);
}
