//! Servers on tokio, which Skep adapts. Their builds share a directory, but take minutes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::{Result, ensure};
use skep_tests::servers::{self, Kind, Server};
use skep_tests::{
    Background, Daemon, Finished, Setup, Tenant, free_port, http, repository, wait_for,
};
use tempfile::TempDir;

use crate::pages::{LIMIT, with_tools, write_files};
use crate::tls::issue_certificates;

const HOST: &str = "host.docker.internal";
const ALL: &str = "'clients', 'inherited', 'log', 'sqlite', 'tls'";
/// The edited crates whose versions other apps test.
const ELSEWHERE: &str =
    "diesel jsonwebtoken pq-sys r2d2 redis reqwest sqlx sqlx-core sqlx-sqlite trust-dns-resolver";
const KILLS: usize = 100;
const DOCKERFILE: &str = "FROM rust:1 AS build\nWORKDIR /src\nCOPY . .\nRUN cargo build --release\n\
    FROM debian:stable-slim\nWORKDIR /app\nCOPY page.txt .\n\
    COPY --from=build /src/target/release/tokio-server /usr/local/bin/\nEXPOSE 3000\nCMD [\"tokio-server\"]\n";
/// A task that does not stop by itself fails the test.
const FLAGS: &str = "--stop-grace-period 9m --restart-delay 0s";

fn shared() -> PathBuf {
    repository().join("target/apps/tokio")
}

fn build(daemon: &Daemon, project: &Path) -> Result<Finished> {
    let mut shell = Command::new("sh");
    shell.args(["-c", "skep build -t ann/probe:1 ."]).current_dir(project);
    with_tools(daemon, &mut shell)?.env_remove("CARGO").env("XDG_CACHE_HOME", shared());
    shell
        .env("CARGO_TARGET_DIR", shared().join("build"))
        .env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0");
    daemon.run_within(&mut shell, LIMIT)
}

/// The edited crates in their order, each with its oldest (0) or newest (1) version.
/// `cargo xtask soak newest` replaces the newest ones with those of the registry.
fn edited(end: usize) -> Result<Vec<(String, String)>> {
    let edits = fs::read_to_string(repository().join("builder/adapters/rust/edits.toml"))?;
    let quoted = |part: &str, at: usize| part.split('"').nth(2 * at + 1).unwrap_or("").to_owned();
    let released = std::env::var("SKEP_NEWEST_CRATES").unwrap_or_default();
    let mut released = released.split_whitespace().filter(|_| end == 1).map(str::to_owned);
    let entries = edits.split("[[crates]]").skip(1);
    Ok(entries.map(|it| (quoted(it, 0), released.next().unwrap_or(quoted(it, 1 + end)))).collect())
}

/// Builds a copy of an app, whose manifest gets `features` and `more`. Returns what the build printed.
fn build_copy(daemon: &Daemon, app: &str, features: &str, more: &str) -> Result<String> {
    let (source, project) = (repository().join("tests/apps").join(app), daemon.dir().join("app"));
    let mut files = Vec::new();
    for name in ["page.txt", "src/main.rs", "src/clients.rs", "Cargo.toml"] {
        files.push((name.to_owned(), fs::read_to_string(source.join(name)).unwrap_or_default()));
    }
    let (_, manifest) = files.last_mut().expect("it is there");
    *manifest = manifest.replace("default = []", &format!("default = [{features}]")) + more;
    // Where a range has several major versions, Cargo takes a locked one, or else the newest.
    let pins = format!("package.name = 'pins'\n[workspace]\n[dependencies]\n{more}");
    for manifest in [pins, manifest.clone()] {
        write_files(&project, &files)?;
        fs::write(project.join("Cargo.toml"), manifest)?;
        let locked = Command::new("cargo").args(["update", "-w"]).current_dir(&project).output()?;
        ensure!(locked.status.success(), "{}", String::from_utf8_lossy(&locked.stderr));
    }
    files.push(("Cargo.lock".to_owned(), fs::read_to_string(project.join("Cargo.lock"))?));
    let built = build(daemon, &project)?;
    ensure!(built.code == 0, "{built:?}");
    for (name, text) in files {
        ensure!(fs::read_to_string(project.join(&name))? == text, "{name} has changed");
    }
    Ok(built.stderr)
}

/// Builds `tests/apps/tokio` with one end of the versions that the edits name.
fn build_app(daemon: &Daemon, end: usize, features: &str) -> Result<()> {
    let mut pins = edited(end)?;
    pins.retain(|(name, version)| match name.as_str() {
        "hyper" => version.starts_with('1'),
        "mongodb" => version.starts_with('3'),
        name => !ELSEWHERE.split(' ').any(|it| it == name),
    });
    // No target has these dependencies, so they only select versions.
    let mut more = "[target.'cfg(any())'.dependencies]\n".to_owned();
    pins.iter().for_each(|(name, version)| more += &format!("{name} = '={version}'\n"));
    let printed = build_copy(daemon, "tokio", features, &more)?;
    for (name, version) in pins.iter().filter(|it| it.0 == "tokio" || features == ALL) {
        let is_adapted = printed.contains(&format!("{name} {version} ("));
        ensure!(is_adapted, "tests/apps/tokio must allow and link {name} {version}: {printed}");
    }
    Ok(())
}

fn serve(daemon: &Daemon, name: &str, flags: &str) -> Result<u16> {
    let port = free_port()?;
    let create = format!("service create --name {name} -p {port}:3000 {FLAGS} {flags} ann/probe:1");
    daemon.run_within(daemon.client().args(create.split_whitespace()), LIMIT)?.ok()?;
    wait_for("the server", || http::get(port, "/"), |it| it.body == "hello")?;
    Ok(port)
}

/// Returns the server's port, and what must live as long as the server.
fn start_mongodb() -> Result<(u16, (Background, TempDir))> {
    let (port, data) = (free_port()?, TempDir::new()?);
    let mut server = Command::new(crate::originals::conda::mongodb()?.join("mongod"));
    let line = format!("--dbpath . --logpath log --nounixsocket --bind_ip 127.0.0.1 --port {port}");
    let running = Background::start(server.args(line.split(' ')).current_dir(&data))?;
    wait_for("MongoDB", || Ok(std::net::TcpStream::connect(("127.0.0.1", port))?), |_| true)?;
    Ok((port, (running, data)))
}

fn post(port: u16, path: &str, body: &str) -> Result<String> {
    Ok(http::send(port, "POST", path, &[], body.as_bytes())?.body)
}

fn wait_for_line(daemon: &Daemon, service: &str, text: &str) -> Result<()> {
    let logs = || daemon.skep(&["service", "logs", "--raw", service]);
    wait_for(text, logs, |it| it.stdout.contains(text) || it.stderr.contains(text)).map(drop)
}

/// Clients that keep their connections busy lose no request to an update, and do not delay it.
fn check_busy_update(daemon: &Daemon, name: &str) -> Result<()> {
    let port = serve(daemon, name, "--update-order start-first")?;
    let (is_done, connected) = (AtomicBool::new(false), AtomicUsize::new(0));
    let ask = || -> Result<()> {
        while !is_done.load(Ordering::Relaxed) {
            let mut stream = std::net::TcpStream::connect(("127.0.0.1", port))?;
            let mut response = http::get_kept(&mut stream, "localhost", "/")?;
            connected.fetch_add(1, Ordering::Relaxed);
            while response.header("connection") != Some("close") && !is_done.load(Ordering::Relaxed)
            {
                response = http::get_kept(&mut stream, "localhost", "/")?;
                ensure!(response.body == "hello", "{}", response.body);
            }
        }
        Ok(())
    };
    let count = || Ok(connected.load(Ordering::Relaxed));
    std::thread::scope(|scope| {
        let clients = [scope.spawn(ask), scope.spawn(ask)];
        let updated = wait_for("the clients", count, |it| *it == 2)
            .and_then(|_| daemon.skep(&["service", "update", "--force", name])?.ok())
            .and_then(|_| wait_for("their new connections", count, |it| *it >= 4));
        is_done.store(true, Ordering::Relaxed);
        clients.into_iter().try_for_each(|it| it.join().expect("no panic"))?;
        updated.map(drop)
    })
}

/// Tries blocking jobs, files, each way to stop, and a panic.
fn check_life(daemon: &Daemon) -> Result<()> {
    let large = "0123456789".repeat(100_000);
    for (signal, last) in
        [("", "began"), ("TERM", "got TERM\nstopped"), ("INT", "got INT\nstopped")]
    {
        let name = &format!("web{signal}");
        let port = serve(daemon, name, &format!("-e SIGNAL={signal}"))?;
        assert_eq!(http::get(port, "/blocking")?.body, "1 2 3 4");
        assert_eq!(http::get(port, "/page")?.body, "a page");
        assert_eq!(http::get(port, "/peek")?.body, "pi pin ping unsupported");
        assert_eq!(http::get(port, "/temporary")?.body, "/tmp");
        assert!(post(port, "/echo", &large)? == large);
        let slow = std::thread::spawn(move || http::get(port, "/slow"));
        wait_for_line(daemon, name, "began")?;
        // The update would take the whole grace period if the old task did not exit by itself.
        daemon.skep(&["service", "update", "--force", name])?.ok()?;
        assert_eq!(slow.join().expect("no panic")?.body, "finished");
        wait_for_line(daemon, name, last)?;

        wait_for("the new task", || http::get(port, "/"), |it| it.body == "hello")?;
        assert!(http::get(port, "/panic").is_err());
        wait_for_line(daemon, name, "panicked at src/main.rs:")?;
        wait_for("the next task", || http::get(port, "/"), |it| it.body == "hello")?;
    }
    check_busy_update(daemon, "busy")
}

/// The node trusts one of two servers. The other needs the option `connections`, or a variable.
fn check_authorities(end: usize) -> Result<Daemon> {
    let (files, ports) =
        ([issue_certificates()?, issue_certificates()?], [free_port()?, free_port()?]);
    let mut running = Vec::new();
    for (files, port) in files.iter().zip(ports) {
        let line =
            format!("s_server -www -cert server.pem -key server.key -accept 127.0.0.1:{port}");
        running.push(Background::start(
            Command::new("openssl").args(line.split(' ')).current_dir(files),
        )?);
        wait_for("OpenSSL", || Ok(std::net::TcpStream::connect(("127.0.0.1", port))?), |_| true)?;
    }
    let [public, private] =
        files.each_ref().map(|it| it.path().join("ca.pem").display().to_string());
    let args = Vec::from(ports.map(|port| format!("--allow-host-port={port}")));
    let env = vec![("SSL_CERT_FILE".into(), public), ("SSL_CERT_DIR".into(), String::new())];
    let daemon = Daemon::start_with(Setup { args, env, ..Setup::default() })?;
    daemon.init_swarm()?;
    build_app(&daemon, end, ALL)?;
    daemon.skep(&["secret", "create", "ca.pem", &private])?.ok()?;
    let option = |host| format!(r#"-l skep.connections={{"{host}:*":{{"ca":"ca.pem"}}}}"#);
    for (name, flags, expected) in [
        ("plain", String::new(), [true, false]),
        ("option", option(HOST), [true, true]),
        ("other", option("other.test"), [true, false]),
        ("variable", "-e SSL_CERT_FILE=/run/secrets/ca.pem".to_owned(), [false, true]),
    ] {
        let port =
            serve(&daemon, name, &format!("--secret ca.pem -e HOME=/tmp -e HOSTNAME=box {flags}"))?;
        for (server, is_trusted) in ports.into_iter().zip(expected) {
            let body = post(port, "/fetch", &format!("https://{HOST}:{server}"))?;
            let sign = if is_trusted { "s_server" } else { "InvalidCertificate" };
            assert!(body.contains(sign), "{name}: {body}");
            let body = post(port, "/native-tls", &format!("{HOST}:{server}"))?;
            let sign = if is_trusted { "s_server" } else { "Error(\"the " };
            assert!(body.contains(sign), "{name}: {body}");
        }
        assert_eq!(http::get(port, "/roots")?.body, "1");
        let refusal = post(port, "/mongodb", "mongodb+srv://db.example.test")?;
        assert!(refusal.contains("cannot look up SRV records"), "{refusal}");
        let line: serde_json::Value = serde_json::from_str(&post(port, "/log", "a line")?)?;
        let expected = serde_json::json!(["box", "box", 1, "a line"]);
        assert_eq!(
            serde_json::json!(["name", "hostname", "pid", "msg"].map(|it| &line[it])),
            expected
        );
    }
    Ok(daemon)
}

/// It calls the compiler as Cargo would, so it needs no crate and takes seconds.
#[test]
fn an_adapted_rust_program_has_temporary_files_and_a_process_id() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let main = r#"fn main() {
        let paths = Vec::from_iter(std::env::split_paths("/a:b"));
        println!("{:?} {paths:?} {}", std::env::temp_dir(), std::process::id());
    }"#;
    fs::write(daemon.dir().join("main.rs"), main)?;
    let script = r#"cp -r "$0"/builder/adapters/rust . && cp "$0"/wit/tls/client.wit rust/tls.wit
        for lto in off fat; do
            sh "$PWD/rust/rustc.sh" "${RUSTC:-rustc}" --edition 2024 --target wasm32-wasip2 -O -Cstrip=symbols \
                -Clto=$lto main.rs -o probe.wasm
            skep image load probe.wasm -t probe:$lto >&2
            skep run --rm probe:$lto && skep run --rm -e TMPDIR=/data probe:$lto || exit
        done"#;
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).arg(repository()).current_dir(daemon.dir());
    let output = daemon.run_within(with_tools(&daemon, &mut shell)?, LIMIT)?.ok()?;
    let expected = r#""/tmp" ["/a", "b"] 1 "/data" ["/a", "b"] 1 "#;
    assert_eq!(output.replace('\n', " "), expected.repeat(2));
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_rust_server_works_with_the_oldest_and_newest_edited_versions() -> Result<()> {
    [1, 0].into_iter().try_for_each(|end| check_life(&check_authorities(end)?))
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_rust_server_works_with_earlier_generations_of_its_crates() -> Result<()> {
    let (postgres, redis) = (Server::start(Kind::Postgres)?, Server::start(Kind::Redis)?);
    let (mongodb, _running) = start_mongodb()?;
    let ports = [postgres.port(), redis.port(), mongodb];
    let args = Vec::from(ports.map(|it| format!("--allow-host-port={it}")));
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    let versions = |name: &str, end| -> Result<Vec<String>> {
        Ok(edited(end)?.into_iter().filter(|it| it.0 == name).map(|it| it.1).collect())
    };
    let rounds = [
        (&versions("sqlx", 0)?[0], "tokio-rustls", "'sqlx/macros'"),
        (&versions("sqlx", 1)?[0], "async-std-rustls", "'sqlite'"),
        (&versions("sqlx", 0)?[1], "async-std-native-tls", "'sqlite'"),
        (&"0.8.6".to_owned(), "async-std", "'sqlite'"),
        (&versions("sqlx", 1)?[1], "async-std", "'sqlite'"),
    ];
    for (round, (sqlx, runtime, features)) in rounds.into_iter().enumerate() {
        let mut more = format!(
            "sqlx = {{ version = '={sqlx}', default-features = false, features = ['postgres', 'runtime-{runtime}'] }}\n"
        );
        for name in ["hyper", "jsonwebtoken", "mongodb", "reqwest"] {
            more += &format!("{name} = '={}'\n", versions(name, round.min(1))?[0]);
        }
        more += &format!("redis = '={}'\n", versions("redis", round % 2)?[round / 2 % 2]);
        build_copy(&daemon, "tokio-older", features, &more)?;
        let port = serve(&daemon, &format!("web{round}"), "")?;
        assert_eq!(http::get(port, "/blocking")?.body, "42");
        assert_eq!(post(port, "/fetch", "http://localhost:3000")?, "hello");
        assert_eq!(post(port, "/postgres", &postgres.url(HOST))?, "42", "{sqlx}");
        assert_eq!(post(port, "/redis", &redis.url(HOST))?, "42");
        assert_eq!(post(port, "/mongodb", &format!("mongodb://{HOST}:{mongodb}"))?, "42");
        assert!(post(port, "/mongodb", "mongodb+srv://a.example.test")?.contains("SRV records"));
        assert_eq!(post(port, "/token", "ann")?, "ann");
        if features.contains("sqlite") {
            assert_eq!(post(port, "/sqlite", "sqlite:/tmp/a.db?mode=rwc")?, "300", "{sqlx}");
            assert_eq!(post(port, "/sqlite", "sqlite::memory:")?, "300", "{sqlx}");
        }
        check_busy_update(&daemon, &format!("busy{round}"))?;
    }
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_rust_server_follows_its_dockerfile_and_serves_a_tenant() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    write_files(&daemon.dir().join("app"), &[("Dockerfile".to_owned(), DOCKERFILE.to_owned())])?;
    build_app(&daemon, 1, "'sqlite'")?;
    check_life(&daemon)?;
    serve(&daemon, "ipv6", "-e ADDRESS=[::]:3000")?;
    let ann = Tenant::create(&daemon, "ann", "--adopt ann", &[])?;
    let port =
        ann.serve("web", "-e ADDRESS=0.0.0.0:80 --mount src=ann_data,dst=/data", "probe:1")?;
    wait_for("a row", || post(port, "/rows", "a"), |body| body == "a")?;
    assert!(post(port, "/rows", "panic").is_err());
    wait_for("the rows", || http::get(port, "/rows"), |it| it.body == "ok a").map(drop)
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_rust_server_keeps_a_database_beside_its_code_on_a_volume_or_warns() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let project = daemon.dir().join("app");
    fs::create_dir_all(&project)?;
    // The row is only in the log.
    let script = "import os, sqlite3; c = sqlite3.connect('shipped.db'); c.executescript(\"PRAGMA journal_mode=WAL; \
                  CREATE TABLE rows (name, padding); INSERT INTO rows VALUES ('first', 0)\"); os._exit(0)";
    ensure!(Command::new("python3").args(["-c", script]).current_dir(&project).status()?.success());
    build_app(&daemon, 1, "'sqlite'")?;
    let moved = "-e SKEP_SQLITE_DIRECTORY=/data -e DATABASE";
    for (name, flags, expected, line) in [
        ("new", format!("{moved}=new.db"), "ok a", None),
        ("shipped", format!("{moved}=shipped.db"), "ok first a", Some("Using /data/shipped.db")),
        ("nested", format!("{moved}=missing/new.db"), "ok a", None),
        ("mounted", format!("{moved}=/data/a.db"), "ok a", None),
        (
            "lost",
            "-e DATABASE=new.db".to_owned(),
            "ok ",
            Some("/new.db are lost when the task ends"),
        ),
    ] {
        let port = serve(&daemon, name, &format!("--mount src={name},dst=/data {flags}"))?;
        assert_eq!(post(port, "/rows", "a")?, "a", "{name}");
        daemon.skep(&["service", "update", "--force", name])?.ok()?;
        let rows = wait_for("the rows", || http::get(port, "/rows"), |it| it.status == 200)?;
        assert_eq!(rows.body, expected, "{name}");
        line.into_iter().try_for_each(|line| wait_for_line(&daemon, name, line))?;
    }
    let wrong = serve(&daemon, "wrong", &format!("{moved}=new.db"))?;
    assert_ne!(post(wrong, "/rows", "a")?, "a");
    wait_for_line(&daemon, "wrong", "must be the absolute path of a writable volume")
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_rust_server_uses_the_usual_clients() -> Result<()> {
    let files = issue_certificates()?;
    let read = |name| fs::read_to_string(files.path().join(name));
    let tls = Some((read("server.pem")?, read("server.key")?));
    let postgres =
        Server::start_with(Kind::Postgres, servers::Setup { tls, ..servers::Setup::default() })?;
    let (plain, mysql) = (Server::start(Kind::Postgres)?, Server::start(Kind::MariaDb)?);
    let (redis, mqtt) = (Server::start(Kind::Redis)?, Server::start(Kind::Mosquitto)?);
    let (mongodb, _running) = start_mongodb()?;
    let ports = [&postgres, &plain, &mysql, &redis, &mqtt].map(Server::port);
    let args = ports.iter().chain([&mongodb]).map(|it| format!("--allow-host-port={it}")).collect();
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    build_app(&daemon, 1, ALL)?;
    daemon.skep_input(&["secret", "create", "ca", "-"], read("ca.pem")?.as_bytes())?.ok()?;
    let port = serve(&daemon, "web", "-e GRPC=1 --secret ca")?;
    let verified = "?sslmode=verify-full&sslrootcert=/run/secrets/ca";
    for (path, url) in [
        ("/postgres", plain.url(HOST)),
        ("/sqlx-postgres", postgres.url(HOST) + verified),
        ("/deadpool", plain.url(HOST)),
        ("/sqlx-mysql", mysql.url(HOST)),
        ("/mongodb", format!("mongodb://{HOST}:{mongodb}")),
        ("/redis", redis.url(HOST)),
        ("/mqtt", mqtt.url(HOST)),
        ("/grpc", "http://localhost:50051".to_owned()),
    ] {
        assert_eq!(post(port, path, &url)?, "42", "{path}");
    }
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_rust_server_uses_diesel_with_the_libraries_that_it_expects() -> Result<()> {
    let (files, other) = (issue_certificates()?, issue_certificates()?);
    let read = |name| fs::read_to_string(files.path().join(name));
    let tls = Some((read("server.pem")?, read("server.key")?));
    let secure =
        Server::start_with(Kind::Postgres, servers::Setup { tls, ..servers::Setup::default() })?;
    let plain = Server::start(Kind::Postgres)?;
    let args = Vec::from([&secure, &plain].map(|it| format!("--allow-host-port={}", it.port())));
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    for (name, files) in [("ca", &files), ("other", &other)] {
        let path = files.path().join("ca.pem").display().to_string();
        daemon.skep(&["secret", "create", name, &path])?.ok()?;
    }
    for (end, bundled) in [(0, ""), (1, ""), (1, "'bundled'")] {
        let mut more = String::new();
        for (name, version) in edited(end)? {
            let features = match name.as_str() {
                "diesel" => "'ipnet-address', 'postgres', 'r2d2', 'sqlite'",
                "pq-sys" => bundled,
                "r2d2" => "",
                _ => continue,
            };
            more += &format!("{name} = {{ version = '={version}', features = [{features}] }}\n");
        }
        build_copy(&daemon, "diesel", "", &more)?;
        let name = format!("web{end}{}", bundled.len());
        let flags = format!("--secret ca --secret other --mount src={name},dst=/data");
        let port = serve(&daemon, &name, &flags)?;
        let (secure, plain) = (secure.url(HOST), plain.url(HOST));
        let verified = format!("{secure}?sslrootcert=/run/secrets/ca&sslmode=verify");
        for (url, expected) in [
            (plain.clone(), "plain"),
            (format!("{plain}?sslmode=require"), "server does not support SSL"),
            (plain.replace(servers::PASSWORD, "wrong"), "password authentication failed"),
            (secure.clone(), "TLSv1.3"),
            (
                format!("{secure}?channel_binding=require&ssl_max_protocol_version=TLSv1.2"),
                "TLSv1.2",
            ),
            (format!("{verified}-full"), "TLSv1.3"),
            (format!("{verified}-full").replace("/ca", "/other"), "SSL error"),
            (format!("{secure}?sslrootcert=system"), "SSL error"),
            (format!("{secure}?sslmode=require&sslrootcert=/etc/ssl/cert.pem"), "SSL error"),
            (format!("{secure}?sslmode=require&sslrootcert=/data"), "SSL error"),
            (format!("{secure}?sslmode=verify-ca"), "root.crt\" does not exist"),
            (format!("{secure}?sslcrl=a"), "not supported on Skep"),
            ("user=app".to_owned(), "Unix sockets are not supported"),
        ] {
            let body = post(port, "/postgres", &url)?;
            assert!(body.contains(expected), "{more}{url}: {body}");
        }
        let refusal = post(port, "/pool", &secure)?;
        assert!(refusal.contains("all connections are in use"), "{refusal}");
        let refusal = post(port, "/pool", &plain.replace(servers::PASSWORD, "wrong"))?;
        assert!(refusal.contains("timed out") && refusal.contains("password"), "{refusal}");
        assert_eq!(post(port, "/sqlite", "/data/a.db")?, "1");
        daemon.skep(&["service", "update", "--force", &name])?.ok()?;
        wait_for("the new task", || http::get(port, "/"), |it| it.body == "hello")?;
        assert_eq!(post(port, "/sqlite", "/data/a.db")?, "2");
    }
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_rust_server_that_is_killed_during_writes_keeps_every_acknowledged_row() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    build_app(&daemon, 1, "'sqlite'")?;
    let port = serve(&daemon, "web", "--mount src=data,dst=/data")?;
    let (is_done, count) = (AtomicBool::new(false), AtomicUsize::new(0));
    let write = || {
        let names =
            (0..).map(|it: u64| it.to_string()).take_while(|_| !is_done.load(Ordering::Relaxed));
        let written = names.filter(|name| post(port, "/rows", name).is_ok_and(|it| it == *name));
        Vec::from_iter(written.inspect(|_| _ = count.fetch_add(1, Ordering::Relaxed)))
    };
    let kill = |round: usize| {
        let before = count.load(Ordering::Relaxed);
        wait_for("writes", || Ok(count.load(Ordering::Relaxed)), |now| *now > before + 2)?;
        if round.is_multiple_of(10) {
            ensure!(post(port, "/rows", "panic").is_err(), "it did not panic");
            return Ok(());
        }
        daemon.wait_running("web", 1)?;
        daemon.skep(&["task", "kill", "web.1"])?.ok().map(drop)
    };
    let acknowledged = std::thread::scope(|scope| {
        let writer = scope.spawn(write);
        let killed = (0..KILLS).try_for_each(kill);
        is_done.store(true, Ordering::Relaxed);
        killed.map(|()| writer.join().expect("no panic"))
    })?;
    let rows = wait_for("the rows", || http::get(port, "/rows"), |it| it.status == 200)?.body;
    let rows = Vec::from_iter(rows.split(' '));
    assert!(rows[0] == "ok" && !rows.contains(&"panic"), "{rows:?}");
    assert_eq!(acknowledged.iter().find(|name| !rows.contains(&name.as_str())), None);
    Ok(())
}

#[test]
#[ignore = "run by `cargo xtask soak apps`"]
fn a_rust_server_that_cannot_work_is_refused_before_it_compiles() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    let manifest = "package = { name = 'old', edition = '2024' }\n[workspace]\n[dependencies]\n\
                    tokio = { version = '=1.50.0', features = ['full'] }\nopenssl = '0.10'\nctrlc = '3'";
    let (project, files) = (
        daemon.dir().join("app"),
        [("Cargo.toml", manifest), ("src/main.rs", "use {ctrlc, openssl};")],
    );
    write_files(&project, &files.map(|(name, text)| (name.to_owned(), text.to_owned())))?;
    let error = build(&daemon, &project)?.refused()?;
    for part in ["tokio 1.50.0 is older", "needs OpenSSL", "starts threads"] {
        assert!(error.contains(part) && !error.contains("Compiling"), "{error}");
    }
    Ok(())
}
