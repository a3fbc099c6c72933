//! What OpenSSL requires of each certificate in a server's chain, including the trusted one.

use rustls::pki_types::UnixTime;
use x509_parser::prelude::{ParsedExtension, X509Certificate};

use super::certificate::{fault, is_self_issued};
use super::failure::{Failure, Kind};

/// The extensions that decide about a chain, and so must be readable.
const APPLIED: [&str; 8] = [
    "2.5.29.14",             // subjectKeyIdentifier
    "2.5.29.15",             // keyUsage
    "2.5.29.17",             // subjectAltName
    "2.5.29.19",             // basicConstraints
    "2.5.29.30",             // nameConstraints
    "2.5.29.35",             // authorityKeyIdentifier
    "2.5.29.37",             // extendedKeyUsage
    "2.16.840.1.113730.1.1", // nsCertType
];
/// Of those, the identifiers of keys must not be critical.
const NEVER_CRITICAL: [&str; 2] = ["2.5.29.14", "2.5.29.35"];
/// These may be critical, but have no effect unless a client asks for a policy or for revocation.
const IGNORED: [&str; 6] = [
    "2.5.29.31",            // cRLDistributionPoints
    "2.5.29.32",            // certificatePolicies
    "2.5.29.33",            // policyMappings
    "2.5.29.36",            // policyConstraints
    "2.5.29.54",            // inhibitAnyPolicy
    "1.3.6.1.5.5.7.48.1.5", // OCSP's noCheck
];
/// OpenSSL applies these even if they are not critical.
const REFUSED: [&str; 3] = [
    "1.3.6.1.5.5.7.1.7",  // the addresses of RFC 3779
    "1.3.6.1.5.5.7.1.8",  // its autonomous systems
    "1.3.6.1.5.5.7.1.14", // proxyCertInfo
];

/// A server's certificate may also be marked as an authority, as `openssl req -x509` does.
pub(super) fn check_server(server: &X509Certificate<'_>, now: UnixTime) -> Result<(), Failure> {
    check_any(server, now)?;
    for extension in server.iter_extensions() {
        let rule = match extension.parsed_extension() {
            ParsedExtension::KeyUsage(it)
                if !(it.digital_signature() || it.key_encipherment() || it.key_agreement()) =>
            {
                "is not for servers; its keyUsage needs digitalSignature"
            }
            ParsedExtension::NSCertType(it) if !it.ssl_server() => {
                "is not for servers; its nsCertType needs `server`"
            }
            _ => continue,
        };
        return Err(fault(server, rule));
    }
    Ok(())
}

/// `below` starts with the server's certificate, and ends with the one that `issuer` signed.
pub(super) fn check_issuer(
    issuer: &X509Certificate<'_>,
    below: &[X509Certificate<'_>],
    is_trusted: bool,
    now: UnixTime,
) -> Result<(), Failure> {
    check_any(issuer, now)?;
    let signs = issuer.key_usage().ok().flatten().map(|usage| usage.value.key_cert_sign());
    let constraints = issuer.basic_constraints().ok().flatten().map(|it| it.value);
    let is_old_root = issuer.version().0 == 0 && is_self_issued(issuer);
    if !constraints.map_or(is_trusted && (is_old_root || signs.is_some()), |it| it.ca) {
        return Err(fault(issuer, "cannot issue others; its basicConstraints need CA:TRUE"));
    }
    if signs == Some(false) {
        return Err(fault(issuer, "cannot issue others; its keyUsage needs keyCertSign"));
    }
    let count = below.iter().skip(1).filter(|it| !is_self_issued(it)).count();
    match constraints.and_then(|it| it.path_len_constraint) {
        Some(max) if count > max as usize => {
            let rule = format!("allows {max} intermediates by its pathlen, and has {count}");
            Err(fault(issuer, &rule))
        }
        _ => Ok(()),
    }
}

fn check_any(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), Failure> {
    check_dates(certificate, now)?;
    if certificate.extensions_map().is_err() {
        return Err(fault(certificate, "has an extension twice"));
    }
    for extension in certificate.iter_extensions() {
        let id = extension.oid.to_id_string();
        let is_in = |list: &[&str]| list.contains(&id.as_str());
        let may_be_critical = is_in(&IGNORED) || (is_in(&APPLIED) && !is_in(&NEVER_CRITICAL));
        let rule = match extension.parsed_extension() {
            _ if is_in(&REFUSED) => format!("has the unsupported extension {id}"),
            _ if extension.critical && !may_be_critical => {
                format!("has the unsupported critical extension {id}")
            }
            ParsedExtension::ParseError { .. } if is_in(&APPLIED) => {
                format!("has the malformed extension {id}")
            }
            ParsedExtension::ExtendedKeyUsage(it) if !it.server_auth => {
                "is not for servers; its extendedKeyUsage needs serverAuth".to_owned()
            }
            _ => continue,
        };
        return Err(fault(certificate, &rule));
    }
    Ok(())
}

fn check_dates(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), Failure> {
    let validity = certificate.validity();
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let (kind, rule) = if now < validity.not_before.timestamp() {
        (Kind::NotYetValid, format!("is valid from {}", validity.not_before))
    } else if now > validity.not_after.timestamp() {
        (Kind::Expired, format!("expired on {}", validity.not_after))
    } else {
        return Ok(());
    };
    Err(Failure { kind, ..fault(certificate, &rule) })
}
