//! The one cryptography provider of all TLS and QUIC connections.

use rustls::crypto::CryptoProvider;

/// Returns the provider that is backed by *ring*.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but certificates and signatures already use it, \
              and a second cryptography library would be too large for small devices"
)]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
