//! Many tasks on one node: all of them run, are listed, respond and stop.

use std::fmt::Write as _;
use std::io::{Read, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use skep_tests::{Daemon, free_port, http, wait_for_within};

/// How many tasks run at once; `cargo xtask soak tasks` asks for ten thousand.
const TASKS: usize = 200;
/// How long they may take to start or to stop on a busy machine.
const LIMIT: Duration = Duration::from_secs(180);

#[test]
fn many_tasks_run_at_once_are_listed_respond_and_stop() -> Result<()> {
    let count = std::env::var("SKEP_TASKS").ok().and_then(|count| count.parse().ok());
    let count = count.unwrap_or(TASKS);
    let (servers, services) = (count / 2, count / 10);
    let daemon = Daemon::start_swarm()?;
    daemon.load("echo", "echo:1")?;
    daemon.load("hello-http", "web:1")?;
    let echo = free_port()?;
    let web = (0..services).map(|_| free_port()).collect::<Result<Vec<_>>>()?;
    std::fs::write(daemon.dir().join("many.yml"), stack(echo, servers, &web)?)?;
    daemon.skep(&["stack", "deploy", "--detach=true", "-c", "many.yml", "many"])?.ok()?;
    let tasks = servers + 5 * services;
    let running = || -> Result<usize> {
        let states = daemon.skep(&["node", "ps", "self", "--format", "{{.CurrentState}}"])?.ok()?;
        Ok(states.lines().filter(|state| state.starts_with("Running")).count())
    };
    wait_for_within(LIMIT, &format!("{tasks} running tasks"), running, |seen| *seen == tasks)?;

    for port in web {
        ensure!(http::get(port, "/")?.status == 200, "the service at port {port} answers");
    }
    // New connections go to less loaded tasks, so these reach nearly all.
    for nth in 0..servers {
        ensure!(talk(echo).with_context(|| format!("connection {nth}"))? == "hello");
    }
    daemon.run_within(daemon.client().args(["stack", "rm", "many"]), LIMIT)?.ok()?;
    wait_for_within(LIMIT, "no task at all", running, |seen| *seen == 0)?;
    Ok(())
}

/// One service of TCP servers, and many of five http tasks each.
fn stack(echo: u16, servers: usize, web: &[u16]) -> Result<String> {
    // Networks have 254 addresses by default.
    let mut stack = format!(
        "networks: {{default: {{ipam: {{config: [{{subnet: 10.200.0.0/16}}]}}}}}}\n\
         services:\n  echo:\n    image: echo:1\n    command: ['7777']\n    \
         ports: ['{echo}:7777']\n    deploy: {{replicas: {servers}}}\n"
    );
    for port in web {
        writeln!(
            stack,
            "  web-{port}: {{image: 'web:1', ports: ['{port}:80'], deploy: {{replicas: 5}}}}"
        )?;
    }
    Ok(stack)
}

fn talk(port: u16) -> Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.write_all(b"hello")?;
    stream.shutdown(Shutdown::Write)?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}
