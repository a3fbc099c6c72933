//! Trusted certificates. rustls keeps only their names and keys, so it would let one issue others
//! although it has expired or is not an authority. It also ignores an intermediate's key usage.
//! OpenSSL and Go refuse such chains.

use std::ops::RangeInclusive;

use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::{CertificateError, Error, RootCertStore};
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate};

/// A set of trusted certificates.
#[derive(Debug, Clone, Default)]
pub struct Anchors(Vec<Anchor>);

/// The side of a connection that presents a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peer {
    /// It accepted the connection.
    Server,
    /// It opened the connection.
    Client,
}

#[derive(Debug, Clone)]
struct Anchor {
    root: TrustAnchor<'static>,
    /// In seconds since the Unix epoch.
    validity: RangeInclusive<i64>,
    /// The certificate itself, if it is not an authority and so vouches for no other.
    only: Option<CertificateDer<'static>>,
    peers: Vec<Peer>,
    has_unknown_rule: bool,
    intermediates_max: usize,
}

impl Anchors {
    /// Trusts a further certificate.
    pub fn add(&mut self, certificate: CertificateDer<'static>) -> Result<(), Error> {
        let mut store = RootCertStore::empty();
        store.add(certificate.clone())?;
        let parsed = parse(&certificate).ok_or(CertificateError::BadEncoding)?;
        let (dates, constraints) = (parsed.validity(), parsed.basic_constraints().ok().flatten());
        let path_length = constraints.and_then(|it| it.value.path_len_constraint);
        self.0.extend(store.roots.pop().map(|root| Anchor {
            root,
            validity: dates.not_before.timestamp()..=dates.not_after.timestamp(),
            only: (!is_authority(&parsed)).then(|| certificate.clone()),
            peers: Vec::from_iter(
                [Peer::Server, Peer::Client].into_iter().filter(|it| it.may_use(&certificate)),
            ),
            has_unknown_rule: parsed.iter_extensions().any(|it| {
                it.critical
                    && matches!(it.parsed_extension(), ParsedExtension::UnsupportedExtension { .. })
            }),
            intermediates_max: path_length.map_or(usize::MAX, |it| it as usize),
        }));
        Ok(())
    }

    /// Trusts those of the certificates that can be read. A system's store often has others too.
    pub fn of_readable(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        let mut anchors = Self::default();
        certificates.into_iter().for_each(|certificate| drop(anchors.add(certificate)));
        anchors
    }

    /// Whether nothing is trusted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All of them, whether they are usable or not.
    pub fn unchecked(&self) -> RootCertStore {
        self.0.iter().map(|anchor| anchor.root.clone()).collect()
    }

    /// Runs `check_chain` with the roots and intermediates that may vouch for `leaf` at that time. If
    /// the chain leads only to another root, the error is [`Error::General`], and says what is wrong.
    pub fn verify(
        &self,
        (peer, leaf, presented): (Peer, &CertificateDer<'_>, &[CertificateDer<'_>]),
        now: UnixTime,
        check_chain: impl Fn(RootCertStore, &[CertificateDer<'_>]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let may_issue = |it: &&CertificateDer<'_>| parse(it).is_some_and(|it| is_authority(&it));
        let intermediates = Vec::from_iter(presented.iter().filter(may_issue).cloned());
        let is_unconditional = |anchor: &&Anchor| {
            anchor.fault(peer, leaf, now).is_none()
                && anchor.intermediates_max >= intermediates.len()
        };
        let (plain, others): (Vec<_>, Vec<_>) = self.0.iter().partition(is_unconditional);
        let store = |anchors: &[&Anchor]| anchors.iter().map(|it| it.root.clone()).collect();
        let Err(mut error) = check_chain(store(&plain), &intermediates) else { return Ok(()) };
        for anchor in others {
            if check_chain(store(&[anchor]), &intermediates).is_err() {
                continue;
            }
            // A chain is presented in order, and may end in copies of its root.
            let nearest = &intermediates[..anchor.intermediates_max.min(intermediates.len())];
            let fault = match anchor.fault(peer, leaf, now) {
                Some(fault) => fault,
                None if check_chain(store(&[anchor]), nearest).is_ok() => return Ok(()),
                None => "allows fewer intermediates by its pathlen",
            };
            error = Error::General(format!("the trusted certificate {fault}"));
        }
        Err(error)
    }
}

impl Anchor {
    fn fault(&self, peer: Peer, leaf: &CertificateDer<'_>, now: UnixTime) -> Option<&'static str> {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if now < *self.validity.start() {
            Some("is not valid yet; check this machine's clock")
        } else if now > *self.validity.end() {
            Some("has expired; replace it")
        } else if self.only.as_ref().is_some_and(|only| only != leaf) {
            Some("cannot issue others; it needs CA:TRUE, and keyCertSign if it has a keyUsage")
        } else if !self.peers.contains(&peer) {
            Some("is for another purpose by its extendedKeyUsage")
        } else if self.has_unknown_rule {
            Some("has an unsupported critical extension")
        } else {
            None
        }
    }
}

impl Peer {
    /// Whether a certificate's extended key usage, if it has one, includes this side.
    pub(crate) fn may_use(self, certificate: &CertificateDer<'_>) -> bool {
        let Some(parsed) = parse(certificate) else { return false };
        parsed.extended_key_usage().is_ok_and(|usage| {
            usage.map(|it| it.value).is_none_or(|it| {
                it.any || if self == Self::Server { it.server_auth } else { it.client_auth }
            })
        })
    }
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(certificate).ok().map(|(_, parsed)| parsed)
}

/// OpenSSL's rule for a trusted certificate. rustls adds that an intermediate needs `CA:TRUE`.
fn is_authority(certificate: &X509Certificate<'_>) -> bool {
    let signs = certificate.key_usage().ok().flatten().map(|usage| usage.value.key_cert_sign());
    let is_marked = certificate.basic_constraints().ok().flatten().map(|it| it.value.ca);
    let is_old_root = certificate.version().0 == 0 && certificate.subject() == certificate.issuer();
    is_marked.unwrap_or(is_old_root || signs.is_some()) && signs != Some(false)
}
