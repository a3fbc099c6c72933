//! Routes: the host names and paths at which every node serves a service over HTTP and HTTPS.

mod assignment;
mod listeners;
mod login;
mod maintenance;
mod options;
mod parse;
mod password_file;
mod path;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::assignment::{RouteBackend, ServiceRoutes};
pub use self::listeners::RoutePorts;
pub use self::options::{BasicAuth, ClientNetworks, Maintenance};
pub use self::password_file::{PasswordFile, PasswordHash, PasswordScheme};
pub use self::path::normalize_url_path;
use crate::Result;

/// One entry of `x-skep.routes`, or one host of its `redirect_from`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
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
    /// Set if the route is a host of `redirect_from`: the host that it redirects to.
    #[serde(skip_serializing_if = "is_default")]
    pub redirect_to: Option<String>,
    /// Whether a cookie keeps each client on one task.
    #[serde(skip_serializing_if = "is_default")]
    pub sticky: bool,
    /// Whether nodes compress responses.
    #[serde(skip_serializing_if = "is_default")]
    pub compress: bool,
    /// Whether a service that listens on a socket receives HTTP/2.
    #[serde(skip_serializing_if = "is_default")]
    pub h2c: bool,
    /// The passwords that clients need.
    #[serde(skip_serializing_if = "is_default")]
    pub basic_auth: Option<BasicAuth>,
    /// The only clients that are served.
    #[serde(skip_serializing_if = "is_default")]
    pub allow_from: Option<ClientNetworks>,
    /// The response headers to set, by their names in lower case. An empty value removes a header.
    #[serde(skip_serializing_if = "is_default")]
    pub headers: BTreeMap<String, String>,
    /// Set while nodes respond in place of the service.
    #[serde(skip_serializing_if = "is_default")]
    pub maintenance: Option<Maintenance>,
}

/// A number of requests per period, all of which may arrive at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateLimit {
    /// Above zero.
    pub requests: u32,
    /// Above zero.
    pub period: Duration,
}

impl RateLimit {
    /// Parses `REQUESTS/PERIOD`, such as `300/m` or `5/10s`.
    pub fn parse(text: &str) -> Option<Self> {
        parse::rate(text)
    }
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
    /// The hosts of `redirect_from` follow as routes of their own, so every check of a host covers them.
    pub fn parse_list(text: &str) -> Result<Vec<Self>> {
        parse::list(text)
    }

    /// The routes in the value of an admitted service's label.
    pub fn parse_stored(text: &str) -> Vec<Self> {
        parse::list(text).unwrap_or_default()
    }

    /// The entries of the label as they are written. [`Self::parse_stored`] returns their routes first, in
    /// this order.
    pub fn written(labels: &BTreeMap<String, String>) -> Vec<serde_json::Value> {
        parse::written(labels.get(Self::LABEL).map_or("", String::as_str))
    }

    /// For the host `*.example.com`, returns `example.com`.
    pub fn wildcard_domain(&self) -> Option<&str> {
        self.host.strip_prefix("*.")
    }

    /// The route's options, by their keys.
    pub fn options(&self) -> impl Iterator<Item = &'static str> + use<> {
        let options = [
            ("allow_from", self.allow_from.is_some()),
            ("basic_auth", self.basic_auth.is_some()),
            ("compress", self.compress),
            ("headers", !self.headers.is_empty()),
            ("maintenance", self.maintenance.is_some()),
            ("protocol", self.h2c),
            ("redirect_from", self.redirect_to.is_some()),
            ("sticky", self.sticky),
        ];
        options.into_iter().filter(|(_, is_set)| *is_set).map(|(key, _)| key)
    }

    /// Whether the route has any [option](Self::options).
    pub fn has_options(&self) -> bool {
        self.options().next().is_some()
    }

    /// Whether the route is only for some clients.
    pub fn is_protected(&self) -> bool {
        self.basic_auth.is_some() || self.allow_from.is_some()
    }

    /// A route with this host and path that nodes answer with 503.
    pub fn closed(&self) -> Self {
        Self {
            host: self.host.clone(),
            path: self.path.clone(),
            port: self.port,
            strip_prefix: self.strip_prefix,
            weight: Some(0),
            max_body_bytes: self.max_body_bytes,
            rate_limit: self.rate_limit,
            tls: self.tls.clone(),
            ..Self::default()
        }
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
