//! The images of common servers, proxies, languages and tools.
//!
//! Each list has the last parts of the images' names, separated by spaces. A name with a `*` also
//! marks a server's image that only contains it, such as `acme/mysql-seeded`.

use super::ServerProtocol::{self, MongoDb, Mqtt, MySql, Postgres, Redis, Tcp};
use crate::Reference;

/// A server that is recognised by the name of its image.
#[derive(Debug, PartialEq, Eq)]
pub struct KnownServer {
    /// The product's name.
    pub name: &'static str,
    /// Its default ports, the main one first. Never empty.
    pub ports: &'static [u16],
    pub(super) protocol: ServerProtocol,
    images: &'static str,
}

const SERVERS: &[KnownServer] = &[
    server("PostgreSQL", &[5432], Postgres, "postgres* postgresql postgis* pgvector pgautoupgrade"),
    server("TimescaleDB", &[5432], Postgres, "timescaledb timescaledb-ha"),
    server("CockroachDB", &[26257], Postgres, "cockroach cockroachdb"),
    server("MySQL", &[3306], MySql, "mysql* mysql-server percona percona-server"),
    server("MariaDB", &[3306], MySql, "mariadb*"),
    server("Redis", &[6379], Redis, "redis* redis-stack redis-stack-server redismod"),
    server("Valkey", &[6379], Redis, "valkey"),
    server("KeyDB", &[6379], Redis, "keydb"),
    server("MongoDB", &[27017], MongoDb, "mongo* mongodb mongodb-community-server"),
    server("Mosquitto", &[1883], Mqtt, "eclipse-mosquitto mosquitto*"),
    server("EMQX", &[1883], Mqtt, "emqx"),
    server("RabbitMQ", &[5672], Tcp, "rabbitmq*"),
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
const PROXIES: &str = "nginx httpd haproxy* caddy traefik* nginx-proxy nginx-unprivileged";
const LANGUAGES: &str = "node python golang rust";
const TOOLS: &str = "adminer phpmyadmin pgadmin4 mongo-express redis-commander certbot";

impl KnownServer {
    /// The server in `image`, whatever its registry and tag.
    pub fn of_image(image: &str) -> Option<&'static Self> {
        SERVERS.iter().find(|server| is_among(server.images, image))
    }

    /// Whether `image` is a web server or a proxy.
    pub fn is_proxy(image: &str) -> bool {
        is_among(PROXIES, image)
    }

    /// Whether `image` is a programming language's own.
    pub fn is_language(image: &str) -> bool {
        is_among(LANGUAGES, image)
    }

    /// Whether `image` is an administration tool.
    pub fn is_tool(image: &str) -> bool {
        is_among(TOOLS, image)
    }

    /// The first web server or proxy whose name occurs in `text`.
    pub fn proxy_in(text: &str) -> Option<&'static str> {
        names(PROXIES).find(|name| text.contains(name))
    }

    /// Whether `image` contains a name with a `*`.
    pub fn resembles_server(image: &str) -> bool {
        let all = SERVERS.iter().map(|it| it.images).chain([PROXIES]).flat_map(|it| it.split(' '));
        all.filter_map(|name| name.strip_suffix('*')).any(|name| image.contains(name))
    }

    pub(super) fn of_port(port: u16) -> Option<&'static Self> {
        SERVERS.iter().find(|server| server.ports[0] == port)
    }
}

fn names(list: &str) -> impl Iterator<Item = &str> {
    list.split(' ').map(|name| name.trim_end_matches('*'))
}

fn is_among(list: &str, image: &str) -> bool {
    let own = short_name(image);
    names(list).any(|name| name == own)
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
