//! The errors of `skep:tls`, which also explain a task's other handshakes.

use std::fmt::Debug;

use rustls::{AlertDescription, CertificateError, Error};
use wasmtime::component::{ComponentType, Lower};

use super::signatures::KEYS;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ComponentType, Lower)]
#[component(enum)]
#[repr(u8)]
pub(crate) enum Kind {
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

#[derive(Debug, Clone, thiserror::Error, ComponentType, Lower)]
#[component(record)]
#[error("{message}")]
pub(crate) struct Failure {
    pub(crate) kind: Kind,
    pub(crate) message: String,
    pub(crate) alert: Option<u8>,
}

impl Failure {
    pub(super) fn new(kind: Kind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), alert: None }
    }

    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::new(Kind::Invalid, message)
    }

    /// Whether the server's chain reaches no trusted certificate.
    pub(crate) fn lacks_authority(&self) -> bool {
        matches!(self.kind, Kind::UnknownAuthority | Kind::UnknownRoot | Kind::SelfSigned)
    }

    pub(crate) fn of(error: &Error) -> Self {
        let message = match error {
            Error::AlertReceived(alert) => return Self::of_alert(*alert),
            Error::InvalidCertificate(_) | Error::NoCertificatesPresented => {
                if let Error::InvalidCertificate(CertificateError::Other(other)) = error
                    && let Some(failure) = other.0.downcast_ref::<Self>()
                {
                    return failure.clone();
                }
                let message = "the server has not proved that it has the key of a certificate";
                return Self::new(Kind::BadCertificate, message);
            }
            Error::InappropriateMessage { .. } | Error::InappropriateHandshakeMessage { .. } => {
                "the server sent a message out of order".to_owned()
            }
            Error::InvalidMessage(why) => {
                format!("the server sent data that is not valid TLS: {}", words(why))
            }
            Error::PeerIncompatible(why) => format!("the server is incompatible: {}", words(why)),
            Error::PeerMisbehaved(why) => format!("the server broke the protocol: {}", words(why)),
            _ => error.to_string(),
        };
        Self::new(Kind::Protocol, message)
    }

    fn of_alert(alert: AlertDescription) -> Self {
        let hint = match alert {
            AlertDescription::HandshakeFailure => format!(
                "; it may want a client certificate, lack ECDHE with AES-GCM or ChaCha20, or have \
                 a key that is not {KEYS}"
            ),
            AlertDescription::ProtocolVersion => "; it must offer TLS 1.2 or 1.3".to_owned(),
            _ => String::new(),
        };
        let number = u8::from(alert);
        let message = format!("the server sent alert {number} ({}){hint}", words(&alert));
        Self { alert: Some(number), ..Self::new(Kind::Alert, message) }
    }
}

/// Refuses an argument of more than `max` bytes.
pub(super) fn check_size(what: &str, size: usize, max: usize) -> Result<(), Failure> {
    if size > max {
        return Err(Failure::invalid(format!("{what} must have at most {max} bytes, got {size}")));
    }
    Ok(())
}

/// Spells out the name of a variant, which is all that rustls has for most of its reasons.
fn words(reason: &impl Debug) -> String {
    let (mut text, mut previous) = (String::new(), 'A');
    for letter in format!("{reason:?}").chars().take_while(char::is_ascii_alphanumeric) {
        if letter.is_ascii_uppercase() && !previous.is_ascii_uppercase() {
            text.push(' ');
        }
        text.push(letter.to_ascii_lowercase());
        previous = letter;
    }
    text
}
