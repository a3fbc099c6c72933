//! The stores that have refused a write of this node's tasks for lack of space.
//!
//! Such a store counts as full until it accepts a write, gets another size limit or is replaced.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{Id, StoreRecord, StoreTable};
use tokio::time::Instant;

use crate::call::Request;

/// A full store still accepts some writes, so it must also have refused none for this time.
const QUIET_MIN: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct FullStores(Mutex<BTreeMap<Id<StoreRecord>, Refusal>>);

/// The latest refusal of one store.
struct Refusal {
    at: Instant,
    size_limit: u64,
    has_later_write: bool,
}

impl FullStores {
    pub(super) fn note_refusal(&self, store: Id<StoreRecord>, size_limit: u64) {
        let refusal = Refusal { at: Instant::now(), size_limit, has_later_write: false };
        self.0.lock().insert(store, refusal);
    }

    pub(super) fn note_write(&self, store: Id<StoreRecord>) {
        self.0.lock().entry(store).and_modify(|refusal| refusal.has_later_write = true);
    }

    /// `size_limit` is `None` for a store that no task of this node uses.
    pub(super) fn list(
        &self,
        size_limit: impl Fn(Id<StoreRecord>) -> Option<u64>,
    ) -> Vec<Id<StoreRecord>> {
        let mut refusals = self.0.lock();
        refusals.retain(|store, refusal| {
            size_limit(*store) == Some(refusal.size_limit)
                && !(refusal.has_later_write && refusal.at.elapsed() >= QUIET_MIN)
        });
        refusals.keys().copied().collect()
    }
}

/// Only its home knows a store's limit; elsewhere this is 0.
pub(super) fn size_limit(table: &StoreTable, store: Id<StoreRecord>) -> u64 {
    table.hosted.get(&store).map_or(0, |hosted| hosted.size_bytes)
}

/// Whether the success of `request` shows that its store has room, or has made some.
pub(super) fn is_write(request: &Request) -> bool {
    match request {
        Request::Put(_) | Request::Increment(_) | Request::Swap(_) => true,
        Request::Sql(statement) => {
            let verb = statement.text.split_ascii_whitespace().next().unwrap_or_default();
            ["insert", "replace", "update", "delete"].iter().any(|it| verb.eq_ignore_ascii_case(it))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_store_is_full_until_it_accepts_writes_or_its_limit_changes() {
        let store = Id::from_u128(1);
        for (has_written, idle_secs, size_limit, is_full) in [
            (false, 9000, Some(5), true),
            (true, 1, Some(5), true),
            (true, 10, Some(5), false),
            (false, 0, Some(6), false),
            (false, 0, None, false),
        ] {
            let stores = FullStores::default();
            stores.note_refusal(store, 5);
            if has_written {
                stores.note_write(store);
            }
            tokio::time::advance(Duration::from_secs(idle_secs)).await;
            assert_eq!(
                stores.list(|_| size_limit) == [store],
                is_full,
                "{idle_secs} {size_limit:?}"
            );
        }
    }
}
