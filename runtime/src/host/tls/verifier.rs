//! Judges a server's certificate, for every connection of a task.
//!
//! Each chain must pass OpenSSL's rules. The machine's authorities issue certificates to anyone, so
//! their chains must also pass the web's rules, which rustls applies.

use std::io;
use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
};
use x509_parser::prelude::X509Certificate;

use super::certificate::{
    alternative_names, fault, has_alternative_name, has_only_common_name, parse,
};
use super::chain::{self, CertificateSet};
use super::constraints;
use super::failure::{Failure, Kind};
use super::settings::{NameCheck, Verification};
use super::signatures::{ALGORITHMS, check_key, is_signed};

/// The certificates that a client has before it connects.
#[derive(Debug, Default)]
pub(crate) struct Authorities {
    /// The machine's, if they are trusted.
    pub(crate) public: Option<Arc<CertificateSet>>,
    /// Those that the guest or its service chose. Each can end a chain.
    pub(crate) private: CertificateSet,
    /// These count only as if the server had sent them.
    pub(crate) intermediates: Vec<CertificateDer<'static>>,
}

#[derive(Debug)]
pub(crate) struct Verifier {
    authorities: Authorities,
    name_check: NameCheck,
    verification: Verification,
    distrust: OnceLock<Failure>,
}

impl Verifier {
    pub(crate) fn new(
        authorities: Authorities,
        name_check: NameCheck,
        verification: Verification,
    ) -> Self {
        Self { authorities, name_check, verification, distrust: OnceLock::new() }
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

    /// The same for the error of a handshake on a stream, unless the stream itself failed.
    pub(crate) fn explain_io(&self, error: &io::Error) -> Option<Failure> {
        Some(self.explain(error.get_ref()?.downcast_ref()?))
    }

    fn check(
        &self,
        der: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Failure> {
        let Authorities { public, private, intermediates } = &self.authorities;
        let server = parse(der)?;
        let others = intermediates.iter().chain(sent).map(|der| der.clone().into_owned());
        let others = CertificateSet::new(others);
        let find = |trusted| chain::find(&server, &others, trusted, now);
        let find_public = |public| find(public).and_then(|it| check_for_the_web(&it, now));
        let private_chain = match public.as_deref() {
            None => Some(find(private)?),
            Some(public) if private.is_empty() => find_public(public).map(|()| None)?,
            Some(public) => match find(private) {
                Ok(chain) => Some(chain),
                Err(first) => match find_public(public) {
                    Ok(()) => None,
                    Err(second) => {
                        return Err(if first.lacks_authority() { second } else { first });
                    }
                },
            },
        };
        // Name constraints do not apply to a common name without a dot, which could evade them.
        let has_dot = name.to_str().trim_end_matches('.').contains('.');
        let allows_common_name = self.name_check == NameCheck::CommonName
            && private_chain.is_some_and(|chain| has_dot || !constraints::exist(&chain));
        if self.name_check == NameCheck::Off
            || has_alternative_name(&server, name)
            || (allows_common_name && has_only_common_name(&server, name))
        {
            return Ok(());
        }
        let names = Vec::from_iter(alternative_names(&server).into_iter().map(|it| it.1));
        let (name, names) = (name.to_str(), names.join(", "));
        let message = format!(
            "the server's certificate is not valid for {name}; its alternative names are [{}]",
            names.escape_debug()
        );
        Err(Failure::new(Kind::WrongName, message))
    }
}

fn check_for_the_web(chain: &[X509Certificate<'_>], now: UnixTime) -> Result<(), Failure> {
    let ders = Vec::from_iter(chain.iter().map(|it| CertificateDer::from(it.as_raw())));
    let [server, intermediates @ .., trusted] = &ders[..] else { return Ok(()) };
    let mut roots = RootCertStore::empty();
    let verified = roots.add(trusted.clone()).and_then(|()| {
        let (server, all) = (ParsedCertificate::try_from(server)?, ALGORITHMS.all);
        verify_server_cert_signed_by_trust_anchor(&server, &roots, intermediates, now, all)
    });
    let rule = "breaks the web's rules, which the node's authorities must follow: X.509 version 3, \
                no CA:TRUE for a server, no critical policy; trust its root as a private authority";
    verified.map_err(|_| fault(&chain[0], rule))
}

/// The certificate whose key signs the handshake, even if it is not trusted.
fn signer<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    let usable = parse(der).and_then(|it| check_key(&it).map(|()| it));
    usable.map_err(|failure| CertificateError::Other(OtherError(Arc::new(failure))).into())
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
        let failure = self.distrust.get_or_init(|| failure);
        let fault = match failure.kind {
            _ if failure.lacks_authority() => CertificateError::UnknownIssuer,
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
        let scheme = ALGORITHMS.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let algorithms = scheme.map_or(&[][..], |(_, algorithms)| algorithms);
        if is_signed(&signer(der)?, algorithms, message, signed.signature()) {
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
        let signer = signer(der)?;
        let key = signer.public_key().raw.into();
        verify_tls13_signature_with_raw_key(message, &key, signed, &ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}
