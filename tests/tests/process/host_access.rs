//! Tasks and the node's own machine: host ports, host addresses and reserved ports.

use std::net::{TcpListener, TcpStream};

use anyhow::Result;
use skep_tests::{Daemon, Setup, free_port, http, wait_for};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn allowing(port: u16) -> Result<Daemon> {
    Daemon::start_with(Setup {
        args: vec![format!("--allow-host-port={port}")],
        ..Setup::default()
    })
}

#[test]
fn a_task_reaches_an_allowed_host_port_and_its_log_explains_the_others() -> Result<()> {
    let servers = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
    let (open, closed) = (servers[0].local_addr()?.port(), servers[1].local_addr()?.port());
    let daemon = allowing(open)?;
    daemon.init_swarm()?;
    daemon.load("rt-acts", "acts:1")?;
    let create = format!(
        "service create -d --name app --mode replicated-job --label skep.extra_hosts=db=host-gateway \
         acts:1 connect host.docker.internal {open} connect db {open} connect db {closed}"
    );
    daemon.skep(&words(&create))?.ok()?;
    let logs = || daemon.skep(&["service", "logs", "app"]).map(|logs| logs.stdout + &logs.stderr);
    let denial = format!("egress to host.docker.internal:{closed} denied");
    let logs = wait_for("the denial", logs, |logs| logs.contains(&denial))?;
    assert!(logs.contains("--allow-host-port"), "{logs}");
    for (server, connections) in servers.iter().zip([2, 0]) {
        server.set_nonblocking(true)?;
        assert_eq!(server.incoming().map_while(Result::ok).count(), connections, "{logs}");
    }
    Ok(())
}

#[test]
fn the_daemons_own_ports_cannot_be_allowed() {
    let error = allowing(2377).map(drop).expect_err("the daemon does not start");
    assert!(format!("{error:#}").contains("Skep's own ports"), "{error:#}");
}

#[test]
fn a_port_with_a_host_address_listens_there_alone_and_moves_with_an_update() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.load("hello-http", "web:1")?;
    let port = free_port()?;
    let hosts = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
    for (command, host) in [
        (format!("service create --name web -p 127.0.0.2:{port}:80 web:1"), hosts[1]),
        (format!("service update --publish-add 127.0.0.3:{port}:80 web"), hosts[2]),
    ] {
        daemon.skep(&words(&command))?.ok()?;
        let get = || http::get_over(TcpStream::connect((host, port))?, "web", "/");
        wait_for("a response", get, |response| response.status == 200)?;
        for other in hosts.into_iter().filter(|other| *other != host) {
            assert!(TcpStream::connect((other, port)).is_err(), "{other} after {command}");
        }
    }
    Ok(())
}

#[test]
fn ports_and_their_clients_leave_descriptors_for_the_api_and_neighbours() -> Result<()> {
    let launcher = ["prlimit", "--nofile=256"].map(str::to_owned).into();
    let daemon = Daemon::start_with(Setup { launcher, ..Setup::default() })?;
    daemon.init_swarm()?;
    daemon.load("hello-http", "web:1")?;
    let create = |ports: &str| daemon.skep(&["service", "create", "-p", ports, "web:1"]);
    assert!(create("2377:80")?.refused()?.contains("port 2377 is reserved"));
    assert!(create("18000-18300:18000-18300")?.refused()?.contains("the limit is 32"));

    let (flooded, neighbour) = (free_port()?, free_port()?);
    for port in [flooded, neighbour] {
        create(&format!("{port}:80"))?.ok()?;
        wait_for("a response", || http::get(port, "/"), |response| response.status == 200)?;
    }
    let idle = (0..300).map(|_| TcpStream::connect(("127.0.0.1", flooded)));
    let _idle = idle.collect::<Result<Vec<_>, _>>()?;
    daemon.skep(&["service", "ls"])?.ok()?;
    assert_eq!(http::get(neighbour, "/")?.status, 200);
    Ok(())
}
