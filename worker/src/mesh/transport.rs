//! The buffer limits and timeouts of links.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    AckFrequencyConfig, ClientConfig, Endpoint, EndpointConfig, ServerConfig, TransportConfig,
};
use skep_runtime::PIPE_BUFFER_MAX;

use super::coalesce::CoalescingRuntime;
use super::{MeshConfig, Passport, keep_alive};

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

/// Opens the configured mesh port, or else any.
pub(super) fn open(config: &MeshConfig) -> io::Result<Endpoint> {
    let bind = |port| UdpSocket::bind(SocketAddr::new(config.addr, port));
    let socket = bind(config.port).or_else(|error| {
        tracing::info!(port = config.port, %error, "cannot bind the mesh port; using a random port");
        bind(0)
    })?;
    let server = server(&*config.passport)?;
    Endpoint::new(EndpointConfig::default(), Some(server), socket, Arc::new(CoalescingRuntime))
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
