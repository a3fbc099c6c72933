//! PostgreSQL.

use anyhow::Result;
use skep_tests::servers::{Kind, PASSWORD};
use skep_tests::wait_for;

use super::{Bench, Client, HOST, Tls, check_restart};
use crate::source_apps::shell;

/// A value as SQL text, its type, and the value in the interface.
type Case = (&'static str, &'static str, &'static str);

const VERSION_2: &[Case] = &[
    ("true", "bool", "Boolean(true)"),
    ("-2", "int2", "Int16(-2)"),
    ("3", "int4", "Int32(3)"),
    ("-9223372036854775808", "int8", "Int64(-9223372036854775808)"),
    ("0.5", "float4", "Floating32(0.5)"),
    ("0.1", "float8", "Floating64(0.1)"),
    ("é", "varchar", r#"Str("é")"#),
    (r"\x00ff", "bytea", "Binary([0, 255])"),
];
const VERSION_3: &[Case] = &[
    ("1901-02-03", "date", "Date((1901, 2, 3))"),
    ("04:05:06.789", "time", "Time((4, 5, 6, 789000000))"),
    ("1999-12-31 23:59:58.5", "timestamp", "Datetime((1999, 12, 31, 23, 59, 58, 500000000))"),
];
const VERSION_4: &[Case] = &[
    (
        "0000000A-0000-0000-0000-00000000000b",
        "uuid",
        r#"Uuid("0000000a-0000-0000-0000-00000000000b")"#,
    ),
    (r#"[1, " "]"#, "jsonb", "Jsonb([91, 49, 44, 34, 32, 34, 93])"),
    (
        "-123456789012345678901234567890.050",
        "numeric",
        r#"Decimal("-123456789012345678901234567890.050")"#,
    ),
    ("(1,5]", "int4range", "RangeInt32((Some((2, Inclusive)), Some((6, Exclusive))))"),
    ("[7,)", "int8range", "RangeInt64((Some((7, Inclusive)), None))"),
    ("(,0.01]", "numrange", r#"RangeDecimal((None, Some(("0.01", Inclusive))))"#),
    ("{1,NULL}", "int4[]", "ArrayInt32([Some(1), None])"),
    ("{}", "int8[]", "ArrayInt64([])"),
    ("{10000}", "numeric[]", r#"ArrayDecimal([Some("10000")])"#),
    (r#"{"a,\"","NULL"}"#, "text[]", r#"ArrayStr([Some("a,\""), Some("NULL")])"#),
    (
        "1 year -2 days 3 seconds",
        "interval",
        "Interval(Span { micros: 3000000, days: -2, months: 12 })",
    ),
];

fn check_types(client: Client, url: &str) -> Result<()> {
    let all = [VERSION_2, VERSION_3, VERSION_4];
    for (version, known) in [("pg1", 1), ("pg2", 1), ("pg3", 2), ("pg4", 3), ("pg4-async", 3)] {
        let cases = all[..known].concat();
        let list = |item: &dyn Fn(usize, &Case) -> String| {
            let items = cases.iter().enumerate().map(|(index, case)| item(index + 1, case));
            items.collect::<Vec<_>>().join(", ")
        };
        let literals = list(&|_, (text, kind, _)| format!("'{text}'::{kind}"));
        let parameters = list(&|number, (_, kind, _)| format!("${number}::{kind}"));
        client.check_round_trip(
            &format!("open {version} {url}"),
            &format!("SELECT {literals}, NULL::int2"),
            &format!("SELECT {parameters}, ${}::int2", cases.len() + 1),
            &format!("[[{}, DbNull]]", list(&|_, (_, _, value)| (*value).to_owned())),
        )?;
    }
    Ok(())
}

/// Each result is larger than the host reads ahead, and than the sockets buffer.
fn check_unread_rows(bench: &Bench, client: Client) -> Result<()> {
    let open = format!("open pg4-async {} => ok", bench.url);
    let insert = |from: u32| {
        format!(
            "INSERT INTO w SELECT generate_series({from}, {from} + 199) RETURNING repeat('x', 50000)"
        )
    };
    let (first, second) = (insert(0), insert(200));
    let count = || bench.server.query("SELECT count(*) FROM w");
    client.check(&format!(
        "{open}
        execute CREATE TABLE w (n int UNIQUE DEFERRABLE INITIALLY DEFERRED) => 0
        first {first} => 1"
    ))?;
    assert_eq!(count()?, "200");
    client.check(&format!(
        "{open}
        first {first} => 23505
        execute BEGIN => 0
        abandon INSERT INTO t VALUES (1) RETURNING n => 0
        execute COMMIT => was rolled back
        execute BEGIN => 0
        execute SELECT 1 / 0 => 22012
        execute COMMIT /* rollback */ => was rolled back
        execute BEGIN => 0
        execute /* undo */ rollback => 0
        abandon {second} => 1"
    ))?;
    wait_for("the abandoned write", count, |count| count == "400").map(drop)
}

#[test]
fn every_version_works_with_a_postgres_server_that_restarts() -> Result<()> {
    let mut bench = Bench::start(Kind::Postgres, Tls::Trusted)?;
    let client = bench.client()?;
    let url = bench.url.clone();
    check_types(client, &url)?;
    let wrong = url.replace(PASSWORD, "wrong");
    client.check(&format!(
        r#"open pg4 {wrong} => 28P01: password authentication failed
        open pg4 {url}?sslmode=require&channel_binding=require => ok
        query SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid() => [[Boolean(true)]]
        execute CREATE TABLE t (n int PRIMARY KEY) => 0
        execute INSERT INTO t VALUES (1), (2) => 2
        execute INSERT INTO t VALUES (1) => code: "23505"
        query INSERT INTO t VALUES (1) RETURNING n => ("constraint", "t_pkey")
        query SELECT n FROM t WHERE false => [Int32] []
        open pg1 {url} => ok
        query SELEKT => QueryFailed("ERROR 42601: syntax error
        query SELECT now() => [Other] [[Unsupported]]"#
    ))?;
    check_unread_rows(&bench, client)?;
    let open = format!("open pg4 {url} => ok");
    let process = || client.check(&format!("{open}\nquery SELECT pg_backend_pid() => Int32"));
    let writable = process()?;
    client
        .check(&format!("{open}\nexecute BEGIN READ ONLY => 0\nexecute DELETE FROM t => 25006"))?;
    assert_ne!(process()?, writable);
    bench.client_without_egress()?.check(&format!("open pg2 {url} => access denied"))?;
    check_restart(&mut bench, client, "pg4", "query SELECT count(*) FROM t => Int64(2)")
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_session_of_a_postgres_server_is_reset_before_it_is_reused() -> Result<()> {
    let bench = Bench::start(Kind::Postgres, Tls::Off)?;
    let client = bench.client()?;
    let open = format!("open pg4 {} => ok", bench.url);
    let process = "query SELECT pg_backend_pid() => Int32";
    let first = client.check(&format!(
        "{open}
        execute CREATE TABLE t (n int) => 0
        execute SET TIME ZONE 'Asia/Tokyo' => 0
        execute CREATE TEMPORARY TABLE scratch (n int) => 0
        execute SELECT pg_advisory_lock(1) => 1
        execute BEGIN => 0
        execute INSERT INTO t VALUES (1) => 1
        {process}"
    ))?;
    // The locks are free while the connection is idle.
    bench.server.query("SELECT pg_advisory_lock(1); TRUNCATE t")?;
    let second = client.check(&format!(
        "{open}
        query SELECT current_setting('TimeZone') = 'Asia/Tokyo' => Boolean(false)
        query SELECT * FROM scratch => 42P01
        query SELECT count(*) FROM t => Int64(0)
        {process}"
    ))?;
    assert_eq!(first, second);
    client.check(&format!(
        r#"{open}
        execute CREATE TYPE mood AS ENUM ('ok') => 0
        query SELECT 'ok'::mood, 'null'::json => [Other("mood"), Other("json")] [[Unsupported([111, 107])
        query SELECT 'ok' => Str("ok")
        again SELECT $1::mood::text => Str("ok")
        again SELECT $1::int8 => expected int8, got text
        again SELECT 1 => expected 0 parameters but got 1
        query SELECT '2000-01-01 00:00+02'::timestamptz => Datetime((1999, 12, 31, 22, 0, 0, 0))
        query SELECT 'infinity'::date => cast it to text
        query SELECT ARRAY[[1]] => too many dimensions
        execute COPY t FROM STDIN => cannot use
        query COPY t TO STDOUT => cannot use
        execute DO $$ BEGIN RAISE NOTICE 'hello'; END $$ => 0
        execute SELECT pg_terminate_backend(pg_backend_pid()) => 57P01
        execute INSERT INTO t VALUES (1) => lost the connection"#
    ))?;
    assert_eq!(bench.server.query("SELECT count(*) FROM t")?, "0");
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn results_and_connections_of_a_postgres_server_are_limited() -> Result<()> {
    let bench = Bench::start(Kind::Postgres, Tls::Off)?;
    let url = &bench.url;
    let rows = |count: u32| format!("SELECT repeat('x', 10000) FROM generate_series(1, {count})");
    let (few, many) = (rows(500), rows(5000));
    bench.serve("--limit-memory 32m client:1")?.check(&format!(
        "open pg4 {url} => ok
        query {many} => memory limit
        query SELECT repeat('x', 40000000) => memory limit
        query {few} => large
        open pg4-async {url} => ok
        count {many} => 5000
        first {many} => 1
        nested {few} => 500
        nested {many} => memory limit
        count SELECT 1 / (1000 - n) FROM generate_series(1, 2000) n => 22012
        query SELECT 7 => Int32(7)"
    ))?;
    let client = bench.serve("--limit-memory 1g client:1")?;
    let open = format!("open pg4-async {url} => ok");
    client.check(&format!("open pg2 {url} => ok\nquery {} => limit of 134217728", rows(14_000)))?;
    // The server would refuse so many connections.
    let slow = format!("{open}\nexecute SELECT pg_sleep(2) => 1");
    std::thread::scope(|scope| {
        let requests: Vec<_> = (0..120).map(|_| scope.spawn(|| client.check(&slow))).collect();
        requests.into_iter().try_for_each(|it| it.join().expect("no panic").map(drop))
    })
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_postgres_server_is_verified_and_chosen_as_the_address_says() -> Result<()> {
    let bench = Bench::start(Kind::Postgres, Tls::Untrusted)?;
    bench.server.query(&format!(
        "SET password_encryption = md5; CREATE USER md5 PASSWORD '{PASSWORD}';
         CREATE USER cleartext PASSWORD '{PASSWORD}'"
    ))?;
    let url = &bench.url;
    let pem = bench.certificate.replace('\n', ",");
    let plain =
        format!("port={} dbname=app password={PASSWORD} sslmode=disable", bench.server.port());
    bench.serve("--label skep.extra_hosts=alias:host-gateway client:1")?.check(&format!(
        "open pg4 {url} => `sslmode=disable` connects without TLS
        trust nonsense => ok
        open pg4 {url} => invalid root certificate
        trust {pem} => ok
        open pg4 {url} => ok
        trust {pem} => ok
        open pg4-async {url}?sslmode=verify-full => ok
        trust {pem} => ok
        open pg4 {} => not valid for alias
        open pg4 host={HOST} user=md5 {plain} => ok
        open pg4 host={HOST} user=cleartext {plain} => ok
        open pg4 host={HOST} user=md5 {plain} channel_binding=require => channel binding
        open pg4 host={HOST},alias user=app {plain} target_session_attrs=read-write => ok
        open pg4 host={HOST} user=app {plain} options=-cdefault_transaction_read_only=on target_session_attrs=primary => ok
        open pg4 host={HOST} user=app {plain} options=-cdefault_transaction_read_only=on target_session_attrs=standby => does not match
        open pg4 host={HOST},alias user=app {plain} target_session_attrs=read-only => log in to postgres://alias",
        url.replace(HOST, "alias"),
    ))?;
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_postgres_server_serves_tenants_and_allowed_components() -> Result<()> {
    let bench = Bench::start(Kind::Postgres, Tls::Trusted)?;
    check_types(bench.tenants_client()?, &format!("{}?sslmode=require", bench.url))?;
    bench.check_allowed_hosts("pg4", "is not permitted")
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_tenant_trusts_the_private_authority_of_a_postgres_server() -> Result<()> {
    let bench = Bench::start(Kind::Postgres, Tls::Untrusted)?;
    let (url, port) = (&bench.url, bench.server.port());
    bench.daemon.skep(&["swarm", "update", "--wasi-0-3", "everyone"])?.ok()?;
    let egress = format!("--egress {HOST}:{port}");
    let tenant = skep_tests::Tenant::create(&bench.daemon, "ann", &egress, &["db-client"])?;
    std::fs::write(bench.daemon.dir().join("ca"), &bench.certificate)?;
    tenant.run("secret create ann_ca ca")?.ok()?;
    let flags = format!("--secret ann_ca {}", bench.settings(r#""ca":"ann_ca""#));
    let open = format!("open pg4 {url}?sslmode=verify-full&sslrootcert=ca.pem");
    Client(tenant.serve("client", &flags, "db-client")?).check(&format!("{open} => ok"))?;
    bench.client()?.check(&format!("{open} => set the server's `ca`"))?;

    let other = rcgen::generate_simple_self_signed([HOST.to_owned()])?.cert.pem();
    let alias = url.replace(HOST, "alias");
    for (name, pem, outcome) in
        [("own", &bench.certificate, "ok"), ("other", &other, "not a trusted authority")]
    {
        bench.daemon.skep_input(&["config", "create", name, "-"], pem.as_bytes())?.ok()?;
        let settings = bench.settings(&format!(r#""ca":"{name}""#));
        let flags =
            format!("--config {name} {settings} --label skep.extra_hosts=alias:host-gateway");
        bench.serve(&format!("{flags} client:1"))?.check(&format!(
            "open pg4 {alias}?sslmode=verify-full => the server's certificate is
            open pg4 {alias}?sslmode=verify-ca => {outcome}"
        ))?;
    }
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_removed_task_leaves_no_statement_on_a_postgres_server() -> Result<()> {
    let bench = Bench::start(Kind::Postgres, Tls::Off)?;
    let client = bench.serve("--name app --stop-grace-period 1s client:1")?;
    let open = format!("open pg4-async {}", bench.url);
    let script = format!(
        "{open}
        abandon SELECT repeat('x', 50000), pg_sleep(n / 3 * 9999) FROM generate_series(1, 3) n
        {open}
        execute SELECT pg_sleep(9999)"
    );
    let request = std::thread::spawn(move || client.run(&script));
    let sleeping =
        || bench.server.query("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'");
    wait_for("both statements", sleeping, |count| count == "2")?;
    bench.daemon.skep(&["service", "rm", "app"])?.ok()?;
    assert!(request.join().expect("no panic").is_err());
    wait_for("their end", sleeping, |count| count == "0").map(drop)
}

/// Runs the checks of `tests/apps/native/postgres` with one driver, and no other in the interpreter.
fn check_python_driver(driver: &str, other_pin: &str) -> Result<()> {
    let Bench { daemon, server, certificate, _roots, .. } =
        Bench::start(Kind::Postgres, Tls::Untrusted)?;
    let other = rcgen::generate_simple_self_signed([HOST.to_owned()])?.cert.pem();
    let script = format!(
        "cp -R \"$APPS/native/postgres\" .; sed -i /^{other_pin}/d postgres/requirements.txt
         skep build -t app:1 postgres >&2
         skep run --rm -e PGHOST={HOST} -e PGPORT={} -e PGUSER=app -e PGPASSWORD={PASSWORD} \\
           -e 'CERTIFICATE={certificate}' -e 'OTHER={other}' app:1 python app.py {driver}",
        server.port()
    );
    assert_eq!(shell(&daemon, &script)?, "ok\n");
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn django_migrates_a_postgres_server_with_psycopg2() -> Result<()> {
    check_python_driver("psycopg2", "psycopg==")
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn django_migrates_a_postgres_server_with_psycopg_3() -> Result<()> {
    check_python_driver("psycopg", "psycopg2")
}
