//! The HTTP and HTTPS listeners, which are open while the swarm has a route or a tenant domain.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::ring;
use skep_api::{NodeDescription, Protocol, RoutePorts};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::DropGuard;
use tokio_util::task::AbortOnDropHandle;

use super::Router;
use crate::ingress::connection::Destination;
use crate::ingress::{Entrance, Port, words};

/// The connections of one listener, if the node has the file descriptors. All routes share them, and
/// each takes about 40 KB with TLS.
const CONNECTIONS_MAX: usize = 16_384;

pub(in crate::ingress) struct Listeners {
    pub(in crate::ingress) are_needed: bool,
    /// Whether to open the ports that are free even if none is needed. A failure is then no error.
    pub(in crate::ingress) are_wanted: bool,
    entrance: Entrance,
    router: Arc<Router>,
    open: BTreeMap<u16, (AbortOnDropHandle<()>, DropGuard)>,
    /// The ports that are not open, each with the reason.
    errors: watch::Sender<Vec<(u16, String)>>,
}

impl Listeners {
    pub(super) fn new(entrance: Entrance, router: Arc<Router>) -> Self {
        Self {
            are_needed: false,
            are_wanted: false,
            entrance,
            router,
            open: BTreeMap::new(),
            errors: watch::Sender::default(),
        }
    }

    pub(in crate::ingress) fn ports(&self) -> impl Iterator<Item = u16> {
        self.open.keys().copied()
    }

    pub(in crate::ingress) fn errors(&self) -> Vec<(u16, String)> {
        self.errors.borrow().clone()
    }

    /// Opens and closes listeners. `taken` says why a port belongs to something else on this node.
    /// Returns whether the error changed.
    pub(in crate::ingress) async fn reconcile(
        &mut self,
        addr: IpAddr,
        taken: impl Fn(u16) -> Option<&'static str>,
    ) -> bool {
        let mut errors = Vec::new();
        let lowest = self.router.ports.enabled().map(|(port, _)| port).min().unwrap_or_default();
        for (port, flag) in self.router.ports.enabled() {
            let mut error = taken(port).map(|reason| format!("port {port} is {reason}"));
            if !(self.are_needed || self.are_wanted) || error.is_some() {
                if let Some((accepting, _closed)) = self.open.remove(&port) {
                    accepting.abort();
                    // A published port may need the number next.
                    let _ = accepting.await;
                }
            } else if !self.open.contains_key(&port) {
                let opened = self.listen(SocketAddr::new(addr, port));
                error = opened.err().map(|error| words((Protocol::Tcp, port), &error, lowest));
            }
            let error = error.filter(|_| self.are_needed);
            errors.extend(error.map(|error| {
                (port, format!("{error} (`skep daemon {flag}` moves routes to another port)"))
            }));
        }
        if errors == self.errors() {
            return false;
        }
        if !errors.is_empty() {
            tracing::warn!("cannot serve routes: {}", joined(&errors));
        }
        self.errors.send_replace(errors);
        true
    }

    /// Follows the node's description and adds the ports and the error, for managers.
    pub(in crate::ingress) fn describe(
        &self,
        mut node: watch::Receiver<NodeDescription>,
    ) -> watch::Receiver<NodeDescription> {
        let (ports, mut errors) = (self.router.ports, self.errors.subscribe());
        let (sender, described) = watch::channel(with(&node.borrow_and_update(), ports, &[]));
        tokio::spawn(skep_api::boxed(async move {
            loop {
                tokio::select! {
                    Ok(()) = node.changed() => {}
                    Ok(()) = errors.changed() => {}
                    () = sender.closed() => return,
                }
                sender.send_replace(with(&node.borrow(), ports, &errors.borrow()));
            }
        }));
        described
    }

    fn listen(&mut self, at: SocketAddr) -> io::Result<()> {
        let tls = (at.port() == self.router.ports.https).then(|| self.acceptor());
        let tls = tls.transpose().map_err(io::Error::other)?;
        let listener = crate::sockets::Listener::bind(at)?;
        let port = Port::new(
            &self.entrance,
            Destination::Routes(self.router.clone(), tls),
            CONNECTIONS_MAX,
        );
        let closed = port.server.closed.clone().drop_guard();
        self.open.insert(
            at.port(),
            (AbortOnDropHandle::new(tokio::spawn(skep_api::boxed(port.accept(listener)))), closed),
        );
        Ok(())
    }

    fn acceptor(&self) -> Result<TlsAcceptor, rustls::Error> {
        let mut config = ServerConfig::builder_with_provider(Arc::new(skep_tls::provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(self.router.certificates.clone()));
        config.alpn_protocols = ["h2", "http/1.1", "http/1.0"].map(Vec::from).into();
        config.ticketer = ring::Ticketer::new()?;
        Ok(Arc::new(config).into())
    }
}

fn with(
    node: &NodeDescription,
    route_ports: RoutePorts,
    errors: &[(u16, String)],
) -> NodeDescription {
    let closed_route_ports = errors.iter().map(|(port, _)| *port).collect();
    NodeDescription { route_ports, route_error: joined(errors), closed_route_ports, ..node.clone() }
}

fn joined(errors: &[(u16, String)]) -> String {
    Vec::from_iter(errors.iter().map(|(_, error)| error.as_str())).join("; ")
}
