//! Services whose task count follows their load.

use skep_api::Service;

use crate::tests::{Cluster, cluster, service_spec};
use crate::{Event, Happened, Key, admit_create_service, cpu_demand, demand, tell};

fn autoscaled(policy: &str) -> Cluster {
    let mut swarm = cluster("node n1");
    swarm.run(&format!("svc web label=skep.autoscale:{policy}\nrun"));
    swarm
}

fn web(swarm: &Cluster) -> Service {
    swarm.view().service_named("web").unwrap().clone()
}

fn tasks(swarm: &mut Cluster) -> usize {
    swarm.run("run");
    swarm.view().tasks().filter(|task| task.is_wanted()).count()
}

/// Reports `open` requests every 5 s, or nothing for zero. Returns the task counts that occurred.
fn load(swarm: &mut Cluster, open: u64, seconds: u64) -> Vec<usize> {
    let mut counts = Vec::new();
    for _ in 0..seconds / 5 {
        let change = demand(&swarm.view(), web(swarm).id, open, swarm.now);
        swarm.apply(change.into_iter().filter(|_| open > 0).collect());
        counts.push(tasks(swarm));
        swarm.run("wait 5");
    }
    counts.dedup();
    counts
}

/// The reason in the event that `act` causes.
fn reason(swarm: &mut Cluster, act: impl FnOnce(&mut Cluster)) -> String {
    let before = swarm.view();
    act(swarm);
    let event = Event::Object { key: Key::Service(web(swarm).id), happened: Happened::Used };
    let attributes = tell(&before, &swarm.view(), &[event]).remove(0).attributes;
    format!(
        "{} -> {}: {}",
        attributes["replicas.old"], attributes["replicas.new"], attributes["reason"]
    )
}

#[test]
fn a_service_scales_up_at_once_and_down_in_steps() {
    let mut swarm = autoscaled("min=2,max=12,requests=10");
    assert_eq!(load(&mut swarm, 20, 5), [2]);
    assert_eq!(web(&swarm).demand, None, "a load that fits the minimum writes nothing");
    assert_eq!(
        reason(&mut swarm, |swarm| drop(load(swarm, 41, 5))),
        "2 -> 5: requests in flight rose above 40; the target is 10 per task"
    );
    assert_eq!(load(&mut swarm, u64::MAX, 100), [12]);
    assert_eq!(load(&mut swarm, 35, 55), [12]);
    assert_eq!(load(&mut swarm, 35, 600), [12, 9, 7, 6, 5, 4]);
    assert_eq!(load(&mut swarm, 0, 300), [4, 3, 2]);
}

#[test]
fn a_cpu_target_is_a_share_of_the_limit() {
    let mut swarm = autoscaled("max=9,cpu=50% limit-cpu=0.5");
    assert_eq!(load(&mut swarm, 1000, 5), [1]);
    let change = cpu_demand(&swarm.view(), web(&swarm).id, "0.6".parse().unwrap(), swarm.now);
    swarm.apply(Vec::from_iter(change));
    assert_eq!(
        reason(&mut swarm, |swarm| swarm.run("run\nwait 76\nrun")),
        "3 -> 2: CPU use stayed at or below 0.5 for 1m0s; the target is 0.25 per task"
    );
}

#[test]
fn deploys_keep_the_count_and_scaling_keeps_the_rollback_spec() {
    let mut swarm = autoscaled("max=9,requests=1");
    swarm.run("update web image=web:2\nrun");
    let before = web(&swarm);
    assert_eq!(load(&mut swarm, 4, 5), [4]);
    assert_eq!(Service { demand: None, ..web(&swarm) }, before);
    for (command, count) in [
        ("rollback web", 4),
        ("update web image=web:3 replicas=2", 4),
        ("update web label=skep.autoscale:max=3,requests=1", 3),
        ("update web label=skep.autoscale:min=6,max=7,requests=1", 6),
    ] {
        swarm.run(command);
        assert_eq!(tasks(&mut swarm), count, "{command}");
    }
}

#[test]
fn neither_a_stale_report_nor_a_new_leader_scales_down() {
    let mut swarm = autoscaled("max=9,requests=1");
    let racing = [5, 3].map(|open| demand(&swarm.view(), web(&swarm).id, open, swarm.now).unwrap());
    swarm.apply(racing.into());
    swarm.run("run\nwait 1000\nnode n1 unknown\nlead");
    assert_eq!(tasks(&mut swarm), 5);
}

#[test]
fn a_service_sleeps_from_its_minimum() {
    for policy in ["requests=1 label=skep.scale_to_zero:idle=20s,max=3", "min=0,max=3,requests=1"] {
        let mut swarm = autoscaled(policy);
        assert_eq!(web(&swarm).spec.replicas_max(), Some(3));
        assert_eq!(load(&mut swarm, 9, 5), [3], "{policy}");
        assert_eq!(load(&mut swarm, 1, 600), [3, 2, 1], "{policy}");
        assert_eq!(load(&mut swarm, 0, 310), [1, 0], "{policy}");
        assert_eq!(load(&mut swarm, 2, 5), [2], "{policy}");
    }
}

#[test]
fn an_invalid_policy_is_refused_with_its_cause() {
    let mut swarm = autoscaled("max=1,requests=1");
    for (policy, cause) in [
        ("max=3,cpu=1 label=skep.scale_to_zero:idle=1m,max=1", "3, but scale_to_zero has `max` 1"),
        ("requests=1 label=skep.scale_to_zero:idle=1m", "`max` is required"),
        ("min=4,max=3,requests=1", "must not exceed"),
        ("max=3", "exactly one"),
        ("max=3,requests=1,cpu=1", "exactly one"),
        ("max=3,requests=0", "a number from 1, got `0`"),
        ("max=3,max=4,cpu=1", "specified twice"),
        ("max=3,cpu=70", "a percentage"),
        ("max=3,cpu=1 limit-cpu=0.5", "the CPU limit is 0.5"),
        ("max=1000001,cpu=1", "at most 1000000"),
        ("max=3,cpu=1 mode=global", "does not scale"),
        ("min=0,max=3,cpu=1 mode=dnsrr", "could not be woken"),
    ] {
        let settings = format!("label=skep.autoscale:{policy}");
        let spec = service_spec("bad", &Vec::from_iter(settings.split(' ')));
        let error =
            admit_create_service(&swarm.view(), spec, &mut swarm.ids).map(drop).unwrap_err();
        assert!(error.message.contains(cause), "{policy}: {error}");
    }
}

#[test]
fn scaling_down_waits_six_of_a_missing_nodes_own_heartbeat_periods() {
    let mut swarm = autoscaled("max=9,requests=1");
    assert_eq!(load(&mut swarm, 5, 5), [5]);
    swarm.run("node n2 unknown label.skep.heartbeat=1m\nwait 359");
    assert_eq!(tasks(&mut swarm), 5);
    swarm.run("wait 2");
    assert_eq!(tasks(&mut swarm), 4);
}
