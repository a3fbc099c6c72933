//! The images of common servers.

use super::ServerProtocol::{self, MongoDb, Mqtt, MySql, Postgres, Redis, Tcp};
use crate::Reference;

/// A server that is recognised by the name of its image.
#[doc(hidden)]
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KnownServer {
    /// The product's name.
    pub name: &'static str,
    /// Its default ports, the main one first. Never empty.
    pub ports: &'static [u16],
    pub(super) protocol: ServerProtocol,
    /// The last parts of its images' names, separated by spaces.
    images: &'static str,
}

const SERVERS: &[KnownServer] = &[
    server("PostgreSQL", &[5432], Postgres, "postgres postgresql postgis pgvector pgautoupgrade"),
    server("TimescaleDB", &[5432], Postgres, "timescaledb timescaledb-ha"),
    server("CockroachDB", &[26257], Postgres, "cockroach cockroachdb"),
    server("MySQL", &[3306], MySql, "mysql mysql-server percona percona-server"),
    server("MariaDB", &[3306], MySql, "mariadb"),
    server("Redis", &[6379], Redis, "redis redis-stack redis-stack-server redismod"),
    server("Valkey", &[6379], Redis, "valkey"),
    server("KeyDB", &[6379], Redis, "keydb"),
    server("MongoDB", &[27017], MongoDb, "mongo mongodb mongodb-community-server"),
    server("Mosquitto", &[1883], Mqtt, "eclipse-mosquitto mosquitto"),
    server("EMQX", &[1883], Mqtt, "emqx"),
    server("RabbitMQ", &[5672], Tcp, "rabbitmq"),
    server("Memcached", &[11211], Tcp, "memcached"),
    server("NATS", &[4222], Tcp, "nats"),
    server("MinIO", &[9000], Tcp, "minio"),
    server("Elasticsearch", &[9200], Tcp, "elasticsearch"),
    server("OpenSearch", &[9200], Tcp, "opensearch"),
    server("Meilisearch", &[7700], Tcp, "meilisearch"),
    server("InfluxDB", &[8086], Tcp, "influxdb"),
    server("ClickHouse", &[8123, 9000], Tcp, "clickhouse clickhouse-server"),
    server("Neo4j", &[7687, 7474], Tcp, "neo4j"),
    server("MailDev", &[1025, 1080], Tcp, "maildev"),
    server("MailHog", &[1025, 8025], Tcp, "mailhog"),
    server("Mailpit", &[1025, 8025], Tcp, "mailpit"),
];

impl KnownServer {
    /// The server in `image`, whatever its registry and tag.
    pub fn of_image(image: &str) -> Option<&'static Self> {
        let name = short_name(image);
        SERVERS.iter().find(|server| server.images.split(' ').any(|known| known == name))
    }

    pub(super) fn of_port(port: u16) -> Option<&'static Self> {
        SERVERS.iter().find(|server| server.ports[0] == port)
    }
}

/// `postgis` for `docker.io/postgis/postgis:16`.
pub(super) fn short_name(image: &str) -> &str {
    Reference::split_tag(image).0.rsplit('/').next().unwrap_or_default()
}

const fn server(
    name: &'static str,
    ports: &'static [u16],
    protocol: ServerProtocol,
    images: &'static str,
) -> KnownServer {
    KnownServer { name, ports, protocol, images }
}
