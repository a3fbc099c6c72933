//! Ends connections before a restart, and holds requests after it, without failing a request.
//!
//! Closing an idle HTTP/1 connection races with the client's next request. So active clients are
//! told to reconnect in a response, and only connections that stay idle are closed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, OnceLock};
use std::time::{Duration, Instant};

use hyper::header::{CONNECTION, HeaderValue};
use hyper::{Response, StatusCode, Version};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// How long an open connection has to send one more request.
const LINGER: Duration = Duration::from_secs(1);
/// How long tasks keep accepting the requests of open connections. Requests that they accepted have
/// the task's grace period on top. New connections wait meanwhile, so this is short.
const DRAIN_MAX: Duration = Duration::from_secs(5);
/// How long after a restart requests wait for tasks, which an upgrade may have to compile again.
const RESUME_MAX: Duration = Duration::from_secs(30);

/// Read for every response, which a token's mutex would slow down.
static DRAINING: AtomicBool = AtomicBool::new(false);
static BEGUN: LazyLock<CancellationToken> = LazyLock::new(CancellationToken::new);
static HTTP: LazyLock<TaskTracker> = LazyLock::new(TaskTracker::new);
static STREAMS: LazyLock<TaskTracker> = LazyLock::new(TaskTracker::new);
static RESUMED_AT: OnceLock<Instant> = OnceLock::new();

/// Whether a handover has begun.
pub fn is_draining() -> bool {
    DRAINING.load(Ordering::Relaxed)
}

/// During a handover, makes this response the last one of its HTTP/1 connection.
pub fn close_if_draining<B>(request: Version, response: &mut Response<B>) {
    let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    if is_draining() && request < Version::HTTP_2 && !is_upgrade {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
}

/// Completes when a handover needs a connection to shut down gracefully.
pub async fn drained() {
    // This is polled with every request, and a child token has a mutex of its own.
    BEGUN.child_token().cancelled().await;
    tokio::time::sleep(LINGER).await;
}

/// A handover waits for an HTTP connection for as long as it holds this guard.
pub(crate) fn track_http() -> TaskTrackerToken {
    HTTP.token()
}

/// Like [`track_http`], for a connection whose protocol is unknown.
pub(crate) fn track_stream() -> TaskTrackerToken {
    STREAMS.token()
}

/// Waits for the connections to published ports and routes. Call it while the node is still fully
/// running, because their requests may need a task to start.
pub async fn finish_connections() {
    HTTP.close();
    STREAMS.close();
    // The remaining ones end with their tasks.
    let _ = tokio::join!(timeout(DRAIN_MAX, HTTP.wait()), timeout(LINGER, STREAMS.wait()));
}

/// How much longer a request may wait for a task because the node has just restarted.
pub(crate) fn resume_left() -> Duration {
    RESUMED_AT.get().map_or(Duration::ZERO, |at| RESUME_MAX.saturating_sub(at.elapsed()))
}

pub(super) fn begin() {
    DRAINING.store(true, Ordering::Relaxed);
    BEGUN.cancel();
}

pub(super) fn begin_resuming() {
    RESUMED_AT.get_or_init(Instant::now);
}
