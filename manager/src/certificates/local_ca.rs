//! The CA for routes in development and on closed networks.

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use skep_api::{CertificateSource, KeyText, Result, RouteCertificate};
use skep_manager_core::View;
use skep_manager_core::certificates::LocalCa;
use time::{Duration, OffsetDateTime};

use super::{internal, now, write, x509};
use crate::raft::Group;

const ROOT_LIFETIME: Duration = Duration::days(20 * 365);
const LEAF_LIFETIME: Duration = Duration::days(90);
/// Allows for clients whose clocks are behind.
const BACKDATE: Duration = Duration::HOUR;

/// The swarm's local CA, which is created on first use.
pub(crate) async fn local_ca(group: &Group) -> Result<LocalCa> {
    let stored = |view: &View| view.get::<LocalCa>(LocalCa::KEY).cloned();
    let view = group.reader().view();
    if let Some(ca) = stored(&view) {
        return Ok(ca);
    }
    // Trust stores confuse different roots that share a name.
    let swarm = view.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default();
    let new = generate(&format!("Skep local CA {swarm}"), now(group))?;
    write(group, |view| match stored(view) {
        None => vec![view.put_record(LocalCa::KEY, "", &new)],
        Some(_) => Vec::new(),
    })
    .await?;
    Ok(stored(&group.reader().view()).unwrap_or(new))
}

pub(super) fn generate(name: &str, now: u64) -> Result<LocalCa> {
    let mut params = params(name, now, ROOT_LIFETIME);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate().map_err(internal)?;
    let mut ca = LocalCa::default();
    ca.certificate = params.self_signed(&key).map_err(internal)?.pem();
    ca.key = KeyText(key.serialize_pem());
    Ok(ca)
}

/// A certificate with a new key for each host.
pub(super) fn sign(ca: &LocalCa, hosts: &[String], now: u64) -> Result<Vec<RouteCertificate>> {
    let key = KeyPair::from_pem(&ca.key.0).map_err(internal)?;
    let issuer = Issuer::from_ca_cert_pem(&ca.certificate, key).map_err(internal)?;
    let sign = |host: &String| {
        // A common name is too short for some hosts, and clients ignore it.
        let mut params = params("Skep route", now, LEAF_LIFETIME);
        let name = host.as_str().try_into().map_err(internal)?;
        params.subject_alt_names = vec![rcgen::SanType::DnsName(name)];
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(internal)?;
        let leaf = params.signed_by(&key, &issuer).map_err(internal)?;
        let pem = KeyText(leaf.pem() + &KeyText(key.serialize_pem()).0);
        x509::read(host, CertificateSource::Local, &pem.0).map_err(internal)
    };
    hosts.iter().map(sign).collect()
}

fn params(name: &str, now: u64, lifetime: Duration) -> CertificateParams {
    let now = OffsetDateTime::UNIX_EPOCH + std::time::Duration::from_secs(now);
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    (params.not_before, params.not_after) = (now - BACKDATE, now + lifetime);
    params
}
