//! The node's credentials for the mesh.

use std::sync::Arc;

use rustls::{ClientConfig, ServerConfig};
use skep_api::{Id, Node};
use skep_worker::Passport;

use super::Identity;
use super::certificate::read_peer;

impl Passport for Identity {
    fn server(&self) -> Arc<ServerConfig> {
        self.current().mesh_server.clone()
    }

    fn client(&self) -> Arc<ClientConfig> {
        self.current().mesh_client.clone()
    }

    fn node_of(&self, certificate: &[u8]) -> Option<Id<Node>> {
        let peer = read_peer(certificate).ok()?;
        // Several swarms may share a user's root.
        (peer.cluster == self.current().peer.cluster).then_some(peer.node)
    }

    fn check_manager(
        &self,
        signed: &[u8],
        proof: &skep_wire::pb::CodeProof,
    ) -> skep_api::Result<()> {
        self.current().check_manager(signed, proof)
    }
}
