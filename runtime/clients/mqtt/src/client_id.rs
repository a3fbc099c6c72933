//! Notices that another client uses a publisher's exact client ID. MQTT 3.1.1 does not say so: the
//! broker only closes the older connection.
//!
//! | Event | For [`SHARED_TIME`], the task publishes |
//! |---|---|
//! | Two connections are lost within [`CONTESTED_TIME`] | With a suffix, unless the address forbids it |
//! | The broker refuses that ID or its message | With the exact ID, connecting again whenever needed |
//!
//! The tasks of one process also take turns, so that none connects during another's message.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use skep_outbound::{PoolKey, get_or_insert};
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, timeout};

use super::Address;

/// One lost connection may be a restart of the broker; a second one within this time hardly is.
const CONTESTED_TIME: Duration = Duration::from_secs(10);
/// How long an ID counts as shared. The other client may leave, as an update's old task does.
const SHARED_TIME: Duration = Duration::from_secs(300);
/// How long a task waits for its turn, so that a stalled one cannot stop it.
const TURN_WAIT_MAX: Duration = Duration::from_secs(3);
/// The IDs of one task whose losses are remembered. A guest chooses them.
const IDS_MAX: usize = 256;

/// Adds a line to the task's log.
pub type Warn = Arc<dyn Fn(&str) + Send + Sync>;
/// Counts the connections that this process has made with one ID.
type Turns = tokio::sync::Mutex<u64>;

static TURNS: Mutex<BTreeMap<PoolKey, Weak<Turns>>> = Mutex::new(BTreeMap::new());

/// What a task has learnt about its exact client IDs. It outlasts their connections.
#[derive(Default)]
pub struct ClientIds(Mutex<BTreeMap<PoolKey, Sharing>>);

/// One exact client ID at one broker.
#[derive(Clone)]
pub(super) struct ExactId {
    key: PoolKey,
    known: Arc<ClientIds>,
    turns: Arc<Turns>,
    warn: Warn,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Sharing {
    lost_at: Option<Instant>,
    shared_at: Option<Instant>,
    is_suffix_refused: bool,
}

impl ExactId {
    pub(super) fn of(known: &Arc<ClientIds>, warn: Warn, address: &Address) -> Option<Self> {
        let key = address.has_exact_id().then(|| address.pool_key())?;
        let turns = get_or_insert(&mut TURNS.lock(), key, Turns::default);
        Some(Self { key, known: known.clone(), turns, warn })
    }

    pub(super) async fn turn(&self) -> Option<OwnedMutexGuard<u64>> {
        timeout(TURN_WAIT_MAX, self.turns.clone().lock_owned()).await.ok()
    }

    pub(super) fn sharing(&self) -> Sharing {
        self.known.0.lock().get(&self.key).copied().unwrap_or_default()
    }

    pub(super) fn connection_lost(&self, address: &Address) {
        let mut known = self.known.0.lock();
        if known.len() >= IDS_MAX {
            known.pop_first();
        }
        let is_news = known.entry(self.key).or_default().lose(Instant::now());
        drop(known);
        if is_news {
            let effect = match address.allows_suffix {
                true => "The ID gets a random suffix for a while, if the broker allows that",
                false => "Messages can fail",
            };
            let line = format!(
                "warning: {} keeps closing the connection, probably because another client uses \
                 the same client ID. {effect}. Give each service its own ID.",
                address.endpoint
            );
            (self.warn)(&line);
        }
    }

    pub(super) fn suffix_refused(&self) {
        if let Some(sharing) = self.known.0.lock().get_mut(&self.key) {
            sharing.is_suffix_refused = true;
        }
    }
}

impl Sharing {
    pub(super) fn is_contested(&self, now: Instant) -> bool {
        self.lost_at.is_some_and(|at| now < at + CONTESTED_TIME)
    }

    pub(super) fn wants_suffix(&self, now: Instant) -> bool {
        self.is_shared(now) && !self.is_suffix_refused
    }

    fn is_shared(&self, now: Instant) -> bool {
        self.shared_at.is_some_and(|at| now < at + SHARED_TIME)
    }

    /// Returns whether this loss reveals that the ID is shared.
    fn lose(&mut self, now: Instant) -> bool {
        let is_news = self.is_contested(now) && !self.is_shared(now);
        if is_news {
            (self.shared_at, self.is_suffix_refused) = (Some(now), false);
        }
        self.lost_at = Some(now);
        is_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_losses_add_a_suffix_and_only_for_a_while() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut sharing = Sharing::default();
        assert_eq!([0, 60, 61, 62].map(|it| sharing.lose(at(it))), [false, false, true, false]);
        assert_eq!([360, 361].map(|it| sharing.wants_suffix(at(it))), [true, false]);
        sharing.is_suffix_refused = true;
        assert!(!sharing.lose(at(63)) && !sharing.wants_suffix(at(63)));
    }
}
