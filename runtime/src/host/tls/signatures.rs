//! Verifies the signatures of certificates and handshakes.

use std::sync::LazyLock;

use rustls::SignatureScheme;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::SignatureVerificationAlgorithm;
use x509_parser::prelude::X509Certificate;
use x509_parser::public_key::PublicKey;

use super::certificate::{elements, fault, title};
use super::curves::Curve::{P256, P384, P521};
use super::curves::Hash::{Sha256, Sha384, Sha512};
use super::curves::{Ecdsa, P521Group, UNCOMPRESSED};
use super::failure::Failure;

pub(super) const KEYS: &str = "RSA with 2048 to 8192 bits, P-256, P-384, P-521 or Ed25519";

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// TLS 1.3 accepts only a scheme's first algorithm, and TLS 1.2 any curve.
const ADDED: [(SignatureScheme, Algorithm); 5] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, &Ecdsa(P521, Sha256)),
    (SignatureScheme::ECDSA_NISTP384_SHA384, &Ecdsa(P521, Sha384)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, &Ecdsa(P521, Sha512)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, &Ecdsa(P384, Sha512)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, &Ecdsa(P256, Sha512)),
];

pub(super) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let ring = skep_tls::provider().signature_verification_algorithms;
    let all = Vec::from_iter(ring.all.iter().copied().chain(ADDED.map(|it| it.1)));
    let schemes = ring.mapping.iter().copied();
    let schemes = schemes.chain([(SignatureScheme::ECDSA_NISTP521_SHA512, &[][..])]);
    let mapping = schemes.map(|(scheme, known)| {
        let added = ADDED.into_iter().filter(|it| it.0 == scheme).map(|it| it.1);
        (scheme, &*Vec::from_iter(known.iter().copied().chain(added)).leak())
    });
    WebPkiSupportedAlgorithms { all: all.leak(), mapping: Vec::from_iter(mapping).leak() }
});

/// The provider for a task's connections.
pub(crate) fn provider() -> CryptoProvider {
    let mut provider = skep_tls::provider();
    provider.kx_groups.push(&P521Group);
    provider
}

pub(super) fn check_certificate(
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
) -> Result<(), Failure> {
    check_key(issuer)?;
    let named = algorithm_at(certificate.as_raw(), 1);
    let known = ALGORITHMS.all.iter().copied().filter(|it| *it.signature_alg_id() == *named);
    let known = Vec::from_iter(known);
    if known.is_empty() {
        let rule = format!(
            "has the unsupported signature algorithm {}; sign it with SHA-256, SHA-384 or SHA-512, \
             and for RSA-PSS with a salt as long as the digest",
            certificate.signature_algorithm.algorithm
        );
        return Err(fault(certificate, &rule));
    }
    let (signed, signature) = (&certificate.tbs_certificate, &certificate.signature_value);
    if signed.signature == certificate.signature_algorithm
        && signature.unused_bits == 0
        && is_signed(issuer, &known, signed.as_ref(), &signature.data)
    {
        return Ok(());
    }
    Err(fault(certificate, &format!("is not signed by the key of {}", title(issuer.subject()))))
}

pub(super) fn check_key(owner: &X509Certificate<'_>) -> Result<(), Failure> {
    let is_usable = match owner.public_key().parsed() {
        // Some programs generate 2047 bits for 2048, and this size counts whole bytes.
        Ok(PublicKey::RSA(key)) => (2040..=8192).contains(&key.key_size()),
        Ok(PublicKey::EC(point)) => point.data().first() == Some(&UNCOMPRESSED),
        _ => true,
    };
    if is_usable && ALGORITHMS.all.iter().any(|it| fits(*it, owner)) {
        return Ok(());
    }
    Err(fault(owner, &format!("has an unsupported key; use {KEYS}, without compression")))
}

/// Whether one of the algorithms verifies the signature with a certificate's key.
pub(super) fn is_signed(
    signer: &X509Certificate<'_>,
    algorithms: &[Algorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = &signer.public_key().subject_public_key.data;
    let algorithm = algorithms.iter().find(|it| fits(**it, signer));
    algorithm.is_some_and(|it| it.verify_signature(key, message, signature).is_ok())
}

fn fits(algorithm: Algorithm, signer: &X509Certificate<'_>) -> bool {
    *algorithm.public_key_alg_id() == *algorithm_at(signer.public_key().raw, 0)
}

/// An algorithm's identifier and parameters, in the form that rustls compares.
fn algorithm_at(sequence: &[u8], index: usize) -> &[u8] {
    let fields = elements(sequence).and_then(|outer| elements(outer.first()?.data));
    fields.and_then(|fields| Some(fields.get(index)?.data)).unwrap_or_default()
}
