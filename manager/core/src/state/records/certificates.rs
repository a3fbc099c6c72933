//! The records of routes' certificates and of their issuers.

use serde::{Deserialize, Serialize};
use skep_api::{KeyText, Record, RouteCertificate};

/// The CA that signs the certificates of routes with no other source. It is separate from the
/// swarm's CA, so that trusting it in a browser does not extend to nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LocalCa {
    /// The root certificate in PEM.
    pub certificate: String,
    /// Its key in PEM.
    pub key: KeyText,
}

/// The swarm's account at an ACME server. Its record's key is the directory URL.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AcmeAccount {
    /// The account's URL; empty until it is registered.
    pub url: String,
    /// Its key, as PKCS #8 in Base64.
    pub key: KeyText,
    /// The contact address that the server has.
    pub email: String,
    /// The ID of the external account that it is bound to, if any.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub external_kid: String,
    /// When a whole burst of orders is available again.
    pub(crate) refilled_at: u64,
    pub(crate) paused_until: u64,
}

/// An order that the ACME server has accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingOrder {
    /// The order's URL.
    pub url: String,
    /// The key of the future certificate, in PEM.
    pub key: KeyText,
}

/// An unfinished replacement of a host's certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Renewal {
    pub(crate) directory: String,
    /// A digest of the ACME settings of the last attempt. Correcting them ends the back-off.
    pub(crate) settings: String,
    pub(crate) requested: bool,
    pub(crate) order: Option<PendingOrder>,
    pub(crate) failures: usize,
    pub(crate) retry_at: u64,
    /// The end of the server's `Retry-After`, which nothing shortens.
    pub(crate) limited_until: u64,
    pub(crate) error: String,
}

/// An ACME certificate that no route uses. It is kept until it expires, so that deploying the route
/// again orders nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Retired(pub(crate) RouteCertificate);

impl Record for LocalCa {
    const KIND: &'static str = "route-ca";
}

impl Record for AcmeAccount {
    const KIND: &'static str = "acme-account";
}

impl Record for Renewal {
    const KIND: &'static str = "certificate-renewal";
}

impl Record for Retired {
    const KIND: &'static str = "retired-certificate";
}

impl LocalCa {
    /// The key of its one record.
    pub const KEY: &'static str = "local";
}

/// A TXT record that may exist for the order of a host. It is stored before the record is added, so
/// that any later leader removes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DnsChallenge {
    /// The record's name after following aliases, without a final dot.
    pub name: String,
    /// Its text.
    pub value: String,
    pub(crate) failures: usize,
    pub(crate) retry_at: u64,
}

impl Record for DnsChallenge {
    const KIND: &'static str = "dns-challenge";
}
