//! Moves HTTP connections to the threads on which short requests to local tasks also run.

use std::io;
use std::sync::OnceLock;

use skep_runtime::ConnectionThreads;
use tokio::net::TcpStream;
use tokio::runtime::Handle;

/// They start with the first connection. `None` if that failed.
#[derive(Default)]
pub(super) struct HttpThreads(OnceLock<Option<ConnectionThreads>>);

/// Returns the socket with the runtime that must serve it.
pub(super) fn adopt(
    threads: Option<&HttpThreads>,
    socket: TcpStream,
) -> io::Result<(TcpStream, Handle)> {
    let Some(threads) = threads.and_then(|it| it.0.get_or_init(start).as_ref()) else {
        return Ok((socket, Handle::current()));
    };
    let _entered = threads.handle().enter();
    Ok((TcpStream::from_std(socket.into_std()?)?, threads.handle().clone()))
}

fn start() -> Option<ConnectionThreads> {
    let started =
        ConnectionThreads::new(std::thread::available_parallelism().map_or(1, usize::from));
    started.inspect_err(|error| tracing::warn!(%error, "HTTP gets no threads of its own")).ok()
}
