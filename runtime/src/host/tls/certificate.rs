//! Reads certificates, including those of X.509 version 1, which rustls refuses.

use std::net::IpAddr;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use wasmtime::component::{ComponentType, Lower};
use x509_parser::prelude::{GeneralName, X509Certificate, X509Name};

use super::failure::{Failure, Kind, check_size};

/// The limit of rustls for a whole chain.
const CERTIFICATE_BYTES_MAX: usize = 64 << 10;

type Pairs = Vec<(String, String)>;

#[derive(Debug, ComponentType, Lower)]
#[component(record)]
pub(super) struct Description {
    version: u32,
    #[component(name = "serial-number")]
    serial_number: String,
    subject: Pairs,
    issuer: Pairs,
    #[component(name = "not-before")]
    not_before: i64,
    #[component(name = "not-after")]
    not_after: i64,
    #[component(name = "alternative-names")]
    alternative_names: Pairs,
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Failure> {
    check_size("a certificate", der.len(), CERTIFICATE_BYTES_MAX)?;
    let parsed = x509_parser::parse_x509_certificate(der).map(|(_, certificate)| certificate);
    parsed.map_err(|error| {
        Failure::new(Kind::BadCertificate, format!("invalid certificate: {error}"))
    })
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

pub(super) fn has_alternative_name(der: &[u8], name: &ServerName<'_>) -> bool {
    let der = CertificateDer::from(der);
    ParsedCertificate::try_from(&der).is_ok_and(|parsed| verify_server_name(&parsed, name).is_ok())
}

/// Whether the subject's common name is a host's name, and no alternative DNS name overrides it.
pub(super) fn has_only_common_name(der: &[u8], name: &ServerName<'_>) -> bool {
    let (Ok(certificate), ServerName::DnsName(name)) = (parse(der), name) else { return false };
    let name = name.as_ref().trim_end_matches('.');
    let matches = |common: &str| match (common.strip_prefix("*."), name.split_once('.')) {
        (Some(domain), Some((_, rest))) => {
            domain.contains('.') && domain.eq_ignore_ascii_case(rest)
        }
        _ => common.eq_ignore_ascii_case(name),
    };
    certificate.subject_alternative_name().is_ok()
        && alternative_names(&certificate).iter().all(|(kind, _)| kind != "DNS")
        && certificate.subject().iter_common_name().any(|it| it.as_str().is_ok_and(matches))
}

/// Each kind of name, as OpenSSL calls it, and its value.
pub(super) fn alternative_names(certificate: &X509Certificate<'_>) -> Pairs {
    let Ok(Some(extension)) = certificate.subject_alternative_name() else { return Vec::new() };
    let names = extension.value.general_names.iter().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some(("DNS", (*name).to_owned())),
        GeneralName::URI(uri) => Some(("URI", (*uri).to_owned())),
        GeneralName::RFC822Name(address) => Some(("email", (*address).to_owned())),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            Some(("IP Address", address.ok()?.to_string()))
        }
        _ => None,
    });
    names.map(|(kind, value)| (kind.to_owned(), value)).collect()
}

fn attributes(name: &X509Name<'_>) -> Pairs {
    let pairs = name.iter_attributes().map(|attribute| {
        let value = String::from_utf8_lossy(attribute.as_slice());
        (attribute.attr_type().to_id_string(), value.into_owned())
    });
    pairs.collect()
}
