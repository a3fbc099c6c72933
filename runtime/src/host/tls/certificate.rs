//! Reads certificates, including those of X.509 version 1, which rustls refuses.

use std::net::IpAddr;

use rustls::pki_types::ServerName;
use wasmtime::component::{ComponentType, Lower};
use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::prelude::{GeneralName, X509Certificate, X509Name};

use super::failure::{Failure, Kind, check_size};

/// The limit of rustls for a whole chain.
const CERTIFICATE_BYTES_MAX: usize = 64 << 10;
/// The limit of RFC 5280 for a common name.
const TITLE_CHARS_MAX: usize = 64;

type Pairs = Vec<(String, String)>;

#[derive(Debug, ComponentType, Lower)]
#[component(record)]
pub(super) struct Description {
    version: u32,
    #[component(name = "serial-number")]
    serial_number: String,
    pub(super) subject: Pairs,
    issuer: Pairs,
    #[component(name = "not-before")]
    not_before: i64,
    #[component(name = "not-after")]
    not_after: i64,
    #[component(name = "alternative-names")]
    pub(super) alternative_names: Pairs,
}

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Failure> {
    check_size("a certificate", der.len(), CERTIFICATE_BYTES_MAX)?;
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(Failure::new(Kind::BadCertificate, "a certificate is not X.509 in DER format")),
    }
}

pub(super) fn describe(der: &[u8]) -> Result<Description, Failure> {
    let certificate = parse(der)?;
    let serial = certificate.serial.to_bytes_be();
    Ok(Description {
        version: certificate.version().0.saturating_add(1),
        serial_number: serial.iter().map(|byte| format!("{byte:02X}")).collect(),
        subject: attributes(certificate.subject()),
        issuer: attributes(certificate.issuer()),
        not_before: certificate.validity().not_before.timestamp(),
        not_after: certificate.validity().not_after.timestamp(),
        alternative_names: alternative_names(&certificate),
    })
}

pub(super) fn has_alternative_name(server: &X509Certificate<'_>, name: &ServerName<'_>) -> bool {
    general_names(server).iter().any(|presented| match (presented, name) {
        (GeneralName::DNSName(pattern), ServerName::DnsName(host)) => {
            matches_host(pattern, host.as_ref())
        }
        (GeneralName::IPAddress(bytes), ServerName::IpAddress(wanted)) => {
            address(bytes) == Some(IpAddr::from(*wanted))
        }
        _ => false,
    })
}

/// Whether the subject's common name is a host's name, and no alternative DNS name overrides it.
pub(super) fn has_only_common_name(server: &X509Certificate<'_>, name: &ServerName<'_>) -> bool {
    let ServerName::DnsName(host) = name else { return false };
    let overrides = |it: &_| matches!(it, GeneralName::DNSName(_) | GeneralName::Invalid(..));
    let mut common = server.subject().iter_common_name().filter_map(|it| it.as_str().ok());
    server.subject_alternative_name().is_ok()
        && !general_names(server).iter().any(overrides)
        && common.any(|pattern| matches_host(pattern, host.as_ref()))
}

/// Each kind of name, as OpenSSL calls it, and its value.
pub(super) fn alternative_names(certificate: &X509Certificate<'_>) -> Pairs {
    let names = general_names(certificate).iter().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some(("DNS", (*name).to_owned())),
        GeneralName::URI(uri) => Some(("URI", (*uri).to_owned())),
        GeneralName::RFC822Name(address) => Some(("email", (*address).to_owned())),
        GeneralName::IPAddress(bytes) => Some(("IP Address", address(bytes)?.to_string())),
        _ => None,
    });
    names.map(|(kind, value)| (kind.to_owned(), value)).collect()
}

pub(super) fn general_names<'a>(certificate: &'a X509Certificate<'_>) -> &'a [GeneralName<'a>] {
    let extension = certificate.subject_alternative_name().ok().flatten();
    extension.map_or(&[], |it| &it.value.general_names)
}

pub(super) fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

pub(super) fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

/// Splits consecutive values in DER format.
pub(super) fn elements(mut der: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut elements = Vec::new();
    while !der.is_empty() {
        let (rest, element) = Any::from_der(der).ok()?;
        elements.push(element);
        der = rest;
    }
    Some(elements)
}

/// A subject or an issuer, quoted for a message.
pub(super) fn title(name: &X509Name<'_>) -> String {
    let attribute = name.iter_common_name().next().or_else(|| name.iter_attributes().next());
    let text = String::from_utf8_lossy(attribute.map_or(&[], |it| it.as_slice()));
    format!("{:?}", String::from_iter(text.chars().take(TITLE_CHARS_MAX)))
}

/// `rule` continues a sentence about the certificate.
pub(super) fn fault(certificate: &X509Certificate<'_>, rule: &str) -> Failure {
    let message = format!("the certificate {} {rule}", title(certificate.subject()));
    Failure::new(Kind::BadCertificate, message)
}

/// A wildcard stands for the first label, and needs two more.
fn matches_host(pattern: &str, host: &str) -> bool {
    let host = host.trim_end_matches('.');
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => {
            domain.contains('.') && domain.eq_ignore_ascii_case(rest)
        }
        _ => pattern.eq_ignore_ascii_case(host),
    }
}

fn attributes(name: &X509Name<'_>) -> Pairs {
    let pairs = name.iter_attributes().map(|attribute| {
        let value = String::from_utf8_lossy(attribute.as_slice());
        (attribute.attr_type().to_id_string(), value.into_owned())
    });
    pairs.collect()
}
