//! Creates and verifies signatures outside TLS.

use skep_api::{Error, Result};
use skep_wire::pb;

use super::Credentials;

impl Credentials {
    /// Signs `bytes` with the node's key, and attaches its certificate chain.
    pub fn sign(&self, bytes: &[u8]) -> Result<pb::CodeProof> {
        use rustls::SignatureScheme;
        use rustls::crypto::ring::sign::any_ecdsa_type;

        let unusable = |error: rustls::Error| {
            Error::internal(format!("can't sign with the node's key: {error}"))
        };
        let key = any_ecdsa_type(&self.key.for_tls()).map_err(unusable)?;
        let signer = key.choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256]);
        let signer = signer.ok_or_else(|| Error::internal("the node's key is not a P-256 key"))?;
        let signature = signer.sign(bytes).map_err(unusable)?;
        Ok(pb::CodeProof { signature, chain: self.chain.clone() })
    }

    /// Verifies that a manager of this swarm signed `bytes`. Its certificate may have expired
    /// since.
    pub(crate) fn check_manager(&self, bytes: &[u8], proof: &pb::CodeProof) -> Result<()> {
        use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};

        use super::certificate::public_key_of;
        use super::{der, tls};

        let signer = proof.chain.first().ok_or_else(|| Error::invalid("it is not signed"))?;
        let trusted = tls::Trusted::new(&der(&self.roots), Some(self.peer.cluster))?;
        trusted.check_manager(&der(&proof.chain))?;
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, public_key_of(signer)?)
            .verify(bytes, &proof.signature)
            .map_err(|_| Error::invalid("the signature does not match"))
    }
}
