//! Routes: the host names and paths at which every node serves a service over HTTP and HTTPS.

mod assignment;
mod listeners;
mod parse;
mod path;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::assignment::{RouteBackend, ServiceRoutes};
pub use self::listeners::RoutePorts;
pub use self::path::normalize_url_path;
use crate::Result;

/// One entry of `x-skep.routes`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RouteSpec {
    /// A DNS name in lower case. A leading `*.` stands for exactly one label.
    pub host: String,
    /// A normalised path prefix without a trailing slash; empty for the whole host.
    #[serde(skip_serializing_if = "is_default")]
    pub path: String,
    /// The port of a service that listens on a socket. Without it, the task's node finds the port.
    #[serde(skip_serializing_if = "is_default")]
    pub port: Option<u16>,
    /// Whether the prefix is removed from the path that the service sees.
    #[serde(skip_serializing_if = "is_default")]
    pub strip_prefix: bool,
    /// The service's share among the services with this host and path.
    #[serde(skip_serializing_if = "is_default")]
    pub weight: Option<u32>,
    /// The largest request body.
    #[serde(skip_serializing_if = "is_default")]
    pub max_body_bytes: Option<u64>,
    /// The limit for each client address on each node.
    #[serde(skip_serializing_if = "is_default")]
    pub rate_limit: Option<RateLimit>,
    /// The source of the host's certificate.
    #[serde(skip_serializing_if = "is_default")]
    pub tls: RouteTls,
}

/// A number of requests per period, all of which may arrive at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateLimit {
    /// Above zero.
    pub requests: u32,
    /// Above zero.
    pub period: Duration,
}

/// The source of a host's certificate. The routes of one host that name a source must agree.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RouteTls {
    /// The swarm chooses.
    #[default]
    Auto,
    /// The swarm's ACME directory.
    Acme,
    /// The swarm's local CA.
    Local,
    /// The secret of this name, which holds the chain and the key as PEM.
    Secret(String),
    /// No certificate: plain HTTP only.
    Off,
}

impl RouteSpec {
    /// The service label that holds the routes.
    pub const LABEL: &'static str = "skep.routes";
    /// The longest path. It bounds the work of matching a request, and the size of metric labels.
    pub const PATH_BYTES_MAX: usize = 256;

    /// Parses the label: `HOST[/PATH]` separated by commas, or a JSON list of these and long forms.
    pub fn parse_list(text: &str) -> Result<Vec<Self>> {
        parse::list(text)
    }

    /// The routes in the labels of an admitted service.
    pub fn declared(labels: &BTreeMap<String, String>) -> Vec<Self> {
        labels.get(Self::LABEL).and_then(|text| parse::list(text).ok()).unwrap_or_default()
    }

    /// For the host `*.example.com`, returns `example.com`.
    pub fn wildcard_domain(&self) -> Option<&str> {
        self.host.strip_prefix("*.")
    }
}

/// The short form, `HOST[/PATH]`.
impl fmt::Display for RouteSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.host, self.path)
    }
}

impl fmt::Display for RouteTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auto => f.write_str("auto"),
            Self::Acme => f.write_str("acme"),
            Self::Local => f.write_str("local"),
            Self::Secret(name) => write!(f, "{{secret: {name}}}"),
            Self::Off => f.write_str("off"),
        }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
