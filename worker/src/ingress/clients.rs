//! Evicts the longest idle client when a port reaches its connection limit, so that thousands of
//! silent clients or partial requests cannot lock others out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The clients of a listener that serves HTTP.
#[derive(Default)]
pub struct Clients {
    all: Mutex<BTreeMap<u64, Arc<State>>>,
    /// A logical clock: only the order matters.
    moments: AtomicU64,
}

/// A client that is connected, until this is dropped.
pub struct Client {
    id: u64,
    state: Arc<State>,
    among: Arc<Clients>,
}

/// A request whose response is unfinished.
pub struct ActiveRequest {
    state: Arc<State>,
    among: Arc<Clients>,
}

#[derive(Default)]
struct State {
    asking: AtomicUsize,
    /// When it became idle.
    silent: AtomicU64,
    dismissed: CancellationToken,
}

impl Clients {
    /// Adds an idle client.
    pub fn add(self: &Arc<Self>) -> Client {
        let id = self.next();
        let state = Arc::new(State { silent: id.into(), ..State::default() });
        self.all.lock().insert(id, state.clone());
        Client { id, state, among: self.clone() }
    }

    /// Evicts the longest idle client.
    pub(super) fn evict_one(&self) {
        let all = self.all.lock();
        let silent =
            all.values().filter(|client| !client.asks() && !client.dismissed.is_cancelled());
        if let Some(client) = silent.min_by_key(|client| client.silent.load(Ordering::Relaxed)) {
            client.dismissed.cancel();
        }
    }

    /// Evicts the longest idle client if more than `limit` remain. That can be the newest one.
    pub fn evict_above(&self, limit: usize) {
        let all = self.all.lock();
        let is_over = all.len() > limit
            && all.values().filter(|client| !client.dismissed.is_cancelled()).count() > limit;
        drop(all);
        if is_over {
            self.evict_one();
        }
    }

    fn next(&self) -> u64 {
        self.moments.fetch_add(1, Ordering::Relaxed)
    }
}

impl Client {
    /// Starts a request.
    pub fn ask(&self) -> ActiveRequest {
        self.state.asking.fetch_add(1, Ordering::Relaxed);
        ActiveRequest { state: self.state.clone(), among: self.among.clone() }
    }

    /// Whether it awaits a response.
    pub(super) fn asks(&self) -> bool {
        self.state.asks()
    }

    /// Whether it has been evicted.
    pub fn is_dismissed(&self) -> bool {
        self.state.dismissed.is_cancelled()
    }

    /// Waits until it is evicted.
    pub async fn dismissed(&self) {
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

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.state.silent.store(self.among.next(), Ordering::Relaxed);
        self.state.asking.fetch_sub(1, Ordering::Relaxed);
    }
}
