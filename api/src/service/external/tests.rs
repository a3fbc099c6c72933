use super::ServerProtocol::{MongoDb, Mqtt, MySql, Postgres, Redis, Tcp};
use super::*;
use crate::{Healthcheck, PortConfig, Probe, Protocol, PublishMode};

fn service(image: &str, option: &str) -> ServiceSpec {
    let mut spec = ServiceSpec { name: "db".to_owned(), ..ServiceSpec::default() };
    spec.task.component.image = image.to_owned();
    spec.labels.insert(ExternalServer::LABEL.to_owned(), option.to_owned());
    spec
}

fn check(test: &[&str]) -> Healthcheck {
    Healthcheck { test: test.iter().map(|it| (*it).to_owned()).collect(), ..Healthcheck::default() }
}

fn publish((published, target): (u16, u16)) -> PortConfig {
    let (protocol, mode) = (Protocol::Tcp, PublishMode::Ingress);
    PortConfig { name: String::new(), protocol, target, published, mode, host_ip: None }
}

#[test]
fn a_bad_address_is_refused_with_its_rule_and_without_its_password() {
    for (option, rule) in [
        ("", "is not HOST:PORT"),
        ("true", "`true` is not HOST:PORT"),
        ("h:0", "between 1 and 65535"),
        ("x=h:1", "between 1 and 65535"),
        ("*.example.com:1", "invalid host"),
        ("10.0.0:1", "invalid host"),
        ("localhost:1", "local address"),
        ("[::1]:1", "local address"),
        ("h:1,1=g:2", "port 1 can lead to only one"),
        ("postgres://ann:hunter2@h:1", "no scheme"),
    ] {
        let message = parse_list(option).expect_err(option).message;
        assert!(message.contains(rule) && !message.contains("hunter2"), "{message}");
    }
}

#[test]
fn a_bound_service_has_the_ports_that_its_container_would_have() {
    for (image, option, setting, published, expected) in [
        ("postgres:16", "h:7", "", None, "[[5432, 7]]"),
        ("bitnami/redis", "h:6379", "", Some((1, 6379)), "[[6379]]"),
        ("postgres", "h:7", "PGPORT=5433", None, "[[5433]]"),
        ("redis", "h:7", "PGPORT=5433", None, "[[6379, 7]]"),
        ("redis", "h:7", "redis-server --port 6380", None, "[[6380]]"),
        ("redis", "1=h:7", "--port=6380", None, "[[1]]"),
        ("redis", "h:7,6379=h:8", "", None, "[[7], [6379]]"),
        ("rabbitmq", "h:7,h:8", "", Some((8, 15672)), "[[5672, 7], [15672]]"),
        ("other", "h:7", "", Some((1, 80)), "[[80]]"),
        ("", "[2001:db8::7]:7", "", None, "[[7]]"),
    ] {
        let mut spec = service(image, option);
        spec.task.component.args.push(setting.to_owned());
        spec.task.component.env.push(setting.to_owned());
        spec.endpoint.ports.extend(published.map(publish));
        ExternalServer::bind(&mut spec);
        let addresses = ExternalServer::of(&spec).unwrap().addresses;
        let ports = Vec::from_iter(addresses.into_iter().map(|address| address.ports));
        assert_eq!(format!("{ports:?}"), expected, "{image} {option} {setting}");
    }
}

#[test]
fn binding_names_the_removed_settings_and_is_idempotent() {
    let mut spec = service("postgres:16", "h:5432");
    spec.task.component.env.push("POSTGRES_PASSWORD=hunter2".to_owned());
    spec.endpoint.ports.push(publish((5432, 5432)));
    spec.labels.insert("skep.egress".to_owned(), "*:*".to_owned());
    assert_eq!(
        ExternalServer::bind(&mut spec)[1],
        "service db: not applied to the external server: image postgres:16; environment \
         POSTGRES_PASSWORD; published ports 5432:5432; options egress"
    );
    let once = spec.clone();
    assert_eq!(ExternalServer::bind(&mut spec).len(), 1);
    assert_eq!(spec, once);
}

#[test]
fn the_checks_client_or_else_the_image_chooses_the_protocol() {
    for (image, line, expected) in [
        ("", "sh -c 'pg_isready -U ${USER} -d mysql'", Postgres),
        ("", "/usr/bin/mysqladmin ping --ssl -p$(cat /run/secrets/db)", MySql),
        ("mariadb:11", "healthcheck.sh --connect --innodb_initialized", MySql),
        ("", "[ $(redis-cli ping) = PONG ]", Redis),
        ("redis", "redis-cli --tls ping", Tcp),
        ("", "echo 'db.runCommand(\"ping\").ok' | mongosh --quiet", MongoDb),
        ("", "mosquitto_sub -t '$SYS/#' -C 1", Mqtt),
        ("mongo-express", "curl http://localhost/mongo", Tcp),
    ] {
        let check = check(&["CMD-SHELL", line]);
        assert_eq!(probe::protocol(Some(&check), KnownServer::of_image(image)), expected, "{line}");
    }
}

#[test]
fn a_standard_port_chooses_the_protocol_of_an_unknown_image() {
    assert_eq!(ExternalServer::of(&service("shop-db", "3306=h:7")).unwrap().protocol, MySql);
}

#[test]
fn an_http_check_applies_only_to_a_port_of_the_service() {
    let server = ExternalServer::of(&service("minio/minio", "h:7")).unwrap();
    let probe = |test: &[&str]| server.health(Some(&check(test))).map(|grant| grant.probe);
    let http = Probe::Http { path: "/live".to_owned(), port: Some(9000) };
    assert_eq!(probe(&["CMD", "curl", "localhost:9000/live"]), Some(http));
    assert!(matches!(probe(&["CMD", "curl", "localhost:9001"]), Some(Probe::Command(_))));
    assert_eq!(probe(&["NONE"]), None);
}

#[test]
fn the_form_that_nodes_cache_is_stable() {
    assert_eq!(
        serde_json::to_string(&ExternalServer::of(&service("mysql", "H:7"))).unwrap(),
        r#"{"addresses":[{"ports":[3306,7],"host":"h","port":7}],"protocol":"mysql"}"#
    );
}
