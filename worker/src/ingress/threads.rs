//! Chooses the threads that serve a connection.
//!
//! If all tasks behind a published port run in this process, its connections move to the runtime's
//! connection threads, where a short request runs without changing threads. All others stay on the
//! node's threads, beside the mesh and the channels to tenants' processes.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;

use skep_runtime::ConnectionThreads;
use tokio::net::TcpStream;
use tokio::runtime::Handle;

use super::balance::Place;
use super::connection::Destination;
use crate::fabric::Fabric;

/// The threads for a new connection; `None` for the node's own.
pub(super) fn choose(fabric: &Fabric, destination: &Destination) -> Option<ConnectionThreads> {
    let Destination::Service(service) = destination else { return None };
    let route = service.route();
    let targets = &route.targets.all;
    let first = targets.first().filter(|_| targets.iter().all(|it| it.place == Place::Here))?;
    fabric.connection_threads(first.task)
}

/// Has those threads wait for the socket's events.
pub(super) fn hand_over(socket: TcpStream, to: &ConnectionThreads) -> io::Result<TcpStream> {
    let socket = socket.into_std()?;
    let _entered = to.handle().enter();
    TcpStream::from_std(socket)
}

/// Polls `future` so that the tasks it spawns run on `runtime`. The service can move to another node
/// while a connection is open, and a link of the mesh must never share a thread with guests.
pub(super) fn spawning_on<F: Future>(
    runtime: &Handle,
    mut future: Pin<&mut F>,
) -> impl Future<Output = F::Output> {
    poll_fn(move |cx| {
        let _entered = runtime.enter();
        future.as_mut().poll(cx)
    })
}
