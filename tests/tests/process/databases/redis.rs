//! Redis, through its interfaces and as a store.

use std::fs;

use anyhow::Result;
use skep_tests::servers::{Kind, PASSWORD};
use skep_tests::{Tenant, http};

use super::{Bench, Client, HOST, Tls, check_restart};

fn check_calls(client: Client, url: &str) -> Result<()> {
    let rest = r#"(Ok(2), Ok(1)), (Ok(["b"]), Ok(2), Ok(())))"#;
    let current = format!("((Ok(None), Ok(()), Ok(8), Ok(Some([56]))), {rest}");
    let unversioned = format!("((Ok([]), Ok(()), Ok(8), Ok([56])), {rest}");
    for (version, typed, error) in [
        ("redis1", &unversioned, "error"),
        ("redis2", &current, "WRONGTYPE"),
        ("redis3", &current, "WRONGTYPE"),
    ] {
        client.check(&format!(
            r#"open {version} {url}/3 => ok
            typed => {typed}
            command set a 1 => Status("OK")
            command EVAL return{{1,{{'x',false}}}} 0 => Int64(1) 'x' Nil
            command LPOP a => {error}"#
        ))?;
    }
    Ok(())
}

/// The flags of a service whose default store is in the server, and whose password is `secret`.
fn store_flags(bench: &Bench, secret: &str) -> String {
    let url = format!("rediss://{HOST}:{}", bench.server.port());
    let stores = format!(r#"{{"default":{{"url":"{url}","password_secret":"{secret}"}}}}"#);
    format!("--secret {secret} --label skep.stores={stores}")
}

#[test]
fn every_version_and_a_store_work_with_a_redis_server_that_restarts() -> Result<()> {
    let mut bench = Bench::start(Kind::Redis, Tls::Trusted)?;
    let client = bench.client()?;
    let url = bench.url.clone();
    check_calls(client, &url)?;
    assert_eq!(bench.server.query("SELECT 3\nGET a")?, "OK\n1");
    let wrong = url.replace(PASSWORD, "wrong");
    client.check(&format!(
        "open redis2 {wrong} => WRONGPASS\nopen redis2 {HOST} => InvalidAddress"
    ))?;
    bench.client_without_egress()?.check(&format!("open redis3 {url} => InvalidAddress"))?;

    bench.daemon.load("store-client", "store:1")?;
    bench.daemon.skep_input(&["secret", "create", "pw", "-"], PASSWORD.as_bytes())?.ok()?;
    let Client(store) = bench.serve(&format!("{} store:1", store_flags(&bench, "pw")))?;
    assert_eq!(http::get(store, "/default/increment/n")?.body, "1");
    assert_eq!(bench.server.query("GET n")?, "1");
    check_restart(&mut bench, client, "redis3", "command PING => PONG")?;
    assert_eq!(http::get(store, "/default/increment/n")?.body, "1");
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_redis_connection_is_reused_only_without_state_and_its_replies_are_limited() -> Result<()> {
    let bench = Bench::start(Kind::Redis, Tls::Off)?;
    let client = bench.serve("--limit-memory 32m client:1")?;
    let open = format!("open redis2 {} => ok", bench.url);
    let connections = || {
        let stats = bench.server.query("INFO stats")?;
        let count = stats.lines().find_map(|line| line.strip_prefix("total_connections_received:"));
        anyhow::Ok(count.unwrap_or_default().trim().parse::<u32>()?)
    };
    let before = connections()?;
    client.check(&format!("{open}\ncommand MULTI => OK\ncommand SET a 1 => QUEUED"))?;
    client.check(&format!("{open}\ncommand GET a => Nil"))?;
    // One is the task's, and one counts them.
    assert_eq!(connections()?, before + 2);
    client.check(&format!("{open}\ncommand select 1 => OK\ncommand SET a 1 => OK"))?;
    client.check(&format!("{open}\ncommand SUBSCRIBE c => 'subscribe'"))?;
    client.check(&format!(
        "{open}
        command GET a => Nil
        command SETRANGE large 40000000 x => Int64(40000001)
        command GET large => memory limit
        command STRLEN large => Int64(40000001)"
    ))?;
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_redis_address_can_name_a_service() -> Result<()> {
    let bench = Bench::start(Kind::Redis, Tls::Untrusted)?;
    let daemon = &bench.daemon;
    daemon.load("echo", "echo:1")?;
    daemon.skep(&["network", "create", "back"])?.ok()?;
    daemon.skep(&["service", "create", "--name", "cache", "--network", "back", "echo:1"])?.ok()?;
    // A command that comes back is a valid reply.
    bench.serve("--network back client:1")?.check(&format!(
        "open redis2 {} => not a trusted authority
        open redis2 redis://cache:7 => ok
        command GET a => 'GET' 'a'",
        bench.url
    ))?;
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_redis_server_serves_tenants_and_allowed_components() -> Result<()> {
    let bench = Bench::start(Kind::Redis, Tls::Trusted)?;
    check_calls(bench.tenants_client()?, &bench.url)?;
    bench.check_allowed_hosts("redis2", "InvalidAddress")?;

    let egress = format!("--egress {HOST}:{}", bench.server.port());
    let tenant = Tenant::create(&bench.daemon, "bob", &egress, &["store-client"])?;
    fs::write(bench.daemon.dir().join("pw"), PASSWORD)?;
    tenant.run("secret create bob_pw pw")?.ok()?;
    let store = tenant.serve("store", &store_flags(&bench, "bob_pw"), "store-client")?;
    assert_eq!(http::get(store, "/default/increment/visits")?.body, "1");
    assert_eq!(bench.server.query("GET visits")?, "1");
    Ok(())
}
