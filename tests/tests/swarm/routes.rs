//! Routes and published ports treat a request the same on the task's node and through another.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};

use anyhow::{Context, Result, ensure};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame};
use hyper_util::rt::{TokioExecutor, TokioIo};
use skep_tests::load::Load;
use skep_tests::swarm::{CLIENT, Swarm};
use skep_tests::{LIMIT, wait_for};

const NODES: [&str; 2] = ["m1", "w1"];
const STACK: &str = r#"
x-deploy: &deploy
  placement: {constraints: [node.hostname==m1]}
  update_config: {monitor: 1ms}
services:
  web:
    image: hello:1
    deploy: *deploy
    x-skep: {routes: [{host: web, max_body: 8}], wait_for_task: 1m}
  handler:
    image: handler:1
    ports: ["8080:80"]
    deploy: *deploy
    x-skep: {routes: [handler.test]}
  socket:
    image: socket:1
    stop_grace_period: 1ms
    deploy: *deploy
    x-skep:
      routes:
        - socket.test
        - {host: web/api, port: 3000, strip_prefix: true}
        - {host: grpc.test, protocol: h2c}
        - host: staff.test
          redirect_from: [www.staff.test]
          basic_auth: users
          tls: "off"
          allow_from: [192.168.99.0/24]
          sticky: true
          compress: true
          headers: {Content-Type: text/plain, Server: null}
secrets:
  users: {external: true}
"#;
/// The passwords `secret` and `changed` of the user `ann`: as a line of htpasswd, and in a request.
pub(crate) const PASSWORDS: [(&str, &str); 2] = [
    ("ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=", "Authorization: Basic YW5uOnNlY3JldA==\n"),
    ("ann:{SHA}N8bFe+30MF70EknBeUdgtcuPrRc=", "Authorization: Basic YW5uOmNoYW5nZWQ=\n"),
];

/// A port of a node.
pub(crate) struct Endpoint<'a>(pub(crate) &'a Swarm, pub(crate) &'a str, pub(crate) u16);

impl Endpoint<'_> {
    fn open(&self, request: &str) -> Result<TcpStream> {
        let address = SocketAddr::from((self.0[self.1].address(), self.2));
        let mut stream = self.0.network().connect(CLIENT, address)?;
        stream.set_read_timeout(Some(LIMIT))?;
        stream.write_all(request.replace('\n', "\r\n").as_bytes())?;
        Ok(stream)
    }

    /// Sends a request, half-closes, and returns the whole response.
    fn send(&self, request: &str) -> Result<String> {
        let (mut stream, mut response) = (self.open(request)?, String::new());
        stream.shutdown(Shutdown::Write)?;
        stream.read_to_string(&mut response)?;
        Ok(response)
    }

    pub(crate) fn check(&self, request: &str, expected: &str) -> Result<()> {
        let response = self.send(request)?;
        let is_right = response.contains(expected) && !response.contains("x-hop");
        ensure!(is_right, "{}:{}: {request:.200} got {response:.600}", self.1, self.2);
        Ok(())
    }

    pub(crate) fn wait_for(&self, request: &str, expected: &str) -> Result<()> {
        wait_for(expected, || self.send(request), |response| response.contains(expected)).map(drop)
    }
}

fn read_until(stream: &mut TcpStream, end: &str) -> Result<String> {
    let (mut text, mut byte) = (String::new(), [0]);
    while !text.ends_with(end) {
        stream.read_exact(&mut byte)?;
        text.push(byte[0].into());
    }
    Ok(text)
}

pub(crate) fn get(host: &str, headers: &str) -> String {
    format!("GET /headers HTTP/1.1\nHost: {host}\n{headers}\n")
}

fn check_heads(at: &Endpoint<'_>, host: &str) -> Result<()> {
    at.wait_for(&get(host, ""), "HTTP/1.1 200")?;
    let cookie = |bytes| format!("Cookie: {}\n", "a".repeat(bytes));
    for (request, expected) in [
        (get(host, "Connection: X-Hop, host, forwarded\nX-Hop: 1\n"), "for=192.168.99."),
        (get(host, "X-Forwarded-For: 192.0.2.5\n"), "for=192.168.99."),
        (get(host, "Connection: upgrade\nUpgrade: x-hop\n"), "HTTP/1.1 200"),
        (get(host, "Host: other\n"), "HTTP/1.1 400"),
        (get("a b/c", ""), "HTTP/1.1 400"),
        ("GET / HTTP/1.1\n\n".to_owned(), "HTTP/1.1 400"),
        (format!("GET http://{host}/headers HTTP/1.1\nHost: x-hop\n\n"), "HTTP/1.1 200"),
        (format!("GET /headers HTTP/1.0\nHost: {host}\n\n"), "HTTP/1.0 200"),
        (format!("CONNECT {host}:80 HTTP/1.1\nHost: {host}\n\n"), "HTTP/1.1 501"),
        (get(host, "Transfer-Encoding: gzip, chunked\n") + "0\n\n", "HTTP/1.1 501"),
        (get(host, &cookie(114_000)), "HTTP/1.1 200"),
        (get(host, &cookie(115_000)), "HTTP/1.1 431"),
    ] {
        at.check(&request, expected)?;
    }
    Ok(())
}

fn check_streams(at: &Endpoint<'_>) -> Result<()> {
    let upgrade = "Connection: keep-alive, Upgrade\nUpgrade: WebSocket\n";
    at.check(&get("handler.test", upgrade), "HTTP/1.1 200")?;
    let mut socket = at.open(&get("socket.test", upgrade))?;
    let head = read_until(&mut socket, "\r\n\r\n")?;
    ensure!(head.starts_with("HTTP/1.1 101") && head.contains("upgrade: websocket"), "{head}");
    let upload =
        |host| format!("POST /echo HTTP/1.1\nHost: {host}\nTransfer-Encoding: chunked\n\n");
    for mut stream in [socket, at.open(&upload("handler.test"))?] {
        for message in ["ping", "pong"] {
            stream.write_all(format!("4\r\n{message}\r\n").as_bytes())?;
            read_until(&mut stream, message)?;
        }
    }
    at.check(&(upload("web") + "8\n12345678\n0\n\n"), "12345678")?;
    at.check(&(upload("web") + "8\n12345678\n1\n9\n0\n\n"), "HTTP/1.1 413")
}

/// Each message is echoed before the next is sent, and trailers end the response.
#[tokio::main(flavor = "current_thread")]
async fn check_grpc(stream: TcpStream) -> Result<()> {
    stream.set_nonblocking(true)?;
    let io = TokioIo::new(tokio::net::TcpStream::from_std(stream)?);
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await?;
    tokio::spawn(connection);
    let (messages, mut queue) = tokio::sync::mpsc::unbounded_channel::<Result<Frame<Bytes>>>();
    let body = StreamBody::new(futures_util::stream::poll_fn(move |cx| queue.poll_recv(cx)));
    let request = hyper::Request::post("http://grpc.test/echo.Echo/Chat");
    let request = request.header("content-type", "application/grpc").body(body)?;
    let call = async move {
        let mut response = sender.send_request(request).await?.into_body();
        for message in ["ping", "pong"] {
            ensure!(messages.send(Ok(Frame::data(message.into()))).is_ok());
            let echo = response.frame().await.context("the response ended")??;
            ensure!(echo.data_ref().is_some_and(|data| data == message), "{echo:?}");
        }
        drop(messages);
        let rest = response.collect().await?;
        ensure!(rest.trailers().is_some_and(|trailers| trailers["grpc-status"] == "0"));
        Ok(())
    };
    tokio::time::timeout(LIMIT, call).await?
}

fn check_options(swarm: &Swarm) -> Result<()> {
    let manager = &swarm["m1"];
    let [old, new] = PASSWORDS.map(|(_, header)| get("staff.test", header));
    for node in NODES {
        let at = Endpoint(swarm, node, 80);
        at.wait_for(&old, "set-cookie: skep_route_")?;
        at.check(&new, "HTTP/1.1 401")?;
        at.check(&get("www.staff.test", ""), "location: http://staff.test/headers")?;
        let mut compressed = at.open(&old.replace("Host:", "Accept-Encoding: gzip\nHost:"))?;
        ensure!(read_until(&mut compressed, "\r\n\r\n")?.contains("content-encoding: gzip"));
        check_grpc(at.open("")?)?;
    }
    let tasks = || manager.skep(&["service", "ps", "-q", "site_socket"])?.ok();
    let before = tasks()?;
    let at = Endpoint(swarm, "w1", 80);
    manager.skep_input(&["secret", "rotate", "users", "-"], PASSWORDS[1].0.as_bytes())?.ok()?;
    at.wait_for(&new, "HTTP/1.1 200")?;
    at.check(&old, "HTTP/1.1 401")?;
    let removal = manager.skep(&["secret", "rm", "users-v2"])?.ok();
    ensure!(format!("{removal:?}").contains("in use by route staff.test"), "{removal:?}");
    manager.skep(&["route", "maintenance", "on", "staff.test", "--message=Back soon"])?.ok()?;
    at.wait_for(&new, "Back soon")?;
    let format = "--format={{.Route}} {{.Options}}";
    let listed = manager.skep(&["route", "ls", "--filter=status=maintenance", format])?.ok()?;
    let expected = "staff.test allow_from,basic_auth,compress,headers,maintenance,sticky";
    ensure!(listed.trim() == expected, "{listed}");
    manager.skep(&["route", "maintenance", "off", "staff.test"])?.ok()?;
    at.wait_for(&new, "HTTP/1.1 200")?;
    ensure!(tasks()? == before, "a task was replaced");
    Ok(())
}

#[test]
fn every_node_serves_routes_alike_and_an_update_fails_no_request() -> Result<()> {
    let mut swarm = Swarm::form(1, 1)?;
    let manager = &swarm["m1"];
    swarm.load("hello-http", "hello:1")?;
    swarm.load("rt-http", "handler:1")?;
    manager.load("http-socket", "socket:1")?;
    manager.skep_input(&["secret", "create", "users", "-"], PASSWORDS[0].0.as_bytes())?.ok()?;
    // One service has both open routes and a protected one.
    std::fs::write(manager.dir().join("site.yml"), STACK)?;
    manager.skep_accepting(&["stack", "deploy", "-c", "site.yml", "site"])?.ok()?;
    let endpoints = [(80, "handler.test"), (80, "socket.test"), (8080, "any")];
    for node in NODES {
        for (port, host) in endpoints {
            check_heads(&Endpoint(&swarm, node, port), host)?;
        }
        Endpoint(&swarm, node, 8080).check("GET /headers HTTP/1.0\n\n", "HTTP/1.0 200")?;
        let routes = Endpoint(&swarm, node, 80);
        routes.wait_for(&get("web", ""), "Hello from")?;
        for expected in ["GET /x?y HTTP/1.1", "x-forwarded-prefix: /api"] {
            routes.check("GET /api/x?y HTTP/1.1\nHost: web\n\n", expected)?;
        }
        check_streams(&routes)?;
    }
    check_options(&swarm)?;

    manager.skep(&["swarm", "update", "--trusted-proxy", "192.168.99.0/24"])?.ok()?;
    ensure!(manager.skep(&["info"])?.ok()?.contains("Trusted Proxies: 192.168.99.0/24"));
    for node in NODES {
        for (port, host) in endpoints {
            let request = get(host, "X-Forwarded-For: 192.0.2.5\nX-Forwarded-Proto: https\n");
            Endpoint(&swarm, node, port).wait_for(&request, "for=192.0.2.5;proto=https")?;
        }
        let proxied = get("staff.test", "X-Forwarded-For: 192.0.2.5\n");
        Endpoint(&swarm, node, 80).check(&proxied, "HTTP/1.1 403")?;
    }

    let addresses = NODES.map(|node| SocketAddr::from((swarm[node].address(), 80)));
    let load = Load::start_for(Some("web"), &addresses, |client| {
        swarm.network().spawn_inside(CLIENT, client)
    })?;
    manager.skep(&["service", "update", "--force", "site_web"])?.ok()?;
    load.go_on()?;
    load.end()?;

    // A node serves routes to its own tasks from its cached assignments, with their offline passwords.
    let create = [
        "service",
        "create",
        "--name=edge",
        "--constraint=node.hostname==w1",
        "--update-monitor=1ms",
        r#"--label=skep.routes=["edge.test", {"host": "staff.edge.test", "basic_auth": "users", "tls": "off"},
            {"host": "safe.edge.test", "basic_auth": "users"}]"#,
        r#"--label=skep.offline_secrets={"max_age": "1h"}"#,
        "hello:1",
    ];
    manager.skep_accepting(&create)?.ok()?;
    wait_for("the certificate", || crate::offline::https(&swarm, "edge.test"), |_| true)?;
    for node in NODES {
        swarm[node].stop()?;
    }
    swarm["w1"].restart()?;
    let at = Endpoint(&swarm, "w1", 80);
    at.wait_for(&get("edge.test", ""), "Hello from")?;
    at.check(&get("safe.edge.test", PASSWORDS[1].1), "location: https://safe.edge.test/")?;
    at.check(&get("staff.edge.test", ""), "HTTP/1.1 401")?;
    at.check(&get("staff.edge.test", PASSWORDS[1].1), "Hello from")
}
