//! TLS certificates of routes: how managers store them and nodes receive them.

mod dns;

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use zeroize::ZeroizeOnDrop;

pub use self::dns::{AcmeDns, DnsProvider, ExternalAccount, TsigKey};
use crate::{Error, Record, Result, SecretBytes, Time};

/// Where a certificate came from.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CertificateSource {
    /// The swarm's local CA.
    #[default]
    Local,
    /// The ACME server with this directory URL.
    Acme(String),
    /// The secret with this id.
    Secret(String),
}

impl CertificateSource {
    /// `local`, `acme` or `secret`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Acme(_) => "acme",
            Self::Secret(_) => "secret",
        }
    }
}

/// Text that contains a private key. It is never printed, and is overwritten when dropped.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, ZeroizeOnDrop)]
pub struct KeyText(pub String);

impl fmt::Debug for KeyText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyText({} bytes)", self.0.len())
    }
}

/// The certificate that nodes serve for a host. Its record's key is the host.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteCertificate {
    /// The host as its routes name it, which may be a wildcard.
    pub host: String,
    /// Where it came from.
    pub source: CertificateSource,
    /// The issuer's name, for display.
    pub issuer: String,
    /// The start of its validity, in seconds since 1970.
    pub not_before: u64,
    /// The end of its validity, in seconds since 1970.
    pub not_after: u64,
    /// The chain and the private key in PEM.
    pub pem: KeyText,
    /// The response to the pending HTTP-01 challenge: `TOKEN.THUMBPRINT`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub challenge: Option<String>,
}

impl RouteCertificate {
    /// Nodes receive the certificates in this many items. One item would be sent again for each
    /// renewal, and an item per host would lock a memory page for each.
    pub const SHARDS: usize = 64;

    /// The shard that carries the certificate of `host`. Managers and workers must agree on it.
    pub fn shard(host: &str) -> usize {
        host.bytes().fold(0, |sum, byte| (sum * 37 + usize::from(byte)) % Self::SHARDS)
    }

    /// The JSON in which a shard is sent and cached.
    pub fn encode_shard(certificates: &[Self]) -> SecretBytes {
        // A buffer that grew would leave copies of the keys in freed memory.
        let room = certificates.iter().map(|one| one.pem.0.len() * 9 / 8 + 1024);
        let mut json = Vec::with_capacity(room.sum());
        serde_json::to_writer(&mut json, certificates).expect("there are no maps");
        SecretBytes::new(json)
    }

    /// The inverse of [`Self::encode_shard`]. It returns no error, because the parser's could quote a key.
    pub fn decode_shard(json: &SecretBytes) -> Option<Arc<[Self]>> {
        serde_json::from_slice::<Vec<_>>(json.expose()).ok().map(Arc::from)
    }

    /// Only its host and source, which tell an offline node whether the host requires HTTPS.
    pub fn without_key(&self) -> Self {
        Self { host: self.host.clone(), source: self.source.clone(), ..Self::default() }
    }
}

impl Record for RouteCertificate {
    const KIND: &'static str = "certificate";
}

/// The state of a host's certificate, for display.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CertificateStatus {
    /// `acme`, `secret` or `local`; empty while the host has no certificate.
    pub source: String,
    /// The issuer's name.
    pub issuer: String,
    /// When it expires.
    pub expires_at: Option<Time>,
    /// When the swarm next tries to replace it.
    pub renews_at: Option<Time>,
    /// Why the wanted certificate could not be obtained; empty if nothing failed.
    pub error: String,
}

/// How a swarm orders certificates.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AcmeSettings {
    /// The server's directory URL. ACME is off while it is empty.
    pub directory: String,
    /// The account's contact address, if any.
    pub email: String,
    /// Root certificates in PEM that the server is verified against, instead of the system's.
    pub ca: String,
    /// How wildcards are validated.
    #[serde(skip_serializing_if = "AcmeDns::is_empty")]
    pub dns: AcmeDns,
    /// What the server requires of a new account.
    #[serde(skip_serializing_if = "ExternalAccount::is_empty")]
    pub external_account: ExternalAccount,
}

impl AcmeSettings {
    /// Room for a few dozen roots; the settings are decoded for every grant.
    const VALUE_BYTES_MAX: usize = 64 << 10;

    /// Whether nothing is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<()> {
        if value.len() > Self::VALUE_BYTES_MAX {
            return Err(Error::invalid(format!("{name} must be at most 64 KiB")));
        }
        let invalid = |rule| Error::invalid(format!("{name} must be {rule}, got `{value}`"));
        let is_word = |text: &str| {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._~:/[]%+=?&'".contains(c);
            !text.is_empty() && !text.starts_with(['/', ':']) && text.chars().all(is_plain)
        };
        match name {
            "acme-directory" => {
                self.directory = match value {
                    "" | "off" => "",
                    "letsencrypt" => "https://acme-v02.api.letsencrypt.org/directory",
                    "letsencrypt-staging" => {
                        "https://acme-staging-v02.api.letsencrypt.org/directory"
                    }
                    url if url.strip_prefix("https://").is_some_and(is_word) => url,
                    _ => {
                        return Err(invalid(
                            "an https:// URL, `letsencrypt`, `letsencrypt-staging` or `off`",
                        ));
                    }
                }
                .to_owned();
            }
            "acme-email" => {
                let parts = value.split_once('@');
                if !value.is_empty() && !parts.is_some_and(|(a, b)| is_word(a) && is_word(b)) {
                    return Err(invalid("one address such as admin@example.com"));
                }
                self.email = value.to_owned();
            }
            "acme-dns" => self.dns.set_provider(value)?,
            "acme-dns-key" => self.dns.set_key(value)?,
            "acme-dns-resolver" => self.dns.set_resolvers(value)?,
            "acme-eab-kid" => self.external_account.set_kid(value)?,
            "acme-eab-key" => self.external_account.set_key(value)?,
            _ => {
                // Every user of the swarm can read the settings.
                let is_pem = value.contains("-----BEGIN CERTIFICATE-----");
                if !value.is_empty() && (!is_pem || value.contains("PRIVATE KEY")) {
                    return Err(Error::invalid(format!(
                        "{name} must contain certificates in PEM format and no private key"
                    )));
                }
                self.ca = value.to_owned();
            }
        }
        Ok(())
    }

    /// Every user of the swarm can read these, so they contain no key.
    pub(crate) fn values(&self) -> impl Iterator<Item = (String, String)> {
        let (dns, account) = (&self.dns, &self.external_account);
        let account_key = if account.key.0.is_empty() { "" } else { ExternalAccount::HIDDEN };
        let values = [
            ("acme-directory", self.directory.clone()),
            ("acme-email", self.email.clone()),
            ("acme-ca", self.ca.clone()),
            ("acme-dns", dns.provider.as_ref().map(ToString::to_string).unwrap_or_default()),
            ("acme-dns-key", dns.key.as_ref().map(ToString::to_string).unwrap_or_default()),
            ("acme-dns-resolver", dns.resolvers.join(",")),
            ("acme-eab-kid", account.kid.clone()),
            ("acme-eab-key", account_key.to_owned()),
        ];
        values.into_iter().map(|(name, value)| (name.to_owned(), value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_acme_settings_change_nothing() {
        let mut settings = AcmeSettings::default();
        for (name, value) in [
            ("acme-directory", "http://ca.test/dir"),
            ("acme-directory", "https://"),
            ("acme-directory", "https://user:password@ca.test/"),
            ("acme-directory", "https://ca.test/a b"),
            ("acme-email", "admin"),
            ("acme-email", "a@b.test,c@d.test"),
            ("acme-ca", "text"),
            ("acme-ca", "-----BEGIN CERTIFICATE-----\n-----BEGIN PRIVATE KEY-----"),
        ] {
            assert!(settings.set(name, value).is_err(), "{value}");
        }
        assert!(settings.is_empty());
    }
}
