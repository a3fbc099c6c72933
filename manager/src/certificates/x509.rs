//! Checks a chain and its key before nodes are told to serve them. Errors never quote the input.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use skep_api::{CertificateSource, Error, KeyText, RouteCertificate, Secret, decode_text, excerpt};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// A long chain with RSA keys has about 10 KB. Every node holds a copy for each host.
const PEM_BYTES_MAX: usize = 32 << 10;
/// How far in the future a certificate may start, because clocks differ.
const SKEW_SECS_MAX: u64 = 300;

/// The certificate for `host` in a secret.
pub(super) fn import(host: &str, secret: &Secret, now: u64) -> skep_api::Result<RouteCertificate> {
    let source = CertificateSource::Secret(secret.id.to_string());
    let text = decode_text(secret.spec.data.expose()).map(KeyText).unwrap_or_default();
    let checked = read(host, source, &text.0).and_then(|certificate| {
        if certificate.not_after <= now {
            Err("the certificate has expired")
        } else if certificate.not_before > now + SKEW_SECS_MAX {
            Err("the certificate is not valid yet")
        } else {
            Ok(certificate)
        }
    });
    checked.map_err(|reason| {
        Error::invalid(format!("secret `{}` cannot serve {host}: {reason}", secret.spec.name))
            .hint("the secret must hold a current certificate for this host, its chain and its key: `cat fullchain.pem privkey.pem`")
    })
}

pub(super) fn read(
    host: &str,
    source: CertificateSource,
    pem: &str,
) -> Result<RouteCertificate, &'static str> {
    if pem.len() > PEM_BYTES_MAX {
        return Err("it is larger than 32 KiB");
    }
    // Concatenating files without a final newline puts two markers on one line.
    let pem = KeyText(pem.replace("----------BEGIN", "-----\n-----BEGIN"));
    let chain: Vec<_> = CertificateDer::pem_slice_iter(pem.0.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|_| "it is not valid PEM, or its key is encrypted")?;
    let first = chain.first().ok_or("it contains no certificate in PEM format")?;
    let (_, leaf) = X509Certificate::from_der(first).map_err(|_| "the certificate is malformed")?;
    let key = PrivateKeyDer::from_pem_slice(pem.0.as_bytes())
        .map_err(|_| "it contains no unencrypted private key")?;
    let names = leaf.subject_alternative_name().ok().flatten();
    let mut names = names.iter().flat_map(|names| &names.value.general_names);
    if !names.any(|name| matches!(name, GeneralName::DNSName(name) if covers(name, host))) {
        return Err("the host is not a subject alternative name of the first certificate");
    }
    let provider = skep_tls::provider();
    CertifiedKey::from_der(chain.clone(), key, &provider).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => "the key does not belong to the first certificate",
        rustls::Error::InvalidCertificate(_) => "the certificate is malformed",
        _ => "the key is not RSA (2048 to 4096 bits), P-256, P-384 or Ed25519",
    })?;
    let issuer = leaf.issuer().iter_common_name().find_map(|name| name.as_str().ok());
    let mut certificate = RouteCertificate {
        issuer: excerpt(issuer.unwrap_or_default()),
        not_before: leaf.validity().not_before.timestamp().try_into().unwrap_or(0),
        not_after: leaf.validity().not_after.timestamp().try_into().unwrap_or(0),
        ..Default::default()
    };
    (certificate.host, certificate.source, certificate.pem) = (host.to_owned(), source, pem);
    Ok(certificate)
}

fn covers(name: &str, host: &str) -> bool {
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, parent))) => domain.eq_ignore_ascii_case(parent),
        _ => name.eq_ignore_ascii_case(host),
    }
}

#[cfg(test)]
mod tests {
    use skep_api::{Id, SecretBytes, SecretSpec};

    use super::super::local_ca::{generate, sign};
    use super::*;

    #[test]
    fn a_secret_needs_a_valid_certificate_for_the_host_and_its_key() {
        const NOW: u64 = 1_800_000_000;
        let ca = generate("root", NOW).unwrap();
        let pem = sign(&ca, &["*.a.test".to_owned()], NOW).unwrap()[0].pem.0.clone();
        let (leaf, key) = pem.split_at(pem.find("-----BEGIN PRIVATE").unwrap());
        for (host, text, now, expected) in [
            ("*.a.test", pem.clone(), NOW, "root"),
            ("b.a.test", format!("\u{feff}{key}{leaf}").replace('\n', "\r\n"), NOW, "root"),
            ("b.a.test", format!("{}{}", leaf.trim(), key.trim()), NOW, "root"),
            ("a.test", pem.clone(), NOW, "not a subject alternative name"),
            ("c.b.a.test", pem.clone(), NOW, "not a subject alternative name"),
            ("b.a.test", pem.clone(), 2 * NOW, "has expired"),
            ("b.a.test", pem.clone(), 0, "not valid yet"),
            ("b.a.test", leaf.to_owned(), NOW, "no unencrypted private key"),
            ("b.a.test", key.to_owned(), NOW, "no certificate"),
            ("b.a.test", format!("{leaf}{}", ca.key.0), NOW, "does not belong"),
            ("b.a.test", pem[..100].to_owned(), NOW, "not valid PEM"),
        ] {
            let data = SecretBytes::new(text.into_bytes());
            let spec = SecretSpec { name: "pem".into(), labels: Default::default(), data };
            let secret = Secret { id: Id::from_u128(1), meta: Default::default(), spec };
            let result = import(host, &secret, now).map_or_else(|e| e.message, |new| new.issuer);
            assert!(result.contains(expected), "{expected}: {result}");
        }
    }
}
