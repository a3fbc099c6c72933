//! Updates under random events.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use skep_api::{Compat, Mode, Service, TaskState, Time, UpdateConfig, UpdateState};

use crate::tests::Cluster;
use crate::{View, is_up_to_date};

fn step() -> impl Strategy<Value = String> {
    let setting = prop::sample::select(vec![
        "replicas=2",
        "replicas=6",
        "image=web:2",
        "image=web:3",
        "image=bad:1",
        "label=x",
        "force=1",
        "auth=a",
        "auth=b",
        "delay=0",
        "restart=none",
        "attempts=2",
        "constraint=node.labels.zone==a",
        "constraint=node.hostname!=n2",
        "update.order=start-first",
        "update.order=stop-first",
        "update.parallelism=0",
        "update.parallelism=3",
        "update.delay=7",
        "update.monitor=0",
        "update.ratio=0.5",
        "update.action=continue",
        "update.action=rollback",
        "rollback.parallelism=2",
        "rollback.order=start-first",
        "label=skep.start_deadline:20s",
        "label=skep.start_deadline:0s",
    ]);
    let node = prop::sample::select(vec!["n1", "n2", "n3"]);
    let life = prop::sample::select(vec![
        "down",
        "ready",
        "drain",
        "active",
        "pause",
        "label.zone=a",
        "label.zone=b",
    ]);
    let service = prop::sample::select(vec!["web", "all"]);
    let end = prop::sample::select(vec!["failed", "complete", "rejected"]);
    prop_oneof![
        5 => (service.clone(), setting).prop_map(|(name, set)| format!("update {name} {set}")),
        1 => service.clone().prop_map(|name| format!("rollback {name}")),
        1 => (service, 1..4).prop_map(|(name, back)| format!("rollback {name} {back}")),
        2 => (node, life).prop_map(|(name, life)| format!("node {name} {life}")),
        2 => (1..6, end).prop_map(|(slot, state)| format!("state web.{slot} {state}")),
        1 => (1..6).prop_map(|slot| format!("rm web.{slot}")),
        3 => (1..30).prop_map(|seconds| format!("wait {seconds}")),
        6 => (0..20).prop_map(|nth| format!("obey {nth}")),
        6 => Just("decide".to_owned()),
        1 => Just("run".to_owned()),
        1 => Just("lead".to_owned()),
        1 => Just("compat swarm".to_owned()),
    ]
}

const START: &str = "node n1 label.zone=a
    node n2
    node n3 label.zone=a
    svc web replicas=4
    svc all mode=global
    run";

fn play(steps: &[String]) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.run(START);
    for step in steps {
        let words: Vec<_> = step.split(' ').collect();
        let view = cluster.view();
        let is_there = |place: &str| {
            let (service, slot) = place.split_once('.').expect("a slot");
            let service = view.service_named(service).expect("a service").id;
            view.tasks_in(service, cluster.slot(slot)).next().is_some()
        };
        // Skip reports and removals for slots without a task.
        if matches!(words[0], "state" | "rm") && !is_there(words[1]) {
            continue;
        }
        cluster.run(step);
        if words[0] == "decide" {
            check_parallelism(&cluster.view(), cluster.now);
        }
    }
    cluster
}

fn config(service: &Service) -> UpdateConfig {
    let update = service.update_status.as_ref().expect("an update");
    let stated = match update.state {
        UpdateState::RollbackStarted => &service.spec.rollback,
        _ => &service.spec.update,
    };
    stated.clone().unwrap_or_default()
}

/// Slots in flight never exceed the parallelism.
fn check_parallelism(view: &View, now: Time) {
    for service in view.updating() {
        let config = config(service);
        let in_flight = view.tasks_of(service.id).filter(|task| {
            let made = task.origin == skep_api::Origin::Update
                && task.spec_version == service.spec_version;
            let rests = |since: Time| since.after(config.delay) > now;
            // Those that missed their deadline are failed ones.
            let old = task.meta.created_at.after(std::time::Duration::from_secs(20)) <= now;
            made && match (task.status.started_at, task.status.state.is_terminal()) {
                (Some(since), _) => rests(since),
                (None, true) => rests(task.status.at),
                (None, false) => task.is_wanted() && !old,
            }
        });
        let in_flight = in_flight.count() as u64;
        let most = config.parallelism;
        assert!(most == 0 || in_flight <= most, "{in_flight} slots in flight, not {most}");
    }
}

#[test]
fn an_update_that_waits_for_a_retrial_is_not_woken_when_it_only_has_room() {
    let steps = "update web image=web:2; state web.2 failed; decide; obey 0; obey 0; decide; obey 0; \
                 wait 5; update web label=x; rm web.3; decide";
    let cluster = play(&Vec::from_iter(steps.split("; ").map(str::to_owned)));
    let view = cluster.view();
    let web = view.service_named("web").unwrap();
    let until = crate::waits_for(&view, web, cluster.now).and_then(|it| it.until).unwrap();
    assert!(crate::waits_for(&view, web, until).is_none());
}

proptest! {
    // The same cases on every machine; a longer search sets another seed and more of them.
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(14),
        ..ProptestConfig::with_cases(120)
    })]

    /// `decide` in a script checks that deciding again gives nothing and that each wake-up has
    /// work. This test adds that parallelism is kept all along, and that in the end every task
    /// matches its spec, unless its update was paused or the slot was given up.
    #[test]
    fn whatever_happens_every_service_comes_to_what_its_spec_says(
        steps in prop::collection::vec(step(), 0..60),
    ) {
        let mut cluster = play(&steps);
        for node in ["n1", "n2", "n3"] {
            cluster.run(&format!("node {node} ready active label.zone=a"));
        }
        // Enough for every delay, monitoring period, deadline and stop.
        for _ in 0..60 {
            cluster.run("run\nwait 16");
        }
        cluster.run("run");
        let view = cluster.view();
        for service in view.services() {
            let state = service.update_status.as_ref().map(|update| update.state);
            let paused = matches!(state, Some(UpdateState::Paused | UpdateState::RollbackPaused));
            let under_way = matches!(state, Some(UpdateState::Updating | UpdateState::RollbackStarted));
            prop_assert!(!under_way, "{state:?}");
            let live: Vec<_> = view
                .tasks_of(service.id)
                .filter(|task| task.is_wanted() && task.status.state == TaskState::Running)
                .collect();
            let fits = |task: &&skep_api::Task| is_up_to_date(&view, service, task);
            // Constraints may leave a task unplaced, and restarts may hit their limits. Swarm
            // strands tasks that failed before the spec was written.
            if !paused && view.compat() == Compat::Skep {
                prop_assert!(live.iter().all(fits), "{state:?} {live:?}");
            }
            if let Mode::Replicated { replicas } = service.spec.mode {
                let restart = service.spec.task.restart.clone();
                let never_ends = restart == skep_api::RestartPolicy { delay: restart.delay, ..Default::default() };
                let always = service.history.iter().all(|r| r.spec.task.restart.max_attempts == 0
                    && r.spec.task.restart.condition == Default::default());
                if never_ends && always && view.compat() == Compat::Skep {
                    prop_assert_eq!(live.len() as u64, replicas);
                }
            }
        }
    }
}
