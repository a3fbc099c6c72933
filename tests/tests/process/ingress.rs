//! Published ports of one node: which task responds, what it receives, and that nothing is lost as
//! tasks change.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};

use anyhow::{Context, Result, ensure};
use skep_tests::load::{Load, Tally};
use skep_tests::{Daemon, free_port, http, wait_for};

fn load(port: u16) -> Result<Load> {
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    Load::start(&[address], |client| Ok(std::thread::spawn(client)))
}

/// An HTTP service and its port.
fn publish(daemon: &Daemon, name: &str, more: &[&str]) -> Result<u16> {
    let port = free_port()?;
    let published = format!("{port}:80");
    let create = ["service", "create", "-d", "--name", name, "-p", &published];
    let task = ["--env", "TASK={{.Task.Slot}}", "web:1"];
    daemon.skep(&[&create[..], more, &task].concat())?.ok()?;
    Ok(port)
}

#[test]
fn each_request_of_a_connection_may_go_to_another_task_and_names_its_client() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("hello-http", "web:1")?;
    let port = publish(&daemon, "web", &["--replicas", "4"])?;
    daemon.wait_running("web", 4)?;
    // A task joins its port's routing table shortly after it is reported as running.
    for slot in 1..=4 {
        let hello = format!("Hello from {slot}");
        wait_for(&hello, || http::get(port, "/"), |it| it.body.starts_with(&hello))?;
    }
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let mut stream = TcpStream::connect(address)?;
    let mut seen = Vec::new();
    for _ in 0..4 {
        let answer = http::get_kept(&mut stream, "web", "/")?;
        ensure!(answer.body.contains("forwarded: for=127.0.0.1;proto=http\n"), "{answer:?}");
        seen.push(answer.body.lines().next().unwrap_or_default().to_owned());
    }
    seen.sort();
    let hello = |slot| format!("Hello from {slot}");
    ensure!(seen == [1, 2, 3, 4].map(hello), "four requests, four tasks: {seen:?}");
    let spoofed = [("x-forwarded-for", "10.0.0.1"), ("forwarded", "for=10.0.0.1")];
    let answer = http::send(port, "GET", "/", &spoofed, b"")?;
    ensure!(answer.body.contains("forwarded: for=127.0.0.1;proto=http\n"), "{answer:?}");
    Ok(())
}

/// A page with a number, and its backend: each scales to zero as soon as it is idle.
const IDLE_STACK: &str = r#"
services:
  web:
    image: web:1.0
    ports: ["PORT:80"]
    environment: { TASK: "web" }
    deploy: { update_config: { monitor: 0s } }
    x-skep: { scale_to_zero: { idle: 1s }, wait_for_task: 60s }
  numbers-api:
    image: api:1.0
    environment: { TASK: "api" }
    deploy: { replicas: 2, update_config: { monitor: 0s } }
    x-skep: { scale_to_zero: { idle: 1s }, wait_for_task: 60s }
"#;

#[test]
fn idle_services_scale_to_zero_until_a_client_or_another_service_wakes_them() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("numbers-web", "web:1.0")?;
    daemon.load("numbers-api-2", "api:1.0")?;
    let port = free_port()?;
    let file = IDLE_STACK.replace("PORT", &port.to_string());
    let deploy = || daemon.skep_input(&["stack", "deploy", "-c", "-", "dice"], file.as_bytes());
    deploy()?.ok()?;
    let list = ["service", "ls", "--format", "{{.Name}} {{.Replicas}}"];
    let sleep = || {
        let asleep = "dice_numbers-api 0/0 (asleep)\ndice_web 0/0 (asleep)\n";
        wait_for("both to sleep", || daemon.skep(&list)?.ok(), |seen| seen == asleep)
    };
    for _ in 0..2 {
        sleep()?;
        daemon.wait_running("dice_web", 0)?;
        let answer = http::get(port, "/number")?;
        ensure!(answer.status == 200, "the first request is answered: {answer:?}");
    }
    sleep()?;
    let ps = daemon.skep(&["service", "ps", "dice_web"])?;
    let wakes =
        "dice_web is asleep, unused for 1s or more: the next connection or request wakes it";
    ensure!(ps.code == 0 && ps.stderr.contains(wakes), "{ps:?}");
    // An unchanged deploy does not wake them; a change starts the service.
    deploy()?.ok()?;
    daemon.skep(&["service", "update", "--env-add", "N=1", "dice_numbers-api"])?.ok()?;
    // Continuous clients keep both awake, and lose nothing.
    let clients = Load::start(&[SocketAddr::from(([127, 0, 0, 1], port))], |client| {
        Ok(std::thread::spawn(client))
    })?;
    clients.go_on()?;
    clients.end()?;
    Ok(())
}

#[test]
fn no_request_is_lost_while_a_service_is_updated_and_scaled() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("hello-http", "web:1")?;
    let wait = ["--update-monitor", "0s", "--stop-grace-period", "10s"];
    let port = publish(&daemon, "web", &[&["--replicas", "10"][..], &wait].concat())?;
    daemon.wait_running("web", 10)?;
    let alone = publish(&daemon, "alone", &wait)?;
    daemon.wait_running("alone", 1)?;
    for order in ["start-first", "stop-first"] {
        for (name, port) in [("web", port), ("alone", alone)] {
            let clients = load(port)?;
            let update =
                ["service", "update", "--update-order", order, "--update-parallelism", "2"];
            daemon
                .skep(&[&update[..], &["--env-add", &format!("N={order}"), name]].concat())?
                .ok()?;
            clients.go_on()?;
            let Tally { answers, .. } = clients.end()?;
            ensure!(answers > 0, "{name} was asked");
        }
    }
    let clients = load(port)?;
    for replicas in [2, 10] {
        daemon.skep(&["service", "scale", "-d", &format!("web={replicas}")])?.ok()?;
        daemon.wait_running("web", replicas)?;
        clients.go_on()?;
    }
    clients.end()?;
    Ok(())
}

/// How many connections come and go; `cargo xtask soak ports` asks for more.
const CONNECTIONS: usize = 2_000;
/// The allowed growth of the node's private memory, for any number of them.
const GROWTH_MAX_KB: usize = 48 << 10;

#[test]
fn connections_that_come_and_go_by_the_thousand_affect_no_other_client() -> Result<()> {
    let count = std::env::var("SKEP_CONNECTIONS").ok().and_then(|count| count.parse().ok());
    let count = count.unwrap_or(CONNECTIONS);
    let daemon = Daemon::start_swarm()?;
    daemon.load("hello-http", "web:1")?;
    daemon.load("todo-db", "db:1")?;
    let (web, other) = (publish(&daemon, "web", &[])?, publish(&daemon, "other", &[])?);
    let db = free_port()?;
    let create = ["service", "create", "-d", "--name", "db", "--mount", "type=volume,target=/data"];
    daemon.skep(&[&create[..], &["-p", &format!("{db}:4040"), "db:1"]].concat())?.ok()?;
    for name in ["web", "other", "db"] {
        daemon.wait_running(name, 1)?;
    }
    // Warm-up.
    come_and_go([web, db], 200)?;
    let before = Held::by(&daemon)?;
    let clients = load(other)?;
    come_and_go([web, db], count)?;
    clients.end()?;
    // The last connections may still wait in the listener's backlog.
    for name in ["web", "db"] {
        let line =
            format!("skep_ingress_connections_total{{service=\"{name}\"}} {}", (count + 200) / 2);
        let metrics = || Ok(http::get_unix(&daemon.socket(), "/metrics")?.body);
        wait_for(&line, metrics, |metrics| metrics.lines().any(|seen| seen == line))?;
    }
    let given_back = |now: &Held| {
        now.files <= before.files + 8 && now.memory_kb <= before.memory_kb + GROWTH_MAX_KB
    };
    wait_for(&format!("files and memory as before, {before:?}"), || Held::by(&daemon), given_back)?;
    ensure!(http::get(web, "/")?.status == 200, "web answers");
    ensure!(!ask_line(db)?.is_empty(), "db answers");
    Ok(())
}

/// Opens connections to an HTTP service and another one in turn, and closes them: before a request,
/// during one, or before reading the response.
fn come_and_go([web, db]: [u16; 2], count: usize) -> Result<()> {
    for nth in 0..count {
        let (port, words) = match nth % 2 {
            0 => (web, ["", "GET / HT", "GET / HTTP/1.1\r\nhost: web\r\n\r\n"]),
            _ => (db, ["", "li", "list\n"]),
        };
        let connect = || TcpStream::connect(("127.0.0.1", port));
        let mut stream = connect().with_context(|| format!("connection {nth}"))?;
        stream.write_all(words[nth / 2 % 3].as_bytes())?;
    }
    Ok(())
}

fn ask_line(port: u16) -> Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.write_all(b"list\n")?;
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer)?;
    Ok(answer)
}

/// A daemon's resource usage.
#[derive(Debug)]
struct Held {
    files: usize,
    memory_kb: usize,
}

impl Held {
    fn by(daemon: &Daemon) -> Result<Self> {
        let process = format!("/proc/{}", daemon.pid()?);
        let status = std::fs::read_to_string(format!("{process}/status"))?;
        let memory = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
        let memory = memory.and_then(|memory| memory.split_whitespace().next());
        Ok(Self {
            files: std::fs::read_dir(format!("{process}/fd"))?.count(),
            memory_kb: memory.context("no RssAnon")?.parse()?,
        })
    }
}
