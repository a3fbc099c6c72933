//! The page in headless Chromium: what people do with it, at a desk and on a phone. What is done and
//! looked for stands in `tests/browser/page.mjs`.
//!
//! It keeps pictures of what it saw in `target/page`. With `SKEP_PICTURES=renew` those of the manual, in
//! `docs/page`, become what they are now.

use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use skep_tests::todo::{IMAGES, file};
use skep_tests::{Daemon, Setup, binary, free_port, http, repository};

/// A minute on an idle machine.
const LIMIT: Duration = Duration::from_secs(600);

#[test]
fn a_swarm_is_run_in_a_browser() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    for (guest, tag) in IMAGES.into_iter().chain([("todo-web", "todo-web:1.1")]) {
        daemon.load(guest, tag)?;
    }
    let config = file("config.json");
    daemon.skep(&["config", "create", "todo-config", &config.to_string_lossy()])?.ok()?;
    let token = daemon.skep(&["access", "create", "--role", "viewer", "viewer"])?.ok()?;
    let url = |client: &mut Command| -> Result<String> {
        Ok(daemon.run(client.arg("ui"))?.ok()?.trim().to_owned())
    };
    // It serves the published ports as well.
    let ingress = Some(Ipv4Addr::new(127, 0, 0, 2).into());
    let args = ["--node-name", "other"].map(str::to_owned).to_vec();
    let other = Daemon::start_with(Setup { ingress, args, ..Setup::default() })?;
    let pictures = repository().join("target/page");
    std::fs::create_dir_all(&pictures)?;
    let mut browser = Command::new("node");
    browser
        .arg(repository().join("tests/browser/page.mjs"))
        .env("PACKAGES", repository().join("target/browser"))
        .env("SHOTS", &pictures)
        .env("SAMPLE", file(""))
        .env("TODO_PORT", free_port()?.to_string())
        .env("DESK_URL", url(&mut daemon.client())?)
        .env("PHONE_URL", url(&mut daemon.client())?)
        .env("VIEWER_URL", url(daemon.client().env("SKEP_TOKEN", token.trim()))?)
        .env("OTHER_HOST", other.host())
        .env("OTHER_PID", other.pid()?.to_string())
        .env("OTHER_ADDR", format!("127.0.0.1:{}", free_port()?))
        .env("SKEP", binary()?)
        .env("SKEP_HOST", daemon.host());
    daemon.run_within(&mut browser, LIMIT)?.ok()?;
    if std::env::var_os("SKEP_PICTURES").is_some_and(|what| what == "renew") {
        for manual in skep_tests::files_below(&repository().join("docs/page"))? {
            std::fs::copy(pictures.join(manual.file_name().context("a name")?), manual)?;
        }
    }
    Ok(())
}

#[test]
fn tenants_and_routes_are_used_in_a_browser() -> Result<()> {
    let args =
        vec![format!("--http-port={}", free_port()?), format!("--https-port={}", free_port()?)];
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    let mut browser = Command::new("node");
    browser
        .arg(repository().join("tests/browser/tenants.mjs"))
        .env("PACKAGES", repository().join("target/browser"))
        .env("SHOTS", repository().join("target/page"))
        .env("COMPONENT", skep_tests::guest("hello-http")?)
        .env("PORT", free_port()?.to_string())
        .env("SKEP", binary()?)
        .env("SKEP_HOST", daemon.host());
    daemon.run_within(&mut browser, LIMIT)?.ok().map(drop)
}

#[test]
fn only_who_has_a_code_sees_the_swarm_and_other_pages_get_nothing() -> Result<()> {
    let daemon = Daemon::start()?;
    let refused = daemon.skep(&["ui"])?.refused()?;
    assert!(refused.contains("This node is not a swarm manager"), "{refused}");
    daemon.init_swarm()?;
    let url = daemon.skep(&["ui"])?.ok()?;
    let (address, code) = url.trim().split_once("/#").context("an address with a code")?;
    let port: u16 = address.rsplit(':').next().context("a port")?.parse()?;

    let page = http::get(port, "/")?;
    assert_eq!(page.status, 200);
    let policy = page.header("content-security-policy").unwrap_or_default();
    assert!(policy.starts_with("default-src 'none'"), "{policy}");
    let rebound = TcpStream::connect(("127.0.0.1", port))?;
    assert_eq!(http::get_over(rebound, "evil.example", "/")?.status, 403);
    assert_eq!(http::get(port, "/api/configs")?.status, 401);

    let json = ("content-type", "application/json");
    let body = format!("{{\"code\":\"{code}\"}}");
    let enter = |origin: &str| {
        http::send(port, "POST", "/api/session", &[json, ("origin", origin)], body.as_bytes())
    };
    assert_eq!(enter("http://127.0.0.1:1")?.status, 403, "a page of another port");
    let entered = enter(address)?;
    assert_eq!(entered.status, 204, "{entered:?}");
    assert_eq!(enter(address)?.status, 403, "a code opens once");
    let cookie = entered.header("set-cookie").context("a cookie")?;
    assert!(cookie.ends_with("; Path=/; HttpOnly; SameSite=Strict"), "{cookie}");
    let cookie = ("cookie", cookie.split(';').next().unwrap_or_default());
    let configs = http::send(port, "GET", "/api/configs", &[cookie], b"")?;
    assert_eq!((configs.status, configs.body.as_str()), (200, "[]"));
    let act = br#"{"act":"rollback","service":"web"}"#;
    let acted = http::send(port, "POST", "/api/act", &[json, cookie], act)?;
    assert_eq!(acted.status, 403, "no page asked for it");
    Ok(())
}
