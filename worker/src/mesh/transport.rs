//! The ports, buffer limits and timeouts of links.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    AckFrequencyConfig, ClientConfig, Endpoint, EndpointConfig, ServerConfig, TransportConfig,
};
use skep_runtime_base::PIPE_BUFFER_MAX;
use tokio::net::TcpListener;

use super::coalesce::CoalescingRuntime;
use super::{MeshConfig, Passport, keep_alive, tcp_fallback};

/// The in-flight or unread bytes per connection, as for a pipe. A task that never reads stalls only
/// its own connection and uses no more memory than this.
const STREAM_WINDOW: u32 = 64 << 10;
/// The most connections from one peer to local tasks, as for a published port. Further ones wait.
const STREAMS_MAX: u32 = 4096;
/// The most long datagrams in flight from one peer.
pub(super) const LONG_PACKETS_MAX: u32 = 64;
/// The unread bytes per link: enough that no connection can stall another. That is 260 MiB if tasks
/// read none of 4096 full connections.
const LINK_WINDOW: u64 = STREAM_WINDOW as u64 * (STREAMS_MAX + LONG_PACKETS_MAX) as u64;
/// The unacknowledged bytes per link, sized for 1 Gbit/s at 60 ms. All its connections share it;
/// acknowledged but unread data does not count.
const SEND_WINDOW: u64 = 8 << 20;
/// The size of the datagram send and receive buffers. The oldest are dropped first.
const PACKETS_BYTES_MAX: usize = 1 << 20;
/// QUIC's idle timeout. It is only a backstop: [`keep_alive`] detects a dead peer first.
const SILENCE_MAX_MS: u32 = 2 * (keep_alive::INTERVAL_MAX + keep_alive::PROBES_MAX) * 1000;
/// The initial RTT estimate. Swarm nodes are close together; QUIC's default, a third of a second,
/// would cost a second per lost handshake packet.
const FIRST_RTT: Duration = Duration::from_millis(100);

/// The packets received before a bare ACK is sent. A response acknowledges them too, and each
/// packet costs both nodes as much as a small request.
const UNACKNOWLEDGED_MAX: u32 = 4;

const _: () = assert!(STREAM_WINDOW as usize >= PIPE_BUFFER_MAX, "a full write goes out at once");

/// How many random UDP ports are tried for one whose number is also free for TCP.
const RANDOM_PORTS_MAX: usize = 64;

/// Opens the configured mesh port, or else any, and the TCP port with the same number.
pub(super) fn open(config: &MeshConfig) -> io::Result<(Endpoint, Option<TcpListener>)> {
    let bind = |port| UdpSocket::bind(SocketAddr::new(config.addr, port));
    let (socket, listener) = bind_both(config.port, bind)?;
    let listener = listener.inspect_err(|error| {
        tracing::warn!(%error, "cannot open the mesh's TCP port; local tasks are reachable only over UDP");
    });
    let (server, runtime) = (server(&*config.passport)?, Arc::new(CoalescingRuntime));
    Ok((Endpoint::new(EndpointConfig::default(), Some(server), socket, runtime)?, listener.ok()))
}

/// A configured port is kept even without TCP, because firewalls admit only that one.
fn bind_both(
    port: u16,
    mut bind_udp: impl FnMut(u16) -> io::Result<UdpSocket>,
) -> io::Result<(UdpSocket, io::Result<TcpListener>)> {
    let mut bind = |port| -> io::Result<_> {
        let socket = bind_udp(port)?;
        let listener = tcp_fallback::listen(socket.local_addr()?);
        Ok((socket, listener))
    };
    if port != 0 {
        match bind(port) {
            Ok(both) => return Ok(both),
            Err(error) => {
                tracing::info!(port, %error, "cannot bind the mesh port; using a random port")
            }
        }
    }
    for _ in 1..RANDOM_PORTS_MAX {
        if let both @ (_, Ok(_)) = bind(0)? {
            return Ok(both);
        }
    }
    bind(0)
}

/// The current server config.
pub(super) fn server(passport: &dyn Passport) -> io::Result<ServerConfig> {
    let tls = QuicServerConfig::try_from(passport.server()).map_err(io::Error::other)?;
    let mut config = ServerConfig::with_crypto(Arc::new(tls));
    config.transport_config(Arc::new(transport()));
    Ok(config)
}

/// The current client config.
pub(super) fn client(passport: &dyn Passport) -> io::Result<ClientConfig> {
    let tls = QuicClientConfig::try_from(passport.client()).map_err(io::Error::other)?;
    let mut config = ClientConfig::new(Arc::new(tls));
    config.transport_config(Arc::new(transport()));
    Ok(config)
}

fn transport() -> TransportConfig {
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(UNACKNOWLEDGED_MAX.into());
    let mut config = TransportConfig::default();
    config
        .ack_frequency_config(Some(acks))
        .stream_receive_window(STREAM_WINDOW.into())
        .max_concurrent_bidi_streams(STREAMS_MAX.into())
        .max_concurrent_uni_streams(LONG_PACKETS_MAX.into())
        .receive_window(LINK_WINDOW.try_into().unwrap_or(quinn::VarInt::MAX))
        .send_window(SEND_WINDOW)
        .datagram_receive_buffer_size(Some(PACKETS_BYTES_MAX))
        .datagram_send_buffer_size(PACKETS_BYTES_MAX)
        .max_idle_timeout(Some(quinn::VarInt::from_u32(SILENCE_MAX_MS).into()))
        .initial_rtt(FIRST_RTT);
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_random_port_is_free_for_tcp_too() {
        let bind = |port| UdpSocket::bind(("127.0.0.1", port));
        let (socket, _taken) = bind_both(0, bind).unwrap();
        let mut first = Some(socket);
        let (socket, listener) =
            bind_both(0, |port| first.take().map_or_else(|| bind(port), Ok)).unwrap();
        assert_eq!(listener.unwrap().local_addr().unwrap(), socket.local_addr().unwrap());
    }
}
