//! The values of the long form's keys that protect a route or change its responses.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::parse::refused;
use crate::swarm::trusted_proxies::parse_network;
use crate::{Error, Result, RouteSpec, ServiceOption, parse_duration};

/// Nodes scan the list for each request. Large CDNs publish a few hundred ranges.
const NETWORKS_MAX: usize = 512;
/// Nodes copy the headers into each response. A long Content-Security-Policy has about 4 KiB.
const HEADERS_MAX: usize = 32;
const HEADERS_BYTES_MAX: usize = 8 << 10;
/// A line in a browser's dialog.
const REALM_BYTES_MAX: usize = 100;
/// A paragraph.
const MESSAGE_BYTES_MAX: usize = 1000;
/// The headers that describe a connection, or how a body is delimited and encoded.
const FRAMING_HEADERS: [&str; 11] = [
    "connection",
    "content-encoding",
    "content-length",
    "content-range",
    "keep-alive",
    "proxy-connection",
    "sec-websocket-accept",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// HTTP's Basic authentication (RFC 7617).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BasicAuth {
    /// The name of the secret that holds an [htpasswd file](crate::PasswordFile).
    pub secret: String,
    /// Printable ASCII without quotes and backslashes.
    pub realm: String,
}

/// The response of a route that is in maintenance.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Maintenance {
    /// Plain text for visitors; empty for the default.
    pub message: String,
    /// The value of `Retry-After`.
    pub retry_after: Option<Duration>,
    /// The clients that still reach the service.
    pub allow_from: Option<ClientNetworks>,
}

/// One or more networks. The text form separates them by commas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClientNetworks(Vec<IpNet>);

impl ClientNetworks {
    /// Whether one of the networks has `addr`. An IPv4-mapped address counts as IPv4.
    pub fn contains(&self, addr: IpAddr) -> bool {
        let addr = addr.to_canonical();
        self.0.iter().any(|network| network.contains(&addr))
    }

    /// The addresses in both lists, as far as one list can hold them. A list cannot be empty, so
    /// without any it has an address of the discard prefix (RFC 6666), which no client has.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let mut all = Vec::from_iter(self.0.iter().map(|network| (network.trunc(), 0)));
        all.extend(other.0.iter().map(|network| (network.trunc(), 1)));
        // Each network then follows those that contain it.
        all.sort_unstable();
        let mut widest: [Option<IpNet>; 2] = [None; 2];
        let mut common = Vec::new();
        for (network, side) in all {
            let is_in = |outer: Option<IpNet>| outer.is_some_and(|it| it.contains(&network));
            if is_in(widest[1 - side]) && !is_in(common.last().copied()) {
                common.push(network);
            }
            if !is_in(widest[side]) {
                widest[side] = Some(network);
            }
        }
        common.truncate(NETWORKS_MAX);
        if common.is_empty() {
            common.push(IpNet::from(IpAddr::from([0x100_u16, 0, 0, 0, 0, 0, 0, 0])));
        }
        Self(common)
    }
}

impl TryFrom<String> for ClientNetworks {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        let rule = "a list of IP addresses and networks such as `192.0.2.0/24`";
        let network = |text: &str| {
            parse_network(text.trim()).ok_or_else(|| refused("allow_from", text, rule))
        };
        let mut networks = text.split(',').map(network).collect::<Result<Vec<_>>>()?;
        networks.sort_unstable();
        networks.dedup();
        if networks.len() > NETWORKS_MAX {
            return Err(refused("allow_from", &text, &format!("at most {NETWORKS_MAX} networks")));
        }
        Ok(Self(networks))
    }
}

impl fmt::Display for ClientNetworks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.iter().map(IpNet::to_string)).join(","))
    }
}

impl From<ClientNetworks> for String {
    fn from(networks: ClientNetworks) -> Self {
        networks.to_string()
    }
}

/// Its errors never quote the value: other proxies take password hashes here.
pub(super) fn basic_auth(value: &Value) -> Result<BasicAuth> {
    let invalid = || {
        Error::invalid_option(
            RouteSpec::LABEL,
            "basic_auth must be the name of a secret, or `{secret: NAME, realm: TEXT}`",
        )
        .hint("store the users in a secret: `htpasswd -nB USER | skep secret create NAME -`")
    };
    let mut auth = BasicAuth { secret: String::new(), realm: "Restricted".to_owned() };
    match value {
        Value::String(name) => auth.secret.clone_from(name),
        Value::Object(fields) => {
            for (key, value) in fields {
                match key.as_str() {
                    "secret" => auth.secret = ServiceOption::label_value(value),
                    "realm" => auth.realm = ServiceOption::label_value(value),
                    _ => return Err(invalid()),
                }
            }
        }
        _ => return Err(invalid()),
    }
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if auth.secret.is_empty() || !auth.secret.bytes().all(is_name) {
        return Err(invalid());
    }
    if auth.realm.len() > REALM_BYTES_MAX
        || !is_printable(&auth.realm)
        || auth.realm.contains(['"', '\\'])
    {
        let rule = format!("at most {REALM_BYTES_MAX} ASCII characters, without `\"` and `\\`");
        return Err(refused("realm", &auth.realm, &rule));
    }
    Ok(auth)
}

pub(super) fn maintenance(value: &Value) -> Result<Option<Maintenance>> {
    let Value::Object(fields) = value else {
        let text = ServiceOption::label_value(value);
        let rule = "`true`, `false` or a mapping such as `{message: Back at noon}`";
        let is_on: bool = text.parse().map_err(|_| refused("maintenance", &text, rule))?;
        return Ok(is_on.then(Maintenance::default));
    };
    let mut maintenance = Maintenance::default();
    for (key, value) in fields {
        let text = ServiceOption::label_value(value);
        match key.as_str() {
            "message" if value.is_array() || value.is_object() => {
                return Err(refused(key, &text, "text").hint("put it in quotes"));
            }
            "message" if text.len() <= MESSAGE_BYTES_MAX => maintenance.message = text,
            "message" => {
                return Err(refused(
                    key,
                    &text,
                    &format!("at most {MESSAGE_BYTES_MAX} bytes long"),
                ));
            }
            "retry_after" => {
                let delay = parse_duration(&text).ok().filter(|delay| delay.as_secs() > 0);
                let rule = "a duration of at least 1s, such as `10m`";
                maintenance.retry_after = Some(delay.ok_or_else(|| refused(key, &text, rule))?);
            }
            "allow_from" => maintenance.allow_from = Some(text.try_into()?),
            _ => return Err(refused("maintenance key", key, "message, retry_after or allow_from")),
        }
    }
    Ok(Some(maintenance))
}

pub(super) fn headers(value: &Value) -> Result<BTreeMap<String, String>> {
    let Value::Object(fields) = value else {
        let rule = "a mapping such as `{X-Frame-Options: DENY}`";
        return Err(refused("headers", &value.to_string(), rule));
    };
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    let mut headers = BTreeMap::new();
    for (written, value) in fields {
        let name = written.to_ascii_lowercase();
        // In Caddy, a leading sign removes or appends.
        let starts_well = name.starts_with(|first: char| first.is_ascii_alphanumeric());
        if !starts_well || !name.bytes().all(is_token) {
            return Err(refused("header", written, "a name such as `X-Frame-Options`")
                .hint("to remove a header, give it an empty value"));
        }
        if FRAMING_HEADERS.contains(&name.as_str()) {
            return Err(refused("header", written, "left out, because it describes the transfer"));
        }
        let text = ServiceOption::label_value(value).trim().to_owned();
        if value.is_array() || value.is_object() || !is_printable(&text) {
            let subject = format!("the value of {}", crate::excerpt(written));
            return Err(refused(&subject, &text.escape_debug().to_string(), "one line of ASCII"));
        }
        // `1.0` and `1.10` have already lost their zeros.
        if value.is_f64() {
            let subject = format!("the value of {}", crate::excerpt(written));
            return Err(refused(&subject, &text, "text, not a decimal number")
                .hint("put it in quotes, so that it stays as you wrote it"));
        }
        if headers.insert(name, text).is_some() {
            return Err(refused("header", written, "listed only once"));
        }
    }
    let bytes: usize = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    if headers.len() > HEADERS_MAX || bytes > HEADERS_BYTES_MAX {
        let rule = format!("at most {HEADERS_MAX} headers of {HEADERS_BYTES_MAX} bytes in total");
        return Err(refused("headers", &value.to_string(), &rule));
    }
    Ok(headers)
}

fn is_printable(text: &str) -> bool {
    text.bytes().all(|byte| (b' '..=b'~').contains(&byte))
}
