//! The errors of `skep:tls`.

use rustls::{CertificateError, Error};
use wasmtime::component::{ComponentType, Lower};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ComponentType, Lower)]
#[component(enum)]
#[repr(u8)]
pub(super) enum Kind {
    #[component(name = "invalid")]
    Invalid,
    #[component(name = "out-of-memory")]
    OutOfMemory,
    #[component(name = "unknown-authority")]
    UnknownAuthority,
    #[component(name = "unknown-root")]
    UnknownRoot,
    #[component(name = "self-signed")]
    SelfSigned,
    #[component(name = "expired")]
    Expired,
    #[component(name = "not-yet-valid")]
    NotYetValid,
    #[component(name = "wrong-name")]
    WrongName,
    #[component(name = "bad-certificate")]
    BadCertificate,
    #[component(name = "alert")]
    Alert,
    #[component(name = "protocol")]
    Protocol,
}

#[derive(Debug, Clone, ComponentType, Lower)]
#[component(record)]
pub(super) struct Failure {
    pub(super) kind: Kind,
    pub(super) message: String,
    pub(super) alert: Option<u8>,
}

impl Failure {
    pub(super) fn new(kind: Kind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), alert: None }
    }

    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::new(Kind::Invalid, message)
    }

    pub(super) fn of(error: &Error) -> Self {
        use CertificateError as Fault;

        let kind = match error {
            Error::AlertReceived(alert) => {
                let failure = Self::new(Kind::Alert, error.to_string());
                return Self { alert: Some(u8::from(*alert)), ..failure };
            }
            Error::InvalidCertificate(Fault::UnknownIssuer) => {
                let message = "the issuer of the server's certificate is not a trusted authority";
                return Self::new(Kind::UnknownAuthority, message);
            }
            Error::InvalidCertificate(Fault::Expired | Fault::ExpiredContext { .. }) => {
                Kind::Expired
            }
            Error::InvalidCertificate(Fault::NotValidYet | Fault::NotValidYetContext { .. }) => {
                Kind::NotYetValid
            }
            Error::InvalidCertificate(_) | Error::NoCertificatesPresented => Kind::BadCertificate,
            _ => Kind::Protocol,
        };
        Self::new(kind, error.to_string())
    }
}

/// Refuses an argument of more than `max` bytes.
pub(super) fn check_size(what: &str, size: usize, max: usize) -> Result<(), Failure> {
    if size > max {
        return Err(Failure::invalid(format!("{what} must have at most {max} bytes, got {size}")));
    }
    Ok(())
}
