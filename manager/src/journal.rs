//! Recent events, for subscribers.
//!
//! Each manager builds its own journal from the entries that it applies, so journals differ only in
//! how far back they go. Replaying the log at startup restores recent events.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use skep_manager_core::Told;
use tokio::sync::watch;

/// How many events are kept: four times as many as Docker keeps. Some 500 bytes each.
pub(crate) const EVENTS_KEPT_MAX: usize = 1024;
/// How many are read at once: a message of events stays small.
const READ_MAX: usize = 128;

/// The last events.
#[derive(Debug)]
pub(crate) struct Journal {
    recent: Mutex<VecDeque<Arc<Told>>>,
    /// The total event count: the position after the last one.
    end: watch::Sender<u64>,
}

impl Default for Journal {
    fn default() -> Self {
        Self { recent: Mutex::default(), end: watch::Sender::new(0) }
    }
}

/// Events that were read.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) events: Vec<Arc<Told>>,
    /// The next position.
    pub(crate) next: u64,
    /// How many were evicted before they were read.
    pub(crate) missed: u64,
}

impl Journal {
    /// Adds events, and evicts the oldest ones.
    pub(crate) fn add(&self, events: Vec<Told>) {
        if events.is_empty() {
            return;
        }
        let mut recent = self.recent.lock();
        let more = events.len() as u64;
        recent.extend(events.into_iter().map(Arc::new));
        let surplus = recent.len().saturating_sub(EVENTS_KEPT_MAX);
        recent.drain(..surplus);
        // Under the lock, so that a reader of the new end finds the events.
        self.end.send_modify(|end| *end += more);
    }

    /// Watches the position after the last event.
    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.end.subscribe()
    }

    /// The position of the oldest retained event.
    pub(crate) fn oldest(&self) -> u64 {
        let recent = self.recent.lock();
        *self.end.borrow() - recent.len() as u64
    }

    /// A page of events from a position.
    pub(crate) fn read(&self, from: u64) -> Page {
        let recent = self.recent.lock();
        let oldest = *self.end.borrow() - recent.len() as u64;
        let missed = oldest.saturating_sub(from);
        let from = from.max(oldest);
        let skip = usize::try_from(from - oldest).unwrap_or(usize::MAX);
        let events: Vec<_> = recent.iter().skip(skip).take(READ_MAX).cloned().collect();
        Page { next: from + events.len() as u64, events, missed }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use skep_api::Time;

    use super::*;

    fn test_event(number: usize) -> Told {
        Told {
            kind: "service",
            action: "create",
            id: number.to_string(),
            attributes: BTreeMap::new(),
            stack: String::new(),
            at: Time::from_secs(number as u64),
        }
    }

    #[test]
    fn the_last_events_are_kept_and_the_reader_knows_what_it_missed() {
        let journal = Journal::default();
        assert_eq!((journal.oldest(), journal.read(0).next), (0, 0));
        journal.add((0..10).map(test_event).collect());
        let page = journal.read(7);
        let ids: Vec<_> = page.events.iter().map(|event| event.id.as_str()).collect();
        assert_eq!((ids, page.next, page.missed), (vec!["7", "8", "9"], 10, 0));
        journal.add((10..EVENTS_KEPT_MAX + 25).map(test_event).collect());
        assert_eq!(
            (journal.oldest(), *journal.watch().borrow()),
            (25, EVENTS_KEPT_MAX as u64 + 25)
        );
        let page = journal.read(10);
        assert_eq!((page.missed, page.events.len()), (15, READ_MAX));
        assert_eq!((page.events[0].id.as_str(), page.next), ("25", 25 + READ_MAX as u64));
    }
}
