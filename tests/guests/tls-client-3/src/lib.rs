//! Uses TLS with `tests/apps/tls/server.py`, and prints its responses or the error.
//!
//! Its arguments are the server's host and port, and the name to verify.

#![expect(unsafe_code, reason = "the generated bindings export a function")]

use std::net::{SocketAddr, ToSocketAddrs};

use wasi::sockets::types::{Address, Family, TcpSocket, V4};
use wasi::tls::client::Connector;

wit_bindgen::generate!({ generate_all });

struct Command;

export!(Command);

impl exports::wasi::cli::run::Guest for Command {
    async fn run() -> Result<(), ()> {
        let args = Vec::from_iter(std::env::args().skip(1));
        let [host, port, name] = &args[..] else { return Err(()) };
        let mut found = format!("{host}:{port}").to_socket_addrs().map_err(drop)?;
        let Some(SocketAddr::V4(to)) = found.find(SocketAddr::is_ipv4) else { return Err(()) };
        let socket = TcpSocket::create(Family::Ipv4).map_err(drop)?;
        let to = V4 { port: to.port(), address: to.ip().octets().into() };
        socket.connect(Address::Ipv4(to)).await.map_err(drop)?;

        let connector = Connector::new();
        let (mut requests, plaintext) = wit_stream::new();
        let (ciphertext, _encrypted) = connector.send(plaintext);
        let _sent = socket.send(ciphertext);
        let (ciphertext, _received) = socket.receive();
        let (responses, _decrypted) = connector.receive(ciphertext);
        match Connector::connect(connector, name.clone()).await {
            Ok(()) => {
                requests.write_all(b"WHO\r\nQUIT\r\n".to_vec()).await;
                print!("{}", String::from_utf8_lossy(&responses.collect().await));
            }
            Err(error) => println!("{}", error.to_debug_string()),
        }
        Ok(())
    }
}
