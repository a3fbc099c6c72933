//! A few runs with every test, and that they repeat. Many more: `cargo run --release -p sim`.

use sim::{Setting, run, run_basic_operator, run_fleet, run_operator};

/// Few enough for a build without optimisation.
const SEEDS: u64 = 20;
/// A suspended tenant removes a service, an update excludes the down node of a staying task, the last
/// task ends before its update has begun, and a paused update has no version for a tenant's node.
const RARE_SEEDS: [u64; 4] = [1383, 4910, 3824, 3506];

#[test]
fn some_seeds_hold_every_invariant_and_come_to_rest() {
    for seed in (1..=SEEDS).chain(RARE_SEEDS) {
        let report = run(seed, &Setting::default());
        if let Some(violation) = report.violation {
            panic!("{}\nseed {seed}: {violation}", report.trace);
        }
    }
}

#[test]
fn some_months_with_volumes_lose_no_write() {
    for seed in 1..=3 {
        let report = sim::run_volumes(seed, &Setting::default());
        if let Some(violation) = report.violation {
            panic!("{}\nseed {seed}: {violation}", report.trace);
        }
    }
}

#[test]
fn races_of_moves_restores_and_late_reports_hide_no_write() {
    for seed in [6, 18, 462, 789, 818, 1394, 1917, 2778, 3650, 4021] {
        let violation = sim::run_volumes(seed, &Setting::default()).violation;
        assert_eq!(violation.map(|it| it.to_string()), None, "seed {seed}");
    }
}

#[test]
fn a_late_report_of_a_replaced_task_leaves_the_home_of_its_volume() {
    let violation = sim::run_moves(3901, &Setting::default()).violation;
    assert_eq!(violation.map(|it| it.to_string()), None);
}

#[test]
fn rare_sequences_of_the_operator_keep_every_promise() {
    for (seeds, sequence) in [
        (&[1139, 2123, 3554, 4205][..], "a scale-down while a slot moves or rolls back"),
        (&[2171, 2889, 3680], "a successor that is lost or late beside its old task"),
        (&[2217, 2778, 3875], "a migration during an unfinished update"),
        (&[164, 2341], "a failover within the write of a rollback"),
        (&[2801, 3231], "a deploy during a rollback without tasks"),
        (&[3648, 3735, 3989, 4376], "a rotation that a task or an update has missed"),
        (&[97, 99], "a restart that brings the new version beside an old replica"),
        (&[156, 2355, 3880], "other changes during an update"),
    ] {
        for seed in seeds {
            let report = run_basic_operator(*seed, &Setting::default());
            if let Some(violation) = report.violation {
                panic!("{}\n{sequence}, seed {seed}: {violation}", report.trace);
            }
        }
    }
}

#[test]
fn rare_sequences_with_devices_and_placements_keep_every_promise() {
    for (seed, sequence) in [
        (593, "an aborted placement whose replacement is held"),
        (3223, "a rollback to a release that a device has rolled back"),
        (5107, "a pinned device that returns during a rollback with migrations"),
        (6264, "a pin of an offline device that an earlier update excluded"),
        (8127, "a pin of a device that was drained during updates"),
    ] {
        let report = run_operator(seed, &Setting::default());
        if let Some(violation) = report.violation {
            panic!("{}\n{sequence}, seed {seed}: {violation}", report.trace);
        }
    }
}

#[test]
fn two_runs_of_one_seed_are_byte_equal() {
    for seed in 1..=2 {
        let (first, again) = (run(seed, &Setting::default()), run(seed, &Setting::default()));
        assert!(!first.trace.is_empty());
        assert_eq!(first.trace.digest(), again.trace.digest(), "seed {seed}");
        assert_eq!(first.trace.to_string(), again.trace.to_string(), "seed {seed}");
        assert_ne!(first.trace.digest(), run(seed + 100, &Setting::default()).trace.digest());
    }
}

#[test]
fn two_runs_of_one_operator_are_byte_equal() {
    let [first, again] = [1, 1].map(|seed| run_operator(seed, &Setting::default()).trace);
    assert!(first.to_string().contains("user: deploy"));
    assert_eq!(first.to_string(), again.to_string());
}

#[test]
fn two_runs_of_one_data_world_are_byte_equal() {
    let [first, again] = [1, 1].map(|seed| sim::run_data(seed, &Setting::default()).trace);
    assert!(first.to_string().contains("Transfer"));
    assert_eq!(first.digest(), again.digest());
}

#[test]
fn a_bad_version_stays_in_its_first_stage_and_a_good_one_reaches_a_small_fleet() {
    expect_fleet(1, 45);
}

#[test]
#[ignore = "takes minutes without optimisation; `cargo xtask soak sim` runs it"]
fn a_bad_version_stays_in_its_first_stage_and_a_good_one_reaches_a_thousand_nodes() {
    expect_fleet(1, 1_000);
}

fn expect_fleet(seed: u64, nodes: u64) {
    let report = run_fleet(seed, nodes);
    if let Some(violation) = report.violation {
        panic!("{}\nseed {seed}, {nodes} nodes: {violation}", report.trace);
    }
}
