//! The service option `connections`, which configures the connections that a node makes for a task.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Destination, Error, Result, excerpt, parse_duration};

/// The largest pool: as many clients as Redis accepts by default.
const POOL_SIZE_MAX: usize = 10_000;

/// How a service's tasks connect to one destination.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ConnectionSettings {
    /// The text of a [`Destination`].
    pub destination: String,
    /// The most connections that one task has to one server.
    pub pool_size: Option<usize>,
    /// The age from which a connection is not reused.
    pub max_age: Option<Duration>,
    /// The target of the secret or config that has the server's certificate authorities.
    pub ca: Option<String>,
}

impl ConnectionSettings {
    /// The service label of the option.
    pub const LABEL: &'static str = "skep.connections";

    /// Parses the label's value. Errors never repeat an invalid destination, which may be a URL
    /// with a password.
    pub fn parse_all(text: &str) -> Result<Vec<Self>> {
        let invalid = |rule: &str| Error::invalid_option(Self::LABEL, rule);
        let entries: BTreeMap<String, BTreeMap<String, Value>> = serde_json::from_str(text)
            .map_err(|_| invalid(r#"must be a mapping like `{"db:5432": {"pool_size": 10}}`"#))?;
        let (count, max) = (entries.len(), Destination::LIST_MAX);
        if count > max {
            return Err(invalid(&format!("may name at most {max} destinations, got {count}")));
        }
        let mut all = Vec::new();
        for (destination, fields) in entries {
            if destination.parse::<Destination>().is_err() {
                return Err(invalid("each key must be `HOST:PORT`, without a scheme or a login")
                    .hint("write it like `db.example.com:5432` or `*.example.com:*`"));
            }
            let mut settings = Self { destination, ..Self::default() };
            for (key, value) in fields {
                let set = settings.set(&key, &value);
                set.map_err(|rule| invalid(&format!("{}: {rule}", settings.destination)))?;
            }
            all.push(settings);
        }
        Ok(all)
    }

    /// Whether they apply to a server, whose `host` is a name or an IP address without brackets.
    pub fn applies_to(&self, host: &str, port: u16) -> bool {
        let name = host.trim_end_matches('.').to_ascii_lowercase();
        let ip = host.parse().unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)).to_canonical();
        self.destination.parse::<Destination>().is_ok_and(|it| it.allows(Some(&name), ip, port))
    }

    /// Whether `ca` names the secret or config at this absolute path.
    pub fn has_ca_at(&self, path: &str) -> bool {
        let directory = self.ca.as_deref().and_then(|target| path.strip_suffix(target));
        matches!(directory, Some("" | "/" | "/run/secrets/"))
    }

    fn set(&mut self, key: &str, value: &Value) -> std::result::Result<(), String> {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let refused = |rule: &str| format!("`{key}` must be {rule}, got {:?}", excerpt(&text));
        match key {
            "pool_size" => {
                let size = text.parse().ok().filter(|size| (1..=POOL_SIZE_MAX).contains(size));
                let rule = format!("between 1 and {POOL_SIZE_MAX}");
                self.pool_size = Some(size.ok_or_else(|| refused(&rule))?);
            }
            "max_age" => {
                let age = parse_duration(&text).map_err(|_| refused("a duration like `5m`"))?;
                self.max_age = Some(age);
            }
            "ca" if value.is_string() && !text.is_empty() && !text.contains('\n') => {
                self.ca = Some(text);
            }
            "ca" => return Err(refused("the target of a secret or config")),
            _ => return Err(format!("{:?} is not `pool_size`, `max_age` or `ca`", excerpt(key))),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_match_their_servers_and_keep_their_stored_form() {
        let option = r#"{"*.db.test:5432": {"pool_size": "7", "max_age": "1m", "ca": "ca"}}"#;
        let stored = r#"{"destination":"*.db.test:5432","pool_size":7,"max_age":{"secs":60,"nanos":0},"ca":"ca"}"#;
        let settings = ConnectionSettings::parse_all(option).unwrap().remove(0);
        assert_eq!(serde_json::to_string(&settings).unwrap(), stored);
        let servers = [("A.db.test.", 5432), ("a.db.test", 5433), ("adb.test", 5432)];
        assert_eq!(servers.map(|it| settings.applies_to(it.0, it.1)), [true, false, false]);
        let paths = ["/ca", "/run/secrets/ca", "/other_ca"];
        assert_eq!(paths.map(|path| settings.has_ca_at(path)), [true, true, false]);
    }

    #[test]
    fn an_invalid_option_is_refused_without_a_password() {
        for (option, rule) in [
            (r#"{"db:1": 5}"#, "must be a mapping"),
            (r#"{"postgres://app:hunter2@db:1": {}}"#, "`HOST:PORT`"),
            (r#"{"db:1": {"pool_size": 0}}"#, "between 1 and 10000"),
            (r#"{"db:1": {"max_age": "soon"}}"#, "a duration"),
            (r#"{"db:1": {"ca": null}}"#, "secret or config"),
            (r#"{"db:1": {"password": "hunter2"}}"#, r#""password" is not"#),
        ] {
            let message = ConnectionSettings::parse_all(option).expect_err(option).message;
            assert!(message.contains(rule) && !message.contains("hunter2"), "{message}");
        }
    }
}
