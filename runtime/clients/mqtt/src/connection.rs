//! One connection to a broker, in MQTT 5 or 3.1.1.
//!
//! `rumqttc` encodes the packets. A received message is read here, because one that is too large
//! must be acknowledged without being buffered.

use std::time::Duration;

use bytes::BytesMut;
use rumqttc::mqttbytes::{QoS, v4};
use rumqttc::v5::mqttbytes::{QoS as QoS5, v5};
use skep_api::TriggerGrant;
use skep_outbound::{Dialer, Error, OPEN_TIME_MAX, Stream};
use tokio::time::{Instant, timeout};

use super::Address;

/// The unacknowledged messages that a broker may send. Brokers drop what exceeds this and their own
/// queue, which in Mosquitto has only 1,000 messages. It stays well below the number of packet IDs.
const IN_FLIGHT_MAX: u16 = 16_384;
/// The same in MQTT 3.1.1, where the broker chooses it and does not tell. This is the default of NATS.
const IN_FLIGHT_ASSUMED: u16 = 1024;
/// The size of a packet other than a message.
const CONTROL_BYTES_MAX: usize = 16 << 10;
/// The time for a broker to accept a short packet.
const SEND_TIME_MAX: Duration = Duration::from_secs(30);
/// The time for a broker to read the last acknowledgements, and close the connection.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);
/// The packet ID of a subscription or its end. A connection has one of them outstanding at most.
const REQUEST_ID: u16 = 1;
/// The lowest reason code of a refusal in MQTT 5, and that of an unsupported version.
const REFUSED: u8 = 0x80;
const UNSUPPORTED_VERSION: u8 = 0x84;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// MQTT 3.1.1.
    V4,
    V5,
}

/// The client's identity and options.
#[derive(Clone, Copy)]
pub struct Client<'a> {
    pub id: &'a str,
    pub version: Version,
    /// Whether the broker keeps the session between connections.
    pub is_persistent: bool,
}

/// Why a connection was not opened.
pub enum Refusal {
    /// The broker responded as one does that lacks the protocol version.
    MaybeVersion(Error),
    Other(Error),
}

/// A packet from the broker.
#[derive(Debug, PartialEq, Eq)]
pub enum Incoming {
    Message(Message),
    /// With the granted QoS, or the reason of a refusal.
    Subscribed(u8),
    Unsubscribed,
    /// The first step of QoS 2.
    Received(u16),
    /// The last step of QoS 1 or 2.
    Published(u16),
    Pong,
}

/// A message from the broker.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Message {
    pub topic: String,
    /// Set if it must be acknowledged.
    pub id: Option<u16>,
    /// `None` if it is too large.
    pub payload: Option<Vec<u8>>,
    /// Whether the broker may have sent it before.
    pub is_resent: bool,
    pub is_retained: bool,
}

/// A connection that has logged in.
pub struct Connection {
    pub(super) stream: Stream,
    pub version: Version,
    pub keep_alive: Duration,
    /// Whether the broker still had the client's session.
    pub had_session: bool,
    pub has_shared_subscriptions: bool,
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let (Refusal::MaybeVersion(error) | Refusal::Other(error)) = refusal;
        error
    }
}

impl Connection {
    /// Connects, starts TLS for `mqtts://`, and logs in.
    pub async fn open(
        dialer: &Dialer,
        address: &Address,
        client: Client<'_>,
    ) -> Result<Self, Refusal> {
        let open = async {
            let mut stream = dialer.connect(&address.endpoint).await?;
            if address.endpoint.scheme == Address::TLS {
                stream = stream.encrypt().await?;
            }
            let mut connection = Self::new(stream, client.version, address.keep_alive_secs);
            connection.send_connect(address, client).await?;
            let accepted = connection.read_acceptance().await;
            Ok(accepted.map(|()| connection))
        };
        address.endpoint.open_within(OPEN_TIME_MAX, open).await.map_err(Refusal::Other)?
    }

    fn new(stream: Stream, version: Version, keep_alive_secs: u16) -> Self {
        let keep_alive = Duration::from_secs(keep_alive_secs.into());
        let has_shared_subscriptions = version == Version::V5;
        Self { stream, version, keep_alive, had_session: false, has_shared_subscriptions }
    }

    async fn send_connect(&mut self, address: &Address, client: Client<'_>) -> Result<(), Error> {
        let keep_alive = address.keep_alive_secs;
        let has_login = !address.username.is_empty();
        if self.version == Version::V4 {
            if !has_login && !address.password.is_empty() {
                return Err(Error::Connection(format!(
                    "cannot log in to {} with MQTT 3.1.1: a password needs a user name",
                    address.endpoint
                )));
            }
            let mut connect = v4::Connect::new(client.id);
            connect.keep_alive = keep_alive;
            connect.clean_session = !client.is_persistent;
            connect.login =
                has_login.then(|| v4::Login::new(&address.username, address.password.as_str()));
            return self.send_v4(v4::Packet::Connect(connect)).await;
        }
        let mut properties = v5::ConnectProperties::new();
        properties.receive_maximum = Some(IN_FLIGHT_MAX);
        properties.session_expiry_interval =
            client.is_persistent.then_some(TriggerGrant::SESSION_EXPIRY.as_secs() as u32);
        let connect = v5::Connect {
            keep_alive,
            client_id: client.id.to_owned(),
            clean_start: !client.is_persistent,
            properties: Some(properties),
        };
        let login = (has_login || !address.password.is_empty())
            .then(|| v5::Login::new(&address.username, address.password.as_str()));
        self.send_v5(v5::Packet::Connect(connect, None, login)).await
    }

    async fn read_acceptance(&mut self) -> Result<(), Refusal> {
        let (_, start, end) = self.peek_header().await.map_err(Refusal::MaybeVersion)?;
        let mut packet = self.read_control(end).await.map_err(Refusal::MaybeVersion)?;
        let (0x20, &[flags, code, ..]) = (packet[0], &packet[start..]) else {
            return Err(Refusal::MaybeVersion(self.stream.violation("this is not MQTT")));
        };
        if code != 0 {
            let broker = self.stream.endpoint();
            let error =
                Error::Connection(format!("{broker} refused the connection: {}", reason(code)));
            let is_other = code >= REFUSED && code != UNSUPPORTED_VERSION;
            return Err(if is_other {
                Refusal::Other(error)
            } else {
                Refusal::MaybeVersion(error)
            });
        }
        self.had_session = flags & 1 == 1;
        if self.version == Version::V4 {
            return Ok(());
        }
        let Ok(v5::Packet::ConnAck(accepted)) = v5::Packet::read(&mut packet, None) else {
            return Err(Refusal::MaybeVersion(self.stream.violation("this is not MQTT 5")));
        };
        if let Some(properties) = accepted.properties {
            self.has_shared_subscriptions = properties.shared_subscription_available != Some(0);
            if let Some(seconds) = properties.server_keep_alive.filter(|seconds| *seconds > 0) {
                self.keep_alive = Duration::from_secs(seconds.into());
            }
        }
        Ok(())
    }

    /// How many unacknowledged messages come close to making the broker stop sending.
    pub fn window(&self) -> usize {
        let all = if self.version == Version::V5 { IN_FLIGHT_MAX } else { IN_FLIGHT_ASSUMED };
        usize::from(all - all / 16)
    }

    /// Subscribes with QoS 1 if messages are to be acknowledged. QoS 2 would add nothing, because a
    /// handler can fail after it has had its effect. MQTT 3.1.1 ignores `retained`.
    pub async fn subscribe(
        &mut self,
        filter: &str,
        is_acknowledged: bool,
        retained: v5::RetainForwardRule,
    ) -> Result<(), Error> {
        if self.version == Version::V4 {
            let qos = if is_acknowledged { QoS::AtLeastOnce } else { QoS::AtMostOnce };
            let subscribe = v4::Subscribe { pkid: REQUEST_ID, ..v4::Subscribe::new(filter, qos) };
            return self.send_v4(v4::Packet::Subscribe(subscribe)).await;
        }
        let qos = if is_acknowledged { QoS5::AtLeastOnce } else { QoS5::AtMostOnce };
        let mut filter = v5::Filter::new(filter, qos);
        filter.retain_forward_rule = retained;
        let subscribe = v5::Subscribe { pkid: REQUEST_ID, ..v5::Subscribe::new(filter, None) };
        self.send_v5(v5::Packet::Subscribe(subscribe)).await
    }

    pub async fn unsubscribe(&mut self, filter: &str) -> Result<(), Error> {
        if self.version == Version::V4 {
            let request = v4::Unsubscribe { pkid: REQUEST_ID, ..v4::Unsubscribe::new(filter) };
            return self.send_v4(v4::Packet::Unsubscribe(request)).await;
        }
        let request = v5::Unsubscribe { pkid: REQUEST_ID, ..v5::Unsubscribe::new(filter, None) };
        self.send_v5(v5::Packet::Unsubscribe(request)).await
    }

    pub(super) async fn publish(&mut self, message: v4::Publish) -> Result<(), Error> {
        if self.version == Version::V4 {
            return self.send_v4(v4::Packet::Publish(message)).await;
        }
        let qos = match message.qos {
            QoS::AtMostOnce => QoS5::AtMostOnce,
            QoS::AtLeastOnce => QoS5::AtLeastOnce,
            QoS::ExactlyOnce => QoS5::ExactlyOnce,
        };
        let mut publish = v5::Publish::new(message.topic, qos, message.payload, None);
        publish.pkid = message.pkid;
        self.send_v5(v5::Packet::Publish(publish)).await
    }

    /// The packet is the same in both versions, as are those of a ping and a plain disconnect.
    pub async fn acknowledge(&mut self, id: u16) -> Result<(), Error> {
        self.send_v4(v4::Packet::PubAck(v4::PubAck::new(id))).await
    }

    pub async fn send_ping(&mut self) -> Result<(), Error> {
        self.send_v4(v4::Packet::PingReq).await
    }

    /// Fails if nothing has arrived for `max`, counting from `since` at the earliest.
    pub fn check_silence(&self, since: Instant, max: Duration) -> Result<(), Error> {
        match self.stream.read_at().max(since).elapsed() > max {
            true => Err(self.silent(max)),
            false => Ok(()),
        }
    }

    pub(super) fn silent(&self, time: Duration) -> Error {
        Error::Connection(format!("{} did not respond within {time:?}", self.stream.endpoint()))
    }

    /// Disconnects. A persistent session stays at the broker.
    pub async fn close(&mut self) {
        let _ = self.send_v4(v4::Packet::Disconnect).await;
        self.closed().await;
    }

    /// Disconnects, and in MQTT 5 deletes the session.
    pub async fn end_session(&mut self) {
        if self.version == Version::V4 {
            return self.close().await;
        }
        let mut disconnect = v5::Disconnect::new(v5::DisconnectReasonCode::NormalDisconnection);
        disconnect.properties = Some(v5::DisconnectProperties {
            session_expiry_interval: Some(0),
            reason_string: None,
            user_properties: Vec::new(),
            server_reference: None,
        });
        let _ = self.send_v5(v5::Packet::Disconnect(disconnect)).await;
        self.closed().await;
    }

    /// Waits for the broker to close. Closing first with unread data would reset the connection, and
    /// could discard the last acknowledgements.
    async fn closed(&mut self) {
        let _ = timeout(CLOSE_TIME_MAX, async { while self.receive(0).await.is_ok() {} }).await;
    }

    /// The next packet. A message of over `bytes_max` is skipped. Cancelling loses nothing.
    pub async fn receive(&mut self, bytes_max: usize) -> Result<Incoming, Error> {
        let (first, start, end) = self.peek_header().await?;
        if first >> 4 == 3 {
            return self.read_message(first, (start, end), bytes_max).await;
        }
        let packet = self.read_control(end).await?;
        Ok(match (first >> 4, &packet[start..]) {
            (4 | 5, &[_, _, code, ..]) if code >= REFUSED => {
                let (broker, why) = (self.stream.endpoint(), reason(code));
                return Err(Error::Denied(format!("{broker} refused the message: {why}")));
            }
            (4 | 7, &[high, low, ..]) => Incoming::Published(u16::from_be_bytes([high, low])),
            (5, &[high, low, ..]) => Incoming::Received(u16::from_be_bytes([high, low])),
            (9, &[_, _, .., code]) => Incoming::Subscribed(code),
            (11, _) => Incoming::Unsubscribed,
            (13, _) => Incoming::Pong,
            (14, body) => {
                let why = reason(body.first().copied().unwrap_or_default());
                let broker = self.stream.endpoint();
                return Err(Error::Connection(format!("{broker} ended the connection: {why}")));
            }
            (kind, _) => return Err(self.stream.violation(format!("a packet of type {kind}"))),
        })
    }

    /// Reads a message whose body lies between these two offsets.
    async fn read_message(
        &mut self,
        flags: u8,
        (start, end): (usize, usize),
        bytes_max: usize,
    ) -> Result<Incoming, Error> {
        const MALFORMED: &str = "a message is malformed";
        let number = |bytes: &[u8], at: usize| u16::from_be_bytes([bytes[at], bytes[at + 1]]);
        let qos = (flags >> 1) & 3;
        if end < start + 2 || qos > 1 {
            return Err(self.stream.violation(MALFORMED));
        }
        let topic_end = start + 2 + usize::from(number(self.stream.peek(start + 2).await?, start));
        let head_end = topic_end + 2 * usize::from(qos);
        if end < head_end {
            return Err(self.stream.violation(MALFORMED));
        }
        let head = self.stream.peek(head_end).await?;
        let topic = String::from_utf8_lossy(&head[start + 2..topic_end]).into_owned();
        let id = (qos == 1).then(|| number(head, topic_end));
        let (is_resent, is_retained) = (flags & 8 != 0, flags & 1 != 0);
        let message = Message { topic, id, payload: None, is_resent, is_retained };
        if end - head_end > bytes_max {
            self.stream.skip(end);
            return Ok(Incoming::Message(message));
        }
        let frame = self.stream.read(end).await?;
        let rest = &frame.bytes[head_end..];
        let payload = match self.version {
            Version::V4 => Some(rest),
            Version::V5 => {
                length(rest).and_then(|(size, properties)| rest.get(size + properties..))
            }
        };
        let payload = payload.ok_or_else(|| self.stream.violation(MALFORMED))?;
        Ok(Incoming::Message(Message { payload: Some(payload.to_vec()), ..message }))
    }

    /// The next packet's first byte, and the offsets at which its body starts and ends.
    async fn peek_header(&mut self) -> Result<(u8, usize, usize), Error> {
        for needed in 2..=5 {
            let bytes = self.stream.peek(needed).await?;
            if let Some((size, body)) = length(&bytes[1..]) {
                return Ok((bytes[0], 1 + size, 1 + size + body));
            }
        }
        Err(self.stream.violation("this is not MQTT"))
    }

    async fn read_control(&mut self, len: usize) -> Result<BytesMut, Error> {
        if len > CONTROL_BYTES_MAX {
            return Err(self.stream.violation(format!("a packet of {len} bytes")));
        }
        Ok(self.stream.read(len).await?.bytes)
    }

    pub(super) async fn send_v4(&mut self, packet: v4::Packet) -> Result<(), Error> {
        let mut bytes = BytesMut::with_capacity(packet.size());
        packet.write(&mut bytes, usize::MAX).map_err(|error| Error::TooLarge(error.to_string()))?;
        self.send(&bytes).await
    }

    async fn send_v5(&mut self, packet: v5::Packet) -> Result<(), Error> {
        let mut bytes = BytesMut::new();
        packet.write(&mut bytes, None).map_err(|error| Error::TooLarge(error.to_string()))?;
        self.send(&bytes).await
    }

    /// The time limit applies to each piece, so a large message may take longer on a slow link.
    async fn send(&mut self, bytes: &[u8]) -> Result<(), Error> {
        for piece in bytes.chunks(CONTROL_BYTES_MAX) {
            let sent = timeout(SEND_TIME_MAX, self.stream.send(piece)).await;
            sent.unwrap_or_else(|_| Err(self.silent(SEND_TIME_MAX)))?;
        }
        Ok(())
    }
}

/// The size and the value of the variable-length integer at the start of `bytes`, if it is complete.
fn length(bytes: &[u8]) -> Option<(usize, usize)> {
    let size = bytes.iter().take(4).position(|byte| byte & 0x80 == 0)? + 1;
    let value =
        bytes[..size].iter().rfold(0, |value, byte| (value << 7) | usize::from(byte & 0x7f));
    Some((size, value))
}

/// Describes the code of a refusal or a disconnect, in either version.
fn reason(code: u8) -> String {
    let text = match code {
        1 | UNSUPPORTED_VERSION => "unsupported protocol version",
        2 | 0x85 => "client ID rejected",
        3 | 0x88 | 0x89 | 0x8b => "the server is unavailable",
        4 | 0x86 => "bad user name or password",
        5 | 0x87 => "not authorized",
        0x8d => "keep-alive timeout",
        0x8e => "another client took over the session",
        0x97 => "quota exceeded",
        other => return format!("reason code {other:#x}"),
    };
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use skep_outbound::testing::connected;
    use tokio::io::AsyncWriteExt;

    use super::*;

    fn message(id: Option<u16>, payload: Option<&[u8]>) -> Incoming {
        let payload = payload.map(<[u8]>::to_vec);
        Incoming::Message(Message { topic: "t".to_owned(), id, payload, ..Message::default() })
    }

    #[tokio::test]
    async fn a_message_is_read_wherever_it_is_split_and_a_large_one_is_skipped() {
        let (stream, mut broker) = connected();
        let mut connection = Connection::new(stream, Version::V5, 30);
        for byte in b"\x32\x0a\x00\x01t\x00\x07\x02\x01\x01hi" {
            assert!(connection.receive(9).now_or_never().is_none());
            broker.write_u8(*byte).await.unwrap();
        }
        assert_eq!(connection.receive(9).await, Ok(message(Some(7), Some(b"hi"))));
        let large = [&b"\x32\x85\x01\x00\x01t\x00\x08"[..], &[0; 128], b"\x30\x04\x00\x01t\x00"];
        broker.write_all(&large.concat()).await.unwrap();
        assert_eq!(connection.receive(9).await, Ok(message(Some(8), None)));
        assert_eq!(connection.receive(9).await, Ok(message(None, Some(b""))));
    }

    #[tokio::test]
    async fn a_denied_message_is_an_error_but_one_without_subscribers_is_not() {
        let (stream, mut broker) = connected();
        let mut connection = Connection::new(stream, Version::V5, 30);
        broker.write_all(b"\x40\x03\0\x01\x10\x40\x03\0\x02\x87\x50\x03\0\x03\x87").await.unwrap();
        assert_eq!(connection.receive(0).await, Ok(Incoming::Published(1)));
        for _ in 0..2 {
            assert!(matches!(connection.receive(0).await, Err(Error::Denied(_))));
        }
    }

    #[tokio::test]
    async fn a_malformed_packet_is_an_error() {
        for bad in [
            &b"\x30\x00"[..],
            b"\x30\x02\x00\x01",
            b"\x32\x03\x00\x01t",
            b"\x30\x04\x00\x01t\x05",
            b"\x30\xff\xff\xff\xff",
            b"\x90\xff\xff\x7f",
            b"\x90\x00",
            b"\x00\x00",
        ] {
            let (stream, mut broker) = connected();
            broker.write_all(bad).await.unwrap();
            assert!(Connection::new(stream, Version::V5, 30).receive(9).await.is_err(), "{bad:?}");
        }
    }

    #[tokio::test]
    async fn only_version_5_can_send_a_password_without_a_user_name() {
        let address = Address::parse("mqtt://broker", "", "sesame", 30).unwrap();
        for (version, is_sent) in [(Version::V4, false), (Version::V5, true)] {
            let (stream, _broker) = connected();
            let mut connection = Connection::new(stream, version, 30);
            let client = Client { id: "a", version, is_persistent: false };
            assert_eq!(connection.send_connect(&address, client).await.is_ok(), is_sent);
        }
    }
}
