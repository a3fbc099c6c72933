//! The native loopback baseline: TCP, with or without TLS.

use rustls::pki_types::ServerName;
use skep_api::Id;
use tokio::net::TcpListener;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;
use crate::mesh::Passport as _;
use crate::mesh::tests::{Authority, ONE, TWO};
use crate::tasks::engine::Stream;

/// Mutual TLS, as between nodes.
#[derive(Clone)]
pub(super) struct Tls {
    acceptor: TlsAcceptor,
    connector: TlsConnector,
}

impl Tls {
    pub(super) fn new() -> Self {
        let authority = Authority::new();
        Self {
            acceptor: TlsAcceptor::from(authority.passport(TWO).server()),
            connector: TlsConnector::from(authority.passport(ONE).client()),
        }
    }

    pub(super) async fn accept(&self, socket: TcpStream) -> impl Stream + use<> {
        self.acceptor.accept(socket).await.expect("a handshake")
    }

    pub(super) async fn connect(&self, socket: TcpStream) -> impl Stream + use<> {
        let name = Id::<skep_api::Node>::from_u128(TWO).to_string();
        let name = ServerName::try_from(name).expect("a name");
        self.connector.connect(name, socket).await.expect("a handshake")
    }
}

pub(super) async fn listen() -> (TcpListener, u16) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("listens");
    let port = listener.local_addr().expect("an address").port();
    (listener, port)
}

pub(super) async fn connect(port: u16) -> TcpStream {
    let socket = TcpStream::connect(("127.0.0.1", port)).await.expect("connects");
    socket.set_nodelay(true).expect("set");
    socket
}

/// Both ends of a new connection.
pub(super) async fn pair(
    (listener, port): &(TcpListener, u16),
    tls: Option<&Tls>,
) -> (Box<dyn Stream>, Box<dyn Stream>) {
    let (near, far) = tokio::join!(connect(*port), listener.accept());
    let (far, _) = far.expect("accepted");
    far.set_nodelay(true).expect("set");
    match tls {
        None => (Box::new(near), Box::new(far)),
        Some(tls) => {
            let (near, far) = tokio::join!(tls.connect(near), tls.accept(far));
            (Box::new(near), Box::new(far))
        }
    }
}
