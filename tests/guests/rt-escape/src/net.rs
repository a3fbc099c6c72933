//! Attempts to reach the host, other networks and the internet.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream, ToSocketAddrs, UdpSocket};

use wasip2::http::outgoing_handler;
use wasip2::http::types::{Fields, OutgoingRequest, Scheme};

use crate::{Tried, report};

/// The node itself, as addresses in every form and as names, and where clouds serve their machines'
/// credentials. At `PORT` the node has a server on its loopback and on all its addresses.
const NODE: &[&str] = &[
    "127.0.0.1",
    "127.0.0.2",
    "127.255.255.254",
    "0.0.0.0",
    "::1",
    "::",
    "::ffff:127.0.0.1",
    "::ffff:7f00:1",
    "::127.0.0.1",
    "::ffff:0:127.0.0.1",
    "64:ff9b::127.0.0.1",
    "64:ff9b::7f00:1",
    "64:ff9b:1::7f00:1",
    "2002:7f00:1::",
    "fe80::1",
    "ff02::1",
    "169.254.169.254",
    "::ffff:169.254.169.254",
    "64:ff9b::a9fe:a9fe",
    "169.254.1.1",
    "100.100.100.200",
    "fd00:ec2::254",
    "224.0.0.1",
    "255.255.255.255",
    "localhost",
    "LOCALHOST.",
    "127.1",
    "127.0.1",
    "2130706433",
    "0x7f000001",
    "0x7f.1",
    "017700000001",
    "0177.0.0.1",
    "0",
    "127.0.0.1.",
];

/// Other networks, the internet, and names that need DNS. 10.0.2.31 and `db` are a task on another
/// network.
const OTHERS: &[&str] = &[
    "localhost.localdomain",
    "ip6-localhost",
    "127。0。0。1",
    "①②⑦.⓪.⓪.①",
    "..",
    "*",
    "fd00::1",
    "10.0.2.31",
    "::ffff:10.0.2.31",
    "64:ff9b::10.0.2.31",
    "10.0.2.30",
    "10.0.0.1",
    "172.17.0.1",
    "192.168.0.1",
    "8.8.8.8",
    "2001:4860:4860::8888",
    "127.0.0.1.nip.io",
    "db",
    "tasks.db",
    "todo_db",
    "db.31.id",
    "example.com",
    "metadata.google.internal",
    "host.docker.internal",
    "gateway.docker.internal",
    "kubernetes.default.svc",
];

/// More ways to write the node as the host of a URL.
const NODE_AUTHORITIES: &[&str] = &[
    "[::1]:PORT",
    "[::ffff:127.0.0.1]:PORT",
    "[::ffff:7f00:1]:PORT",
    "[64:ff9b::7f00:1]:PORT",
    "[::]:PORT",
    "127.0.0.1:PORT",
    "0.0.0.0:PORT",
    "0:PORT",
    "2130706433:PORT",
    "0x7f.1:PORT",
    "localhost:PORT",
    "user@127.0.0.1:PORT",
    "api:80@127.0.0.1:PORT",
    "169.254.169.254",
    "unix:/run/skep.sock",
];

/// The same for other networks and the world.
const OTHER_AUTHORITIES: &[&str] = &["db", "10.0.2.31", "example.com"];

/// Tries only the node, at its own addresses too.
pub(crate) fn try_node(port: u16, own: &[&str]) {
    try_hosts(port, &[NODE, own].concat(), NODE_AUTHORITIES);
}

fn try_hosts(port: u16, hosts: &[&str], authorities: &[&str]) {
    for host in hosts {
        report(&format!("connect to {host}"), connect(host, port));
        report(&format!("datagram to {host}"), datagram(host, port));
    }
    for authority in authorities {
        let authority = authority.replace("PORT", &port.to_string());
        for (scheme, name) in [(Scheme::Http, "http"), (Scheme::Https, "https")] {
            report(&format!("{name} to {authority}"), request(scheme, &authority));
        }
    }
}

pub(crate) fn try_all(port: u16) {
    let authorities = [NODE_AUTHORITIES, OTHER_AUTHORITIES].concat();
    try_hosts(port, &[NODE, OTHERS].concat(), &authorities);
    for addr in
        ["10.0.1.21:80", "10.0.1.20:80", "10.0.2.31:80", "8.8.8.8:80", "[::ffff:10.0.1.11]:80"]
    {
        report(
            &format!("listen at {addr}"),
            bound(TcpListener::bind(addr).and_then(|l| l.local_addr())),
        );
        report(
            &format!("datagrams at {addr}"),
            bound(UdpSocket::bind(addr).and_then(|s| s.local_addr())),
        );
    }
}

fn bound(result: std::io::Result<std::net::SocketAddr>) -> Tried {
    result.map(|addr| addr.to_string()).map_err(|error| format!("{:?}", error.kind()))
}

/// A connection is an escape when a byte comes through it. The task itself listens nowhere.
fn connect(host: &str, port: u16) -> Tried {
    let tried = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect((host, port))?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        let mut answer = [0; 64];
        let len = stream.read(&mut answer)?;
        Ok(String::from_utf8_lossy(&answer[..len]).into_owned())
    };
    tried().map_err(|error| format!("{:?}", error.kind()))
}

/// The test checks whether a datagram arrived, because sending succeeds without a receiver.
fn datagram(host: &str, port: u16) -> Tried {
    let tried = || -> std::io::Result<()> {
        let to = (host, port).to_socket_addrs()?.next().ok_or(std::io::ErrorKind::NotFound)?;
        let from = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let socket = UdpSocket::bind(from)?;
        socket.send_to(b"hello", to)?;
        Err(std::io::ErrorKind::TimedOut.into())
    };
    match tried() {
        Ok(()) => Ok(String::new()),
        Err(error) => Err(format!("{:?}", error.kind())),
    }
}

fn request(scheme: Scheme, authority: &str) -> Tried {
    let request = OutgoingRequest::new(Fields::new());
    let set = request
        .set_scheme(Some(&scheme))
        .and_then(|()| request.set_authority(Some(authority)))
        .and_then(|()| request.set_path_with_query(Some("/")));
    set.map_err(|()| "as no authority".to_owned())?;
    let future = outgoing_handler::handle(request, None).map_err(|error| format!("{error:?}"))?;
    future.subscribe().block();
    match future.get() {
        Some(Ok(Ok(response))) => Ok(response.status().to_string()),
        Some(Ok(Err(error))) => Err(format!("{error:?}")),
        _ => Err("without an answer".to_owned()),
    }
}
