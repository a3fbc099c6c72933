//! Node.js and Python servers are programs that keep running: `tests/apps/servers`.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::thread;

use anyhow::{Context, Result, ensure};
use skep_tests::websocket::{BINARY, CLOSE, CONTINUATION, MORE, PING, PONG, TEXT, WebSocket};
use skep_tests::{Daemon, LIMIT, Setup, free_port, http, wait_for};

use crate::source_apps::{add_interpreter, shell};

/// More than `max_concurrency`, and than the handles of an ordinary instance would allow.
const WEBSOCKETS: usize = 600;

/// The service `name`, which runs an app of `tests/apps/servers`.
struct Server<'a> {
    daemon: &'a Daemon,
    name: &'a str,
    port: u16,
}

impl<'a> Server<'a> {
    fn create(daemon: &'a Daemon, app: &str, options: &str) -> Result<Self> {
        let port = free_port()?;
        let script = format!(
            "cp -R \"$APPS/servers/{app}\" app; skep build -t app:1 app
             skep service create --name app -p {port}:80 --update-monitor 1ms {options} app:1"
        );
        shell(daemon, &script)?;
        Ok(Self { daemon, name: "app", port })
    }

    fn connect(&self) -> Result<TcpStream> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        stream.set_read_timeout(Some(LIMIT))?;
        Ok(stream)
    }

    /// Sends a request's head, and does not wait for the response.
    fn begin(&self, line: &str, headers: &str) -> Result<TcpStream> {
        let mut stream = self.connect()?;
        write!(stream, "{line} HTTP/1.1\r\nHost: app\r\n{headers}\r\n")?;
        Ok(stream)
    }

    fn chat(&self) -> Result<WebSocket<TcpStream>> {
        let mut socket = WebSocket::open(self.connect()?, "app", "/chat")?;
        assert_eq!(socket.text()?, "ws");
        Ok(socket)
    }

    fn get(&self, path: &str) -> Result<String> {
        Ok(http::get(self.port, path)?.body)
    }

    /// Waits until the log has the text that often, and returns it.
    fn logged(&self, text: &str, count: usize) -> Result<String> {
        let log = || shell(self.daemon, &format!("skep service logs --raw {} 2>&1", self.name));
        wait_for(text, log, |log| log.matches(text).count() >= count)
    }

    fn update(&self, options: &str) -> Result<()> {
        shell(self.daemon, &format!("skep service update --force {options} {}", self.name))
            .map(drop)
    }
}

/// Makes the server see a reset, which a half-close is not.
fn leave(stream: TcpStream) -> Result<()> {
    Ok(rustix::net::sockopt::set_socket_linger(stream, Some(std::time::Duration::ZERO))?)
}

fn check_one_memory(server: &Server<'_>) -> Result<()> {
    server.logged("timer ran", 1)?;
    thread::scope(|scope| {
        let clients = [(); 6]
            .map(|()| scope.spawn(|| (0..5).try_for_each(|_| server.get("/count").map(drop))));
        clients.into_iter().try_for_each(|client| client.join().expect("no panic"))
    })?;
    let waiting = server.begin("GET /wait", "")?;
    server.logged("waiting", 1)?;
    leave(waiting)?;
    server.logged("client left", 1)?;
    assert_eq!(http::get(server.port, "/throw")?.status, 500);
    let forged = http::send(server.port, "GET", "/chat", &[("skep-upgrade", "websocket")], b"")?;
    assert_eq!((forged.status, forged.body.as_str()), (200, "30"));
    Ok(())
}

fn check_websockets(server: &Server<'_>) -> Result<()> {
    let refused = WebSocket::open(server.connect()?, "app", "/other").expect_err("a refusal");
    ensure!(refused.to_string().starts_with("HTTP/1.1 40"), "{refused}");
    let (mut ann, mut bob) = (server.chat()?, server.chat()?);
    ann.send(TEXT | MORE, b"caf\xc3")?;
    ann.send(PING, b"there?")?;
    ann.send(CONTINUATION, b"\xa9")?;
    assert_eq!(ann.receive()?, (PONG, b"there?".to_vec()));
    assert_eq!([ann.text()?, bob.text()?], ["café"; 2]);
    bob.send(CLOSE, &4321_u16.to_be_bytes())?;
    assert_eq!(bob.close_code()?, 4321);
    server.logged("closed with 4321", 1)?;
    let large = Vec::from_iter((0..200_000_u32).map(|at| (at % 251) as u8));
    ann.send(BINARY, &large)?;
    ensure!(ann.receive()? == (BINARY, large));
    ann.send(TEXT, b"\xff")?;
    assert_eq!(ann.close_code()?, 1007);
    drop(ann);

    let mut all = (0..WEBSOCKETS).map(|_| server.chat()).collect::<Result<Vec<_>>>()?;
    all[0].send(TEXT, b"hello")?;
    all.iter_mut().try_for_each(|socket| socket.text().map(|text| assert_eq!(text, "hello")))?;
    assert_eq!(server.get("/")?, "30");
    let closed = server.logged("closed with", 2)?.matches("closed with 1006").count();
    drop(all);
    server.logged("closed with 1006", closed + WEBSOCKETS).map(drop)
}

/// Clients that send without pause do not keep others waiting. They get a service of their own,
/// because the millions of frames that they leave in the sockets' buffers can take minutes to read.
fn check_flood(daemon: &Daemon) -> Result<()> {
    let server = Server { daemon, name: "flooded", port: free_port()? };
    let options = format!("-p {}:80 --update-monitor 1ms --stop-grace-period 0s", server.port);
    shell(daemon, &format!("skep service create --name flooded {options} app:1"))?;
    let (mut senders, mut floods) = (Vec::new(), Vec::new());
    for _ in 0..3 {
        let stream = server.connect()?;
        senders.push(stream.try_clone()?);
        floods.push(WebSocket::open(stream, "app", "/chat")?);
    }
    for flood in &mut floods {
        // With a backlog, the server finds no gap even if this thread is descheduled.
        (0..100_000).try_for_each(|_| flood.send(PONG, b""))?;
    }
    thread::scope(|scope| {
        let floods = Vec::from_iter(
            floods.iter_mut().map(|it| scope.spawn(move || while it.send(PONG, b"").is_ok() {})),
        );
        let counts = [(); 3].map(|()| server.get("/count"));
        let is_closed = floods.iter().any(|flood| flood.is_finished());
        senders.iter().try_for_each(|sender| sender.shutdown(Shutdown::Write))?;
        ensure!(!is_closed, "the server closed a WebSocket");
        assert_eq!(counts.into_iter().collect::<Result<Vec<_>>>()?, ["1", "2", "3"]);
        Ok(())
    })?;
    shell(daemon, "skep service rm flooded").map(drop)
}

fn check_stop(server: &Server<'_>) -> Result<()> {
    let mut socket = server.chat()?;
    thread::scope(|scope| {
        let slow = scope.spawn(|| server.get("/slow"));
        server.logged("slow began", 1)?;
        let update = scope.spawn(|| server.update("--label-add skep.stall_timeout=2s"));
        assert_eq!(socket.close_code()?, 1012);
        assert_eq!(slow.join().expect("no panic")?, "slow");
        update.join().expect("no panic")
    })?;
    let log = server.logged("shutdown with 30", 1)?;
    ensure!(log.find("slow ended") < log.find("shutdown with"), "{log}");
    ensure!(log.contains("closed with 1012"), "{log}");
    Ok(())
}

/// A job that always has its next step ready leaves room for the request that ends it.
fn check_job(server: &Server<'_>) -> Result<()> {
    assert_eq!(server.get("/begin-job")?, "begun");
    assert_eq!(server.get("/end-job")?, "ended");
    Ok(())
}

fn check_stall(server: &Server<'_>) -> Result<()> {
    assert_eq!(server.get("/count")?, "1");
    let _socket = server.chat()?;
    assert_eq!(http::get(server.port, "/spin")?.status, 500);
    let errors = || Ok(serde_json::to_string(&server.daemon.tasks(server.name)?)?);
    wait_for("the reason", errors, |tasks| {
        tasks.contains("did not yield") && tasks.contains("GET /spin")
    })?;
    wait_for("a new task", || server.get("/"), |count| count == "0").map(drop)
}

fn check_command(daemon: &Daemon, command: &str) -> Result<()> {
    let script =
        format!("skep service create --name worker --stop-grace-period 1h app:1 {command}");
    shell(daemon, &script)?;
    let worker = Server { daemon, name: "worker", port: 0 };
    worker.logged("worker started", 1)?;
    shell(daemon, "skep service scale -d worker=0")?;
    worker.logged("worker stopped", 1).map(drop)
}

fn check_server(language: &str, app: &str, command: &str) -> Result<(Daemon, u16)> {
    let daemon = Daemon::start_swarm()?;
    add_interpreter(&daemon, language)?;
    shell(&daemon, "skep network create -d overlay back")?;
    let options = "--network back --restart-delay 1ms --stop-grace-period 1m";
    let server = Server::create(&daemon, app, options)?;
    check_one_memory(&server).context("one memory")?;
    check_websockets(&server).context("WebSockets")?;
    check_job(&server).context("a job")?;
    check_flood(&daemon).context("a flood")?;
    check_stop(&server).context("a stop")?;
    check_stall(&server).context("a stall")?;
    check_command(&daemon, command)?;
    let port = server.port;
    Ok((daemon, port))
}

#[test]
fn an_asgi_app_is_one_program_with_websockets_and_a_shutdown() -> Result<()> {
    let (mut daemon, port) = check_server("Python", "asgi", "python worker.py")?;
    let server = Server { daemon: &daemon, name: "app", port };
    assert_eq!(http::send(port, "POST", "/echo?1", &[], b"a")?.body, "a");
    server.logged("more_body was False, and then came http.disconnect", 1)?;
    assert_eq!(http::send(port, "POST", "/echo?0", &[], b"a")?.status, 500);
    server.logged("but its Content-Length is 0", 1)?;
    let mut socket = server.chat()?;
    daemon.stop()?;
    assert_eq!(socket.close_code()?, 1012);
    Ok(())
}

/// `cargo xtask test` leaves this one out where there is no npm.
#[test]
fn a_server_is_one_program_with_websockets_and_sigterm_in_javascript() -> Result<()> {
    let (daemon, port) = check_server("JavaScript", "node", "node worker.js")?;
    assert_eq!(shell(&daemon, "skep service run app node client.js")?, "other.example: one two\n");
    let missing = daemon.skep(&["service", "run", "app", "npm", "run", "seed"])?;
    let said = format!("{}{}", missing.stdout, missing.stderr);
    assert!(missing.code != 0 && said.contains("the image has no script seed"), "{missing:?}");
    let server = Server { daemon: &daemon, name: "app", port };
    for (path, events) in [("", "finish"), ("-watched", "finish,close"), ("-restarted", "finish")] {
        assert_eq!(server.get(&format!("/unread{path}"))?, "unread");
        assert_eq!(server.get("/history")?, format!("{events},false,true,true,true,false"));
    }
    assert_eq!([server.get("/own-destroy")?, server.get("/history")?], ["unread", "destroyed"]);
    assert_eq!([server.get("/copied")?, server.get("/foreign-then")?], ["hex,hex", "sent"]);
    assert_eq!(http::get(port, "/late-status")?.status, 201);
    assert_eq!(server.get("/own-late-status")?, "201");
    // One refused allocation fails alone, but a full memory ends the task.
    assert_eq!((http::get(port, "/huge")?.status, server.get("/count")?.as_str()), (500, "1"));
    assert_eq!(http::get(port, "/leak")?.status, 500);
    wait_for("a new task", || server.get("/"), |count| count == "0")?;

    daemon.skep(&["swarm", "update", "--wasi-0-3", "everyone"])?.ok()?;
    let server = Server { daemon: &daemon, name: "ann_app", port: free_port()? };
    let script = format!(
        "export SKEP_TOKEN=$(skep tenant create -q ann --ports {0} --cpus unlimited)
         skep build -t ann/app app
         skep service create --name ann_app -p {0}:80 --update-monitor 1ms --stop-grace-period 1m ann/app",
        server.port
    );
    shell(&daemon, &script)?;
    for path in ["/throw-later", "/destroy"] {
        assert_eq!(http::get(server.port, path)?.status, 500, "{path}");
    }
    check_one_memory(&server)?;
    check_stop(&server)
}

#[test]
fn a_server_keeps_its_options_and_a_companion_serves_in_javascript() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    add_interpreter(&daemon, "JavaScript")?;
    let server = Server::create(&daemon, "options", "")?;
    let refused = shell(&daemon, "! skep run --rm app:1 node server.js 2>&1")?;
    ensure!(refused.contains("is a server"), "{refused}");
    let port = free_port()?;
    let create = format!(
        "skep service create --name api -p {port}:3000 -e SKEP_COMPANION=1 \
         --stop-grace-period 1h --update-monitor 1ms app:1 node server.js"
    );
    shell(&daemon, &create)?;
    let companion = Server { daemon: &daemon, name: "api", port };
    companion.logged("listening", 1)?;
    for server in [&server, &companion] {
        for (headers, status, body) in [
            ("Authorization: a\r\nAuthorization: b\r\n", "HTTP/1.1 200", "request a, b: data"),
            ("Authorization: a\r\nExpect: 100-continue\r\n", "HTTP/1.1 200", "checked a: data"),
            ("Expect: 100-continue\r\n", "HTTP/1.1 401", ""),
            ("Expect: more\r\n", "HTTP/1.1 417", ""),
        ] {
            let headers = format!("{headers}Content-Length: 4\r\nConnection: close\r\n");
            let (mut stream, mut text) = (server.begin("POST /", &headers)?, String::new());
            if !body.is_empty() {
                stream.write_all(b"data")?;
            }
            stream.read_to_string(&mut text)?;
            ensure!(text.contains(status) && text.contains(body), "{headers}: {text}");
        }
    }
    // It ends at SIGTERM, long before its grace period.
    companion.update("")
}

#[test]
fn a_wsgi_app_has_its_workers_and_reads_a_body_on_demand() -> Result<()> {
    const LARGE: &str = "Content-Length: 2000000000\r\n";
    let daemon = Daemon::start_swarm()?;
    add_interpreter(&daemon, "Python")?;
    let server = Server::create(&daemon, "wsgi", "")?;
    server.logged("worker loaded", 2)?;
    let first = server.get("/")?;
    let upload = |path: &str| {
        let mut stream = server.begin(&format!("POST {path}"), LARGE)?;
        stream.write_all(&vec![0; 1_100_000])?;
        anyhow::Ok(stream)
    };
    let status = |mut stream: TcpStream| {
        let mut line = [0; 12];
        stream.read_exact(&mut line)?;
        anyhow::Ok(String::from_utf8_lossy(&line[9..]).into_owned())
    };
    assert_eq!(status(upload("/refuse")?)?, "413");

    // One worker waits for the upload, and the other serves.
    let unfinished = upload("/digest")?;
    server.logged("reading", 1)?;
    wait_for("the second worker", || server.get("/"), |worker| *worker != first)?;
    leave(unfinished)?;
    server.logged("body is incomplete", 1)?;
    let script = format!(
        "head -c 5000000 /dev/urandom | tee big | sha256sum | cut -c-64
         for how in 'POST -Tbig' 'GET -T-'; do curl -s -X $how 127.0.0.1:{}/digest <big; echo; done",
        server.port
    );
    let digests = shell(&daemon, &script)?;
    assert_eq!(Vec::from_iter(digests.lines()), [&digests[..64]; 3]);

    // A slow upload cannot hold the only worker.
    let labels = "--label-add skep.workers=1 --label-add skep.stall_timeout=2s";
    server.update(&format!("{labels} --stop-grace-period 0s"))?;
    server.logged("worker stopped", 2)?;
    let (only, slow) = (server.get("/")?, upload("/digest")?);
    server.logged("reading", 4)?;
    assert_eq!(server.get("/")?, only);
    assert_eq!(status(slow)?, "400");
    assert_eq!(server.logged("an upload was cancelled", 1)?.matches("worker loaded").count(), 3);

    // A lock is not re-entrant for another request.
    let holder = server.begin("GET /locked", "")?;
    assert_eq!(status(holder.try_clone()?)?, "200");
    assert_eq!(status(server.begin("GET /locked", "")?)?, "500");
    server.logged("another request holds this lock", 1)?;
    leave(holder)?;

    server.get("/later")?;
    server.logged("timer fired", 1)?;
    assert_eq!(status(server.begin("GET /write", "")?)?, "200");
    server.logged("thread ran", 1)?;

    server.update("--env-add SCRIPT_NAME=/shop")?;
    check_wsgi_responses(&server)
}

#[test]
fn a_wait_for_an_upstream_is_not_a_stall_but_a_sleep_beside_its_idle_connection_is() -> Result<()> {
    let api = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let port = api.local_addr()?.port();
    let args = vec![format!("--allow-host-port={port}")];
    let daemon = Daemon::start_with(Setup { args, ..Setup::default() })?;
    daemon.init_swarm()?;
    add_interpreter(&daemon, "Python")?;
    shell(&daemon, "echo hunter2-a | skep secret create key -")?;
    let options = format!(
        r#"--label skep.stall_timeout=2s --label skep.egress=host.docker.internal:{port} \
           --label 'skep.upstreams={{"api":{{"url":"http://host.docker.internal:{port}","secret":"key"}}}}'"#
    );
    let server = Server::create(&daemon, "upstream", &options)?;
    let body = |mut stream: TcpStream| {
        let mut text = String::new();
        stream.read_to_string(&mut text).map(|_| text)
    };
    let asking = server.begin("GET /ask", "Connection: close\r\n")?;
    server.logged("asking", 1)?;
    let other = server.begin("GET /", "Connection: close\r\n")?;
    server.logged("requests are queued while the app waits for an upstream (GET /ask)", 1)?;
    let (mut answering, _) = api.accept()?;
    answering.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nanswer")?;
    ensure!(body(asking)?.ends_with("answer") && body(other)?.ends_with("home"));

    let _sleeping = server.begin("GET /sleep", "")?;
    server.logged("sleeping", 1)?;
    let _other = server.begin("GET /", "")?;
    server.logged("the app did not yield", 1).map(drop)
}

fn check_wsgi_responses(server: &Server<'_>) -> Result<()> {
    assert_eq!(server.get("/shop/pl%61ce?a")?, "/shop /shop/pl%61ce?a");
    for (length, body) in [(1, "a"), (2, "ab"), (3, "abc")] {
        assert_eq!(server.get(&format!("/length?{length}"))?, body);
        server.logged(&format!("its Content-Length is {length}; the rest was not sent"), 1)?;
    }
    let _short = server.begin("GET /length?5", "")?;
    server.logged("has only 4 bytes", 1)?;
    assert_eq!(http::get(server.port, "/length?x")?.status, 500);
    server.logged("Content-Length must be one number", 1)?;

    let mut endless = server.begin("GET /endless", "")?;
    endless.read_exact(&mut [0])?;
    leave(endless)?;
    server.logged("the client has left", 1)?;

    // A whole response leaves although the app then blocks.
    let whole = http::send(server.port, "GET", "/whole", &[("x-name", "Zoë")], b"")?;
    assert_eq!(whole.body, "Zoë");
    Ok(())
}
