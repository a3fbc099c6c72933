//! Uses STARTTLS with `tests/apps/tls/server.py`, and prints the response to `WHO` or the error.
//!
//! Its arguments are `standard` or `session`, the server's host and port, and the name to verify.
//! `session` offers ALPN, and reads the secrets `ca.pem`, `client.pem` and `client.key`.

use std::net::{SocketAddr, ToSocketAddrs};

use wasip2::io::streams::{InputStream, OutputStream};
use wasip2::sockets::instance_network::instance_network;
use wasip2::sockets::network::{IpAddressFamily, IpSocketAddress, Ipv4SocketAddress};
use wasip2::sockets::tcp::TcpSocket;
use wasip2::sockets::tcp_create_socket::create_tcp_socket;

mod standard {
    wit_bindgen::generate!({
        with: {
            "wasi:io/error@0.2.0": wasip2::io::error,
            "wasi:io/poll@0.2.0": wasip2::io::poll,
            "wasi:io/streams@0.2.0": wasip2::io::streams,
            "wasi:tls/types@0.2.0-draft": generate,
        },
    });
}

mod extension {
    wit_bindgen::generate!({ path: "../../../wit/tls" });
}

use extension::skep::tls::client::{self, Session};

type Outcome<T = String> = Result<T, String>;

fn main() {
    let args = Vec::from_iter(std::env::args().skip(1));
    let [interface, host, port, name] = &args[..] else { panic!("four arguments") };
    let outcome = connect(&format!("{host}:{port}")).and_then(|(_socket, input, output)| {
        read_line(&input);
        output.blocking_write_and_flush(b"STARTTLS\r\n").expect("an open connection");
        read_line(&input);
        if interface == "standard" {
            with_standard(name, input, output)
        } else {
            with_session(name, input, output)
        }
    });
    println!("{}", outcome.unwrap_or_else(|error| error).trim_end());
}

fn connect(address: &str) -> Outcome<(TcpSocket, InputStream, OutputStream)> {
    let mut found = address.to_socket_addrs().map_err(|error| error.to_string())?;
    let Some(SocketAddr::V4(to)) = found.find(SocketAddr::is_ipv4) else { panic!("no address") };
    let to = Ipv4SocketAddress { port: to.port(), address: to.ip().octets().into() };
    let socket = create_tcp_socket(IpAddressFamily::Ipv4).expect("a first socket");
    let connected = socket.start_connect(&instance_network(), IpSocketAddress::Ipv4(to));
    let connected = connected.and_then(|()| {
        socket.subscribe().block();
        socket.finish_connect()
    });
    let (input, output) = connected.map_err(|error| error.name().to_owned())?;
    Ok((socket, input, output))
}

fn read_line(input: &InputStream) -> String {
    let mut line = Vec::new();
    while !line.ends_with(b"\n") {
        line.extend(input.blocking_read(1).expect("a whole line"));
    }
    String::from_utf8_lossy(&line).into_owned()
}

fn with_standard(name: &str, input: InputStream, output: OutputStream) -> Outcome {
    use standard::wasi::tls::types::ClientHandshake;

    let future = ClientHandshake::finish(ClientHandshake::new(name, input, output));
    future.subscribe().block();
    let secured = future.get().expect("a result").expect("the first call");
    let (connection, input, output) = secured.map_err(|error| error.to_debug_string())?;
    output.blocking_write_and_flush(b"WHO\r\n").expect("an open connection");
    let line = read_line(&input);
    connection.close_output();
    drop((input, output));
    Ok(line)
}

fn with_session(name: &str, input: InputStream, output: OutputStream) -> Outcome {
    let secret = |name| std::fs::read(format!("/run/secrets/{name}")).expect("a secret");
    let settings = client::Settings {
        server_name: Some(name.to_owned()),
        node_authorities: false,
        authorities: Some(secret("ca.pem")),
        verification: client::Verification::Required,
        name_check: client::NameCheck::AlternativeNames,
        identity: Some(client::Identity { chain: secret("client.pem"), key: secret("client.key") }),
        protocols: vec![b"smtp".to_vec()],
        minimum_version: client::Version::Tls12,
        maximum_version: client::Version::Tls13,
        ciphers: None,
    };
    let session = Session::start(&settings).map_err(|failure| failure.message)?;
    let write = |bytes: &[u8]| {
        for part in bytes.chunks(4096) {
            output.blocking_write_and_flush(part).expect("an open connection");
        }
    };
    let (mut received, mut request) = (Vec::new(), Some(b"WHO\r\n"));
    loop {
        let progress = session.receive(&received);
        write(&progress.reply);
        if let Some(failure) = progress.failure {
            return Err(failure.message);
        }
        if !progress.plaintext.is_empty() {
            return Ok(String::from_utf8_lossy(&progress.plaintext).into_owned());
        }
        if let Some(request) = request.take_if(|_| progress.state == client::State::Open) {
            write(&session.send(request).expect("an open session"));
        }
        received = input.blocking_read(1 << 16).expect("an open connection");
    }
}
