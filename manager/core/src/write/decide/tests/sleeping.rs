use expect_test::expect;

use crate::demand;
use crate::state::Change;
use crate::tests::{Cluster, cluster};

/// A swarm whose managers all support scale-to-zero, and one node.
fn swarm(services: &str) -> Cluster {
    let mut swarm = cluster("node n1\nhistory 1");
    swarm.run(services);
    swarm.run("run");
    swarm
}

/// Reports a service's open requests.
fn used(swarm: &mut Cluster, name: &str, open: u64) -> Option<u64> {
    let view = swarm.view();
    let service = view.service_named(name).expect(name).id;
    let noted = demand(&view, service, open, swarm.now)?;
    let Change::ServiceDemand { tasks, .. } = noted else { panic!("{noted:?}") };
    swarm.apply(vec![noted]);
    Some(tasks)
}

#[test]
fn an_idle_service_sleeps_and_its_next_client_wakes_it() {
    let mut swarm = swarm("svc web replicas=2 label=skep.scale_to_zero:idle=60s\nsvc db");
    // A task is monitored for five seconds.
    swarm.expect(
        "wake\nwait 30\nrun\nshow",
        expect![[r#"
            wake in 65.0
            db.1 running n1
            web.1 running n1
            web.2 running n1
            --
        "#]],
    );
    assert_eq!(used(&mut swarm, "web", 1), Some(1));
    assert_eq!(used(&mut swarm, "web", 1), None, "that is known");
    swarm.expect(
        "wake\nwait 59\nrun\nshow\nwait 1\nrun\nshow\nwake",
        expect![[r#"
            wake in 60.0
            db.1 running n1
            web.1 running n1
            web.2 running n1
            --
            db.1 running n1
            --
            wake never
        "#]],
    );
    assert!(swarm.view().service_named("web").expect("there").is_asleep());
    assert_eq!(used(&mut swarm, "db", 1), None, "it never sleeps");
    assert_eq!(used(&mut swarm, "web", 0), Some(1), "even if the client gave up already");
    swarm.expect(
        "run\nshow",
        expect![[r#"
            db.1 running n1
            web.1 running n1
            web.2 running n1
            --
        "#]],
    );
}

#[test]
fn silence_counts_once_every_node_that_is_there_had_the_time_to_break_it() {
    let mut swarm = swarm("svc web label=skep.scale_to_zero:idle=2s\nwait 10");
    assert_eq!(used(&mut swarm, "web", 1), Some(1));
    // Clients continued while there was no leader, so the new one waits for the nodes first.
    swarm.expect(
        "wake
         wait 5.9
         run
         show
         wait 20
         node n2 down
         node n1 unknown
         lead
         run
         show
         wake
         wait 5
         node n1 ready
         wake
         wait 5.9
         run
         show
         wait 0.1
         run
         show",
        expect![[r#"
            wake in 6.0
            web.1 running n1
            --
            web.1 running n1
            --
            wake in 6.0
            wake in 6.0
            web.1 running n1
            --
            --
        "#]],
    );
}

#[test]
fn without_replicas_the_first_client_starts_a_task() {
    let mut swarm = swarm("svc web replicas=0 label=skep.scale_to_zero:idle=60s");
    swarm.expect(
        "show\nwake",
        expect![[r#"
        --
        wake never
    "#]],
    );
    assert_eq!(used(&mut swarm, "web", 1), Some(1));
    swarm.expect(
        "run\nshow\nwait 65\nrun\nshow",
        expect![[r#"
        web.1 running n1
        --
        --
    "#]],
    );
}

#[test]
fn updating_a_sleeping_service_shows_whether_it_runs() {
    let mut swarm = swarm("svc web replicas=1 label=skep.scale_to_zero:idle=60s\nwait 65\nrun");
    swarm.expect(
        "show
         update web image=web:2
         run
         show
         wait 5
         run
         status web
         wait 65
         run
         update web replicas=3
         run
         show
         wait 65
         run
         rollback web
         run
         show",
        expect![[r#"
            --
            web.1 running n1
            --
            web: completed 0 "update completed"
            web.1 running n1
            web.2 running n1
            web.3 running n1
            --
            web.1 running n1
            --
        "#]],
    );
}

#[test]
fn a_service_does_not_sleep_before_its_tasks_run_nor_in_an_update() {
    let mut swarm = swarm("svc web label=skep.scale_to_zero:idle=60s update.delay=100");
    swarm.expect(
        "update web force=1
         run
         wait 90
         run
         status web
         wait 11
         run
         status web
         wake
         update web force=2
         decide
         wait 300
         decide
         show
         state web.1 failed boom
         decide
         wait 300
         run
         status web
         show
         wake",
        expect![[r#"
            web: updating 1 "update in progress", waiting for the update delay to pass for 11.0
            web: completed 1 "update completed"
            wake in 60.0
            web.1 running n1 desired=shutdown
            web.1 assigned n1
            --
            web: paused 1 "update paused due to failure or early termination of task web.1/a"
            web.1 failed n1 desired=shutdown
            web.1 running n1
            --
            wake never
        "#]],
    );
}

#[test]
fn a_service_grows_with_its_clients_and_shrinks_slowly_if_it_answers_http() {
    let label = "label=skep.scale_to_zero:idle=40s,max=4 label=skep.max_concurrency:10";
    for (is_http, fewer) in [(true, [Some(3), Some(2), Some(1)]), (false, [Some(4); 3])] {
        let mut swarm = swarm(&format!("svc web {label}"));
        if is_http {
            let mut service = swarm.view().service_named("web").expect("there").clone();
            let kind = skep_api::WorkloadKind::Http;
            service.workload = Some(skep_api::Workload::new(kind, "wasip2"));
            swarm.apply(vec![Change::Update(crate::Object::Service(service))]);
        }
        let tasks = [10, 11, 12, 40, 99].map(|open| used(&mut swarm, "web", open));
        assert_eq!(tasks, [Some(1), Some(2), None, Some(4), None], "http: {is_http}");
        let later = [(); 3].map(|()| {
            swarm.run("wait 10");
            used(&mut swarm, "web", 1)
        });
        assert_eq!(later, fewer, "http: {is_http}");
    }
}
