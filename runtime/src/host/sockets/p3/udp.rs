//! UDP sockets. They are bound on first use, and send and receive one datagram at a time.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;

use wasmtime::component::{Accessor, Resource};
use wasmtime_wasi::p3::bindings::sockets::types::{
    ErrorCode, HostUdpSocket, HostUdpSocketWithStore, IpAddressFamily, IpSocketAddress,
    UdpSocket as Handle,
};
use wasmtime_wasi::p3::sockets::{SocketError, SocketResult};

use super::super::host::positive;
use super::super::udp::{Incoming, Outgoing, State, UdpSocket};
use super::super::{HasSockets, SocketsView, error_code};
use super::{code, options};
use crate::host::task::Task;

/// A guest's socket.
struct Udp {
    socket: UdpSocket,
    /// `None` until it is bound.
    streams: Option<(Incoming, Outgoing)>,
    /// Orders concurrent calls of `receive`, because an inbox wakes only its latest reader.
    receiving: Arc<tokio::sync::Mutex<()>>,
}

impl Udp {
    fn bind(&mut self, task: &Arc<Task>, at: SocketAddr) -> Result<(), ErrorCode> {
        let bound = self.socket.start_bind(task, at).and_then(|()| self.socket.finish_bind());
        bound.map_err(code)?;
        self.set_peer(None)
    }

    fn bind_if_new(&mut self, task: &Arc<Task>) -> Result<(), ErrorCode> {
        match self.socket.state {
            State::New => self.bind(task, self.socket.family.unspecified()),
            _ => Ok(()),
        }
    }

    /// Connects to a peer, or disconnects.
    fn set_peer(&mut self, peer: Option<SocketAddr>) -> Result<(), ErrorCode> {
        let peer_before = self.socket.peer();
        // New streams are available only after the old ones are dropped.
        self.streams = None;
        let streams = self.socket.stream(peer).map_err(|error| {
            // An invalid peer leaves the socket as it was.
            self.streams = self.socket.stream(peer_before).ok().flatten();
            code(error)
        });
        self.streams = Some(streams?.ok_or(ErrorCode::InvalidState)?);
        Ok(())
    }
}

impl SocketsView<'_> {
    fn udp3(&mut self, handle: &Resource<Handle>) -> SocketResult<&mut Udp> {
        self.table.get_mut(&Resource::new_borrow(handle.rep())).map_err(SocketError::trap)
    }
}

impl<U> HostUdpSocketWithStore<U> for HasSockets {
    async fn send(
        store: &Accessor<U, Self>,
        this: Resource<Handle>,
        data: Vec<u8>,
        to: Option<IpSocketAddress>,
    ) -> SocketResult<()> {
        store.with(|mut store| {
            let mut view = store.get();
            let task = view.task.clone();
            let udp = view.udp3(&this)?;
            udp.bind_if_new(&task)?;
            let (_, outgoing) = udp.streams.as_ref().ok_or(ErrorCode::InvalidState)?;
            Ok(outgoing.send(&task, data, to.map(SocketAddr::from)).map_err(code)?)
        })
    }

    async fn receive(
        store: &Accessor<U, Self>,
        this: Resource<Handle>,
    ) -> SocketResult<(Vec<u8>, IpSocketAddress)> {
        let receiving =
            store.with(|mut store| store.get().udp3(&this).map(|udp| udp.receiving.clone()))?;
        let _turn = receiving.lock().await;
        poll_fn(|cx| {
            store.with(|mut store| {
                let mut view = store.get();
                let Some((incoming, _)) = &mut view.udp3(&this)?.streams else {
                    return Poll::Ready(Err(ErrorCode::InvalidState.into()));
                };
                let received = incoming.poll_receive(cx).map_err(code);
                received.map(|received| {
                    let datagram = received?;
                    Ok((datagram.data.to_vec(), datagram.peer.into()))
                })
            })
        })
        .await
    }
}

impl HostUdpSocket for SocketsView<'_> {
    async fn create(&mut self, family: IpAddressFamily) -> SocketResult<Resource<Handle>> {
        let permit = self.task.sockets.acquire().map_err(|error| code(error_code(error)))?;
        let socket = UdpSocket::new(family.into(), permit);
        let udp = Udp { socket, streams: None, receiving: Arc::default() };
        let socket = self.table.push(udp).map_err(SocketError::trap)?;
        Ok(Resource::new_own(socket.rep()))
    }

    async fn bind(&mut self, this: Resource<Handle>, at: IpSocketAddress) -> SocketResult<()> {
        let task = self.task.clone();
        Ok(self.udp3(&this)?.bind(&task, at.into())?)
    }

    async fn connect(&mut self, this: Resource<Handle>, to: IpSocketAddress) -> SocketResult<()> {
        let task = self.task.clone();
        let udp = self.udp3(&this)?;
        let to = udp.socket.family.peer(SocketAddr::from(to)).map_err(code)?;
        udp.bind_if_new(&task)?;
        Ok(udp.set_peer(Some(to))?)
    }

    fn disconnect(&mut self, this: Resource<Handle>) -> SocketResult<()> {
        let udp = self.udp3(&this)?;
        udp.socket.peer().ok_or(ErrorCode::InvalidState)?;
        Ok(udp.set_peer(None)?)
    }

    fn get_local_address(&mut self, this: Resource<Handle>) -> SocketResult<IpSocketAddress> {
        Ok(self.udp3(&this)?.socket.local().ok_or(ErrorCode::InvalidState)?.into())
    }

    fn get_remote_address(&mut self, this: Resource<Handle>) -> SocketResult<IpSocketAddress> {
        Ok(self.udp3(&this)?.socket.peer().ok_or(ErrorCode::InvalidState)?.into())
    }

    fn get_address_family(&mut self, this: Resource<Handle>) -> wasmtime::Result<IpAddressFamily> {
        Ok(self.udp3(&this)?.socket.family.into())
    }

    options! { Handle, udp3:
        get_unicast_hop_limit set_unicast_hop_limit u8 = socket.hop_limit;
        get_receive_buffer_size set_receive_buffer_size u64 = socket.receive_buffer;
        get_send_buffer_size set_send_buffer_size u64 = socket.send_buffer;
    }

    fn drop(&mut self, this: Resource<Handle>) -> wasmtime::Result<()> {
        self.table.delete(Resource::<Udp>::new_own(this.rep()))?;
        Ok(())
    }
}
