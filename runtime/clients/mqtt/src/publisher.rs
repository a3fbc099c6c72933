//! A connection on which a guest publishes. It speaks MQTT 3.1.1, as Spin does.
//!
//! Where a suffix stands in for an exact client ID, it prefers MQTT 5, in which a broker reports a
//! message that it denies. That message is then sent with the exact ID.

use std::time::Duration;

use rumqttc::mqttbytes::{QoS, v4};
use skep_outbound::{Dialer, Error, Pooled, Stream};
use tokio::time::{Instant, sleep, timeout};

use super::client_id::ExactId;
use super::{Address, Client, Connection, Incoming, Refusal, Version};

/// After this long without a response, a connection must answer a ping before it is used. Nothing
/// keeps it alive in between.
const TRUSTED_TIME_MAX: Duration = Duration::from_secs(1);
const PING_TIME_MAX: Duration = Duration::from_secs(3);
/// The time for a broker to acknowledge a message.
const ACKNOWLEDGE_TIME_MAX: Duration = Duration::from_secs(30);
/// The attempts at one message or login, while another client takes the client ID away.
const ATTEMPTS_MAX: u32 = 8;
/// The least time that such a client gets for its own messages.
const YIELD_TIME: Duration = Duration::from_millis(100);
const DISCONNECT: &[u8] = b"\xe0\x00";

pub struct Publisher {
    connection: Connection,
    login: Login,
    /// If the connection has the exact ID, its number among those of this process.
    number: Option<u64>,
    last_id: u16,
    /// Set during a call, and so also after one that failed or was cancelled.
    is_busy: bool,
}

/// How a publisher connects.
#[derive(Clone)]
pub(super) struct Login {
    pub(super) dialer: Dialer,
    pub(super) address: Address,
    pub(super) exact: Option<ExactId>,
}

impl Publisher {
    pub(super) async fn open(login: Login) -> Result<Self, Error> {
        let (connection, number) = Box::pin(login.connect()).await?;
        Ok(Self { connection, login, number, last_id: 0, is_busy: false })
    }

    /// Connects again if the connection has other settings than `address`, or an outdated suffix.
    pub(super) async fn switch_to(&mut self, address: &Address) -> Result<(), Error> {
        if self.login.address != *address || (self.stands_in() && !self.login.wants_suffix()) {
            self.close().await;
            *self = Self::open(Login { address: address.clone(), ..self.login.clone() }).await?;
        }
        Ok(())
    }

    /// Returns once the message is sent (QoS 0) or acknowledged. The broker can get it twice only
    /// with QoS 1 and an exact ID.
    pub async fn publish(
        &mut self,
        topic: String,
        payload: Vec<u8>,
        qos: QoS,
    ) -> Result<(), Error> {
        let message = v4::Publish::new(topic, qos, payload);
        let mut is_usable = !std::mem::replace(&mut self.is_busy, true);
        let mut attempts = 0;
        loop {
            attempts += 1;
            if !std::mem::take(&mut is_usable) {
                self.note_end();
                (self.connection, self.number) = Box::pin(self.login.connect()).await?;
            }
            let turn = match (&self.login.exact, self.number) {
                (Some(exact), Some(_)) => exact.turn().await,
                _ => None,
            };
            if attempts < ATTEMPTS_MAX && !self.is_alive(turn.as_deref().copied()).await {
                continue;
            }
            let Err(error) = self.send(message.clone()).await else { break };
            let Some(exact) = &self.login.exact else { return Err(error) };
            if self.stands_in() {
                exact.suffix_refused();
            }
            let may_repeat = matches!(error, Error::Denied(_))
                || (qos == QoS::AtLeastOnce && self.connection.stream.has_failed());
            if !may_repeat || attempts == ATTEMPTS_MAX {
                return Err(error);
            }
        }
        self.is_busy = false;
        Ok(())
    }

    async fn send(&mut self, mut message: v4::Publish) -> Result<(), Error> {
        let id = self.last_id.checked_add(1).unwrap_or(1);
        (self.last_id, message.pkid) = (id, id);
        // Only an acknowledgement can carry a denial.
        if self.connection.version == Version::V5 && message.qos == QoS::AtMostOnce {
            message.qos = QoS::AtLeastOnce;
        }
        let qos = message.qos;
        self.connection.publish(message).await?;
        if qos == QoS::ExactlyOnce {
            self.expect(Incoming::Received(id), ACKNOWLEDGE_TIME_MAX).await?;
            self.connection.send_v4(v4::Packet::PubRel(v4::PubRel::new(id))).await?;
        }
        if qos != QoS::AtMostOnce {
            self.expect(Incoming::Published(id), ACKNOWLEDGE_TIME_MAX).await?;
        } else if self.number.is_some() {
            // The next connection with this ID would make the broker discard what it has not read.
            self.connection.send_ping().await?;
            self.expect(Incoming::Pong, ACKNOWLEDGE_TIME_MAX).await?;
        }
        Ok(())
    }

    /// Whether the connection has a suffix in place of an exact ID.
    fn stands_in(&self) -> bool {
        self.login.exact.is_some() && self.number.is_none()
    }

    /// Records a loss, unless the broker may have closed the connection for its silence.
    fn note_end(&mut self) {
        let Connection { stream, keep_alive, .. } = &self.connection;
        let is_lost = stream.has_failed() && stream.read_at().elapsed() < *keep_alive;
        if let (Some(exact), Some(_), true) = (&self.login.exact, self.number.take(), is_lost) {
            exact.connection_lost(&self.login.address);
        }
    }

    /// `newest` is the number of this process's last connection with the ID.
    async fn is_alive(&mut self, newest: Option<u64>) -> bool {
        let stream = &mut self.connection.stream;
        let is_trusted = newest == self.number && stream.read_at().elapsed() < TRUSTED_TIME_MAX;
        stream.is_quiet() && (is_trusted || self.ping().await.is_ok())
    }

    async fn expect(&mut self, expected: Incoming, limit: Duration) -> Result<(), Error> {
        let received = timeout(limit, self.connection.receive(0)).await;
        match received.unwrap_or_else(|_| Err(self.connection.silent(limit)))? {
            incoming if incoming == expected => Ok(()),
            _ => Err(self.connection.stream.violation("a packet is out of order")),
        }
    }
}

impl Login {
    fn wants_suffix(&self) -> bool {
        let is_wanted = |exact: &ExactId| exact.sharing().wants_suffix(Instant::now());
        self.address.allows_suffix && self.exact.as_ref().is_some_and(is_wanted)
    }

    /// Returns a connection, and its number if it has the exact ID.
    async fn connect(&self) -> Result<(Connection, Option<u64>), Error> {
        let Some(exact) = &self.exact else {
            return Ok((self.open_as(&self.suffixed()?, Version::V4).await?, None));
        };
        if self.wants_suffix() {
            for version in [Version::V5, Version::V4] {
                match self.open_as(&self.suffixed()?, version).await {
                    Ok(connection) => return Ok((connection, None)),
                    Err(Refusal::MaybeVersion(_)) => {}
                    Err(Refusal::Other(_)) => break,
                }
            }
            exact.suffix_refused();
        }
        let mut attempts = 0;
        loop {
            attempts += 1;
            let is_contested = exact.sharing().is_contested(Instant::now());
            if is_contested {
                sleep(YIELD_TIME * (100 + getrandom::u32().unwrap_or_default() % 100) / 100).await;
            }
            let mut turn = exact.turn().await;
            let number = turn.as_deref_mut().map_or(0, |count| {
                *count += 1;
                *count
            });
            match self.open_as(&self.address.client_id, Version::V4).await {
                // NATS hangs up on an ID that changed hands within the last second.
                Err(Refusal::MaybeVersion(_)) if is_contested && attempts < ATTEMPTS_MAX => {}
                opened => return Ok((opened?, Some(number))),
            }
        }
    }

    fn suffixed(&self) -> Result<String, Error> {
        let suffix = getrandom::u32().map_err(|error| Error::Connection(error.to_string()))?;
        Ok(format!("{}-{suffix:08x}", self.address.client_id))
    }

    async fn open_as(&self, id: &str, version: Version) -> Result<Connection, Refusal> {
        let client = Client { id, version, is_persistent: false };
        Box::pin(Connection::open(&self.dialer, &self.address, client)).await
    }
}

impl Pooled for Publisher {
    fn stream(&mut self) -> &mut Stream {
        &mut self.connection.stream
    }

    fn start_reset(&mut self) -> bool {
        !self.is_busy
    }

    /// A publisher's session has no state.
    async fn finish_reset(&mut self) -> Result<(), Error> {
        Ok(())
    }

    async fn ping(&mut self) -> Result<(), Error> {
        self.connection.send_ping().await?;
        self.expect(Incoming::Pong, PING_TIME_MAX).await
    }

    async fn close(&mut self) {
        self.note_end();
        if !std::mem::replace(&mut self.is_busy, true) {
            self.connection.close().await;
        }
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        if !self.is_busy {
            self.connection.stream.send_now(DISCONNECT);
        }
    }
}
