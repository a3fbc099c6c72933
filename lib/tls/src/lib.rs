//! The one cryptography provider of all TLS and QUIC connections, and the checks of the certificates
//! that an operator or the system trusts.

mod anchors;
mod verifier;

use rustls::crypto::CryptoProvider;

pub use self::{
    anchors::{Anchors, Peer},
    verifier::Verifier,
};

/// Returns the provider that is backed by *ring*.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but certificates and signatures already use it, \
              and a second cryptography library would be too large for small devices"
)]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
