//! The calls that a server lacks in preview 1. Go's adapted library (`builder/go/`) imports them
//! from `skep:preview1@0.1.0`, whose name is also the node's capability.
//!
//! | call | result |
//! |---|---|
//! | `tcp_listen` | a listener, for `sock_accept` |
//! | `tcp_connect` | a connection, for `fd_read`, `fd_write` and `sock_shutdown` |
//! | `udp_open`, `udp_receive`, `udp_send` | a socket for datagrams, and its transfers |
//! | `addresses` | a socket's address and its peer's, or why it has not connected |
//! | `lookup_start`, `lookup_next` | a descriptor for a name, and its addresses one by one |
//! | `stop_notice` | a stream without data, which ends when the task must stop |
//! | `authorities` | the certificates that the task trusts |
//!
//! Such a descriptor never waits, whatever its flags: it fails with `AGAIN`, and can be polled.
//! An address has 16 bytes of IPv6, to which IPv4 is mapped, and a port. Port 0 stands for no peer.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use wasmtime::component::Resource;

use super::Call;
use super::descriptors::Object;
use super::errno::{Errno, Result};
use super::memory::{Buffers, Span, span};
use super::records::{fd_flags, field, record};
use crate::DATAGRAM_MAX;
use crate::host::outbound::tls::machine_roots;
use crate::host::sockets::Socket;

const ADDRESS_SIZE: usize = 18;

/// An entry in the instance's table, through which the task's limit of handles counts a descriptor.
pub(super) type Slot = Resource<()>;

impl Call<'_> {
    pub(super) fn listen(&mut self, at: u32, out: u32) -> Result {
        let at = self.address(at)?;
        self.add(out, |call| Ok(Socket::listen(call.state.task(), at)?))
    }

    pub(super) fn connect(&mut self, to: u32, out: u32) -> Result {
        let to = self.address(to)?;
        self.add(out, |call| Ok(Socket::connect(call.state.task(), to)?))
    }

    pub(super) fn open_udp(&mut self, at: u32, peer: u32, out: u32) -> Result {
        let (at, peer) = (self.address(at)?, self.peer(peer)?);
        self.add(out, |call| Ok(Socket::udp(call.state.task(), at, peer)?))
    }

    pub(super) fn start_lookup(&mut self, name: Span, out: u32) -> Result {
        let name = self.memory.path(name)?;
        self.add(out, |call| Ok(Socket::look_up(call.state.task(), name)?))
    }

    pub(super) fn stop_notice(&mut self, out: u32) -> Result {
        self.add(out, |call| Ok(Socket::stop_notice(call.state.task())))
    }

    pub(super) fn accept(&mut self, fd: u32, out: u32) -> Result {
        let task = self.state.task().clone();
        self.add(out, |call| Ok(call.state.descriptors.socket(fd)?.accept(&task)?))
    }

    pub(super) fn addresses(&mut self, fd: u32, out: u32) -> Result {
        let addresses = self.state.descriptors.socket(fd)?.addresses()?;
        self.memory.write(out, addresses.map(encode).as_flattened())
    }

    /// Fails with `NOENT` after the last address, and for a name that does not exist.
    pub(super) fn next_address(&mut self, fd: u32, out: u32) -> Result {
        let ip = self.state.descriptors.socket(fd)?.next_address()?.ok_or(Errno::NOENT)?;
        self.memory.write(out, &encode(Some(SocketAddr::new(ip, 0))))
    }

    pub(super) fn read_socket(&mut self, fd: u32, mut buffers: Buffers, out: u32) -> Result {
        let bytes = self.state.descriptors.socket(fd)?.read(buffers.remaining())?;
        self.memory.scatter(&mut buffers, &bytes);
        self.memory.write_size(out, bytes.len())
    }

    pub(super) fn write_socket(&mut self, fd: u32, mut buffers: Buffers, out: u32) -> Result {
        let task = self.state.task().clone();
        let socket = self.state.descriptors.socket(fd)?;
        let len = socket.write(&task, |room| self.memory.gather(&mut buffers, room))?;
        self.memory.write_size(out, len)
    }

    /// `sock_recv` and `sock_send`, which no library uses with these sockets.
    pub(super) fn unsupported_transfer(&mut self, fd: u32) -> Result {
        self.state.descriptors.socket(fd)?;
        Err(Errno::NOTSUP.into())
    }

    /// `how` has one bit for reading and one for writing.
    pub(super) fn shutdown(&mut self, fd: u32, how: u32) -> Result {
        let socket = self.state.descriptors.socket(fd)?;
        if !(1..=3).contains(&how) {
            return Err(Errno::INVAL.into());
        }
        Ok(socket.shutdown(how & 1 != 0, how & 2 != 0)?)
    }

    /// Discards the part of the datagram that does not fit.
    pub(super) fn receive(&mut self, fd: u32, buffer: Span, from: u32, out: u32) -> Result {
        let datagram = self.state.descriptors.socket(fd)?.receive()?;
        let len = datagram.data.len().min(buffer.len as usize);
        self.memory.write(buffer.at, &datagram.data[..len])?;
        self.memory.write(from, &encode(Some(datagram.peer)))?;
        self.memory.write_size(out, len)
    }

    pub(super) fn send(&mut self, fd: u32, data: Span, to: u32) -> Result {
        let (task, to) = (self.state.task().clone(), self.peer(to)?);
        // One byte too many is enough for the refusal.
        let data = self.memory.get(span(data.at, data.len.min(DATAGRAM_MAX as u32 + 1)))?;
        Ok(self.state.descriptors.socket(fd)?.send(&task, data.to_vec(), to)?)
    }

    /// The authorities that the option `connections` names for a host, or without a host the node's.
    /// Writes the size of all their DER, and the DER itself if it fits.
    pub(super) async fn authorities(&mut self, host: Span, buffer: Span, out: u32) -> Result {
        let host = self.memory.path(host)?;
        let bytes: Vec<u8> = if host.is_empty() {
            let roots = tokio::task::spawn_blocking(machine_roots).await.map_err(|_| Errno::IO)?;
            roots.iter().flat_map(|der| der.iter().copied()).collect()
        } else {
            // The port is unknown, and only the settings for all ports apply to port 0.
            let roots = self.state.task().destinations.roots(&host, 0).map_err(|_| Errno::INVAL)?;
            roots.iter().flat_map(|der| der.iter().copied()).collect()
        };
        if bytes.len() <= buffer.len as usize {
            self.memory.write(buffer.at, &bytes)?;
        }
        self.memory.write_size(out, bytes.len())
    }

    /// Gives a new socket a descriptor. It is not opened if the task is at its limit of handles.
    fn add(&mut self, out: u32, open: impl FnOnce(&mut Self) -> Result<Socket>) -> Result {
        let slot = self.state.table().push(()).map_err(wasmtime::Error::from)?;
        let object = match open(self) {
            Ok(socket) => Object::Socket(Box::new(socket)),
            Err(error) => return self.free(slot).and(Err(error)),
        };
        let fd = self.state.descriptors.insert(object, fd_flags::NONBLOCK);
        self.state.descriptors.get(fd)?.slot = Some(slot);
        self.memory.write(out, &fd.to_le_bytes())
    }

    pub(super) fn free(&mut self, slot: Slot) -> Result {
        Ok(self.state.table().delete(slot).map_err(wasmtime::Error::from)?)
    }

    fn address(&self, at: u32) -> Result<SocketAddr> {
        let bytes = self.memory.get(span(at, ADDRESS_SIZE as u32))?;
        let ip = Ipv6Addr::from(field::<16>(bytes, 0)).to_canonical();
        Ok(SocketAddr::new(ip, u16::from_le_bytes(field(bytes, 16))))
    }

    fn peer(&self, at: u32) -> Result<Option<SocketAddr>> {
        Ok(Some(self.address(at)?).filter(|it| it.port() != 0))
    }
}

fn encode(address: Option<SocketAddr>) -> [u8; ADDRESS_SIZE] {
    let Some(address) = address else { return [0; ADDRESS_SIZE] };
    let ip = match address.ip() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    record(&[(0, &ip.octets()), (16, &address.port().to_le_bytes())])
}
