//! The runs of a scheduled global job that each node starts itself.
//!
//! The job has a *standing task* on each node. That task outlasts its runs, so the node keeps its
//! image, grant and files like those of any task, and starts it whenever a run is due.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Record, RunState, Schedule, ScheduleStatus, Task, Time};

impl Task {
    /// The job iteration of a standing task, which takes part in none of the managers' runs.
    pub const STANDING: u64 = u64::MAX;

    /// Whether its node starts it for each run of a schedule. Its `start_after` is then a date.
    pub fn is_standing(&self) -> bool {
        self.job_iteration == Self::STANDING
    }
}

/// When a node starts a standing task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleGrant {
    /// The schedule in the task's spec.
    pub schedule: Schedule,
    /// The runs up to this date are not the node's to start.
    pub since: Time,
    /// Whether a user requested a run with the update that created the task.
    pub is_forced: bool,
    /// Whether the node ends the task after its active run.
    pub is_ending: bool,
}

impl ScheduleGrant {
    /// A grant for the runs after `since`.
    pub fn new(schedule: Schedule, since: Time) -> Self {
        Self { schedule, since, is_forced: false, is_ending: false }
    }
}

/// The runs of one job on one node. The node's disk has the original, and managers store a copy
/// under `SERVICE/NODE`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeRuns {
    /// The recent runs and the next one, by the node's clock.
    pub status: ScheduleStatus,
    /// All runs that are over.
    pub totals: RunTotals,
    /// When the newest task was created whose forced run has been taken up.
    pub forced_at: Time,
    /// The last failure, until a run completes.
    pub failure: String,
    /// Why no run can start; empty if one can.
    pub obstacle: String,
}

impl NodeRuns {
    /// The limit of its JSON: room for all its runs, ranges and texts.
    pub const BYTES_MAX: usize = 8000;
}

impl Record for NodeRuns {
    const KIND: &'static str = "node-runs";
}

/// Numbers of runs, by the name of their state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RunTotals(pub BTreeMap<String, u64>);

impl RunTotals {
    /// The states of runs that are over.
    pub const STATES: [RunState; 5] = [
        RunState::Complete,
        RunState::Failed,
        RunState::Replaced,
        RunState::Skipped,
        RunState::Missed,
    ];

    /// The number of runs in `state`.
    pub fn get(&self, state: RunState) -> u64 {
        self.0.get(state.name()).copied().unwrap_or_default()
    }

    /// Counts further runs.
    pub fn add(&mut self, state: RunState, count: u64) {
        if count > 0 {
            self.0.insert(state.name().to_owned(), self.get(state).saturating_add(count));
        }
    }
}

impl fmt::Display for RunTotals {
    /// `57 complete, 3 failed`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.iter().map(|(state, count)| format!("{count} {state}"));
        f.write_str(&Vec::from_iter(parts).join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_of_feature_level_9_opens_whole() {
        let json = serde_json::json!([
            {
                "schedule": {"cron": "@daily", "timezone": "UTC", "overlap": "queue", "catches_up": true},
                "since": 1, "is_forced": true, "is_ending": true
            },
            {
                "status": {
                    "cron": "@daily", "timezone": "UTC", "next": 5, "queued": 4, "iteration": 0,
                    "runs": [{"due": 1, "state": "failed", "started": 2, "ended": 3}],
                    "followed": [[1, 4]], "forced_version": 7
                },
                "totals": {"complete": 57, "failed": 3},
                "forced_at": 6, "failure": "a", "obstacle": "b"
            }
        ]);
        let both: (ScheduleGrant, NodeRuns) = serde_json::from_value(json.clone()).unwrap();
        assert_eq!(serde_json::to_value(&both).unwrap(), json);
        assert_eq!(both.1.totals.to_string(), "57 complete, 3 failed");
    }
}
