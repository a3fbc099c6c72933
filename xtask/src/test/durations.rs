//! How long each test took when it last passed.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};

use super::binaries::Test;
use crate::command::repository;

/// What an end-to-end test is assumed to take until it has run. Any other is assumed to be quick.
const END_TO_END: Duration = Duration::from_secs(20);

/// Milliseconds, by [`Test::id`].
#[derive(Default)]
pub(super) struct Durations(BTreeMap<String, u64>);

impl Durations {
    /// Reads the record and forgets the tests that are gone. A missing or damaged one is empty.
    pub(super) fn load(tests: &[Test<'_>]) -> Self {
        let bytes = fs::read(path()).unwrap_or_default();
        let mut all: BTreeMap<String, u64> = serde_json::from_slice(&bytes).unwrap_or_default();
        Self(tests.iter().filter_map(|test| all.remove_entry(&test.id())).collect())
    }

    pub(super) fn save(&self) -> Result<()> {
        let text = serde_json::to_string_pretty(&self.0)?;
        fs::write(path(), text).with_context(|| format!("cannot write {}", path().display()))
    }

    pub(super) fn expected(&self, test: &Test<'_>) -> Duration {
        let assumed = match test.binary.directory.as_str() {
            _ if test.binary.is_end_to_end() => END_TO_END,
            // Some of these compute for long or wait for real timeouts, which would leave a core idle
            // at the end of a run.
            "tests/sim" | "worker" => Duration::from_millis(1),
            _ => Duration::ZERO,
        };
        self.0.get(&test.id()).copied().map_or(assumed, Duration::from_millis)
    }

    pub(super) fn record(&mut self, test: &Test<'_>, took: Duration) {
        self.0.insert(test.id(), u64::try_from(took.as_millis()).unwrap_or(u64::MAX));
    }
}

fn path() -> PathBuf {
    repository().join("target/test-durations.json")
}
