//! The serial ports that the node offers, and tasks' connections to them and to [`crate::buses`].
//!
//! A task reaches a port through its network, at a virtual address. Its virtual file is such a
//! connection too, so a confined process needs neither a descriptor nor a system call.
//!
//! Invariants:
//! - one task has a port at a time, from its start until the port is closed after its end;
//! - the port is opened by its path for the first connection, and again after each failure;
//! - no thread of the runtime waits for a port.
//!
//! The node advertises its ports in an engine label.

mod line;
mod relay;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use bytes::Bytes;
use skep_api::{Device, Error, ErrorKind, SerialPort};
use skep_runtime::{Connection, Inbox, Listener, Network, NetworkError, Output, Server};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

use self::relay::{Relay, Request};
use crate::buses::{self, Buses};

/// The ports that the node offers, each with the one permit to use it.
pub(crate) struct Ports {
    serial: Vec<(SerialPort, Arc<Semaphore>)>,
    pub(crate) buses: Buses,
}

/// A task's right to one port.
struct Claim {
    port: SerialPort,
    device: Device,
    _permit: OwnedSemaphorePermit,
}

enum Either<S, B> {
    Serial(S),
    Bus(B),
}

/// A task's right to all its devices.
pub(crate) struct Claims(Vec<Either<Claim, buses::Claim>>);

/// Dropping it releases a task's devices.
pub(crate) struct Lease {
    _ports: DropGuard,
    _buses: Vec<buses::Claim>,
}

/// A serial port also has a host name.
type Route = Either<(String, mpsc::Sender<Request>), buses::Connector>;

/// A task's network with its serial ports.
struct WithPorts {
    network: Arc<dyn Network>,
    /// In the order of their addresses.
    ports: Vec<Route>,
}

impl Ports {
    pub(crate) fn new(ports: Vec<SerialPort>, buses: Buses) -> Self {
        let serial = ports.into_iter().map(|port| (port, Arc::new(Semaphore::new(1)))).collect();
        Self { serial, buses }
    }

    /// Takes all of a task's ports, or none. The error for a port in use makes the task try again.
    pub(crate) fn claim(&self, devices: &[Device]) -> Result<Claims, Error> {
        if let Some(device) = devices.iter().find(|it| self.is_claimed_by_any_path(&it.source)) {
            return Err(in_use(&device.source));
        }
        let claim = |device: &Device| {
            if device.unit().is_some() {
                return self.buses.claim(device).map(Either::Bus);
            }
            let path = &device.source;
            let Some((port, permit)) = self.serial.iter().find(|(port, _)| port.path == *path)
            else {
                let message = format!("this node does not offer the serial port {path}");
                return Err(Error::new(ErrorKind::FailedPrecondition, message)
                    .hint(format!("start its daemon with `--allow-device {path}`")));
            };
            let permit = permit.clone().try_acquire_owned().map_err(|_| in_use(path))?;
            Ok(Either::Serial(Claim {
                port: port.clone(),
                device: device.clone(),
                _permit: permit,
            }))
        };
        devices.iter().map(claim).collect::<Result<_, _>>().map(Claims)
    }

    /// Whether a task has a port whose path leads to the same device as this one now.
    fn is_claimed_by_any_path(&self, path: &str) -> bool {
        let number = |path: &str| std::fs::metadata(path).ok().map(|found| found.rdev());
        let mut claimed = self.serial.iter().filter(|(_, permit)| permit.available_permits() == 0);
        self.serial.iter().any(|(port, _)| port.path == path)
            && number(path).is_some_and(|own| claimed.any(|(it, _)| number(&it.path) == Some(own)))
    }
}

fn in_use(path: &str) -> Error {
    let message = format!("waiting for another task to release the serial port {path}");
    Error::new(ErrorKind::Unavailable, message)
}

impl Claims {
    /// Adds the ports to the task's network.
    pub(crate) fn serve(
        self,
        network: Arc<dyn Network>,
        log: &Arc<dyn Output>,
    ) -> (Arc<dyn Network>, Option<Lease>) {
        if self.0.is_empty() {
            return (network, None);
        }
        let ended = CancellationToken::new();
        let (mut ports, mut buses) = (Vec::new(), Vec::new());
        for claim in self.0 {
            match claim {
                Either::Serial(claim) => {
                    let (sender, requests) = mpsc::channel(1);
                    ports.push(Either::Serial((claim.device.host(), sender)));
                    let relay = Relay::new(claim, requests, log, ended.clone());
                    tokio::spawn(skep_api::boxed(relay.run()));
                }
                Either::Bus(claim) => {
                    ports.push(Either::Bus(claim.connector(log)));
                    buses.push(claim);
                }
            }
        }
        let lease = Lease { _ports: ended.drop_guard(), _buses: buses };
        (Arc::new(WithPorts { network, ports }), Some(lease))
    }
}

impl WithPorts {
    fn port_at(&self, ip: IpAddr) -> Option<&Route> {
        let index = (0..self.ports.len()).find(|index| Device::address(*index) == ip)?;
        Some(&self.ports[index])
    }
}

#[skep_async_impl::async_impl]
impl Network for WithPorts {
    async fn resolve(&self, name: &str) -> Result<Vec<IpAddr>, NetworkError> {
        let wanted = name.strip_suffix('.').unwrap_or(name);
        let is_wanted = |route: &Route| match route {
            Either::Serial((host, _)) => host.eq_ignore_ascii_case(wanted),
            Either::Bus(_) => false,
        };
        match self.ports.iter().position(is_wanted) {
            Some(index) => Ok(vec![Device::address(index)]),
            None => self.network.resolve(name).await,
        }
    }

    async fn connect(&self, to: SocketAddr) -> Result<Connection, NetworkError> {
        let pipe = match self.port_at(to.ip()) {
            None => return self.network.connect(to).await,
            Some(Either::Bus(connector)) => connector.connect().await?,
            Some(Either::Serial((_, port))) => {
                let (request, response) = oneshot::channel();
                port.send(request).await.map_err(|_| NetworkError::ConnectionRefused)?;
                response.await.map_err(|_| NetworkError::ConnectionRefused)??
            }
        };
        Ok(Connection { pipe, local: (Ipv4Addr::LOCALHOST, to.port()).into(), peer: to })
    }

    async fn request_to(&self, to: SocketAddr) -> Result<Server, NetworkError> {
        match self.port_at(to.ip()) {
            Some(_) => self.connect(to).await.map(Server::Connection),
            None => self.network.request_to(to).await,
        }
    }

    fn listen(&self, at: SocketAddr) -> Result<Listener, NetworkError> {
        self.network.listen(at)
    }

    fn receive_at(&self, at: SocketAddr) -> Result<Inbox, NetworkError> {
        self.network.receive_at(at)
    }

    fn send(&self, from: SocketAddr, to: SocketAddr, data: Bytes) -> Result<(), NetworkError> {
        self.network.send(from, to, data)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_gets_all_its_ports_or_none_and_one_task_has_a_port() {
        let ports =
            Ports::new(vec!["/a".parse().unwrap(), "/b".parse().unwrap()], Buses::default());
        let claim =
            |list| ports.claim(&Device::parse_list(list).unwrap()).map_err(|error| error.kind);
        let first = claim("/b").unwrap();
        assert_eq!(claim("/a,/b").err(), Some(ErrorKind::Unavailable));
        assert_eq!(claim("/a,/c").err(), Some(ErrorKind::FailedPrecondition));
        drop(first);
        assert!(claim("/a,/b").is_ok());
    }
}
