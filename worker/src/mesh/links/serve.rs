//! Serves one link: its streams, datagrams and keep-alives.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quinn::{ConnectionError, RecvStream, VarInt};
use skep_api::{Id, Node};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::Instrument;

use super::{CALL_TIMEOUT, Links};
use crate::mesh::keep_alive::{Action, INTERVAL_MAX, KeepAlive, TICK, Totals};
use crate::mesh::link::{Closed, Link};
use crate::mesh::message;
use crate::mesh::path_check::Health;

/// A link that no task used for this long is closed.
const IDLE: Duration = Duration::from_secs(60);

impl Links {
    /// Makes keep-alives follow this node's heartbeat period, as far as NAT allows.
    pub(crate) fn set_heartbeat_period(&self, period: Duration) {
        let seconds = u32::try_from(period.as_secs()).unwrap_or(u32::MAX);
        self.0.keep_alive_secs.store(seconds.clamp(1, INTERVAL_MAX), Ordering::Relaxed);
    }

    pub(super) fn send_keep_alive(&self, link: &Link) {
        let interval = self.0.keep_alive_secs.load(Ordering::Relaxed);
        link.note_sending();
        // It fails only on a link that has closed.
        let _ = link.connection.send_datagram(message::keep_alive_bytes(interval));
    }

    /// Serves a link until it ends.
    pub(super) async fn serve_link(self, link: Arc<Link>) {
        let connection = &link.connection;
        let (mut idle_checks, mut ticks) = (interval(IDLE), interval(TICK));
        // A pause of this process is not the peer's silence.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut keep_alive = KeepAlive::default();
        let own_interval = || self.0.keep_alive_secs.load(Ordering::Relaxed);
        let probe = || self.send_keep_alive(&link);
        let mut path_watch = Box::pin(self.watch_path(&link));
        let error = loop {
            tokio::select! {
                stream = connection.accept_bi() => match stream {
                    Ok(halves) => {
                        let call = self.clone().answer(link.node, link.stream(halves));
                        tokio::spawn(call.instrument(link.span.clone()));
                    }
                    Err(error) => break error,
                },
                stream = connection.accept_uni() => match stream {
                    Ok(stream) => {
                        tokio::spawn(self.clone().receive_long_packet(link.node, stream));
                    }
                    Err(error) => break error,
                },
                packet = connection.read_datagram() => match packet {
                    Ok(packet) => match message::read_keep_alive(&packet) {
                        Some(wanted) => {
                            keep_alive.peer_interval = wanted;
                            if wanted < own_interval() { probe() }
                        }
                        None => self.0.take(link.node, &packet),
                    },
                    Err(error) => break error,
                },
                _ = ticks.tick() => match keep_alive.tick(own_interval(), totals(&link)) {
                    Action::Wait => {}
                    Action::Probe => probe(),
                    Action::Close => break ConnectionError::TimedOut,
                },
                never = &mut path_watch => match never {},
                _ = idle_checks.tick() => if !link.was_used() { link.close(Closed::Idle) },
            }
        };
        tracing::debug!(%error, in_use = link.is_held(), "a link closed");
        let path_broken = VarInt::from_u32(Closed::PathBroken as u32);
        match error {
            ConnectionError::TimedOut => {
                self.set_health(&link, Health::Lost);
                link.close(Closed::Silent);
            }
            ConnectionError::ApplicationClosed(close) if close.error_code == path_broken => {
                self.set_health(&link, Health::Lost);
            }
            _ => {}
        }
        link.line.cut();
        self.0.forget(&link);
    }

    async fn receive_long_packet(self, node: Id<Node>, mut stream: RecvStream) {
        let read = stream.read_to_end(message::PACKET_BYTES_MAX);
        if let Ok(Ok(packet)) = timeout(CALL_TIMEOUT, read).await {
            self.0.take(node, &packet);
        }
    }
}

fn totals(link: &Link) -> Totals {
    let stats = link.connection.stats();
    Totals {
        packets_received: stats.udp_rx.datagrams,
        stream_frames_sent: stats.frame_tx.stream,
        round_trip: stats.path.rtt,
    }
}
