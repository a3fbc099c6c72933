//! Finds the chain from a server's certificate to a trusted one.
//!
//! It follows section 6 of RFC 5280 as OpenSSL applies it. rustls cannot serve here: it checks
//! nothing of a trusted certificate except its key and name constraints, and refuses forms that
//! private servers often have.

use std::collections::BTreeMap;

use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{ParsedExtension, X509Certificate, X509Name};

use super::certificate::{fault, parse, title};
use super::failure::{Failure, Kind};
use super::{constraints, rules, signatures};

/// The signatures that one search verifies. It cannot be interrupted, and a guest can be its own
/// server. Real chains need up to five.
const SIGNATURES_MAX: usize = 16;

/// Certificates, by their subjects.
#[derive(Debug, Default)]
pub(crate) struct CertificateSet(BTreeMap<Vec<u8>, Vec<CertificateDer<'static>>>);

/// The server's certificate comes first, and the trusted one last.
pub(super) type Chain<'a> = Vec<X509Certificate<'a>>;

struct Search<'a> {
    trusted: &'a CertificateSet,
    intermediates: &'a CertificateSet,
    now: UnixTime,
    signatures_left: usize,
}

impl CertificateSet {
    /// Leaves out invalid certificates.
    pub(crate) fn new(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        let mut set = Self::default();
        for der in certificates {
            if let Ok(subject) = parse(&der).map(|it| it.subject().as_raw().to_vec()) {
                set.0.entry(subject).or_default().push(der);
            }
        }
        set
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.0.values().flatten()
    }

    fn named(&self, subject: &X509Name<'_>) -> &[CertificateDer<'static>] {
        self.0.get(subject.as_raw()).map_or(&[], Vec::as_slice)
    }
}

pub(super) fn find<'a>(
    server: &X509Certificate<'a>,
    intermediates: &'a CertificateSet,
    trusted: &'a CertificateSet,
    now: UnixTime,
) -> Result<Chain<'a>, Failure> {
    let mut search = Search { trusted, intermediates, now, signatures_left: SIGNATURES_MAX };
    let chain = search.complete(Vec::new(), server.clone())?;
    rules::check_server(server, now)?;
    Ok(chain)
}

/// As in OpenSSL, only the names and identifiers decide this, and not the signature.
pub(super) fn is_self_signed(certificate: &X509Certificate<'_>) -> bool {
    names_as_issuer(certificate, certificate)
}

impl<'a> Search<'a> {
    /// Continues a chain with `last`, and tries each of its issuers, the trusted ones first.
    fn complete(
        &mut self,
        mut chain: Chain<'a>,
        last: X509Certificate<'a>,
    ) -> Result<Chain<'a>, Failure> {
        let is_first = chain.is_empty();
        chain.push(last.clone());
        if self.trusts(&last) {
            return constraints::check(&chain).map(|()| chain);
        }
        let mut failure = untrusted(&last, is_first);
        if is_self_signed(&last) {
            return Err(failure);
        }
        let sets = [self.trusted, self.intermediates];
        let named = sets.into_iter().flat_map(|set| set.named(last.issuer()));
        for issuer in named.filter_map(|der| parse(der).ok()) {
            let is_repeated = chain.iter().any(|it| it.as_raw() == issuer.as_raw());
            if is_repeated || !names_as_issuer(&last, &issuer) {
                continue;
            }
            if self.signatures_left == 0 {
                let rule = format!("has no chain within {SIGNATURES_MAX} signatures; send fewer");
                return Err(fault(&chain[0], &rule));
            }
            self.signatures_left -= 1;
            let found = signatures::check_certificate(&last, &issuer)
                .and_then(|()| rules::check_issuer(&issuer, &chain, self.trusts(&issuer), self.now))
                .and_then(|()| self.complete(chain.clone(), issuer));
            match found {
                Ok(chain) => return Ok(chain),
                Err(other) if failure.lacks_authority() => failure = other,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    fn trusts(&self, certificate: &X509Certificate<'_>) -> bool {
        self.trusted.named(certificate.subject()).iter().any(|it| **it == *certificate.as_raw())
    }
}

fn names_as_issuer(certificate: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
    let key = issuer.iter_extensions().find_map(|it| match it.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(key) => Some(key),
        _ => None,
    });
    certificate.issuer().as_raw() == issuer.subject().as_raw()
        && certificate.iter_extensions().all(|it| match it.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(wanted) => {
                wanted.key_identifier.as_ref().zip(key).is_none_or(|(wanted, key)| wanted == key)
                    && wanted.authority_cert_serial.is_none_or(|it| it == issuer.raw_serial())
            }
            _ => true,
        })
}

/// The failure of a chain that ends with this certificate.
fn untrusted(last: &X509Certificate<'_>, is_first: bool) -> Failure {
    let issuer = title(last.issuer());
    let message = format!("the server's chain leads to {issuer}, which is not a trusted authority");
    match (is_self_signed(last), is_first) {
        (false, _) => Failure::new(Kind::UnknownAuthority, message),
        (true, false) => Failure::new(Kind::UnknownRoot, message),
        (true, true) => Failure::new(
            Kind::SelfSigned,
            "the server's certificate is self-signed, and is not a trusted authority",
        ),
    }
}
