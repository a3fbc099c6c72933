//! Links to nodes that accept no connections, such as those behind NAT.
//!
//! Every node listens for invitations on its connection to the managers. A caller that gets no response
//! invites the node to connect back. If that fails too, both open a [`Tunnel`] through the leader.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use quinn::{Endpoint, EndpointConfig};
use skep_api::{Id, Node};
use skep_wire::pb;
use skep_wire::pb::relay_client::RelayClient;
use skep_wire::pb::relay_frame::Content;
use skep_wire::pb::relay_invitation::Via;
use skep_worker_core::Contact;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;

use super::{CONNECT_TIMEOUT, HANDSHAKE_TIMEOUT, Links};
use crate::mesh::coalesce::CoalescingRuntime;
use crate::mesh::link::{Closed, Link, Path};
use crate::mesh::tunnel::{self, Tunnel};
use crate::mesh::{RelayDialer, transport};

/// How long a round of the search waits for a tunnel. The attempt continues afterwards.
const TUNNEL_WAIT: Duration = Duration::from_secs(3);
/// Three handshakes over a slow link.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a relayed link looks for a direct path.
const DIRECT_RETRY: Duration = Duration::from_secs(60);
/// Invitations that are handled at once; each costs a handshake.
const INVITATIONS_MAX: usize = 64;
/// The pause before listening again.
const LISTEN_RETRY: Duration = Duration::from_secs(1);

/// This node's connections to the relay.
pub(super) struct Relay {
    client: RelayClient<Channel>,
    dialer: RelayDialer,
}

impl Links {
    /// Sends and accepts invitations through `managers` from now on.
    pub(crate) fn use_relay(
        &self,
        managers: Channel,
        dialer: RelayDialer,
        mut contact: watch::Receiver<Contact>,
    ) {
        let client = RelayClient::new(managers);
        self.0.relay.get_or_init(|| Relay { client: client.clone(), dialer });
        let links = self.clone();
        tokio::spawn(skep_api::boxed(self.0.stop.clone().run_until_cancelled_owned(async move {
            while contact.wait_for(|contact| *contact == Contact::Managed).await.is_ok() {
                let _ = links.listen(client.clone()).await;
                let _ = timeout(LISTEN_RETRY, contact.changed()).await;
            }
        })));
    }

    /// Invites a node to connect to this one. Returns whether it listens for invitations.
    pub(super) async fn request_call_back(&self, node: Id<Node>) -> bool {
        let Some(relay) = self.0.relay.get() else { return false };
        let mut client = relay.client.clone();
        let request = client.call_back(pb::RelayCallBackRequest { node: node.to_string() });
        matches!(timeout(CONNECT_TIMEOUT, request).await, Ok(Ok(_)))
    }

    /// Opens a link through the leader.
    pub(super) async fn relayed_link(&self, node: Id<Node>) -> Option<Arc<Link>> {
        let links = self.clone();
        let opening = self.0.runtime.spawn(async move {
            let opened = links.open_tunnel(node, Content::Invite(node.to_string())).await;
            opened.inspect_err(|error| tracing::debug!(%node, %error, "no relayed link")).ok()
        });
        timeout(TUNNEL_WAIT, opening).await.ok()?.ok()?
    }

    async fn listen(&self, mut client: RelayClient<Channel>) -> Result<(), Status> {
        let invitations = client.listen(pb::RelayListenRequest {}).await?.into_inner();
        let accept = |invitation| async move {
            if let Err(error) = self.accept_invitation(invitation).await {
                tracing::debug!(%error, "cannot open a link after a relay invitation");
            }
            Ok(())
        };
        invitations.try_for_each_concurrent(INVITATIONS_MAX, accept).await
    }

    async fn accept_invitation(&self, invitation: pb::RelayInvitation) -> io::Result<Arc<Link>> {
        let node = invitation.node.parse().map_err(io::Error::other)?;
        match invitation.via.ok_or(io::ErrorKind::InvalidData)? {
            Via::Addr(addr) => {
                self.dial(node, addr.parse().map_err(io::Error::other)?, HANDSHAKE_TIMEOUT).await
            }
            Via::Tunnel(id) => self.open_tunnel(node, Content::Accept(id)).await,
        }
    }

    async fn open_tunnel(&self, node: Id<Node>, first: Content) -> io::Result<Arc<Link>> {
        let relay = self.0.relay.get().ok_or(io::ErrorKind::Unsupported)?;
        let (passport, invites) = (&*self.0.passport, matches!(first, Content::Invite(_)));
        let handshake = async {
            let tunnel = Tunnel::open((relay.dialer.0)(), first).await?;
            let server = if invites { None } else { Some(transport::server(passport)?) };
            let (config, runtime) = (EndpointConfig::default(), Arc::new(CoalescingRuntime));
            let endpoint =
                Endpoint::new_with_abstract_socket(config, server, tunnel.clone(), runtime)?;
            let connection = if invites {
                let config = transport::client(passport)?;
                let connecting = endpoint.connect_with(config, tunnel::ADDR, &node.to_string());
                connecting.map_err(io::Error::other)?.await?
            } else {
                endpoint.accept().await.ok_or(io::ErrorKind::NotConnected)?.await?
            };
            endpoint.set_server_config(None);
            io::Result::Ok((tunnel, connection))
        };
        let (tunnel, connection) = timeout(TUNNEL_TIMEOUT, Box::pin(handshake)).await??;
        let link = self.add(self.0.name(&connection)?, connection, Path::Relayed)?;
        tracing::info!(%node, "no direct path to a node: a manager relays its traffic");
        let (links, relayed) = (self.clone(), link.clone());
        tokio::spawn(skep_api::boxed(async move {
            tokio::select! {
                _ = relayed.connection.closed() => {}
                () = tunnel.closed.cancelled() => relayed.close(Closed::Stops),
                () = links.0.stop.cancelled() => relayed.close(Closed::Stops),
                never = links.seek_direct_path(node), if invites => match never {},
            }
        }));
        Ok(link)
    }

    /// New connections prefer a direct link, so the relayed one becomes idle once there is one.
    async fn seek_direct_path(&self, node: Id<Node>) -> Infallible {
        loop {
            if self.0.was_relayed(node)
                && let Ok(addr) = self.0.address(node)
            {
                let _ = tokio::join!(
                    self.request_call_back(node),
                    self.dial(node, addr, HANDSHAKE_TIMEOUT)
                );
            }
            sleep(DIRECT_RETRY).await;
        }
    }
}
