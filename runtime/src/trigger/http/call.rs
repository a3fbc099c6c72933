//! A request between its client and the instance that handles it.

use std::sync::Arc;

use skep_executor::Abort;
use skep_runtime_base::Slot;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::delivery::{Delivery, FailureFlag, Phase};
use super::handler::{BoxedRequest, GuestResult, Lane};
use super::request_log::RequestName;
#[cfg(feature = "wasi-0-3")]
use super::shared::SharedComponent;

/// A request on its way to an instance.
pub(super) struct Call {
    pub(super) request: BoxedRequest,
    pub(super) client: Client,
}

/// The sender of a request, as its instance sees it. Dropping it fails the request without a line in
/// the log.
pub(super) struct Client {
    pub(super) name: RequestName,
    pub(super) delivery: Arc<Delivery>,
    /// Declared before the sender, so that it is dropped first.
    pub(super) flag: FailureFlag,
    /// Taken with the response.
    pub(super) sender: Option<oneshot::Sender<GuestResult>>,
    pub(super) admission: Admission,
}

/// The right to run one request.
pub(super) struct Admission {
    pub(super) lane: Lane,
    pub(super) _of_task: Option<OwnedSemaphorePermit>,
    pub(super) _of_node: Option<Slot>,
    /// A WebSocket counts as one of the task's sockets, and holds no slot.
    #[cfg(feature = "wasi-0-3")]
    pub(super) socket: Option<crate::host::sockets::SocketPermit>,
    /// Fails the rest of an upload that a synchronous app reads. Cancelled when the upload ends.
    #[cfg(feature = "wasi-0-3")]
    pub(super) upload: Option<tokio_util::sync::CancellationToken>,
}

impl Admission {
    pub(super) fn new(
        lane: Lane,
        of_task: Option<OwnedSemaphorePermit>,
        of_node: Option<Slot>,
    ) -> Self {
        Self {
            lane,
            _of_task: of_task,
            _of_node: of_node,
            #[cfg(feature = "wasi-0-3")]
            socket: None,
            #[cfg(feature = "wasi-0-3")]
            upload: None,
        }
    }
}

/// Where a request runs.
pub(super) enum Started {
    Job(Abort),
    #[cfg(feature = "wasi-0-3")]
    Shared(SharedComponent),
}

impl Started {
    /// Ends the request, unless it is in an instance that may have others.
    pub(super) fn abort(&self) {
        match self {
            Self::Job(job) => job.abort(),
            #[cfg(feature = "wasi-0-3")]
            Self::Shared(_) => {}
        }
    }
}

/// Notices a client that leaves before the response's head.
pub(super) struct WaitingClient {
    /// Taken when the head arrives.
    pub(super) delivery: Option<Arc<Delivery>>,
    pub(super) lane: Lane,
    pub(super) started: Started,
}

impl Drop for WaitingClient {
    fn drop(&mut self) {
        if let Some(delivery) = &self.delivery {
            delivery.enter(Phase::Abandoned);
            match &self.started {
                // A health check gets no grace period: it would hold up the next one.
                Started::Job(job) if self.lane == Lane::HealthCheck => job.abort(),
                Started::Job(_) => {}
                #[cfg(feature = "wasi-0-3")]
                Started::Shared(component) => component.drop_abandoned(),
            }
        }
    }
}
