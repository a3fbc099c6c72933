//! Who has to go when a port has as many connections as it may: of the clients that ask nothing, the one
//! that did so for the longest time. Thousands that connect and say nothing, or half of something, keep
//! nobody out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The clients of a port whose requests are led one by one.
#[derive(Default)]
pub(super) struct Clients {
    all: Mutex<BTreeMap<u64, Arc<State>>>,
    /// Counts what happens: the order is all that matters.
    moments: AtomicU64,
}

/// A client that is connected, until this is dropped.
pub(super) struct Client {
    id: u64,
    state: Arc<State>,
    among: Arc<Clients>,
}

/// A request that is not answered to its end.
pub(super) struct Asking {
    state: Arc<State>,
    among: Arc<Clients>,
}

#[derive(Default)]
struct State {
    asking: AtomicUsize,
    /// Since when it asks nothing.
    silent: AtomicU64,
    dismissed: CancellationToken,
}

impl Clients {
    pub(super) fn add(self: &Arc<Self>) -> Client {
        let id = self.next();
        let state = Arc::new(State { silent: id.into(), ..State::default() });
        self.all.lock().insert(id, state.clone());
        Client { id, state, among: self.clone() }
    }

    /// Has the one go that was silent for the longest time.
    pub(super) fn dismiss_one(&self) {
        let all = self.all.lock();
        let silent =
            all.values().filter(|client| !client.asks() && !client.dismissed.is_cancelled());
        if let Some(client) = silent.min_by_key(|client| client.silent.load(Ordering::Relaxed)) {
            client.dismissed.cancel();
        }
    }

    fn next(&self) -> u64 {
        self.moments.fetch_add(1, Ordering::Relaxed)
    }
}

impl Client {
    /// It asks something.
    pub(super) fn ask(&self) -> Asking {
        self.state.asking.fetch_add(1, Ordering::Relaxed);
        Asking { state: self.state.clone(), among: self.among.clone() }
    }

    /// Whether it has to wait for an answer.
    pub(super) fn asks(&self) -> bool {
        self.state.asks()
    }

    /// Waits until its place is needed.
    pub(super) async fn dismissed(&self) {
        self.state.dismissed.cancelled().await;
    }
}

impl State {
    fn asks(&self) -> bool {
        self.asking.load(Ordering::Relaxed) > 0
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.among.all.lock().remove(&self.id);
    }
}

impl Drop for Asking {
    fn drop(&mut self) {
        self.state.silent.store(self.among.next(), Ordering::Relaxed);
        self.state.asking.fetch_sub(1, Ordering::Relaxed);
    }
}
