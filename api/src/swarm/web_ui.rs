//! The setting that serves the web UI at a host name.

use serde::{Deserialize, Serialize};

use crate::{Error, Result, RouteTls, excerpt};

/// Where every node serves the web UI on its HTTPS port.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WebUiSettings {
    /// The host name, in lower case; empty for none.
    pub host: String,
    /// The port in links, if it is not the nodes' HTTPS port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The secret with the host's certificate; empty if the swarm chooses one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub secret: String,
}

impl WebUiSettings {
    /// The prefix of the path at which nodes pass a browser's request to the managers.
    pub const PATH: &'static str = "/skep.v2.WebUiPages";
    /// The header in which they name the browser's address.
    pub const CLIENT_HEADER: &'static str = "skep-client";

    /// Whether nothing is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The source of the certificate, if `host` is the web UI's.
    pub fn tls_at(&self, host: &str) -> Option<RouteTls> {
        (!host.is_empty() && host == self.host).then(|| match self.secret.as_str() {
            "" => RouteTls::Auto,
            name => RouteTls::Secret(name.to_owned()),
        })
    }

    /// Sets the host and port from `HOST[:PORT]`. An empty value clears them.
    pub(crate) fn set_authority(&mut self, value: &str) -> Result<()> {
        let parse = || match value.split_once(':') {
            None if value.is_empty() => Some((String::new(), None)),
            None => Some((crate::swarm::tenant::domain(value)?, None)),
            Some((host, port)) => {
                let port = port.parse::<std::num::NonZeroU16>().ok()?;
                Some((crate::swarm::tenant::domain(host)?, Some(port.get())))
            }
        };
        (self.host, self.port) = parse().ok_or_else(|| {
            Error::invalid(format!(
                "ui-host must be a host name like console.example.com, optionally with a port, \
                 got `{}`",
                excerpt(value)
            ))
        })?;
        Ok(())
    }

    /// The inverse of [`Self::set_authority`].
    pub(crate) fn authority(&self) -> String {
        self.port.map_or_else(|| self.host.clone(), |port| format!("{}:{port}", self.host))
    }
}

#[cfg(test)]
mod tests {
    use crate::SwarmSettings;

    #[test]
    fn the_host_is_normalised_checked_and_stored() {
        let mut settings = SwarmSettings::default();
        settings.set("ui-host", "Console.example.com.:8443").unwrap();
        settings.set("ui-secret", "pem").unwrap();
        assert_eq!(settings.values()["ui-host"], "console.example.com:8443");
        let stored = r#""web_ui":{"host":"console.example.com","port":8443,"secret":"pem"}"#;
        assert!(serde_json::to_string(&settings).unwrap().contains(stored));
        for value in ["https://a.test", "*.a.test", "a.test/x", "a.test:0", ":1", "192.0.2.1"] {
            assert!(settings.set("ui-host", value).is_err(), "{value}");
        }
        settings.set("ui-host", "").unwrap();
        settings.set("ui-secret", "").unwrap();
        assert_eq!(settings, SwarmSettings::default());
    }
}
