//! Which snapshots another one needs. It follows from their names, so it survives the manifest.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::OrderBy;

use crate::layout::{Owner, Snapshot, Subject};
use crate::{Catalog, Manifest};

/// Delays the deletion of each base until nothing builds on it.
pub(crate) struct Deletions<'a> {
    /// The number of snapshots that name each base.
    dependents: BTreeMap<u64, usize>,
    /// The delayed snapshots and their sizes, by ordinal.
    waiting: BTreeMap<u64, (&'a Snapshot, u64)>,
}

impl<'a> Deletions<'a> {
    pub(crate) fn new(catalog: &Catalog) -> Self {
        let mut dependents = BTreeMap::new();
        for base in catalog.all().flatten().filter_map(|it| it.base) {
            *dependents.entry(base).or_default() += 1;
        }
        Self { dependents, waiting: BTreeMap::new() }
    }

    /// Gives up a snapshot of this size, and returns those that can now be deleted, in order.
    pub(crate) fn add(&mut self, snapshot: &'a Snapshot, bytes: u64) -> Vec<(&'a Snapshot, u64)> {
        self.waiting.insert(snapshot.ordinal, (snapshot, bytes));
        let (mut freed, mut next) = (Vec::new(), Some(snapshot.ordinal));
        while let Some(ordinal) = next
            && self.dependents.get(&ordinal).is_none_or(|count| *count == 0)
            && let Some((snapshot, bytes)) = self.waiting.remove(&ordinal)
        {
            freed.push((snapshot, bytes));
            next = snapshot.base;
            if let Some(count) = next.and_then(|base| self.dependents.get_mut(&base)) {
                *count -= 1;
            }
        }
        freed
    }
}

impl Catalog {
    /// A snapshot and then its bases; `None` if one of those is lost.
    pub fn chain<'a>(&'a self, snapshot: &'a Snapshot) -> Option<Vec<&'a Snapshot>> {
        let chain = Vec::from_iter(self.with_bases(snapshot));
        chain.last()?.base.is_none().then_some(chain)
    }

    /// Like [`Self::chain`], up to a lost base.
    pub fn with_bases<'a>(&'a self, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a Snapshot> {
        let series = self.series(&snapshot.subject);
        std::iter::successors(Some(snapshot), move |it| {
            let base = it.base.filter(|base| *base < it.ordinal)?;
            series.get(series.binary_search_by_key(&base, |it| it.ordinal).ok()?)
        })
    }

    /// Takes out of `doomed` what a remaining snapshot needs. Each of the others then precedes its
    /// base, so that an interrupted deletion breaks no chain.
    pub(crate) fn spare_bases(&self, doomed: &mut Vec<&Snapshot>) {
        let gone = BTreeSet::from_iter(doomed.iter().map(|it| (&it.subject, it.ordinal)));
        let remaining =
            self.all().flatten().filter(|it| !gone.contains(&(&it.subject, it.ordinal)));
        let needed = remaining.flat_map(|it| self.with_bases(it).skip(1));
        let needed = BTreeSet::from_iter(needed.map(|it| (&it.subject, it.ordinal)));
        doomed.retain(|it| !needed.contains(&(&it.subject, it.ordinal)));
        doomed.order_by_key(|it| std::cmp::Reverse(it.base));
    }
}

impl Manifest {
    /// Whether nothing in a snapshot's chain is known to be lost or damaged.
    pub fn is_restorable(&self, catalog: &Catalog, snapshot: &Snapshot) -> bool {
        let is_intact = |it: &Snapshot| self.entry(it).is_none_or(|entry| !entry.damaged);
        catalog.chain(snapshot).is_some_and(|chain| chain.into_iter().all(is_intact))
    }

    /// The snapshots on which a volume's next one may build, from the full one on. They are in the
    /// chain of its newest, so retention deletes none during the upload.
    pub fn usable_bases<'a>(
        &self,
        catalog: &'a Catalog,
        volume: &Subject,
        owner: &Owner,
    ) -> Vec<&'a Snapshot> {
        let chain = catalog.newest(volume, None).and_then(|newest| catalog.chain(newest));
        // A failed check does not say which part is at fault.
        let has_failed = |it: &&Snapshot| self.entry(it).is_some_and(|it| it.lineage.has_failed);
        let chain = chain.filter(|chain| !chain.iter().any(has_failed)).unwrap_or_default();
        let is_usable = |it: &&Snapshot| {
            it.owner == *owner && self.entry(it).is_some_and(|it| !it.damaged && it.is_verifiable())
        };
        chain.into_iter().rev().take_while(is_usable).collect()
    }
}
