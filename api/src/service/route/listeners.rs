//! The ports on which a node serves routes.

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
    /// Each enabled port, with the daemon flag that sets it.
    pub fn enabled(self) -> impl Iterator<Item = (u16, &'static str)> {
        let ports = [(self.http, "--http-port"), (self.https, "--https-port")];
        ports.into_iter().filter(|(port, _)| *port != 0)
    }
}
