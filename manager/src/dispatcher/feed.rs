//! The one loop that follows the store for all sessions, and wakes only those that a change concerns.
//!
//! A node's stream has a slot for its newest assignments instead of a queue, so a slow node skips
//! versions.
//!
//! In a large swarm, the loop pauses between passes to coalesce bursts. It wakes streams in small
//! batches, so that Raft and heartbeats do not wait behind them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skep_api::{Id, Node};
use skep_manager_core::{Advance, Assigner, AssignmentSet, View};
use skep_wire::SharedItem;
use tokio::sync::{Notify, watch};

use super::timing::jitter;
use crate::storage::StoreReader;

/// After a pass, the loop pauses this many times as long as the pass cost. Changes that arrive
/// meanwhile are coalesced.
const PAUSE_FACTOR: u32 = 3;
/// The approximate cost of sending one message, which is part of a pass's cost.
const SEND_COST: Duration = Duration::from_micros(25);
/// A shorter pause is skipped, and none is longer.
const PAUSES: RangeInclusive<Duration> = Duration::from_millis(2)..=Duration::from_secs(1);

/// How many streams are woken at once. Raft and heartbeats share their threads, and would wait in one
/// queue behind a message for every node.
const WAKE_BATCH: usize = 16;

/// A shared item's encoding, made by the first stream that sends it.
pub(super) type Encoding = OnceLock<SharedItem>;
/// A node's assignments, once they are computed.
pub(super) type Latest = Option<Arc<AssignmentSet<Encoding>>>;

type Slots<T> = BTreeMap<Id<Node>, watch::Sender<T>>;

/// Connects streams to the loop.
#[derive(Default)]
pub(super) struct Feed {
    sessions: Mutex<Slots<()>>,
    /// Assignment streams that the loop has not seen yet.
    joining: Mutex<Slots<Latest>>,
    joined: Notify,
}

#[derive(Default)]
struct Streams {
    assigner: Assigner<Encoding>,
    slots: Slots<Latest>,
}

impl Feed {
    /// Signals when the node's session message may have changed.
    pub(super) fn session(&self, node: Id<Node>) -> watch::Receiver<()> {
        self.sessions.lock().entry(node).or_default().subscribe()
    }

    /// The node's assignments. Closes when the node is removed or subscribes again.
    pub(super) fn assignments(&self, node: Id<Node>) -> watch::Receiver<Latest> {
        let (slot, latest) = watch::channel(None);
        self.joining.lock().insert(node, slot);
        self.joined.notify_one();
        latest
    }

    /// Runs for as long as it is polled.
    pub(super) async fn run(&self, reader: &StoreReader) {
        let (mut moved, mut streams) = (reader.watch(), Box::<Streams>::default());
        let mut announced = Duration::ZERO;
        loop {
            // In this order, so that no stream starts from a view older than its request.
            let joining = std::mem::take(&mut *self.joining.lock());
            let view = moved.borrow_and_update().view.clone();
            let is_resized = std::mem::replace(&mut announced, jitter(&view)) != announced;
            // A long pass must not delay heartbeats.
            let pass = tokio::task::spawn_blocking(move || {
                let began = Instant::now();
                let advance = streams.advance(&view, joining);
                (streams, advance, began.elapsed())
            });
            let (advance, took);
            (streams, advance, took) = match pass.await.map_err(|error| error.try_into_panic()) {
                Ok(done) => done,
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                Err(Err(_)) => return,
            };
            for (index, node) in advance.reassigned.iter().enumerate() {
                if index > 0 && index % WAKE_BATCH == 0 {
                    tokio::task::yield_now().await;
                }
                streams.publish(*node);
            }
            if advance.swarm || is_resized {
                self.sessions.lock().retain(|_, session| session.send(()).is_ok());
            } else {
                let sessions = self.sessions.lock();
                let written = advance.written.iter().filter_map(|node| sessions.get(node));
                written.for_each(|session| session.send_replace(()));
            }
            if let Some(pause) = pause(took, advance.reassigned.len()) {
                tokio::time::sleep(pause).await;
            }
            tokio::select! {
                _ = moved.changed() => {}
                () = self.joined.notified() => {}
            }
        }
    }
}

impl Streams {
    fn advance(&mut self, view: &View, joining: Slots<Latest>) -> Advance {
        let closed = self.slots.extract_if(.., |_, slot| slot.is_closed());
        closed.for_each(|(node, _)| self.assigner.unsubscribe(node));
        let mut advance = self.assigner.advance(view);
        for node in advance.written.iter().filter(|node| view.node(**node).is_none()) {
            self.slots.remove(node);
            self.assigner.unsubscribe(*node);
        }
        for (node, slot) in joining.into_iter().filter(|(node, _)| view.node(*node).is_some()) {
            self.assigner.subscribe(node);
            self.slots.insert(node, slot);
            advance.reassigned.push(node);
        }
        advance
    }

    fn publish(&self, node: Id<Node>) {
        if let Some(slot) = self.slots.get(&node) {
            slot.send_replace(self.assigner.assignments(node).map(Arc::new));
        }
    }
}

fn pause(took: Duration, messages: usize) -> Option<Duration> {
    let sending = SEND_COST.saturating_mul(u32::try_from(messages).unwrap_or(u32::MAX));
    let pause = (took + sending).saturating_mul(PAUSE_FACTOR).min(*PAUSES.end());
    PAUSES.contains(&pause).then_some(pause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_swarm_never_pauses_and_a_large_one_coalesces() {
        let pauses = [(100, 3), (5000, 1000), (500_000, 10_000)]
            .map(|(micros, messages)| pause(Duration::from_micros(micros), messages));
        assert_eq!(pauses, [None, Some(Duration::from_millis(90)), Some(Duration::from_secs(1))]);
    }
}
