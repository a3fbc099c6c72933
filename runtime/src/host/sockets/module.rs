//! Our sockets for a preview 1 module, which has one descriptor for each and polls it.
//!
//! No call waits. The state machines, the quota and the network are those of `wasi:sockets`.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use tokio_util::sync::WaitForCancellationFutureOwned;
use wasmtime_wasi::p2::bindings::sockets::network::ErrorCode;
use wasmtime_wasi::p2::{InputStream, OutputStream, StreamError};

use super::error_code;
use super::lookup::Lookup;
use super::tcp::{Family, State, TcpSocket};
use super::udp::{Incoming, Outgoing, UdpSocket};
use crate::host::task::Task;
use crate::{BACKLOG_MAX, DATAGRAM_MAX, Datagram};

type Result<T = ()> = std::result::Result<T, ErrorCode>;

/// What a descriptor stands for.
pub(crate) struct Socket(Kind);

enum Kind {
    Tcp(TcpSocket),
    /// A listener that a stop has closed. It stays quiet, because a server would take an error for
    /// a reason to exit in the middle of its requests.
    Stopped(SocketAddr),
    Udp(UdpSocket, Incoming, Outgoing),
    Lookup(Lookup),
    /// Like a connection without data, which ends when the task must stop.
    StopNotice(Pin<Box<WaitForCancellationFutureOwned>>),
}

impl Socket {
    pub(crate) fn listen(task: &Task, at: SocketAddr) -> Result<Self> {
        let permit = task.sockets.acquire().map_err(error_code)?;
        let mut socket = TcpSocket::new(family(at), permit).owned_by(&task.stops);
        socket.set_backlog(BACKLOG_MAX as u64)?;
        socket.start_bind(task, at)?;
        socket.finish_bind()?;
        socket.start_listen(task)?;
        socket.finish_listen()?;
        Ok(Self(Kind::Tcp(socket)))
    }

    /// The attempt begins when the socket is first polled or asked for its addresses.
    pub(crate) fn connect(task: &Arc<Task>, to: SocketAddr) -> Result<Self> {
        let permit = task.sockets.acquire().map_err(error_code)?;
        let mut socket = TcpSocket::new(family(to), permit).owned_by(&task.stops);
        socket.start_connect(task, to)?;
        Ok(Self(Kind::Tcp(socket)))
    }

    pub(crate) fn udp(task: &Task, at: SocketAddr, peer: Option<SocketAddr>) -> Result<Self> {
        let mut socket = UdpSocket::new(family(at), task.sockets.acquire().map_err(error_code)?);
        socket.start_bind(task, at)?;
        socket.finish_bind()?;
        let (incoming, outgoing) = socket.stream(peer)?.ok_or(ErrorCode::InvalidState)?;
        Ok(Self(Kind::Udp(socket, incoming, outgoing)))
    }

    pub(crate) fn look_up(task: &Task, name: String) -> Result<Self> {
        Lookup::start(task, name).map(|lookup| Self(Kind::Lookup(lookup)))
    }

    pub(crate) fn stop_notice(task: &Task) -> Self {
        Self(Kind::StopNotice(Box::pin(task.stops.observe().clone().cancelled_owned())))
    }

    pub(crate) fn accept(&mut self, task: &Task) -> Result<Self> {
        self.check_readable()?;
        let listener = self.tcp()?;
        // Checked first, because a connection that is dequeued and then refused would be lost.
        let permit = task.sockets.acquire().map_err(error_code)?;
        match (listener.accept(), listener.local()) {
            (Err(ErrorCode::ConnectionAborted), Some(at)) => {
                self.0 = Kind::Stopped(at);
                Err(ErrorCode::WouldBlock)
            }
            (connection, _) => {
                let mut accepted = listener.accepted(permit);
                accepted.open(connection?);
                Ok(Self(Kind::Tcp(accepted)))
            }
        }
    }

    /// Its own address and its peer's. This also reports the result of connecting.
    pub(crate) fn addresses(&mut self) -> Result<[Option<SocketAddr>; 2]> {
        match &mut self.0 {
            Kind::Tcp(socket) => {
                if matches!(socket.state, State::Connecting(_) | State::Connected(_)) {
                    let connection = socket.finish_connect()?;
                    socket.open(connection);
                }
                match socket.state {
                    State::Open { local, peer, .. } => Ok([Some(local), Some(peer)]),
                    _ => Ok([Some(socket.local().ok_or(ErrorCode::InvalidState)?), None]),
                }
            }
            Kind::Stopped(at) => Ok([Some(*at), None]),
            Kind::Udp(socket, ..) => Ok([socket.local(), socket.peer()]),
            Kind::Lookup(_) | Kind::StopNotice(_) => Err(ErrorCode::InvalidState),
        }
    }

    /// Up to `max` bytes of a connection or of the next datagram; none at a connection's end.
    pub(crate) fn read(&mut self, max: usize) -> Result<Bytes> {
        match self.0 {
            Kind::Udp(..) => {
                return self.receive().map(|it| it.data.slice(..max.min(it.data.len())));
            }
            Kind::StopNotice(_) => return self.check_readable().map(|()| Bytes::new()),
            _ => {}
        }
        let State::Open { receiver, .. } = &mut self.tcp()?.state else {
            return Err(ErrorCode::InvalidState);
        };
        match receiver.read(max) {
            Ok(bytes) if bytes.is_empty() && max > 0 => Err(ErrorCode::WouldBlock),
            Err(StreamError::Closed) => Ok(Bytes::new()),
            read => read.map_err(stream_code),
        }
    }

    /// Writes what `take` returns when it is told the room, and returns its length.
    pub(crate) fn write(
        &mut self,
        task: &Task,
        take: impl FnOnce(usize) -> Vec<u8>,
    ) -> Result<usize> {
        if matches!(self.0, Kind::Udp(..)) {
            // One byte too many is enough for the refusal.
            let data = take(DATAGRAM_MAX + 1);
            let len = data.len();
            return self.send(task, data, None).map(|()| len);
        }
        let State::Open { sender, .. } = &mut self.tcp()?.state else {
            return Err(ErrorCode::InvalidState);
        };
        let bytes = match sender.check_write().map_err(stream_code)? {
            0 => return Err(ErrorCode::WouldBlock),
            room => take(room),
        };
        let len = bytes.len();
        sender.write(bytes.into()).map_err(stream_code)?;
        Ok(len)
    }

    pub(crate) fn shutdown(&mut self, reading: bool, writing: bool) -> Result {
        let State::Open { receiver, sender, .. } = &self.tcp()?.state else {
            return Err(ErrorCode::InvalidState);
        };
        if reading {
            receiver.shutdown();
        }
        if writing {
            sender.shutdown();
        }
        Ok(())
    }

    pub(crate) fn receive(&mut self) -> Result<Datagram> {
        let Kind::Udp(_, incoming, _) = &mut self.0 else { return Err(ErrorCode::InvalidState) };
        incoming.receive(1)?.pop().ok_or(ErrorCode::WouldBlock)
    }

    pub(crate) fn send(&self, task: &Task, data: Vec<u8>, to: Option<SocketAddr>) -> Result {
        let Kind::Udp(.., outgoing) = &self.0 else { return Err(ErrorCode::InvalidState) };
        outgoing.send(task, data, to)
    }

    /// The next address that a lookup has found.
    pub(crate) fn next_address(&mut self) -> Result<Option<IpAddr>> {
        let Kind::Lookup(lookup) = &mut self.0 else { return Err(ErrorCode::InvalidState) };
        lookup.next_address()
    }

    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.0 {
            Kind::Tcp(socket) => match &mut socket.state {
                State::Listening(listener) => listener.poll_ready(cx),
                State::Open { receiver, .. } => receiver.poll_ready(cx),
                _ => socket.poll_connect(cx),
            },
            Kind::Stopped(_) => Poll::Pending,
            Kind::Udp(_, incoming, _) => incoming.poll_next(cx).map(drop),
            Kind::Lookup(lookup) => lookup.poll(cx).map(drop),
            Kind::StopNotice(stop) => stop.as_mut().poll(cx),
        }
    }

    pub(crate) fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.0 {
            Kind::Tcp(TcpSocket { state: State::Open { sender, .. }, .. }) => sender.poll_ready(cx),
            Kind::Tcp(socket) => socket.poll_connect(cx),
            _ => Poll::Ready(()),
        }
    }

    fn check_readable(&mut self) -> Result {
        match self.poll_read(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(()) => Ok(()),
            Poll::Pending => Err(ErrorCode::WouldBlock),
        }
    }

    fn tcp(&mut self) -> Result<&mut TcpSocket> {
        let Kind::Tcp(socket) = &mut self.0 else { return Err(ErrorCode::InvalidState) };
        Ok(socket)
    }
}

const fn family(address: SocketAddr) -> Family {
    if address.is_ipv4() { Family::V4 } else { Family::V6 }
}

/// A stream that is closed counts as aborted.
fn stream_code(error: StreamError) -> ErrorCode {
    match error {
        StreamError::Closed => ErrorCode::ConnectionAborted,
        StreamError::LastOperationFailed(error) => {
            error.downcast_ref::<io::Error>().map_or(ErrorCode::Unknown, ErrorCode::from)
        }
        StreamError::Trap(_) => ErrorCode::Unknown,
    }
}
