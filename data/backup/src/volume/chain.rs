//! Which snapshots another one needs. It follows from their names, so it survives the manifest.

use std::collections::BTreeSet;

use crate::layout::Snapshot;
use crate::{Catalog, Manifest};

impl Catalog {
    /// A snapshot and then its bases; `None` if one of those is lost.
    #[doc(hidden)]
    pub fn chain<'a>(&'a self, snapshot: &'a Snapshot) -> Option<Vec<&'a Snapshot>> {
        let chain = Vec::from_iter(self.with_bases(snapshot));
        chain.last()?.base.is_none().then_some(chain)
    }

    /// Like [`Self::chain`], up to a lost base.
    #[doc(hidden)]
    pub fn with_bases<'a>(&'a self, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a Snapshot> {
        let series = self.series(&snapshot.subject);
        std::iter::successors(Some(snapshot), move |it| {
            let base = it.base.filter(|base| *base < it.ordinal)?;
            series.get(series.binary_search_by_key(&base, |it| it.ordinal).ok()?)
        })
    }

    /// Takes out of `doomed` what a remaining snapshot needs. Each of the others then precedes its
    /// base, so that an interrupted deletion breaks no chain.
    #[doc(hidden)]
    pub fn spare_bases(&self, doomed: &mut Vec<&Snapshot>) {
        let gone = BTreeSet::from_iter(doomed.iter().map(|it| (&it.subject, it.ordinal)));
        let remaining =
            self.all().flatten().filter(|it| !gone.contains(&(&it.subject, it.ordinal)));
        let needed = remaining.flat_map(|it| self.with_bases(it).skip(1));
        let needed = BTreeSet::from_iter(needed.map(|it| (&it.subject, it.ordinal)));
        doomed.retain(|it| !needed.contains(&(&it.subject, it.ordinal)));
        doomed.sort_by_key(|it| std::cmp::Reverse(it.base));
    }
}

impl Manifest {
    /// Whether nothing in a snapshot's chain is known to be lost or damaged.
    #[doc(hidden)]
    pub fn is_restorable(&self, catalog: &Catalog, snapshot: &Snapshot) -> bool {
        let is_intact = |it: &Snapshot| self.entry(it).is_none_or(|entry| !entry.damaged);
        catalog.chain(snapshot).is_some_and(|chain| chain.into_iter().all(is_intact))
    }
}
