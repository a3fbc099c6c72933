//! The simulator finds bugs: each that is planted in the core, within 200 seeds.
//!
//! `cargo test --release -p sim --features planted-bugs`

use sim::planted::{Bug, plant};
use sim::{Setting, run, run_basic_operator, run_operator};
use skep_data_core::planted::DataBug;

/// How many seeds a bug may stay hidden in.
const SEEDS: u64 = 200;

/// The first seed that exposes the bug, and the violated invariant.
fn find(bug: Bug) -> Option<(u64, &'static str)> {
    // That invariant rechecks everything whenever the leader is idle, so it would fail first and
    // hide the bug's effect on users.
    // A leader that forgets delays also starts scheduled runs early.
    let setting = Setting {
        without: vec!["deadlines".to_owned(), "schedules".to_owned()],
        ..Setting::default()
    };
    plant(Some(bug));
    let found = (1..=SEEDS).find_map(|seed| Some((seed, run(seed, &setting).violation?.invariant)));
    plant(None);
    found
}

#[test]
fn planted_bugs_are_found_within_200_seeds() {
    for (bug, invariant) in [
        (Bug::DelayForgotten, "release"),
        (Bug::OldStopsFirst, "start_first"),
        (Bug::FreedTwice, "reservations"),
    ] {
        let (seed, by) = find(bug).unwrap_or_else(|| panic!("{bug:?} stayed hidden"));
        assert_eq!(by, invariant, "{bug:?} was found by another invariant, at seed {seed}");
    }
}

#[test]
fn the_operator_finds_each_undone_fix_within_200_seeds() {
    let violation = |seed| run_basic_operator(seed, &Setting::default()).violation;
    let hidden = [
        (Bug::NewestRoutesOnly, "protected"),
        (Bug::LoginFollowsImage, "protected"),
        (Bug::LostTaskPasses, "truthful"),
        (Bug::RollbackUndoesRotation, "truthful"),
        (Bug::MissingImageStopsTask, "serving"),
        (Bug::NewestImageOnly, "whole"),
    ]
    .into_iter()
    .filter(|(bug, promise)| {
        !(1..=SEEDS).any(|seed| {
            plant(Some(*bug));
            let found = violation(seed);
            plant(None);
            // The same seed must pass with the fix.
            found.is_some_and(|it| it.invariant == *promise) && violation(seed).is_none()
        })
    });
    assert_eq!(Vec::from_iter(hidden), []);
}

#[test]
fn the_operator_finds_the_logic_without_revisions_and_targets_within_200_seeds() {
    let violation = |seed| run_operator(seed, &Setting::default()).violation;
    // The search begins at the first seed that found each, to keep this test short.
    let hidden = [
        (Bug::FailingDeviceUncounted, "counted", 1),
        (Bug::PlacementStopsTasks, "placed", 20),
        (Bug::RollbackRevivesSecret, "rotated", 11),
        (Bug::RevisionImagesPruned, "restorable", 12),
        (Bug::UnchangedDeployUpdates, "unchanged", 1),
        (Bug::RunningTaskHasNoProblem, "listed", 1),
    ]
    .into_iter()
    .filter(|(bug, promise, first)| {
        !(*first..first + SEEDS).any(|seed| {
            plant(Some(*bug));
            let found = violation(seed);
            plant(None);
            found.is_some_and(|it| it.invariant == *promise) && violation(seed).is_none()
        })
    });
    assert_eq!(Vec::from_iter(hidden), []);
}

#[test]
fn the_operator_finds_a_drain_that_leaves_its_data_within_200_seeds() {
    let failed = |seed| sim::run_moves(seed, &Setting::default()).violation.map(|it| it.invariant);
    assert!((1..=SEEDS).any(|seed| {
        plant(Some(Bug::DrainLeavesData));
        let found = failed(seed);
        plant(None);
        found == Some("moved") && failed(seed).is_none()
    }));
}

#[test]
fn the_numbered_writes_show_a_prune_that_forgets_resting_services_within_200_seeds() {
    let failed =
        |seed| sim::run_volumes(seed, &Setting::default()).violation.map(|it| it.invariant);
    assert!((1..=SEEDS).any(|seed| {
        plant(Some(Bug::PruneForgetsRestingServices));
        let found = failed(seed);
        plant(None);
        found == Some("kept") && failed(seed).is_none()
    }));
}

#[test]
fn the_backup_world_finds_its_bugs_within_200_seeds() {
    let failed =
        |seed| sim::run_backups(seed, &Setting::default()).violation.map(|it| it.invariant);
    for (bug, check) in
        [(DataBug::IgnoresLogs, "not_less"), (DataBug::ExpiresPredecessor, "restorable")]
    {
        let finds = |seed| bug.during(|| failed(seed)) == Some(check) && failed(seed).is_none();
        assert!((1..=SEEDS).any(finds), "{bug:?}");
    }
}

#[test]
fn each_check_of_the_data_world_finds_its_bugs_within_200_seeds() {
    const CHECKS: [&str; 4] = ["one_writer", "durable", "not_empty", "available"];
    let hidden = [
        (DataBug::SkipsFence, "one_writer"),
        (DataBug::SkipsFence, "durable"),
        (DataBug::DeletesAfterUnknownCommit, "durable"),
        (DataBug::IgnoresRecovery, "durable"),
        (DataBug::RacesWithGroup, "available"),
        (DataBug::SkipsSurvey, "not_empty"),
        (DataBug::HidesFence, "available"),
    ]
    .into_iter()
    .filter(|(bug, check)| {
        let others = CHECKS.into_iter().filter(|other| other != check);
        let setting =
            Setting { without: others.map(str::to_owned).collect(), ..Setting::default() };
        let failed = |seed| sim::run_data(seed, &setting).violation.map(|it| it.invariant);
        !(1..=SEEDS)
            .any(|seed| bug.during(|| failed(seed)) == Some(*check) && failed(seed).is_none())
    });
    assert_eq!(Vec::from_iter(hidden), []);
}

#[test]
fn the_operator_finds_the_restores_of_a_client_alone_within_200_seeds() {
    let violation = |seed| sim::run_restores(seed, &Setting::default()).violation;
    for bug in [Bug::RestoreUnderRunningTasks, Bug::RestoreKeepsMigration] {
        let finds = |seed| {
            plant(Some(bug));
            let found = violation(seed);
            plant(None);
            found.is_some_and(|it| it.invariant == "restored") && violation(seed).is_none()
        };
        assert!((1..=SEEDS).any(finds), "{bug:?}");
    }
}
