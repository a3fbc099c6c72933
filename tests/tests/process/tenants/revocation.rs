//! What is already running or open when a tenant loses a right.

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::Result;
use skep_tests::{LIMIT, free_port, guest, http, wait_for};

use super::Class;

/// Creates the service `ann_app` from a guest.
fn deploy(class: &Class, name: &str, flags: &str, args: &str) -> Result<()> {
    std::fs::copy(guest(name)?, class.daemon.dir().join("app.wasm"))?;
    class.ann("image load app.wasm -t ann/app:1")?.ok()?;
    let flags = format!("--name ann_app --stop-grace-period 100ms {flags}");
    class.ann(&format!("service create -d {flags} ann/app:1 {args}"))?.ok()?;
    class.daemon.wait_running("ann_app", 1).map(drop)
}

#[test]
fn a_suspension_ends_streams_and_keeps_logs() -> Result<()> {
    let class = Class::start("")?;
    deploy(&class, "lifecycle", "", "never")?;
    let logs = || class.admin("service logs ann_app");
    let before = wait_for("a log line", logs, |lines| !lines.is_empty())?;
    let bearer = format!("Bearer {}", class.token);
    let mut streams = Vec::new();
    for path in ["/events", "/services/ann_app/logs?stdout=1&follow=1"] {
        let (status, stream) = http::follow(class.api_port, path, &[("authorization", &bearer)])?;
        assert_eq!(status, 200, "{path}");
        streams.push(stream);
    }

    class.admin("tenant suspend ann")?;
    streams.into_iter().try_for_each(http::Following::wait_for_end)?;
    class.daemon.wait_running("ann_app", 0)?;
    assert_eq!(logs()?, before);
    class.admin("tenant resume ann")?;
    class.daemon.wait_running("ann_app", 1)?;
    assert!(logs()?.contains(&before));
    Ok(())
}

#[test]
fn a_withdrawn_port_ends_the_connections_that_are_open_on_it() -> Result<()> {
    let port = free_port()?;
    let class = Class::start(&format!("--ports {port}"))?;
    deploy(&class, "echo", &format!("-p {port}:7"), "")?;
    let connect = || {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(LIMIT))?;
        stream.write_all(b"x")?;
        stream.read_exact(&mut [0])?;
        anyhow::Ok(stream)
    };
    let mut open = wait_for("an echo", connect, |_| true)?;

    class.admin("tenant update --ports 1 ann")?;
    assert_eq!(
        open.read(&mut [0]).map_err(|it| it.kind()),
        Err(std::io::ErrorKind::ConnectionReset)
    );
    let tasks = class.ann("service ps --no-trunc ann_app")?.ok()?;
    assert!(tasks.contains(&format!("does not allow port {port}")), "{tasks}");
    class.admin(&format!("tenant update --ports {port} ann"))?;
    wait_for("an echo", connect, |_| true).map(drop)
}
