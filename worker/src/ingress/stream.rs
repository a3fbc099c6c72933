//! Connections that are forwarded whole to one task.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use skep_api::Protocol;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;

use super::access_log::AccessLog;
use super::attempts::Attempts;
use super::proxy;
use super::route::{Route, Waiting};
use super::socket::ClientSocket;
use crate::fabric::{Fabric, TaskConnection};
use crate::ingress::balance::LoadGuard;
use crate::mesh::{Origin, copy_both};
use crate::telemetry::traffic::Metered;

/// Forwards a client's connection from this node to a task. Resets it if no task accepts in time.
pub(super) async fn lead(
    fabric: Arc<Fabric>,
    route: watch::Receiver<Arc<Route>>,
    socket: Metered<ClientSocket>,
    (peer, at): (SocketAddr, SocketAddr),
    log: Option<AccessLog>,
) {
    let _tracked = crate::sockets::track_stream();
    let mut now = route.borrow().clone();
    now.targets.meter.connection();
    let began = Instant::now();
    let line = log.as_ref().map(|log| log.begin_connection(peer, &now.port));
    let mut waiting = Waiting::new(route);
    let (way, turn) = loop {
        if let Some(found) = reach(&fabric, &now, peer).await {
            break found;
        }
        match waiting.next().await {
            Some(next) => now = next,
            None => return now.targets.meter.failure(),
        }
    };
    // The client has a task and no longer waits.
    drop(waiting);
    if let Some(line) = line {
        line.accepted();
    }
    now.targets.meter.success(began.elapsed());
    let _turn: LoadGuard = turn;
    let header = now.port.proxy_protocol.then(|| proxy::header(peer, at));
    match way {
        TaskConnection::Http(visit) => visit.serve(Box::new(socket), peer).await,
        TaskConnection::Pipe(pipe) => {
            pipe.reset_unless_shut_down();
            join(socket, pipe, header).await;
        }
        TaskConnection::Stream(stream) => join(socket, stream, header).await,
    }
}

async fn reach(
    fabric: &Fabric,
    route: &Route,
    addr: SocketAddr,
) -> Option<(TaskConnection, LoadGuard)> {
    let origin = Origin::Client { addr, protocol: Protocol::Tcp, published: route.port.published };
    let mut attempts = Attempts::new(fabric, &route.targets);
    while let Some(target) = attempts.next().await {
        if let Ok(found) = fabric.reach(target, route.port.target, origin).await {
            return Some(found);
        }
    }
    None
}

/// If either side breaks, the other is dropped without a shutdown, which resets it.
async fn join(
    mut socket: Metered<ClientSocket>,
    mut task: impl AsyncRead + AsyncWrite + Unpin,
    header: Option<Vec<u8>>,
) {
    if let Some(header) = header
        && task.write_all(&header).await.is_err()
    {
        return;
    }
    // Either side may disconnect; there is nothing to report.
    let _ = copy_both(&mut task, &mut socket).await;
}
