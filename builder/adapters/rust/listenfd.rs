//! The back end of listenfd in a task, which inherits no sockets.

use std::io;
use std::net::{TcpListener, UdpSocket};

pub(crate) type FdType = std::convert::Infallible;

pub(crate) fn get_fds() -> Option<Vec<FdType>> {
    None
}

pub(crate) fn make_tcp_listener(descriptor: FdType) -> io::Result<TcpListener> {
    match descriptor {}
}

pub(crate) fn make_udp_socket(descriptor: FdType) -> io::Result<UdpSocket> {
    match descriptor {}
}
