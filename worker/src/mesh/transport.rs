//! How links behave: what they hold, and when they are given up.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    AckFrequencyConfig, ClientConfig, Endpoint, EndpointConfig, ServerConfig, TransportConfig,
};
use skep_runtime::PIPE_BUFFER_MAX;

use super::coalesce::Unhurried;
use super::{MeshConfig, Passport, keep_alive};

/// How many bytes of one connection may be on their way or unread: as many as wait in a pipe. A task
/// that never reads holds up its own connection and no memory beyond this.
const STREAM_WINDOW: u32 = 64 << 10;
/// How many connections another node may have open to this one's tasks: what one published port has
/// at once. The next ones wait.
const STREAMS_MAX: u32 = 4096;
/// How many long datagrams of another node may be on their way.
pub(super) const LONG_PACKETS_MAX: u32 = 64;
/// How many bytes of all connections of a link may be unread: so many that no connection can hold up
/// another. 260 MiB, if a node's tasks read none of 4096 full connections.
const LINK_WINDOW: u64 = STREAM_WINDOW as u64 * (STREAMS_MAX + LONG_PACKETS_MAX) as u64;
/// How many bytes may be sent before they are acknowledged: a gigabit link of 60 ms. All connections of
/// a link share it; what the other side acknowledged and its tasks did not read is not in it.
const SEND_WINDOW: u64 = 8 << 20;
/// How many bytes of datagrams wait to be sent, and to be taken. Older ones are dropped first.
const PACKETS_BYTES_MAX: usize = 1 << 20;
/// QUIC's idle timeout. It is only a backstop: [`keep_alive`] detects a dead peer first.
const SILENCE_MAX_MS: u32 = 2 * (keep_alive::INTERVAL_MAX + keep_alive::PROBES_MAX) * 1000;
/// What a round trip is taken for before one was measured. Nodes of a swarm are near; QUIC's own guess,
/// a third of a second, would cost a second for each packet that a handshake loses.
const FIRST_RTT: Duration = Duration::from_millis(100);

/// How many packets may come before one is sent only to acknowledge them: an answer says it as well, and
/// each packet costs both nodes as much as a small request does.
const UNACKNOWLEDGED_MAX: u32 = 4;

const _: () = assert!(STREAM_WINDOW as usize >= PIPE_BUFFER_MAX, "a full write goes out at once");

/// Opens the port for the mesh: the one that is wished for, else any.
pub(super) fn open(config: &MeshConfig) -> io::Result<Endpoint> {
    let bind = |port| UdpSocket::bind(SocketAddr::new(config.addr, port));
    let socket = bind(config.port).or_else(|error| {
        tracing::info!(port = config.port, %error, "cannot bind the mesh port; using a random port");
        bind(0)
    })?;
    let server = server(&*config.passport)?;
    Endpoint::new(EndpointConfig::default(), Some(server), socket, Arc::new(Unhurried))
}

/// How others are let in now.
pub(super) fn server(passport: &dyn Passport) -> io::Result<ServerConfig> {
    let tls = QuicServerConfig::try_from(passport.server()).map_err(io::Error::other)?;
    let mut config = ServerConfig::with_crypto(Arc::new(tls));
    config.transport_config(Arc::new(transport()));
    Ok(config)
}

/// How others are connected to now.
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
