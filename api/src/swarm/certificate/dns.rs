//! The settings for ACME's DNS-01 challenge, and the keys that come with ACME's settings.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::KeyText;
use crate::swarm::tenant::domain;
use crate::{Error, Result, excerpt};

const DNS_PORT: u16 = 53;
/// Each is asked in every round of a propagation check.
const RESOLVERS_MAX: usize = 8;
const RFC_2136: &str = "rfc2136://";

/// How a swarm publishes DNS-01 challenges.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AcmeDns {
    /// What changes the records. DNS-01 is off without one.
    pub provider: Option<DnsProvider>,
    /// The key that signs updates.
    pub key: Option<TsigKey>,
    /// The servers to ask, as `HOST:PORT`, instead of the system's resolvers and the zone's servers.
    pub resolvers: Vec<String>,
}

/// What adds and removes TXT records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DnsProvider {
    /// Dynamic updates at this `HOST:PORT`.
    Rfc2136(String),
    /// The program that the leader's daemon was started with.
    Hook,
}

/// A key for signing DNS messages (RFC 8945).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TsigKey {
    /// Its name, in lower case and without a final dot.
    pub name: String,
    /// `hmac-sha256`, `hmac-sha384` or `hmac-sha512`.
    pub algorithm: String,
    /// The secret in Base64.
    pub secret: KeyText,
}

/// The credentials that bind a new ACME account to an account at its CA.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ExternalAccount {
    /// The key's ID.
    pub kid: String,
    /// The HMAC key in Base64url, without padding.
    pub key: KeyText,
}

impl AcmeDns {
    /// Whether nothing is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn set_provider(&mut self, value: &str) -> Result<()> {
        self.provider = match value {
            "" | "off" => None,
            "hook" => Some(DnsProvider::Hook),
            _ => {
                let server = value.strip_prefix(RFC_2136).and_then(server);
                let rule = "`rfc2136://HOST[:PORT]`, `hook` or `off`";
                Some(DnsProvider::Rfc2136(server.ok_or_else(|| invalid("acme-dns", rule, value))?))
            }
        };
        Ok(())
    }

    /// The key as it is shown stands for the stored key, so that settings can be written back.
    pub(super) fn set_key(&mut self, value: &str) -> Result<()> {
        if value.is_empty() {
            self.key = None;
        } else if self.key.as_ref().is_none_or(|key| key.to_string() != value) {
            self.key = Some(TsigKey::parse(value)?);
        }
        Ok(())
    }

    pub(super) fn set_resolvers(&mut self, list: &str) -> Result<()> {
        let refused = |text| {
            let rule =
                format!("at most {RESOLVERS_MAX} servers like 192.0.2.1 or ns.example.com:53");
            invalid("acme-dns-resolver", &rule, text)
        };
        let entries = list.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        let servers = entries.map(|entry| server(entry).ok_or_else(|| refused(entry)));
        let servers: Vec<_> = servers.collect::<Result<_>>()?;
        if servers.len() > RESOLVERS_MAX {
            return Err(refused(list));
        }
        self.resolvers = servers;
        Ok(())
    }
}

impl TsigKey {
    /// Reads `[ALGORITHM:]NAME:SECRET`, or the output of `tsig-keygen` or `keymgr -t`. Errors never
    /// quote the text.
    fn parse(text: &str) -> Result<Self> {
        let refused = |rule: &str| {
            Error::invalid(format!("acme-dns-key must have {rule}"))
                .hint("create a key with `tsig-keygen skep` or `keymgr -t skep`")
        };
        let is_comment = |line: &str| ["#", "//", "/*"].iter().any(|mark| line.starts_with(*mark));
        let lines = Vec::from_iter(text.lines().map(str::trim).filter(|line| !is_comment(line)));
        let mut joined = Zeroizing::new(lines.join(" "));
        // BIND ignores spaces in a secret, and `dnssec-keygen` puts one into long secrets.
        let mut is_quoted = false;
        joined.retain(|c| {
            is_quoted ^= c == '"';
            !(is_quoted && c.is_whitespace())
        });
        let words = joined.split([' ', '\t', '{', '}', ';', '"']);
        let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
        let after = |labels: [&str; 2]| {
            let mut found = words.windows(2).filter(|pair| labels.contains(&pair[0]));
            found.next().filter(|_| found.next().is_none()).map(|pair| pair[1])
        };
        let parts = match words[..] {
            [only] => Vec::from_iter(only.split(':').map(Some)),
            _ => [["algorithm", "algorithm:"], ["key", "id:"], ["secret", "secret:"]]
                .map(after)
                .to_vec(),
        };
        let (algorithm, name, secret) = match parts[..] {
            [Some(name), Some(secret)] => ("hmac-sha256", name, secret),
            [Some(algorithm), Some(name), Some(secret)] => (algorithm, name, secret),
            _ => return Err(refused("one key, as in BIND's or Knot's configuration")),
        };
        let algorithm = algorithm.to_ascii_lowercase();
        if !["hmac-sha256", "hmac-sha384", "hmac-sha512"].contains(&algorithm.as_str()) {
            return Err(refused("the algorithm hmac-sha256, hmac-sha384 or hmac-sha512"));
        }
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        // Unlike a host name, a key's name may end with a number.
        domain(&format!("{name}.x")).ok_or_else(|| refused("a DNS name as the key's name"))?;
        let key = Self { name, algorithm, secret: KeyText(secret.to_owned()) };
        if key.secret_bytes().is_empty() { Err(refused("a secret in Base64")) } else { Ok(key) }
    }

    /// The decoded secret.
    pub fn secret_bytes(&self) -> Zeroizing<Vec<u8>> {
        BASE64_STANDARD.decode(&self.secret.0).unwrap_or_default().into()
    }
}

impl ExternalAccount {
    /// How a stored key is shown. Setting this value changes nothing.
    pub(super) const HIDDEN: &'static str = "(hidden)";

    /// Whether nothing is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The decoded key.
    pub fn key_bytes(&self) -> Zeroizing<Vec<u8>> {
        BASE64_URL_SAFE_NO_PAD.decode(&self.key.0).unwrap_or_default().into()
    }

    pub(super) fn set_kid(&mut self, value: &str) -> Result<()> {
        if !value.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(invalid("acme-eab-kid", "the key ID from your CA, without spaces", value));
        }
        value.clone_into(&mut self.kid);
        Ok(())
    }

    /// CAs hand out the key in either alphabet of Base64, with or without padding.
    pub(super) fn set_key(&mut self, value: &str) -> Result<()> {
        if value == Self::HIDDEN {
            return Ok(());
        }
        let key = KeyText(value.trim().trim_end_matches('=').replace('+', "-").replace('/', "_"));
        let new = Self { key, kid: self.kid.clone() };
        if !value.is_empty() && new.key_bytes().is_empty() {
            return Err(Error::invalid(
                "acme-eab-key must be the HMAC key from your CA, in Base64",
            ));
        }
        *self = new;
        Ok(())
    }
}

/// As `--acme-dns` accepts it.
impl fmt::Display for DnsProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rfc2136(server) => write!(f, "{RFC_2136}{server}"),
            Self::Hook => f.write_str("hook"),
        }
    }
}

/// Without the secret.
impl fmt::Display for TsigKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.algorithm)
    }
}

/// `HOST[:PORT]`, with the port filled in.
fn server(text: &str) -> Option<String> {
    if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Some(SocketAddr::new(ip, DNS_PORT).to_string());
    }
    if let Ok(address) = text.parse::<SocketAddr>() {
        return (address.port() != 0).then(|| address.to_string());
    }
    let (host, port) = match text.split_once(':') {
        Some((host, port)) => (host, port.parse::<NonZeroU16>().ok()?.get()),
        None => (text, DNS_PORT),
    };
    Some(format!("{}:{port}", domain(host)?))
}

fn invalid(name: &str, rule: &str, value: &str) -> Error {
    // What precedes `@` may be a password.
    let shown = value.rsplit_once('@').map_or(value.to_owned(), |(_, rest)| format!("...@{rest}"));
    Error::invalid(format!("{name} must be {rule}, got `{}`", excerpt(&shown)))
}

#[cfg(test)]
mod tests {
    use crate::SwarmSettings;

    const SECRET: &str = "c2Vj/mV0IQ==";

    #[test]
    fn keys_are_stored_and_never_shown() {
        let mut settings = SwarmSettings::default();
        for (name, value) in [
            ("acme-dns", "rfc2136://NS.example.com."),
            ("acme-dns-resolver", "::1, 192.0.2.1:54"),
            ("acme-eab-kid", "kid"),
            ("acme-eab-key", &format!("{SECRET}\n")),
        ] {
            settings.set(name, value).unwrap();
        }
        let stored = r#"{"directory":"","email":"","ca":"","dns":{"provider":{"rfc2136":"ns.example.com:53"},"key":{"name":"k.1","algorithm":"hmac-sha256","secret":"c2Vj/mV0IQ=="},"resolvers":["[::1]:53","192.0.2.1:54"]},"external_account":{"kid":"kid","key":"c2Vj_mV0IQ"}}"#;
        for file in [
            format!("k.1:{SECRET}\n"),
            format!("HMAC-SHA256:K.1.:{SECRET}"),
            format!("key \"k.1\" {{\r\n\talgorithm hmac-sha256;\r\n\tsecret \"{SECRET}\";\r\n}};"),
            "// a\nkey k.1 { algorithm hmac-sha256; secret \"c2Vj\n /mV0 IQ==\"; };".to_owned(),
            format!("# a:b\nkey:\n  - id: k.1\n    algorithm: hmac-sha256\n    secret: {SECRET}\n"),
        ] {
            settings.set("acme-dns-key", "").unwrap();
            settings.set("acme-dns-key", &file).unwrap();
            assert_eq!(serde_json::to_string(&settings.acme).unwrap(), stored, "{file}");
        }
        assert!(!format!("{settings:?}{:?}", settings.values()).contains("c2Vj"));
        settings.values().iter().try_for_each(|(name, value)| settings.set(name, value)).unwrap();
        assert_eq!(settings.acme, serde_json::from_str(stored).unwrap());
    }

    #[test]
    fn invalid_values_change_nothing_and_no_error_has_a_key() {
        let mut settings = SwarmSettings::default();
        let key = format!("key k {{ algorithm hmac-sha256; secret {SECRET}; }};");
        for (name, value) in [
            ("acme-dns", "ns.example.com"),
            ("acme-dns", "/usr/bin/hook"),
            ("acme-dns", "rfc2136://user:c2Vj@ns.example.com"),
            ("acme-dns-resolver", "192.0.2.1:0"),
            ("acme-dns-resolver", &"::1,".repeat(9)),
            ("acme-dns-key", SECRET),
            ("acme-dns-key", "\n"),
            ("acme-dns-key", "k:c2Vj!"),
            ("acme-dns-key", &format!("hmac-md5:k:{SECRET}")),
            ("acme-dns-key", &key.repeat(2)),
            ("acme-eab-kid", "a b"),
            ("acme-eab-key", "c2Vj!"),
            ("acme-eab-key", "\n"),
        ] {
            let error = settings.set(name, value).expect_err(value);
            assert!(!format!("{error:?}").contains("c2Vj"), "{error:?}");
        }
        assert!(settings.acme.is_empty());
    }
}
