//! One type for all connections, so that the HTTP code is instantiated only once in the binary.

use std::io;

use hyper_util::rt::TokioIo;
use skep_runtime::Stream;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::util::BoxService;

/// A connection of whatever kind.
pub type Connection = Box<dyn Stream>;

/// A channel that connects by `dial` when it is first used, and again whenever its connection has ended.
pub fn channel<F>(endpoint: Endpoint, dial: impl FnMut() -> F + Send + 'static) -> Channel
where
    F: Future<Output = io::Result<Connection>> + Send + 'static,
{
    endpoint.connect_with_connector_lazy(connector(dial))
}

/// A channel's connector.
pub(crate) fn connector<F>(
    mut dial: impl FnMut() -> F + Send + 'static,
) -> BoxService<Uri, TokioIo<Connection>, io::Error>
where
    F: Future<Output = io::Result<Connection>> + Send + 'static,
{
    BoxService::new(tower::service_fn(move |_: Uri| {
        let connection = dial();
        async move { connection.await.map(TokioIo::new) }
    }))
}
