//! The clock and the journal of runs on a node. Both outlast its process.

use std::collections::BTreeMap;

use skep_api::{Id, NodeRuns, Service, Task, Time};
use skep_worker_core::RunJournal;

#[derive(Default)]
pub(crate) struct Machine {
    pub(crate) journal: BTreeMap<Id<Service>, NodeRuns>,
    pub(crate) refuses_writes: bool,
    /// The volumes that are on its disk or were removed on purpose, in a world that follows them.
    pub(crate) volumes: Option<std::collections::BTreeSet<String>>,
    pub(crate) clock_error_secs: i64,
    /// The jobs' sandboxes that have started, with the due time of a standing task's run.
    pub(crate) starts: Vec<(Id<Task>, Option<Time>)>,
}

impl Machine {
    /// The date that the clock shows.
    pub(crate) fn date(&self, now: Time) -> Time {
        Time::from_nanos(
            now.as_nanos().saturating_add_signed(self.clock_error_secs * 1_000_000_000),
        )
    }
}

impl RunJournal for Machine {
    fn load(&mut self, job: Id<Service>) -> Result<Option<NodeRuns>, String> {
        Ok(self.journal.get(&job).cloned())
    }

    fn save(&mut self, job: Id<Service>, runs: &NodeRuns) -> Result<(), String> {
        if self.refuses_writes {
            return Err("no space left on device".to_owned());
        }
        self.journal.insert(job, runs.clone());
        Ok(())
    }
}
