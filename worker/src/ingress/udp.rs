//! Published ports for datagrams.
//!
//! A client's first datagram selects a task. Later ones follow it, like a connection, until the
//! task stops accepting or the client goes idle. The task replies through the same port. If no
//! local task accepts a datagram, it goes to a remote task, and is dropped if that refuses.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use skep_api::{Id, RoutedTask, Task};
use skep_runtime::DATAGRAM_MAX;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{ACCEPT_PAUSE, Entrance, OpenPort, Route};
use crate::fabric::{CLIENT_IDLE, Table};
use crate::ingress::balance::{Locality, Target};

/// The most clients per port that keep their task; the least recent is then balanced again.
const CLIENTS_MAX: usize = 4096;

impl Entrance {
    pub(super) fn open_udp(&self, addr: IpAddr, route: Arc<Route>) -> io::Result<OpenPort> {
        let socket = crate::sockets::bind_udp(SocketAddr::new(addr, route.port.published))?;
        let (route, changes) = watch::channel(route);
        let receiving = self.clone().receive(socket, changes);
        Ok(OpenPort::new(route, CancellationToken::new(), receiving))
    }

    async fn receive(self, socket: Arc<UdpSocket>, route: watch::Receiver<Arc<Route>>) {
        let mut clients = Table::new(CLIENTS_MAX);
        let mut buffer = vec![0; DATAGRAM_MAX];
        loop {
            match socket.recv_from(&mut buffer).await {
                Ok((len, client)) => {
                    let data = Bytes::copy_from_slice(&buffer[..len]);
                    self.deliver(&socket, &route.borrow(), &mut clients, client, data);
                }
                Err(error) => {
                    tracing::debug!(%error, "a datagram could not be received");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn deliver(
        &self,
        socket: &Arc<UdpSocket>,
        route: &Route,
        clients: &mut Table<SocketAddr, Id<Task>>,
        client: SocketAddr,
        data: Bytes,
    ) {
        if let Some(demand) = &route.targets.demand {
            demand.touch();
        }
        let lead = |target: &Target| {
            let task = RoutedTask { task: target.task, node: target.node };
            self.fabric.send_for_client((&route.port, task), (socket, client), data.clone())
        };
        let before = clients.recent(&client, CLIENT_IDLE).copied();
        let is_remote = |target: &&Target| target.place == Locality::Elsewhere;
        let mut remote = route.targets.all.iter().filter(is_remote);
        let kept = remote.find(|target| before == Some(target.task));
        if let Some(kept) = kept.filter(|kept| !self.fabric.loads().is_doubted(kept)) {
            lead(kept);
            return;
        }
        let targets = route.targets.all.iter();
        let here = || targets.clone().filter(|t| t.place == Locality::Here).map(|t| t.task);
        let before = before.filter(|before| here().any(|task| task == *before));
        let kept = self.fabric.members(before.into_iter());
        for member in kept.iter().chain(&self.fabric.members(here())) {
            if member.take_from_client(route.port.target, client, data.clone(), socket) {
                if before != Some(member.task) {
                    self.fabric.choose(member);
                    clients.set(client, member.task);
                }
                return;
            }
        }
        let loads = self.fabric.loads();
        if let Some(target) = loads.order(&route.targets).find(is_remote).filter(|t| lead(t)) {
            drop(loads.begin(target.load()));
            clients.set(client, target.task);
        } else if let Some(demand) = &route.targets.demand {
            // Datagrams are not queued; the client will retry.
            drop(demand.wake());
        }
    }
}
