//! Bodies whose sender traps, through ingress and a tenant's process.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use anyhow::{Result, ensure};
use skep_tests::{Daemon, LIMIT, Tenant, free_port, http, wait_for};

const GUESTS: [&str; 2] = ["rt-http", "rt-http-3"];

/// Checks that curl reports a response that breaks off, in every version of HTTP.
fn check_responses(daemon: &Daemon, port: u16) -> Result<()> {
    for version in ["--http1.0", "--http1.1", "--http2-prior-knowledge"] {
        for (ending, is_complete) in [("finish", true), ("trap", false), ("exit", false)] {
            let url = format!("http://127.0.0.1:{port}/respond/{ending}");
            let done =
                daemon.run(Command::new("curl").args(["-sS", "--noproxy", "*", version, &url]))?;
            ensure!((done.code == 0) == is_complete, "{version} {ending}: {}", done.stderr);
        }
    }
    Ok(())
}

/// Has each of the services `ann_0` and `ann_1` upload to the other.
fn check_uploads(daemon: &Daemon, ports: &[u16]) -> Result<()> {
    for (port, receiver) in ports.iter().zip(["ann_1", "ann_0"]) {
        for (ending, outcome) in [("finish", "complete"), ("trap", "broken")] {
            http::get(*port, &format!("/upload/{ending}/{receiver}"))?;
            let line = format!("/receive/{ending}: ");
            let logs = || daemon.skep(&["service", "logs", "--raw", receiver])?.ok();
            let log = wait_for("the end of the upload", logs, |log| log.contains(&line))?;
            ensure!(log.contains(&format!("{line}{outcome}")), "{receiver}: {log}");
        }
    }
    Ok(())
}

#[test]
fn a_broken_body_stays_broken_between_services_and_through_ingress() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.skep(&["network", "create", "net"])?.ok()?;
    let mut ports = Vec::new();
    for (index, guest) in GUESTS.into_iter().enumerate() {
        let port = free_port()?;
        daemon.load(guest, guest)?;
        let create =
            format!("service create -d --name ann_{index} --network net -p {port}:80 {guest}");
        daemon.skep(&create.split(' ').collect::<Vec<_>>())?.ok()?;
        wait_for("a response", || http::get(port, "/served"), |response| response.status == 200)?;
        check_responses(&daemon, port)?;
        ports.push(port);
    }
    check_uploads(&daemon, &ports)
}

/// Keeps more requests open than a tenant's process has instances for one task.
fn check_shared_instances(port: u16) -> Result<()> {
    let mut clients = Vec::new();
    for _ in 0..140 {
        let mut client = TcpStream::connect(("127.0.0.1", port))?;
        client.write_all(b"POST /hold HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\n")?;
        client.set_read_timeout(Some(LIMIT))?;
        let mut status = [0; 12];
        client.read_exact(&mut status)?;
        ensure!(&status == b"HTTP/1.1 200", "{}", status.escape_ascii());
        clients.push(client);
    }
    Ok(())
}

#[test]
fn a_broken_body_stays_broken_into_and_out_of_a_tenants_process() -> Result<()> {
    let daemon = Daemon::start_swarm()?;
    daemon.skep(&["swarm", "update", "--wasi-0-3", "everyone"])?.ok()?;
    let tenant = Tenant::create(&daemon, "ann", "", &GUESTS)?;
    tenant.run("network create ann_net")?.ok()?;
    let mut ports = Vec::new();
    for (index, guest) in GUESTS.into_iter().enumerate() {
        let port = tenant.serve(&index.to_string(), "--network ann_net", guest)?;
        check_responses(&daemon, port)?;
        // The client leaves in the middle of its upload.
        let mut client = TcpStream::connect(("127.0.0.1", port))?;
        let upload =
            "POST /receive/client HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n";
        client.write_all(format!("{upload}4\r\nhalf\r\n").as_bytes())?;
        client.set_read_timeout(Some(LIMIT))?;
        client.peek(&mut [0])?;
        drop(client);
        let logs = || tenant.run(&format!("service logs --raw ann_{index}"))?.ok();
        let log = wait_for("the end of the upload", logs, |log| log.contains("/receive/client: "))?;
        ensure!(log.contains("/receive/client: broken"), "{guest}: {log}");
        ports.push(port);
    }
    check_uploads(&daemon, &ports)?;
    check_shared_instances(ports[1])
}
