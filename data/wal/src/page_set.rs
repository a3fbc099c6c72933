//! A sparse bitmap of page numbers.

use std::collections::BTreeMap;

/// Maps a page number divided by 64 to the bits of those 64 pages. No word is zero.
#[derive(Debug, Default)]
pub(crate) struct PageSet(BTreeMap<u32, u64>);

impl PageSet {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, page: u32) -> bool {
        self.0.get(&(page / 64)).is_some_and(|word| word & bit(page) != 0)
    }

    pub(crate) fn insert(&mut self, page: u32) {
        *self.0.entry(page / 64).or_default() |= bit(page);
    }

    /// Inserts the pages after `after`, up to and including `last`.
    pub(crate) fn insert_between(&mut self, after: u32, last: u32) {
        let mut page = after + 1;
        while page <= last {
            let end = last.min(page | 63);
            let bits = (u64::MAX << (page % 64)) & (u64::MAX >> (63 - end % 64));
            *self.0.entry(page / 64).or_default() |= bits;
            page = end + 1;
        }
    }

    pub(crate) fn remove(&mut self, page: u32) {
        self.keep_bits(page / 64, !bit(page));
    }

    /// Removes the pages after `last`.
    pub(crate) fn truncate(&mut self, last: u32) {
        drop(self.0.split_off(&(last / 64 + 1)));
        self.keep_bits(last / 64, u64::MAX >> (63 - last % 64));
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for (index, word) in other.0 {
            *self.0.entry(index).or_default() |= word;
        }
    }

    /// The pages from `first` on, in order.
    pub(crate) fn starting_at(&self, first: u32) -> impl Iterator<Item = u32> {
        let pages = self.0.range(first / 64..).flat_map(|(&index, &word)| {
            (index * 64..=index * 64 + 63).filter(move |page| word & bit(*page) != 0)
        });
        pages.filter(move |page| *page >= first)
    }

    fn keep_bits(&mut self, index: u32, mask: u64) {
        if let Some(word) = self.0.get_mut(&index) {
            *word &= mask;
            if *word == 0 {
                self.0.remove(&index);
            }
        }
    }
}

fn bit(page: u32) -> u64 {
    1 << (page % 64)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_behaves_like_a_set(steps in prop::collection::vec((0..4, 0..300_u32, 0..300_u32), 0..30)) {
            let mut set = PageSet::default();
            let mut model = BTreeSet::new();
            for (kind, page, other) in steps {
                match kind {
                    0 => {
                        set.insert(page);
                        model.insert(page);
                    }
                    1 => {
                        set.insert_between(page, other);
                        model.extend(page + 1..=other);
                    }
                    2 => {
                        set.remove(page);
                        model.remove(&page);
                    }
                    _ => {
                        set.truncate(page);
                        model.retain(|kept| *kept <= page);
                    }
                }
                prop_assert!(set.starting_at(other).eq(model.range(other..).copied()));
                prop_assert_eq!(set.is_empty(), model.is_empty());
                prop_assert_eq!(set.contains(other), model.contains(&other));
            }
        }
    }
}
