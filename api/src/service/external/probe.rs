//! Chooses the probe of an external server. The first row that matches applies.
//!
//! | the health check | probe |
//! |---|---|
//! | is `TCP`, or asks its client for TLS | a connection, except for servers that begin in plaintext |
//! | names a client, such as `pg_isready` | that client's protocol |
//! | is any other, or is missing | the protocol that the image or the port implies, or else a connection |
//!
//! After the first success, a check that fetches a URL on one of the service's ports replaces it.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{ExternalServer, KnownServer};
use crate::{HealthGrant, Healthcheck, Probe, WorkloadKind};

/// The default interval and timeout. With Docker's, an outage would show only after 90 s.
const INTERVAL_DEFAULT: Duration = Duration::from_secs(5);
/// Checks begin once the server has responded, so the first one need not wait.
const START_INTERVAL: Duration = Duration::from_millis(250);

const CLIENTS: &[(ServerProtocol, &[&str])] = &[
    (ServerProtocol::Postgres, &["pg_isready", "psql"]),
    (ServerProtocol::MySql, &["mysqladmin", "mariadb-admin", "mysql", "mariadb"]),
    (ServerProtocol::Redis, &["redis-cli", "valkey-cli", "keydb-cli"]),
    (ServerProtocol::MongoDb, &["mongosh", "mongo"]),
    (ServerProtocol::Mqtt, &["mosquitto_sub", "mosquitto_pub"]),
];
const TLS_FLAGS: &[&str] = &["--tls", "--ssl", "--cafile", "--capath"];

/// How a node asks an external server whether it is ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ServerProtocol {
    /// A startup message.
    Postgres,
    /// A handshake, also for MariaDB.
    MySql,
    /// `PING`.
    Redis,
    /// The command `ping`.
    MongoDb,
    /// `CONNECT`.
    Mqtt,
    /// Only a connection. It also stands for the protocols of later releases.
    #[default]
    #[serde(other)]
    Tcp,
}

impl fmt::Display for ServerProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Postgres => "PostgreSQL",
            Self::MySql => "MySQL",
            Self::Redis => "Redis",
            Self::MongoDb => "MongoDB",
            Self::Mqtt => "MQTT",
            Self::Tcp => "TCP",
        })
    }
}

impl ExternalServer {
    /// The health check of its tasks, unless `check` disables it. [`Probe::Command`] stands for the
    /// probe in its protocol.
    pub fn health(&self, check: Option<&Healthcheck>) -> Option<HealthGrant> {
        let check = check.cloned().unwrap_or_default();
        let stated = Probe::parse(&check.test).transpose()?;
        let ports = Vec::from_iter(self.addresses.iter().flat_map(|it| it.ports.iter().copied()));
        let probe = match stated.and_then(|probe| probe.for_kind(WorkloadKind::Http)) {
            Ok(Probe::Http { path, port }) if port.is_none_or(|port| ports.contains(&port)) => {
                Probe::Http { path, port: port.or(ports.first().copied()) }
            }
            _ => Probe::Command(vec![self.protocol.to_string()]),
        };
        let or_default = |value: Duration| if value.is_zero() { INTERVAL_DEFAULT } else { value };
        Some(HealthGrant {
            probe,
            interval: or_default(check.interval),
            timeout: or_default(check.timeout),
            retries: if check.retries == 0 { Healthcheck::RETRIES_DEFAULT } else { check.retries },
            start_period: check.start_period.max(INTERVAL_DEFAULT),
            start_interval: check.start_interval.max(START_INTERVAL),
        })
    }
}

pub(super) fn protocol(check: Option<&Healthcheck>, image: Option<&KnownServer>) -> ServerProtocol {
    let line = check.map(|check| check.test.join(" ")).unwrap_or_default();
    let words = Vec::from_iter(line.split(|c: char| c.is_whitespace() || "\"'`()|&;".contains(c)));
    let of_client = words.iter().filter(|word| !word.contains(':')).find_map(|word| {
        let program = word.rsplit('/').next()?;
        CLIENTS.iter().find(|(_, names)| names.contains(&program)).map(|(protocol, _)| *protocol)
    });
    match of_client.or(image.map(|server| server.protocol)).unwrap_or_default() {
        // These negotiate TLS later, and MySQL blocks a host that keeps connecting in silence.
        protocol @ (ServerProtocol::Postgres | ServerProtocol::MySql) => protocol,
        _ if words.first() == Some(&"TCP") || words.iter().any(|it| TLS_FLAGS.contains(it)) => {
            ServerProtocol::Tcp
        }
        protocol => protocol,
    }
}
