//! Requests a new certificate with the key of an expired one.

use skep_api::membership::readmission_challenge;
use skep_api::{Error, ErrorKind, Result};
use skep_wire::pb::readmission_client::ReadmissionClient;
use skep_wire::{from_status, pb};

use super::renewal::ISSUE_TIMEOUT;
use super::tls::{Trusted, anonymous_config};
use super::{Identity, NodeKey, der, join};

impl Identity {
    /// Has the manager at `addr` certify `key`. It does so only after `skep node readmit`.
    pub(crate) async fn request_readmission(&self, addr: &str, key: &NodeKey) -> Result<()> {
        let (current, csr) = (self.current(), key.request()?);
        let pb::CodeProof { signature, chain } = current.sign(&readmission_challenge(&csr))?;
        let certificate = chain.into_iter().next().unwrap_or_default();
        // The handshake would fail with the expired certificate, so the node presents none.
        let trusted = Trusted::new(&der(&current.roots), Some(current.peer.cluster))?;
        let channel = join::open(addr, anonymous_config(&trusted, &self.clock)?).await?;
        let mut client = ReadmissionClient::new(channel);
        let response = client.reissue(pb::ReissueRequest { csr, certificate, signature });
        let response = tokio::time::timeout(ISSUE_TIMEOUT, response).await.map_err(|_| {
            Error::new(ErrorKind::Unavailable, format!("the manager at {addr} did not respond"))
        })?;
        self.replace(key.clone(), response.map_err(|status| from_status(&status))?.into_inner())
    }
}
