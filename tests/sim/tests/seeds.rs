//! A few runs with every test, and that they repeat. Many more: `cargo run --release -p sim`.

use sim::{Setting, run, run_fleet, run_operator};

/// Few enough for a build without optimisation.
const SEEDS: u64 = 20;
/// A suspended tenant removes a service, and an update excludes the down node of a staying task.
const RARE_SEEDS: [u64; 2] = [1383, 4910];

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
fn two_runs_of_one_seed_are_byte_equal() {
    for seed in 1..=5 {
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
