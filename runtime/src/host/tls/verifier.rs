//! Judges a server's certificate.
//!
//! Private servers often have certificates that OpenSSL accepts and the web's rules do not. Two
//! such forms are accepted, and only on the word of an authority that the guest or its service
//! chose: the server's own certificate as that authority, and a common name without alternatives.

use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::prelude::X509Certificate;

use super::certificate::{alternative_names, has_alternative_name, has_only_common_name, parse};
use super::failure::{Failure, Kind};
use super::settings::{NameCheck, Verification};

#[derive(Debug)]
pub(super) struct Verifier {
    /// The machine's authorities, if they are trusted.
    public: Option<Arc<RootCertStore>>,
    private: RootCertStore,
    /// The certificates of `private`, and those that vouch only for themselves.
    pinned: Vec<CertificateDer<'static>>,
    name_check: NameCheck,
    verification: Verification,
    algorithms: WebPkiSupportedAlgorithms,
    distrust: OnceLock<Failure>,
}

#[derive(PartialEq)]
enum Authority {
    Public,
    Private,
}

impl Verifier {
    pub(super) fn new(
        public: Option<Arc<RootCertStore>>,
        pinned: Vec<CertificateDer<'static>>,
        name_check: NameCheck,
        verification: Verification,
    ) -> Self {
        let mut private = RootCertStore::empty();
        let issuers = pinned.iter().filter(|der| parse(der).is_ok_and(|it| can_issue(&it)));
        private.add_parsable_certificates(issuers.map(|der| CertificateDer::from(&der[..])));
        let algorithms = skep_tls::provider().signature_verification_algorithms;
        let distrust = OnceLock::new();
        Self { public, private, pinned, name_check, verification, algorithms, distrust }
    }

    /// Why the server's certificate is not trusted.
    pub(super) fn distrust(&self) -> Option<Failure> {
        self.distrust.get().cloned()
    }

    /// The guest's error for one of rustls.
    pub(super) fn explain(&self, error: &Error) -> Failure {
        let distrust = self.distrust().filter(|_| self.verification == Verification::Required);
        distrust.unwrap_or_else(|| Failure::of(error))
    }

    fn check(
        &self,
        der: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Failure> {
        let certificate = parse(der)?;
        let authority = if self.pinned.iter().any(|pinned| pinned[..] == der[..]) {
            check_dates(&certificate, now).map(|()| Authority::Private)?
        } else {
            self.authority(der, chain, now)
                .map_err(|error| untrusted(&certificate, chain, &error))?
        };
        let allows_common_name = self.name_check == NameCheck::CommonName
            && authority == Authority::Private
            && !self.constrains_names(chain);
        if self.name_check == NameCheck::Off
            || has_alternative_name(der, name)
            || (allows_common_name && has_only_common_name(der, name))
        {
            return Ok(());
        }
        let names = Vec::from_iter(alternative_names(&certificate).into_iter().map(|it| it.1));
        let (name, names) = (name.to_str(), names.join(", "));
        let message = format!(
            "the server's certificate is not valid for {name}; its alternative names are [{names}]"
        );
        Err(Failure::new(Kind::WrongName, message))
    }

    fn authority(
        &self,
        der: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Authority, Error> {
        let (parsed, algorithms) = (ParsedCertificate::try_from(der)?, self.algorithms.all);
        let verify = |roots: &RootCertStore| {
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, chain, now, algorithms)
        };
        let Err(private) = verify(&self.private) else { return Ok(Authority::Private) };
        match self.public.as_deref().map(verify) {
            Some(Ok(())) => Ok(Authority::Public),
            None | Some(Err(Error::InvalidCertificate(CertificateError::UnknownIssuer))) => {
                Err(private)
            }
            Some(Err(public)) => Err(public),
        }
    }

    /// rustls applies name constraints only to alternative names, so a common name could evade them.
    fn constrains_names(&self, chain: &[CertificateDer<'_>]) -> bool {
        let is_free = |der: &CertificateDer<'_>| {
            parse(der).is_ok_and(|issuer| matches!(issuer.name_constraints(), Ok(None)))
        };
        self.private.roots.iter().any(|root| root.name_constraints.is_some())
            || !chain.iter().all(is_free)
    }
}

/// Whether OpenSSL takes a trusted certificate for an authority. rustls would take any.
fn can_issue(certificate: &X509Certificate<'_>) -> bool {
    let signs = certificate.key_usage().ok().flatten().map(|usage| usage.value.key_cert_sign());
    let is_authority = match certificate.basic_constraints() {
        Ok(Some(constraints)) => constraints.value.ca,
        _ => certificate.version().0 == 0 || signs == Some(true),
    };
    is_authority && signs != Some(false) && certificate.validity().is_valid()
}

fn check_dates(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), Failure> {
    let (validity, now) =
        (certificate.validity(), i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
    if now < validity.not_before.timestamp() {
        let message = format!("the server's certificate is valid from {}", validity.not_before);
        return Err(Failure::new(Kind::NotYetValid, message));
    }
    if now > validity.not_after.timestamp() {
        let message = format!("the server's certificate expired on {}", validity.not_after);
        return Err(Failure::new(Kind::Expired, message));
    }
    Ok(())
}

fn untrusted(
    certificate: &X509Certificate<'_>,
    chain: &[CertificateDer<'_>],
    error: &Error,
) -> Failure {
    let is_root = |it: &X509Certificate<'_>| it.subject().as_raw() == it.issuer().as_raw();
    let has_root = chain.last().is_some_and(|der| parse(der).is_ok_and(|it| is_root(&it)));
    if is_root(certificate) {
        let message = "the server's certificate is self-signed; trust it as an authority";
        Failure::new(Kind::SelfSigned, message)
    } else if certificate.version().0 == 0 {
        let message = "the server's certificate has X.509 version 1; issue one with alternative \
                       names, or trust this one as an authority";
        Failure::new(Kind::BadCertificate, message)
    } else {
        match Failure::of(error) {
            failure if failure.kind == Kind::UnknownAuthority && has_root => {
                Failure { kind: Kind::UnknownRoot, ..failure }
            }
            failure => failure,
        }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Err(failure) = self.check(certificate, chain, name, now) else {
            return Ok(ServerCertVerified::assertion());
        };
        // It chooses the alert that the server gets.
        let fault = match self.distrust.get_or_init(|| failure).kind {
            Kind::UnknownAuthority | Kind::UnknownRoot | Kind::SelfSigned => {
                CertificateError::UnknownIssuer
            }
            Kind::Expired | Kind::NotYetValid => CertificateError::Expired,
            _ => CertificateError::NotValidForName,
        };
        match self.verification {
            Verification::Required => Err(fault.into()),
            Verification::Reported => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(der).is_ok() {
            return verify_tls12_signature(message, der, signed, &self.algorithms);
        }
        // A certificate of version 1 can be pinned, or need no trust.
        let certificate = parse(der).map_err(|_| CertificateError::BadEncoding)?;
        let key = &certificate.public_key().subject_public_key.data;
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| algorithms.iter());
        if algorithms.any(|it| it.verify_signature(key, message, signed.signature()).is_ok()) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = parse(der).map_err(|_| CertificateError::BadEncoding)?;
        // The key must come from the parser that verified the chain.
        let key = match ParsedCertificate::try_from(der) {
            Ok(parsed) => parsed.subject_public_key_info(),
            Err(_) => certificate.public_key().raw.into(),
        };
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
