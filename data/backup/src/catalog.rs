//! The snapshots of one set.

use std::collections::BTreeMap;

use skep_api::Time;

use crate::layout::{Snapshot, Subject};

/// The complete snapshots of a set. Each subject's are ordered from oldest to newest.
#[derive(Debug, Clone, Default)]
pub struct Catalog(BTreeMap<Subject, Vec<Snapshot>>);

impl Catalog {
    /// The snapshots among the names of a listing.
    pub fn parse(set: &str, names: &[String]) -> Self {
        let mut catalog = Self::default();
        for snapshot in names.iter().filter_map(|name| Snapshot::parse(set, name)) {
            catalog.insert(snapshot);
        }
        catalog
    }

    /// Adds a snapshot, unless it is listed.
    pub fn insert(&mut self, snapshot: Snapshot) {
        let series = self.0.entry(snapshot.subject.clone()).or_default();
        let position = |of: &Snapshot| (of.ordinal, of.time);
        if let Err(index) = series.binary_search_by_key(&position(&snapshot), position) {
            series.insert(index, snapshot);
        }
    }

    /// Removes a snapshot, if it is listed.
    pub fn remove(&mut self, snapshot: &Snapshot) {
        let Some(series) = self.0.get_mut(&snapshot.subject) else { return };
        series.retain(|listed| listed != snapshot);
        if series.is_empty() {
            self.0.remove(&snapshot.subject);
        }
    }

    /// The snapshots of one subject.
    pub fn series(&self, subject: &Subject) -> &[Snapshot] {
        self.0.get(subject).map_or(&[][..], Vec::as_slice)
    }

    /// The snapshots of each subject.
    pub fn all(&self) -> impl Iterator<Item = &[Snapshot]> {
        self.0.values().map(Vec::as_slice)
    }

    /// The newest snapshot of a subject; with `at`, the newest that began by then.
    pub fn newest(&self, subject: &Subject, at: Option<Time>) -> Option<&Snapshot> {
        self.series(subject).iter().rfind(|snapshot| at.is_none_or(|at| snapshot.time <= at))
    }

    /// The highest ordinal; 0 in an empty set.
    pub fn last_ordinal(&self) -> u64 {
        self.all().filter_map(|series| series.last()).map(|last| last.ordinal).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_snapshot_is_the_last_one_uploaded_whatever_the_clock_said() {
        let state = |(ordinal, secs)| Snapshot::new(Subject::State, ordinal, Time::from_secs(secs));
        let names = [(3, 30), (2, 9000), (1, 10), (3, 30)].map(|at| state(at).name("s"));
        let catalog = Catalog::parse("s", &names);
        let newest = |at: Option<u64>| {
            catalog.newest(&Subject::State, at.map(Time::from_secs)).map(|found| found.ordinal)
        };
        assert_eq!([newest(None), newest(Some(20)), newest(Some(5))], [Some(3), Some(1), None]);
        assert_eq!((catalog.series(&Subject::State).len(), catalog.last_ordinal()), (3, 3));
    }
}
