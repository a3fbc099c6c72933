//! Cancels a handler whose client has left or stopped reading, so that its slot becomes free.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

/// How long a handler may run on after its client disconnected: enough to finish a transaction.
const DISCONNECT_GRACE_MAX: Duration = Duration::from_secs(10);
/// How long a client may send nothing of its request's body, or read nothing of the response's.
pub(super) const STALL_MAX: Duration = Duration::from_secs(60);
/// How often a running handler is checked. Counting checks spares each frame a clock read.
pub(super) const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// How far a response has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Phase {
    /// The client has everything that the handler has written.
    #[default]
    CaughtUp,
    /// The client has yet to read what it was given.
    AwaitingClient,
    /// The client left before the response was complete.
    Abandoned,
}

/// What a request's guest and its connection know of each other.
#[derive(Default)]
pub(super) struct Delivery {
    /// The phase of the response, and how long it has lasted.
    state: Mutex<(Phase, Duration)>,
    has_failed: AtomicBool,
}

/// Records that a guest failed, unless it is disarmed. Must be dropped before the guest's store, whose
/// end wakes the request that waits for a response.
pub(super) struct FailureFlag(Option<Arc<Delivery>>);

impl FailureFlag {
    pub(super) fn new(delivery: &Arc<Delivery>) -> Self {
        Self(Some(delivery.clone()))
    }

    /// The guest returned normally.
    pub(super) fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for FailureFlag {
    fn drop(&mut self) {
        if let Some(delivery) = &self.0 {
            delivery.has_failed.store(true, Ordering::Release);
        }
    }
}

impl Delivery {
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Acquire)
    }

    pub(super) fn enter(&self, phase: Phase) {
        *self.lock() = (phase, Duration::ZERO);
    }

    /// Waits until the handler should be cancelled, and returns the reason.
    pub(super) async fn overdue(&self) -> String {
        loop {
            tokio::time::sleep(CHECK_PERIOD).await;
            if let Some(reason) = self.advance(CHECK_PERIOD) {
                return reason;
            }
        }
    }

    #[cfg(feature = "wasi-0-3")]
    pub(super) fn is_abandoned(&self) -> bool {
        self.lock().0 == Phase::Abandoned
    }

    /// Counts time in the current phase, and returns the reason if that has lasted too long.
    pub(super) fn advance(&self, elapsed: Duration) -> Option<String> {
        let mut state = self.lock();
        state.1 += elapsed;
        let (limit, event) = match state.0 {
            Phase::CaughtUp => return None,
            Phase::AwaitingClient => (STALL_MAX, "stopped reading"),
            Phase::Abandoned => (DISCONNECT_GRACE_MAX, "disconnected"),
        };
        let seconds = limit.as_secs();
        (state.1 > limit)
            .then(|| format!("the handler was cancelled {seconds} s after its client {event}"))
    }

    fn lock(&self) -> MutexGuard<'_, (Phase, Duration)> {
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_that_makes_no_progress_cancels_a_handler() {
        let delivery = Delivery::default();
        assert_eq!(delivery.advance(100 * STALL_MAX), None);
        for _ in 0..3 {
            delivery.enter(Phase::AwaitingClient);
            assert_eq!(delivery.advance(STALL_MAX), None);
        }
        assert!(delivery.advance(CHECK_PERIOD).unwrap().ends_with("stopped reading"));
        delivery.enter(Phase::Abandoned);
        assert_eq!(delivery.advance(DISCONNECT_GRACE_MAX), None);
        assert!(delivery.advance(CHECK_PERIOD).unwrap().ends_with("disconnected"));
    }
}
