//! Recently read small values of one store, so that a hot key costs no SQLite transaction.
//!
//! Every commit empties the cache, and a read that overlaps a commit is not cached.

use std::collections::BTreeMap;

/// With the limit below, a store's cache stays under 100 KiB.
const ENTRIES_MAX: usize = 64;
const ENTRY_BYTES_MAX: usize = 1024;

/// `None` for a key that does not exist.
type Value = Option<Vec<u8>>;

#[derive(Default)]
pub(crate) struct ReadCache {
    entries: BTreeMap<String, Value>,
    commits: u64,
    is_committing: bool,
}

/// Records which commits preceded a read from the database.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Miss(u64);

impl ReadCache {
    pub(crate) fn get(&self, key: &str) -> Result<Value, Miss> {
        self.entries.get(key).cloned().ok_or(Miss(self.commits))
    }

    /// Caches the value that was read after `miss`, unless it may be stale.
    pub(crate) fn insert(&mut self, miss: &Miss, key: &str, value: Option<&[u8]>) {
        let size = key.len() + value.map_or(0, <[u8]>::len);
        if self.is_committing || miss.0 != self.commits || size > ENTRY_BYTES_MAX {
            return;
        }
        if self.entries.len() == ENTRIES_MAX {
            self.entries.clear();
        }
        self.entries.insert(key.to_owned(), value.map(<[u8]>::to_vec));
    }

    pub(super) fn begin_commit(&mut self) {
        self.is_committing = true;
        self.entries.clear();
    }

    pub(super) fn end_commit(&mut self) {
        self.is_committing = false;
        self.commits += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_that_overlaps_a_commit_is_not_cached() {
        let mut cache = ReadCache::default();
        let before = cache.get("k").unwrap_err();
        cache.insert(&before, "k", Some(b"old"));
        assert_eq!(cache.get("k"), Ok(Some(b"old".to_vec())));
        cache.begin_commit();
        let during = cache.get("k").unwrap_err();
        cache.insert(&during, "k", Some(b"old"));
        cache.end_commit();
        cache.insert(&before, "k", Some(b"old"));
        cache.insert(&during, "k", Some(b"old"));
        let after = cache.get("k").unwrap_err();
        cache.insert(&after, "k", None);
        assert_eq!(cache.get("k"), Ok(None));
    }
}
