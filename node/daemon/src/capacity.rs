//! Limits the connections of one API, web UI or metrics socket, and leaves no client waiting.
//!
//! Above the limit, the longest idle connection loses its place. If all others have a request in
//! progress, that is the new one. It stays open for a moment, so that a request on it is refused
//! with the reason.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{Error, ErrorKind, Result};
use skep_worker::{ActiveRequest, Client, Clients};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The connections that one socket serves. A client holds one or two, so a thousand indicate a fault
/// or an attack.
const CONNECTIONS_MAX: usize = 1024;
/// The connections that wait for their refusal. Above it, the oldest is closed.
const REFUSED_MAX: usize = 128;
/// Enough for a TLS handshake and a request on a slow link.
const REFUSAL_WAIT_MAX: Duration = Duration::from_secs(10);
/// The time between two warnings about one socket.
const WARNING_PERIOD: Duration = Duration::from_secs(60);

/// The connections of one socket.
pub(crate) struct Capacity {
    served: Arc<Clients>,
    refused: Arc<Clients>,
    /// Bounds the descriptors while evicted connections close. One permit always becomes free.
    open: Arc<Semaphore>,
    warned_at: Mutex<Option<Instant>>,
}

/// One connection's share of a [`Capacity`].
pub(crate) struct Place {
    client: Client,
    capacity: Arc<Capacity>,
}

impl Capacity {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            served: Arc::default(),
            refused: Arc::default(),
            open: Arc::new(Semaphore::new(CONNECTIONS_MAX + REFUSED_MAX + 1)),
            warned_at: Mutex::default(),
        })
    }

    /// Permits the next connection to be accepted.
    pub(crate) async fn permit(&self) -> OwnedSemaphorePermit {
        self.open.clone().acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Spawns the server of a new connection, and drops it soon after it has lost its place.
    pub(crate) fn spawn<F: Future<Output = ()> + Send + 'static>(
        self: &Arc<Self>,
        permit: OwnedSemaphorePermit,
        serve: impl FnOnce(Arc<Place>) -> F,
    ) {
        let place = Arc::new(Place { client: self.served.add(), capacity: self.clone() });
        self.served.evict_above(CONNECTIONS_MAX);
        let serving = Box::pin(serve(place.clone()));
        tokio::spawn(skep_api::boxed(async move {
            tokio::select! { () = serving => {}, () = place.expired() => {} }
            drop(permit);
        }));
    }
}

impl Place {
    /// Keeps the place until the result is dropped. Fails if it is already lost.
    pub(crate) fn begin_request(&self) -> Result<ActiveRequest> {
        let active = self.client.ask();
        if !self.client.is_dismissed() {
            return Ok(active);
        }
        let message =
            format!("the daemon's socket is at its limit of {CONNECTIONS_MAX} connections");
        let mut warned_at = self.capacity.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_PERIOD) {
            *warned_at = Some(Instant::now());
            tracing::warn!("refusing clients: {message}");
        }
        Err(Error::new(ErrorKind::Unavailable, message)
            .hint("stop a client that keeps many streams of events or logs open, and try again"))
    }

    async fn expired(&self) {
        self.client.dismissed().await;
        let waiting = self.capacity.refused.add();
        self.capacity.refused.evict_above(REFUSED_MAX);
        let _ = tokio::time::timeout(REFUSAL_WAIT_MAX, waiting.dismissed()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a connection that never ends by itself.
    async fn connect(capacity: &Arc<Capacity>) -> Arc<Place> {
        let mut found = None;
        capacity.spawn(capacity.permit().await, |place| {
            found = Some(place);
            std::future::pending()
        });
        found.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connections_give_way_and_busy_ones_cause_a_refusal_at_once() {
        let (capacity, began) = (Capacity::new(), Instant::now());
        let first = connect(&capacity).await;
        for _ in 0..3 * CONNECTIONS_MAX {
            connect(&capacity).await;
        }
        assert!(first.begin_request().is_err());
        let mut streams = Vec::new();
        for _ in 0..CONNECTIONS_MAX {
            streams.push(connect(&capacity).await.begin_request().unwrap());
        }
        for _ in 0..2 * REFUSED_MAX {
            let error = connect(&capacity).await.begin_request().err().unwrap();
            assert!(error.message.ends_with("limit of 1024 connections"), "{error}");
        }
        streams.pop();
        assert!(connect(&capacity).await.begin_request().is_ok());
        assert_eq!(began.elapsed(), Duration::ZERO);
    }
}
