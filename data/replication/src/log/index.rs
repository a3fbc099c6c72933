//! Where each entry of the log is, and a cache of the newest batches.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;

use super::segment::{Extent, Segment};
use crate::RaftEntry;
use crate::entry::Payload;

/// The batches that are kept in memory, so that replicating and applying them needs no read.
const CACHE_BYTES_MAX: usize = 4 << 20;
/// What an entry costs besides its frame. This also bounds the size of the index.
const OVERHEAD_BYTES: u64 = 1 << 10;

#[derive(Default)]
pub(super) struct Index {
    slots: VecDeque<Slot>,
    pub(super) segments: VecDeque<Arc<Segment>>,
    /// The length of the last segment, while it takes more entries.
    pub(super) tail_len: Option<u64>,
    /// The cost of all entries that were ever added.
    pub(super) written: u64,
    /// The cached batches by index, and their total size.
    cache: VecDeque<(u64, Bytes)>,
    cache_bytes: usize,
}

/// One entry, without its batch.
#[derive(Clone)]
pub(super) struct Slot {
    pub(super) entry: RaftEntry,
    pub(super) segment: Arc<Segment>,
    pub(super) extent: Extent,
    /// The value of [`Index::written`] before this entry.
    start: u64,
}

impl Index {
    pub(super) fn push(&mut self, mut entry: RaftEntry, segment: Arc<Segment>, extent: Extent) {
        if let EntryPayload::Normal(payload) = &mut entry.payload
            && let Payload::Loaded(batch) = std::mem::replace(payload, Payload::Stored)
        {
            self.cache_bytes += batch.len();
            self.cache.push_back((entry.log_id.index, batch));
            while self.cache_bytes > CACHE_BYTES_MAX
                && let Some((_, oldest)) = self.cache.pop_front()
            {
                self.cache_bytes -= oldest.len();
            }
        }
        self.slots.push_back(Slot { entry, segment, extent, start: self.written });
        self.written += extent.len as u64 + OVERHEAD_BYTES;
    }

    pub(super) fn last(&self) -> Option<&Slot> {
        self.slots.back()
    }

    pub(super) fn get(&self, index: u64) -> Option<&Slot> {
        self.slots.get(self.offset_of(index)).filter(|slot| slot.entry.log_id.index == index)
    }

    /// The existing entries in the range.
    pub(super) fn range(&self, range: Range<u64>) -> impl DoubleEndedIterator<Item = &Slot> {
        let start = self.offset_of(range.start);
        self.slots.range(start..self.offset_of(range.end).max(start))
    }

    pub(super) fn has_cache(&self) -> bool {
        !self.cache.is_empty()
    }

    pub(super) fn cached(&self, index: u64) -> Option<Bytes> {
        let at = self.cache.binary_search_by_key(&index, |(index, _)| *index).ok()?;
        self.cache.get(at).map(|(_, batch)| batch.clone())
    }

    /// The cost of the existing entries in the range.
    pub(super) fn bytes(&self, range: Range<u64>) -> u64 {
        let start_of =
            |index| self.slots.get(self.offset_of(index)).map_or(self.written, |slot| slot.start);
        start_of(range.end).saturating_sub(start_of(range.start))
    }

    /// The size of the entries from `index` on.
    pub(super) fn bytes_from(&self, index: u64) -> u64 {
        self.slots.get(self.offset_of(index)).map_or(0, |slot| self.written - slot.start)
    }

    /// The last entry to purge so that about `kept_bytes` remain up to `index`.
    pub(super) fn purge_point(&self, index: u64, kept_bytes: u64) -> Option<u64> {
        let end = self.slots.get(self.offset_of(index + 1)).map_or(self.written, |slot| slot.start);
        let purged = self.slots.partition_point(|slot| slot.start + kept_bytes < end);
        self.slots.get(purged.checked_sub(1)?).map(|slot| slot.entry.log_id.index)
    }

    /// Removes the entries from `index` on. Returns the first of them, and the segments that are now
    /// empty, newest first.
    pub(super) fn truncate(&mut self, index: u64) -> Option<(Slot, Vec<Arc<Segment>>)> {
        let first = self.slots.split_off(self.offset_of(index)).pop_front()?;
        let kept = self.segments.partition_point(|segment| segment.first < index);
        let empty = self.segments.drain(kept..).rev().collect();
        self.tail_len = None;
        self.retain_cached(|cached| cached < index);
        Some((first, empty))
    }

    /// Removes the entries up to `index`, and returns the segments that are now empty. The next entry
    /// starts a new segment, so that a later purge can remove the current one.
    pub(super) fn purge(&mut self, index: u64) -> Vec<Arc<Segment>> {
        self.slots.drain(..self.offset_of(index + 1));
        self.slots.shrink_to_fit();
        let first_used = self.slots.front().map_or(u64::MAX, |slot| slot.segment.first);
        let empty = self.segments.partition_point(|segment| segment.first < first_used);
        self.tail_len = None;
        self.retain_cached(|cached| cached > index);
        self.segments.drain(..empty).collect()
    }

    pub(super) fn retain_cached(&mut self, keep: impl Fn(u64) -> bool) {
        self.cache.retain(|(index, _)| keep(*index));
        self.cache.shrink_to_fit();
        self.cache_bytes = self.cache.iter().map(|(_, batch)| batch.len()).sum();
    }

    /// The number of slots before `index`.
    fn offset_of(&self, index: u64) -> usize {
        let first = self.slots.front().map_or(0, |slot| slot.entry.log_id.index);
        index.saturating_sub(first).min(self.slots.len() as u64) as usize
    }
}
