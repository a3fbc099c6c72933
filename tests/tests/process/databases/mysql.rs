//! MySQL's interfaces, against MariaDB.

use anyhow::Result;
use skep_tests::servers::{Kind, PASSWORD};

use super::{Bench, Client, HOST, Tls, check_restart};
use crate::source_apps::shell;

fn check_types(client: Client, url: &str) -> Result<()> {
    let columns = "a tinyint, b smallint, c mediumint, d bigint, e tinyint unsigned, \
                   f smallint unsigned, g int unsigned, h bigint unsigned, i float, j double, \
                   k text, l varbinary(2), m int";
    let values = "-1, -2, -3, -4, 255, 6, 7, 18446744073709551615, 0.5, 0.1, 'é🐝', x'00ff', NULL";
    let row = r#"[[Int8(-1), Int16(-2), Int32(-3), Int64(-4), Uint8(255), Uint16(6), Uint32(7), Uint64(18446744073709551615), Floating32(0.5), Floating64(0.1), Str("é🐝"), Binary([0, 255]), DbNull]]"#;
    for version in ["my1", "my2", "my3"] {
        client.check(&format!(
            "open {version} {url} => ok
            execute CREATE OR REPLACE TABLE t ({columns}) => ()
            execute INSERT INTO t VALUES ({values}) => ()"
        ))?;
        let again = format!("INSERT INTO t VALUES ({}) RETURNING *", ["?"; 13].join(", "));
        client.check_round_trip(
            &format!("open {version} {url}"),
            "SELECT * FROM t",
            &again,
            row,
        )?;
    }
    Ok(())
}

/// A session is reused only while it equals a new one, and its server takes writes.
fn check_reuse(bench: &Bench, client: Client) -> Result<()> {
    bench.server.query(&format!("GRANT ALL ON app.* TO plain IDENTIFIED BY '{PASSWORD}'"))?;
    let open = format!("open my2 {} => ok", bench.url.replace("//app", "//plain"));
    let id = || client.check(&format!("{open}\nquery SELECT CONNECTION_ID() => [["));
    let first = id()?;
    // The server cannot prepare this statement.
    client.check(&format!(
        r#"{open}
        query EXECUTE IMMEDIATE 'SELECT 7, NULL, "a"' => (7), DbNull, Str("a")]]"#
    ))?;
    assert_eq!(id()?, first);
    bench.server.query("SET GLOBAL read_only = 1")?;
    let second = id()?;
    client.check(&format!("{open}\nexecute DELETE FROM w => 1290"))?;
    assert!(first != second && second != id()?);
    bench.server.query("SET GLOBAL init_connect = 'SET @zone = 9'")?;
    (0..2).try_for_each(|_| client.check(&format!("{open}\nquery SELECT @zone => (9)")).map(drop))
}

#[test]
fn every_version_works_with_a_mariadb_server_that_restarts() -> Result<()> {
    let mut bench = Bench::start(Kind::MariaDb, Tls::Trusted)?;
    let client = bench.client()?;
    let url = bench.url.clone();
    check_types(client, &url)?;
    let wrong = url.replace(PASSWORD, "wrong");
    client.check(&format!(
        r#"open my2 {wrong} => ConnectionFailed("ERROR 1045 (28000): Access denied
        open my2 {url}?ssl-mode=REQUIRED => ok
        query SHOW STATUS LIKE 'Ssl_version' => Str("TLSv1
        query SELEKT => QueryFailed("ERROR 1064
        query SELECT NOW() => ValueConversionFailed
        query SELECT ? => expected 1 parameters but got 0
        query SELECT a FROM t WHERE false => [Int8] []"#
    ))?;
    // The outcome is the server's, however many rows stay unread.
    client.check(&format!(
        "open my3 {url} => ok
        execute CREATE TABLE w (n int PRIMARY KEY) => ()
        first INSERT INTO w SELECT seq % 99 FROM seq_1_to_100 RETURNING repeat('x', 50000) => 1062
        first INSERT INTO w SELECT seq FROM seq_1_to_100 RETURNING repeat('x', 50000) => 1"
    ))?;
    assert_eq!(bench.server.query("SELECT count(*) FROM w")?, "100");
    check_reuse(&bench, client)?;
    bench.client_without_egress()?.check(&format!("open my2 {url} => access denied"))?;
    check_restart(&mut bench, client, "my3", "query SELECT count(*) FROM t => Int64(2)")
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_session_of_a_mariadb_server_is_reset_before_it_is_reused() -> Result<()> {
    let bench = Bench::start(Kind::MariaDb, Tls::Off)?;
    let client = bench.client()?;
    let open = format!("open my2 {} => ok", bench.url);
    let id = "query SELECT CONNECTION_ID() => [[";
    let first = client.check(&format!(
        "{open}
        execute CREATE TABLE t (n int) => ()
        execute SET @secret = 1, NAMES latin1 => ()
        execute SELECT GET_LOCK('a', 0) => ()
        execute BEGIN => ()
        execute INSERT INTO t VALUES (1) => ()
        execute USE mysql => ()
        {id}"
    ))?;
    // The locks are free while the connection is idle.
    assert_eq!(bench.server.query("SELECT GET_LOCK('a', 100); TRUNCATE t")?, "1");
    let second = client.check(&format!(
        r#"{open}
        query SELECT @secret, DATABASE(), @@character_set_client => [[DbNull, Str("app"), Str("utf8mb4")]]
        execute CREATE PROCEDURE p() BEGIN SELECT 'one'; SELECT 2; END => ()
        query CALL p() => [[Str("one")]]
        again SELECT :name => [[Str("one")]]
        execute CALL p() => ()
        query DELETE FROM t => [] []
        query SHOW GLOBAL STATUS LIKE 'Prepared_stmt_count' => Str("1")
        {id}"#
    ))?;
    assert_eq!(first, second);
    client.check(&format!("open my2 {}?ssl-mode=REQUIRED => does not support TLS", bench.url))?;
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn results_of_a_mariadb_server_are_limited() -> Result<()> {
    let bench = Bench::start(Kind::MariaDb, Tls::Untrusted)?;
    let url = &bench.url;
    let rows = |count: u32| format!("SELECT repeat('x', 10000) FROM seq_1_to_{count}");
    let (few, many) = (rows(500), rows(5000));
    bench.serve("--limit-memory 32m client:1")?.check(&format!(
        "open my2 {url}?ssl-mode=REQUIRED => not a trusted authority
        open my2 {url} => ok
        query {many} => memory limit
        query SELECT repeat('x', 40000000) => memory limit
        query {few} => large
        open my3 {url} => ok
        count {many} => 5000
        first {many} => 1
        nested {few} => 500
        nested {many} => memory limit
        query SELECT 7 => (7)"
    ))?;
    // Packets of several frames, in both directions.
    bench.client()?.check(&format!(
        "open my2 {url} => ok
        query SELECT repeat('x', 20000000), '' => large
        again SELECT length(?), length(?) => (20000000), Int"
    ))?;
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_mariadb_server_serves_tenants_and_allowed_components() -> Result<()> {
    let bench = Bench::start(Kind::MariaDb, Tls::Trusted)?;
    check_types(bench.tenants_client()?, &format!("{}?ssl-mode=REQUIRED", bench.url))?;
    bench.check_allowed_hosts("my3", "is not permitted")
}

/// The app's assertions also hold with mysqlclient itself.
#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn pymysql_stands_in_for_mysqlclient() -> Result<()> {
    let Bench { daemon, server, _roots, .. } = Bench::start(Kind::MariaDb, Tls::Off)?;
    let script = format!(
        "cp -R \"$APPS/mysqlclient\" .; skep build -t app:1 mysqlclient 2>&1 | grep -c 'with PyMySQL'
         skep run --rm app:1 python app.py {HOST} {} app '{PASSWORD}'",
        server.port()
    );
    assert_eq!(shell(&daemon, &script)?, "1\nok\n");
    Ok(())
}
