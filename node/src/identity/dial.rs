//! Connections between nodes, out and in.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use skep_api::{Caller, NodeRole};
use skep_manager::role_name;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};
use tonic::transport::{Channel, Endpoint};

use super::Identity;
use super::certificate::read_peer;
use crate::connection::{self, Connection};

/// How long connecting and the handshake may take together. Nodes of a swarm are milliseconds away;
/// who is farther than this would miss every heartbeat.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a connection may stay silent while answers are waited for, before it is asked whether it
/// is alive, and how long that may take.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// HTTP/2's maximum. A follower forwards many nodes' streams over the connection that also carries
/// Raft, so stalled streams must not use up its window. Each stream has its own limit.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
/// Bounds what a follower buffers for a slow node.
const STREAM_WINDOW: u32 = 1 << 20;

impl Identity {
    /// A channel to the manager at `addr`, `192.0.2.1:2377`. It connects when it is first used, and
    /// again when it has to, with the certificate that the node has then.
    pub(crate) fn channel(self: &Arc<Self>, addr: &str) -> Channel {
        self.dial(addr, role_name(NodeRole::Manager).to_owned())
    }

    /// A connection to the manager at `addr`.
    pub(crate) async fn connect(&self, addr: &str) -> io::Result<client::TlsStream<TcpStream>> {
        self.connect_to(addr, role_name(NodeRole::Manager)).await
    }

    /// A connection to who can prove to be `name`.
    async fn connect_to(&self, addr: &str, name: &str) -> io::Result<client::TlsStream<TcpStream>> {
        let config = self.current().client.clone();
        let stream = connect(addr, name, config).await?;
        self.confirm_time();
        Ok(stream)
    }

    /// A channel to who can prove to be `name`.
    pub(super) fn dial(self: &Arc<Self>, addr: &str, name: String) -> Channel {
        let (identity, addr) = (self.clone(), addr.to_owned());
        let endpoint = Endpoint::from_static("http://swarm")
            .initial_connection_window_size(CONNECTION_WINDOW)
            .initial_stream_window_size(STREAM_WINDOW)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE);
        connection::channel(endpoint, move || {
            let (identity, addr, name) = (identity.clone(), addr.clone(), name.clone());
            async move {
                // It goes on when whoever asked gives up: the next one finds it made.
                let connecting =
                    tokio::spawn(async move { identity.connect_to(&addr, &name).await });
                Ok(Box::new(connecting.await.map_err(io::Error::other)??) as Connection)
            }
        })
    }

    /// Takes a connection on the swarm's port: the handshake, and who it is by their certificate.
    /// How long it may take is for the caller to bound.
    pub(crate) async fn accept<S>(&self, stream: S) -> io::Result<(server::TlsStream<S>, Caller)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let acceptor = TlsAcceptor::from(self.current().server.clone());
        let stream = acceptor.accept(stream).await?;
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let Some(certificate) = shown else { return Ok((stream, Caller::Stranger)) };
        let peer = read_peer(certificate).map_err(io::Error::other)?;
        self.confirm_time();
        Ok((stream, Caller::Node(peer)))
    }
}

/// Connects and shakes hands with who can prove to be `name`.
pub(super) async fn connect(
    addr: &str,
    name: &str,
    config: Arc<ClientConfig>,
) -> io::Result<client::TlsStream<TcpStream>> {
    let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
    let connecting = async {
        let stream = TcpStream::connect(addr).await?;
        stream.set_nodelay(true)?;
        TlsConnector::from(config).connect(name, stream).await
    };
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
    connected.unwrap_or_else(|_| {
        let seconds = CONNECT_TIMEOUT.as_secs();
        Err(io::Error::new(io::ErrorKind::TimedOut, format!("no response within {seconds} s")))
    })
}
