//! The swarm's root certificate and the nodes' issuers in Docker's JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::Serialize;
use sha2::Digest as _;
use skep_api::Digest;
use skep_wire::pb;

use crate::api::Api;

/// `TLSInfo`: the trusted root and the certificate issuer. Empty if unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TlsInfo {
    /// PEM.
    #[serde(skip_serializing_if = "String::is_empty")]
    trust_root: String,
    /// The issuer's name, DER in base64.
    #[serde(skip_serializing_if = "String::is_empty")]
    cert_issuer_subject: String,
    /// The issuer's key, DER in base64.
    #[serde(skip_serializing_if = "String::is_empty")]
    cert_issuer_public_key: String,
}

/// The root that issued, or will issue, all node certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Root {
    pub(crate) info: TlsInfo,
    digest: Digest,
    /// Whether a rotation to it is in progress.
    pub(crate) is_rotating: bool,
}

impl Root {
    /// Fetches it. A failure does not invalidate the rest of the response.
    pub(crate) async fn ask(api: &Api) -> Option<Self> {
        let state = api.control().get_root_ca(pb::GetRootCaRequest {}).await.ok()?.into_inner();
        let root = Self::read(&state);
        if root.is_none() && !state.cert.is_empty() {
            tracing::warn!("the swarm's root certificate can't be read");
        }
        root
    }

    fn read(state: &pb::RootCaState) -> Option<Self> {
        let cert = CertificateDer::from_pem_slice(state.cert.as_bytes()).ok()?;
        let digest = Digest(sha2::Sha256::digest(&cert).into());
        let mut store = RootCertStore::empty();
        store.add(cert).ok()?;
        let anchor = store.roots.first()?;
        let info = TlsInfo {
            trust_root: state.cert.clone(),
            cert_issuer_subject: STANDARD.encode(sequence(&anchor.subject)),
            cert_issuer_public_key: STANDARD.encode(sequence(&anchor.subject_public_key_info)),
        };
        Some(Self { info, digest, is_rotating: state.rotating })
    }

    /// The `TLSInfo` of a node with this issuer. Docker's client compares it with the swarm's: the
    /// same is `Ready`, another is `Needs Rotation`, an empty one `Unknown`.
    pub(crate) fn of_node(&self, issuer: Option<Digest>) -> TlsInfo {
        match issuer {
            None => TlsInfo::default(),
            Some(issuer) if issuer == self.digest => self.info.clone(),
            // Nodes name their issuer by its digest, for which Docker has no field: use the name
            // that all roots share.
            Some(_) => TlsInfo {
                cert_issuer_subject: self.info.cert_issuer_subject.clone(),
                ..TlsInfo::default()
            },
        }
    }
}

/// A DER sequence around its content, which is all that a trust anchor keeps.
fn sequence(content: &[u8]) -> Vec<u8> {
    const SEQUENCE: u8 = 0x30;
    let length = content.len();
    let mut der = vec![SEQUENCE];
    if length < 0x80 {
        der.push(length as u8);
    } else {
        let bytes = length.to_be_bytes();
        let bytes = &bytes[length.leading_zeros() as usize / 8..];
        der.push(0x80 | bytes.len() as u8);
        der.extend_from_slice(bytes);
    }
    der.extend_from_slice(content);
    der
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A root that Docker Swarm issued.
    const PEM: &str = "-----BEGIN CERTIFICATE-----
MIIBajCCARCgAwIBAgIUWS76uNDogoY4BkrxcqR464VoAzEwCgYIKoZIzj0EAwIw
EzERMA8GA1UEAxMIc3dhcm0tY2EwHhcNMjYxMTIxMDE1NjAwWhcNNDYxMTE2MDE1
NjAwWjATMREwDwYDVQQDEwhzd2FybS1jYTBZMBMGByqGSM49AgEGCCqGSM49AwEH
A0IABIfhVcwWLwdF13t1pr2Trs7TOQzL5mMPPlCDeIhvjyc2soJhNfQJCVpFktw7
sk8aczZ0gK5fU/rfL0Z7ihKr3GCjQjBAMA4GA1UdDwEB/wQEAwIBBjAPBgNVHRMB
Af8EBTADAQH/MB0GA1UdDgQWBBTWaDtX0s3OMJ8VnunMAQokGC09TDAKBggqhkjO
PQQDAgNIADBFAiBS/B0cnC5efAu0stbeY98qT0Z4gN66T/ba2sADuUyeUQIhAJy5
ra3GF1MgHijZOzlMkiADIGv24B+E3xLeVSiQMAgN
-----END CERTIFICATE-----
";

    fn root() -> Root {
        let state = pb::RootCaState { cert: PEM.to_owned(), rotating: true, ..Default::default() };
        Root::read(&state).expect("a certificate")
    }

    #[test]
    fn a_root_looks_like_dockers() {
        let root = root();
        assert!(root.is_rotating);
        let expected = serde_json::json!({
            "TrustRoot": PEM,
            "CertIssuerSubject": "MBMxETAPBgNVBAMTCHN3YXJtLWNh",
            "CertIssuerPublicKey": "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEh+FVzBYvB0XXe3WmvZOuztM5DMvmYw8+UIN4iG+PJzaygmE19AkJWkWS3DuyTxpzNnSArl9T+t8vRnuKEqvcYA=="
        });
        let shown = serde_json::to_string(&root.info).expect("JSON");
        assert_eq!(shown, expected.to_string());
    }

    #[test]
    fn nodes_are_distinguished_by_their_issuer() {
        let root = root();
        assert_eq!(root.of_node(Some(root.digest)), root.info);
        assert_eq!(root.of_node(None), TlsInfo::default());
        let other = root.of_node(Some(Digest([1; 32])));
        assert!(other != root.info && other != TlsInfo::default());
    }

    #[test]
    fn an_invalid_certificate_is_not_a_root() {
        let not_der = "-----BEGIN CERTIFICATE-----\nYWJj\n-----END CERTIFICATE-----\n";
        for cert in ["", "x", not_der] {
            let state = pb::RootCaState { cert: cert.to_owned(), ..Default::default() };
            assert_eq!(Root::read(&state), None, "{cert}");
        }
    }

    #[test]
    fn lengths_are_written_as_der_has_them() {
        for (length, head) in [
            (0, &[0x30, 0][..]),
            (0x7f, &[0x30, 0x7f]),
            (0x80, &[0x30, 0x81, 0x80]),
            (0x1234, &[0x30, 0x82, 0x12, 0x34]),
        ] {
            let der = sequence(&vec![0; length]);
            assert_eq!((&der[..head.len()], der.len()), (head, head.len() + length));
        }
    }
}
