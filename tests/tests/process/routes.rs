//! Routes on one node: their listeners, TLS, and what operators see.

use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use anyhow::{Result, ensure};
use http_body_util::BodyExt;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use skep_tests::{Daemon, Setup, free_port, http, wait_for};

/// A swarm of one, with its HTTP and HTTPS ports.
fn start() -> Result<(Daemon, u16, u16)> {
    let (http, https) = (free_port()?, free_port()?);
    let args = vec![
        format!("--http-port={http}"),
        format!("--https-port={https}"),
        "--access-log=access.log".to_owned(),
    ];
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    daemon.load("hello-http", "web:1")?;
    Ok((daemon, http, https))
}

fn create(daemon: &Daemon, name: &str, flags: &[&str]) -> Result<String> {
    let create = ["service", "create", "-d", "--name", name, "--env=TASK={{.Service.Name}}"];
    daemon.skep(&[&create[..], flags, &["web:1"]].concat())?.ok()
}

fn get(port: u16, host: &str, path: &str) -> Result<http::Answer> {
    http::get_over(TcpStream::connect(("127.0.0.1", port))?, host, path)
}

fn wait_for_output(daemon: &Daemon, args: &[&str], text: &str) -> Result<()> {
    wait_for(text, || daemon.skep(args)?.ok(), |output| output.contains(text)).map(drop)
}

#[tokio::main(flavor = "current_thread")]
async fn get_http2(port: u16, host: &str, roots: RootCertStore) -> Result<String> {
    let mut config = ClientConfig::builder_with_provider(skep_tls::provider().into())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec(), b"h2".to_vec()];
    let socket = tokio::net::TcpStream::connect(("127.0.0.1", port)).await?;
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let stream = connector.connect(host.to_owned().try_into()?, socket).await?;
    ensure!(stream.get_ref().1.alpn_protocol() == Some(&b"h2"[..]));
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    // The node's own 404 has a body, which a response to HEAD must not carry.
    let head = hyper::Request::head("https://unknown.test/").body(String::new())?;
    ensure!(sender.send_request(head).await?.into_body().collect().await?.to_bytes().is_empty());
    let request = hyper::Request::get(format!("https://{host}:{port}/")).body(String::new())?;
    let body = sender.send_request(request).await?.into_body().collect().await?;
    Ok(String::from_utf8(body.to_bytes().into())?)
}

#[test]
fn two_sites_share_the_https_port_and_http_redirects_to_it() -> Result<()> {
    let (daemon, http, https) = start()?;
    for (name, route, host) in
        [("blog", "*.site.test", "blog.site.test"), ("shop", "shop.site.test", "shop.site.test")]
    {
        let issued = rcgen::generate_simple_self_signed([route.to_owned()])?;
        let pem = issued.cert.pem() + &issued.signing_key.serialize_pem();
        daemon.skep_input(&["secret", "create", name, "-"], pem.as_bytes())?.ok()?;
        let label = serde_json::json!({"host": route, "tls": {"secret": name}});
        create(&daemon, name, &[&format!("--label=skep.routes={label}")])?;
        let mut roots = RootCertStore::empty();
        roots.add(issued.cert.der().clone())?;
        let greeting = format!("Hello from {name}");
        let body = wait_for(
            &greeting,
            || get_http2(https, host, roots.clone()),
            |body| body.contains(&greeting),
        )?;
        ensure!(body.contains("for=127.0.0.1;proto=https"), "{body}");
        let (redirect, url) = (get(http, host, "/a?b")?, format!("https://{host}:{https}/a?b"));
        ensure!(
            redirect.status == 308 && redirect.header("location") == Some(&url),
            "{redirect:?}"
        );
    }
    let list = ["route", "ls", "--format={{.Route}} {{.Service}} {{.Certificate}}"];
    wait_for_output(&daemon, &list, "*.site.test blog secret\nshop.site.test shop secret")
}

#[test]
fn a_route_reports_a_taken_port_recovers_and_is_observable() -> Result<()> {
    let (daemon, port, _) = start()?;
    let other_program = TcpListener::bind(("127.0.0.1", port))?;
    create(&daemon, "web", &["--label=skep.routes=web.test"])?;
    let error =
        format!("port {port} is in use by another process on this node (`skep daemon --http-port`");
    wait_for_output(&daemon, &["route", "ls", "--filter=status=failing"], &error)?;
    drop(other_program);
    wait_for_output(&daemon, &["route", "ls"], "Ready")?;
    wait_for(
        "a response",
        || get(port, "web.test", "/a?token"),
        |response| response.status == 200,
    )?;
    ensure!(get(port, "other.test", "/")?.status == 404);

    let metrics = http::get_unix(&daemon.socket(), "/metrics")?.body;
    let counter = r#"skep_route_requests_total{route="web.test",service="web",code="2xx"} 1"#;
    ensure!(metrics.contains(counter), "{metrics}");
    let read_log = || -> Result<Vec<Value>> {
        let text = std::fs::read_to_string(daemon.dir().join("access.log"))?;
        Ok(text.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
    };
    let is_logged =
        |line: &Value| line["status"] == 200 && line["path"] == "/a" && line["service"] == "web";
    wait_for("the access log", read_log, |lines| lines.iter().any(is_logged))?;

    let publish = format!("--publish={port}:80");
    for (flag, reason) in [
        ("--label=skep.routes=WEB.test", "in use by service web"),
        (&publish, "nodes serve routes on it"),
    ] {
        let refused = create(&daemon, "second", &[flag]);
        ensure!(format!("{refused:?}").contains(reason), "{refused:?}");
    }
    // The listeners close with the last route.
    daemon.skep(&["service", "rm", "web"])?.ok()?;
    create(&daemon, "second", &[&publish])?;
    wait_for("the published port", || http::get(port, "/"), |response| response.status == 200)
        .map(drop)
}

#[test]
fn a_routed_request_wakes_a_service_from_zero() -> Result<()> {
    let (daemon, port, _) = start()?;
    let flags = [
        "--replicas=0",
        "--label=skep.routes=web.test",
        "--label=skep.scale_to_zero=idle=1h",
        "--label=skep.wait_for_task=2m",
    ];
    create(&daemon, "web", &flags)?;
    wait_for_output(&daemon, &["route", "ls"], "Asleep")?;
    let response = wait_for("the listener", || get(port, "web.test", "/"), |_| true)?;
    ensure!(response.body.starts_with("Hello from web"), "{response:?}");
    Ok(())
}

#[test]
fn a_failed_release_names_and_keeps_the_password_that_it_drops() -> Result<()> {
    let (daemon, port, _) = start()?;
    let write_users = |verb: &str, hash: &str| {
        let users = format!("ann:{{SHA}}{hash}");
        daemon.skep_input(&["secret", verb, "staff", "-"], users.as_bytes())?.ok()
    };
    let deploy = |flag: &str, service: &str| {
        let file = format!("services: {{web: {{image: 'web:1', {service}}}}}");
        daemon.skep_input(&["stack", "deploy", flag, "-c", "-", "shop"], file.as_bytes())
    };
    let expect = |login: &str, status: u16| {
        let headers = [("Host", "a.test"), ("Authorization", login)];
        let send =
            || http::exchange(TcpStream::connect(("127.0.0.1", port))?, "GET", "/", &headers, b"");
        wait_for(login, send, |response| response.status == status).map(drop)
    };
    // `ann:secret` and `ann:changed`.
    let (first, second) = ("Basic YW5uOnNlY3JldA==", "Basic YW5uOmNoYW5nZWQ=");
    write_users("create", "5en6G6MezRroT3XKqkdPOmY/BfQ=")?;
    deploy("--detach=false", "x-skep: {routes: [{host: a.test, basic_auth: staff, tls: 'off'}]}")?
        .ok()?;

    // The node rejects a task with a bind mount, which a dry run would refuse.
    let release = "deploy: {update_config: {order: start-first}}, x-skep: {routes: [{host: a.test, tls: 'off'}]}";
    let failing = format!("volumes: ['/srv:/srv'], {release}");
    for (flag, release) in [("--dry-run", release), ("--detach", failing.as_str())] {
        let said = deploy(flag, release)?.stderr;
        ensure!(said.contains("removes the password (`basic_auth: staff`)"), "{said}");
    }
    wait_for_output(&daemon, &["service", "inspect", "shop_web"], "paused")?;
    wait_for_output(&daemon, &["route", "ls"], "basic_auth (retained)")?;
    expect(first, 200)?;
    ensure!(get(port, "a.test", "/")?.status == 401);
    ensure!(daemon.skep(&["secret", "rm", "staff"])?.stderr.contains("in use by route a.test"));

    write_users("rotate", "N8bFe+30MF70EknBeUdgtcuPrRc=")?;
    expect(second, 200)?;
    daemon.skep(&["service", "rollback", "shop_web"])?.ok()?;
    expect(second, 200)?;
    expect(first, 401)
}

#[test]
fn a_server_that_panics_at_requests_returns_at_once() -> Result<()> {
    let (daemon, port, _) = start()?;
    daemon.load("http-socket", "socket:1")?;
    let create =
        "service create --name web --update-monitor 1ms --label skep.routes=a.test socket:1";
    daemon.skep(&Vec::from_iter(create.split(' ')))?.ok()?;
    // With a back-off, the last of these would take ten minutes.
    for _ in 0..9 {
        wait_for("the server", || get(port, "a.test", "/"), |page| page.status == 200)?;
        ensure!(get(port, "a.test", "/trap")?.status == 502);
    }
    Ok(())
}
