//! A UDP socket whose packets travel through a manager, so that a relayed link is ordinary QUIC and
//! stays encrypted from end to end.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use skep_wire::pb::RelayFrame;
use skep_wire::pb::relay_client::RelayClient;
use skep_wire::pb::relay_frame::Content;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;
use tonic::transport::Channel;

/// QUIC needs an address for both ends. Nothing is sent to it.
pub(super) const ADDR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);
/// Packets that wait for the manager: several stream windows. More are dropped, which slows QUIC down.
const QUEUE_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct Tunnel {
    outgoing: mpsc::Sender<Content>,
    incoming: Mutex<Streaming<RelayFrame>>,
    /// Cancelled when the manager or the peer is gone.
    pub(super) closed: CancellationToken,
}

impl Tunnel {
    /// Sends the `first` frame and waits until the peer has arrived.
    pub(super) async fn open(manager: Channel, first: Content) -> io::Result<Arc<Self>> {
        let (outgoing, queued) = mpsc::channel(QUEUE_MAX);
        let frames = stream::iter([first]).chain(ReceiverStream::new(queued));
        let frames = frames.map(|content| RelayFrame { content: Some(content) });
        let response = RelayClient::new(manager).tunnel(frames).await;
        let response = response.map_err(|status| io::Error::other(status.message()))?;
        let incoming = Mutex::new(response.into_inner());
        Ok(Arc::new(Self { outgoing, incoming, closed: CancellationToken::new() }))
    }
}

impl AsyncUdpSocket for Tunnel {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let _ = self.outgoing.try_send(Content::Packet(transmit.contents.to_vec()));
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut incoming = self.incoming.lock();
        match ready!(incoming.poll_next_unpin(cx)) {
            Some(Ok(RelayFrame { content: Some(Content::Packet(packet)) })) => {
                let len = packet.len().min(buffers[0].len());
                buffers[0][..len].copy_from_slice(&packet[..len]);
                meta[0] = RecvMeta { addr: ADDR, len, stride: len, ..RecvMeta::default() };
                Poll::Ready(Ok(1))
            }
            _ => {
                // quinn would log an error. The owner closes the endpoint instead.
                self.closed.cancel();
                Poll::Pending
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(ADDR)
    }
}

#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
