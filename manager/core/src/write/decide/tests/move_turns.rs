//! A drain stops a service only for its own copy.

use skep_api::TaskState;

use super::moves::{play, swarm};
use super::volumes::{place, report};
use crate::tests::Cluster;
use crate::write::volumes::moves::turns::WAVE_MOVES_MAX;
use crate::write::volumes::moves::{Load, SHARED_BYTES_MAX, conclude, due};

/// Drains that many services from n3 to n1, each with a volume of this size. Returns the most that were
/// stopped at once, and the number of trials.
fn drain(count: usize, load: Load) -> (usize, usize) {
    let mut swarm = swarm("");
    play(&mut swarm, "default; rm db; node n1 pause; node n2 pause");
    let names = Vec::from_iter((0..count).map(|it| format!("v{it}")));
    names.iter().for_each(|name| swarm.run(&format!("svc {name} volume={name}")));
    report(&mut swarm, "n3", &Vec::from_iter(names.iter().map(String::as_str)), &[]);
    play(&mut swarm, "run; node n1 active; node n3 drain");
    let task = |swarm: &Cluster, name: &String| swarm.find(&format!("{name}.1"));
    let (mut arrived, mut stopped_max, mut trials) = (Vec::new(), 0, 0);
    while let all @ [_, ..] = &due(&swarm.view())[..] {
        let stopped = names.iter().filter(|it| task(&swarm, it).status.state != TaskState::Running);
        let copies = Vec::from_iter(all.iter().filter(|it| !it.is_trial));
        assert_eq!(stopped.count(), copies.len(), "only a volume that is copied is out of use");
        (stopped_max, trials) = (stopped_max.max(copies.len()), trials + all.len() - copies.len());
        arrived.extend(copies.iter().flat_map(|it| it.volumes.clone()));
        report(&mut swarm, "n1", &Vec::from_iter(arrived.iter().map(String::as_str)), &[]);
        let outcomes = Vec::from_iter(all.iter().map(|it| (it.clone(), Ok(load))));
        swarm.apply(conclude(&swarm.view(), &outcomes));
        play(&mut swarm, "run");
    }
    assert!(names.iter().all(|name| place(&swarm, &format!("{name}.1")) == "n1"));
    (stopped_max, trials)
}

#[test]
fn only_small_volumes_with_room_to_spare_are_copied_together() {
    let sized = |bytes| Load { bytes, is_tight: false };
    assert_eq!(drain(WAVE_MOVES_MAX + 2, sized(0)), (WAVE_MOVES_MAX, WAVE_MOVES_MAX + 2));
    assert_eq!(drain(6, sized(SHARED_BYTES_MAX / 2)), (2, 10));
    assert_eq!(drain(6, sized(SHARED_BYTES_MAX + 1)), (1, 11));
    assert_eq!(drain(6, Load { bytes: 1, is_tight: true }), (1, 11));
}

#[test]
fn a_service_runs_on_its_drained_node_while_its_volume_cannot_leave() {
    for script in [
        "node n3 drain; check; fail",
        "node n1 pause; node n3 drain; state db.1 failed; wait 9",
        "node n1 pause; node n3 drain; update db env=A=1",
    ] {
        let mut swarm = swarm("");
        play(&mut swarm, &format!("default; node n2 pause; {script}"));
        let state = swarm.find("db.1").status.state;
        assert_eq!((place(&swarm, "db.1"), state), ("n3".into(), TaskState::Running), "{script}");
    }
}

#[test]
fn each_failed_copy_doubles_the_time_until_the_next_stop() {
    let mut swarm = swarm("");
    play(&mut swarm, "node n2 pause; node n3 drain; check; fail; wait 60; check; fail; wait 60");
    assert_eq!(due(&swarm.view()), []);
    play(&mut swarm, "wait 60; copy");
    assert_eq!(place(&swarm, "db.1"), "n1");
}
