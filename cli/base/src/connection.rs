//! A client's connection to a daemon, over any transport.

use std::io;
use std::path::PathBuf;

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::{Channel, Endpoint, Uri};

pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub type Connection = Box<dyn Stream>;

/// A channel that calls `dial` when it is first used, and whenever its connection has closed.
pub(crate) fn channel<F>(
    endpoint: Endpoint,
    mut dial: impl FnMut() -> F + Send + 'static,
) -> Channel
where
    F: Future<Output = io::Result<Connection>> + Send + 'static,
{
    endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
        let connection = dial();
        async move { connection.await.map(TokioIo::new) }
    }))
}

/// Where a daemon of this user listens by default.
pub fn default_socket() -> PathBuf {
    if rustix::process::geteuid().is_root() {
        return "/run/skep/skep.sock".into();
    }
    let home = || PathBuf::from(std::env::var_os("HOME").unwrap_or_else(|| "/".into()));
    let runtime = std::env::var_os("XDG_RUNTIME_DIR");
    runtime.map_or_else(|| home().join(".local/run"), PathBuf::from).join("skep/skep.sock")
}
