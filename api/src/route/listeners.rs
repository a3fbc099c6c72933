//! The ports on which a node serves routes. Managers learn them from the node's engine labels.

use std::collections::BTreeMap;

use crate::NodeDescription;

const HTTP_LABEL: &str = "skep.routes.http_port";
const HTTPS_LABEL: &str = "skep.routes.https_port";

/// A node's `--http-port` and `--https-port`. Zero disables a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoutePorts {
    /// Plain HTTP.
    pub http: u16,
    /// HTTP over TLS.
    pub https: u16,
}

impl Default for RoutePorts {
    fn default() -> Self {
        Self { http: 80, https: 443 }
    }
}

impl RoutePorts {
    /// The engine label that explains why a node cannot listen, while that is so.
    pub const ERROR_LABEL: &'static str = "skep.routes.error";

    /// The ports that a node reports.
    pub fn of(node: &NodeDescription) -> Self {
        let port = |label: &str| node.engine_labels.get(label)?.parse().ok();
        let Self { http, https } = Self::default();
        Self { http: port(HTTP_LABEL).unwrap_or(http), https: port(HTTPS_LABEL).unwrap_or(https) }
    }

    /// The engine labels that report these ports. The defaults need none.
    pub fn labels(self) -> BTreeMap<String, String> {
        let ports = [(HTTP_LABEL, self.http), (HTTPS_LABEL, self.https)];
        let ports = ports.into_iter().filter(|_| self != Self::default());
        ports.map(|(label, port)| (label.to_owned(), port.to_string())).collect()
    }

    /// Each enabled port, with the daemon flag that sets it.
    pub fn enabled(self) -> impl Iterator<Item = (u16, &'static str)> {
        let ports = [(self.http, "--http-port"), (self.https, "--https-port")];
        ports.into_iter().filter(|(port, _)| *port != 0)
    }
}
