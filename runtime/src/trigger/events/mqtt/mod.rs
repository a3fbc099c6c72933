//! Subscribes to MQTT topics, in the persistent sessions that the leader gives to this task.
//!
//! | broker | each message goes to one task by |
//! |---|---|
//! | has shared subscriptions | a session for each slot, all in one shared subscription |
//! | speaks only MQTT 3.1.1, or has none | one session, which the primary task holds |
//!
//! A filter that starts with `$` also has one session: Mosquitto accepts it in a shared subscription,
//! but matches no message with it.
//!
//! A session without a task would keep its share of the messages, so the primary task *sweeps* it:
//! it connects in its name, unsubscribes, and handles what is queued.

mod deliveries;
mod session;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rumqttc::v5::mqttbytes::v5::RetainForwardRule;
use sha2::{Digest, Sha256};
use skep_api::{App, EventSource, TriggerGrant, excerpt};
use skep_mqtt::{Address, Client, Connection, Refusal, Version};
use skep_outbound::Error;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use self::session::{Purpose, Session};
use super::inbox::{Backoff, Inbox, Subscription};
use super::invoker::Invoker;
use super::{Configured, Source};
use crate::host::outbound::TaskDialer;
use crate::host::scope::expand;

/// How long a task waits before it takes a session over, so that the previous holder can
/// acknowledge the message that it is handling.
const HANDOVER_DELAY: Duration = Duration::from_millis(250);
/// An abandoned session is swept again, because a task on a partitioned node may have returned to it.
const SWEEP_PERIOD: Duration = Duration::from_secs(60);
const SWEEP_RETRY: Duration = Duration::from_secs(5);
/// The sweeps of one subscription at a time. Each takes a connection and an inbox.
const SWEEPS_MAX: usize = 8;
/// The name of the only session at a broker without shared subscriptions. No slot has it.
const PRIMARY: &str = "primary";
/// The longest topic filter: the protocol's limit, less the prefix of a shared subscription.
const FILTER_BYTES_MAX: usize = 65_000;

/// One topic filter.
struct Subscriber {
    subscription: Arc<Subscription>,
    address: Address,
    topic: String,
    /// Names its messages in the log, if their topics could show a variable's value.
    template: Option<String>,
    /// Whether the broker keeps a message until it is acknowledged.
    is_acknowledged: bool,
    group: String,
    /// Whether Skep must see to it that only one task gets each message.
    divides: bool,
    broker: Mutex<Broker>,
    /// Whether the task's own session is subscribed, so that others can be unsubscribed safely.
    is_subscribed: watch::Sender<bool>,
}

/// What the broker is known to support.
#[derive(Clone, Copy)]
struct Broker {
    version: Version,
    has_shared_subscriptions: bool,
}

pub(super) fn sources(
    invoker: &Arc<Invoker>,
    app: &App,
    configured: &Configured<'_>,
) -> Result<Vec<Arc<dyn Source>>, skep_api::Error> {
    let value = |template: &str| expand(app, &invoker.task, template);
    let refused = |reason: String| skep_api::Error::invalid(format!("the mqtt trigger: {reason}"));
    let broker = &app.mqtt_broker;
    let login = [value(&broker.username)?, value(&broker.password)?];
    let keep_alive = broker.keep_alive_secs.into();
    let address = Address::parse(value(&broker.address)?.trim(), &login[0], &login[1], keep_alive);
    let address = address.map_err(|error| refused(error.to_string()))?;
    let mut topics = BTreeMap::new();
    for (source, target) in configured {
        let EventSource::Mqtt { topic: template, qos } = source else { continue };
        let topic = String::clone(&*value(template)?);
        if !rumqttc::valid_filter(&topic) || topic.contains('\0') || topic.len() > FILTER_BYTES_MAX
        {
            let template = excerpt(template);
            return Err(refused(format!("`{template}` is not a topic filter such as `a/+/#`")));
        }
        let entry = topics.entry(topic).or_insert_with(|| (template, false, Vec::new()));
        entry.1 |= *qos > 0;
        entry.2.push(target.clone());
    }
    let count = topics.len();
    let grant = invoker.grant.borrow().clone();
    let mut sources: Vec<Arc<dyn Source>> = Vec::new();
    for (topic, (template, is_acknowledged, targets)) in topics {
        let name = format!("topic `{}` at {}", excerpt(template), address.endpoint);
        sources.push(Arc::new(Subscriber {
            subscription: Subscription::new(invoker, name, targets, count),
            address: address.clone(),
            template: (*template != topic).then(|| template.clone()),
            is_acknowledged,
            group: grant.group.clone(),
            divides: !grant.delivers_to_all && !topic.starts_with("$share/"),
            broker: Mutex::new(Broker {
                version: Version::V5,
                has_shared_subscriptions: !topic.starts_with('$'),
            }),
            topic,
            is_subscribed: watch::Sender::new(false),
        }));
    }
    Ok(sources)
}

#[skep_async_impl::async_impl]
impl Source for Subscriber {
    async fn run(self: Arc<Self>) {
        tokio::join!(Box::pin(self.hold_sessions()), self.clone().sweep_sessions());
    }
}

impl Subscriber {
    /// Holds whichever session the task is given, until it stops.
    async fn hold_sessions(&self) {
        let invoker = &self.subscription.invoker;
        let stop = &invoker.task.stops.requested;
        let mut grant = invoker.grant.subscribe();
        let mut delay = Duration::ZERO;
        while !stop.is_cancelled() {
            let session = self.own_session(&grant.borrow_and_update());
            match session {
                // The role can still move while the tasks of a service start.
                Some(session) if session == PRIMARY => self.hold(&session, HANDOVER_DELAY).await,
                Some(session) => self.hold(&session, std::mem::take(&mut delay)).await,
                None => {
                    invoker.clear_notice(&self.subscription.name);
                    delay = HANDOVER_DELAY;
                    stop.run_until_cancelled(grant.changed()).await;
                }
            }
        }
    }

    /// Connects after `delay`, and again after each failure, until the session is no longer its own.
    async fn hold(&self, session: &str, mut delay: Duration) {
        let Subscription { invoker, name, .. } = &*self.subscription;
        let mut inbox = Inbox::new(&self.subscription);
        let mut backoff = Backoff::default();
        loop {
            invoker.connecting(name);
            let ended = self.attend(session, Purpose::Hold, delay, &mut inbox).await;
            self.is_subscribed.send_replace(false);
            let Err(error) = ended else { break };
            invoker.disconnected(name, &error.to_string());
            inbox.connection_lost();
            delay = backoff.delay();
        }
        inbox.finish().await;
    }

    /// Sweeps each abandoned session now and then, until the task stops.
    async fn sweep_sessions(self: Arc<Self>) {
        let invoker = &self.subscription.invoker;
        let stop = &invoker.task.stops.requested;
        let mut grant = invoker.grant.subscribe();
        let mut is_subscribed = self.is_subscribed.subscribe();
        // When each session is swept next; `None` while it is being swept.
        let mut due: BTreeMap<String, Option<Instant>> = BTreeMap::new();
        let mut sweeps = JoinSet::new();
        while !stop.is_cancelled() {
            let abandoned = grant.borrow_and_update().abandoned_sessions.clone();
            let may_sweep = *is_subscribed.borrow_and_update() && !self.is_exclusive();
            due.retain(|session, at| at.is_none() || abandoned.contains(session));
            let mut wake_at = None;
            for session in abandoned {
                let at = due.entry(session.clone()).or_insert_with(|| Some(Instant::now()));
                match *at {
                    _ if !may_sweep || sweeps.len() >= SWEEPS_MAX => {}
                    Some(from) if from <= Instant::now() => {
                        *at = None;
                        sweeps.spawn(self.clone().sweep(session));
                    }
                    later => wake_at = wake_at.into_iter().chain(later).min(),
                }
            }
            tokio::select! {
                () = stop.cancelled() => {}
                _ = grant.changed() => {}
                _ = is_subscribed.changed() => {}
                Some(Ok((session, pause))) = sweeps.join_next() => {
                    due.insert(session, Some(Instant::now() + pause));
                }
                () = sleep_until(wake_at.unwrap_or_else(Instant::now)), if wake_at.is_some() => {}
            }
        }
        while sweeps.join_next().await.is_some() {}
    }

    /// Returns the session, and the time until its next sweep.
    async fn sweep(self: Arc<Self>, session: String) -> (String, Duration) {
        let mut inbox = Inbox::new(&self.subscription);
        let swept = self.attend(&session, Purpose::Sweep, HANDOVER_DELAY, &mut inbox).await;
        let is_withdrawn = !self.is_given(&session, Purpose::Sweep, &self.grant());
        inbox.finish().await;
        let pause = match swept {
            Ok(()) if is_withdrawn => Duration::ZERO,
            Ok(()) => SWEEP_PERIOD,
            Err(_) => SWEEP_RETRY,
        };
        (session, pause)
    }

    /// Uses a session for the length of one connection.
    async fn attend(
        &self,
        session: &str,
        purpose: Purpose,
        delay: Duration,
        inbox: &mut Inbox,
    ) -> Result<(), Error> {
        let connect = Box::pin(async {
            sleep(delay).await;
            self.connect(session).await
        });
        let connection = tokio::select! {
            biased;
            () = self.released(session, purpose) => return Ok(()),
            connection = inbox.work_during(connect) => connection?,
        };
        let Some(connection) = connection else { return Ok(()) };
        Session::new(self, connection, purpose).serve(session, inbox).await
    }

    /// `None` if the broker turns out to have no use for this session.
    async fn connect(&self, session: &str) -> Result<Option<Connection>, Error> {
        let dialer = TaskDialer::for_host(&self.subscription.invoker.task);
        let id = self.client_id(session);
        let version = self.broker.lock().version;
        let client = Client { id: &id, version, is_persistent: true };
        let mut opened = Connection::open(&dialer, &self.address, client).await;
        if version == Version::V5 && matches!(opened, Err(Refusal::MaybeVersion(_))) {
            // A broker that is restarting looks the same, so it must accept 3.1.1 and refuse again.
            let probe = self.client_id(&format!("probe {:?}", getrandom::u64()));
            let older = Client { id: &probe, version: Version::V4, is_persistent: false };
            Connection::open(&dialer, &self.address, older).await?.close().await;
            opened = Connection::open(&dialer, &self.address, client).await;
            if matches!(opened, Err(Refusal::MaybeVersion(_))) {
                *self.broker.lock() =
                    Broker { version: Version::V4, has_shared_subscriptions: false };
                return Ok(None);
            }
        }
        let mut connection = opened?;
        if !connection.has_shared_subscriptions {
            self.broker.lock().has_shared_subscriptions = false;
        }
        if self.is_exclusive() && session != PRIMARY {
            connection.end_session().await;
            return Ok(None);
        }
        Ok(Some(connection))
    }

    /// Waits until the task stops, or must give up the session.
    async fn released(&self, session: &str, purpose: Purpose) {
        let invoker = &self.subscription.invoker;
        let stop = &invoker.task.stops.requested;
        let mut grant = invoker.grant.subscribe();
        while !stop.is_cancelled() {
            if !self.is_given(session, purpose, &grant.borrow_and_update()) {
                return;
            }
            stop.run_until_cancelled(grant.changed()).await;
        }
    }

    fn is_given(&self, session: &str, purpose: Purpose, grant: &TriggerGrant) -> bool {
        match purpose {
            Purpose::Hold => self.own_session(grant).is_some_and(|own| own == session),
            Purpose::Sweep => grant.abandoned_sessions.contains(session),
        }
    }

    fn own_session(&self, grant: &TriggerGrant) -> Option<String> {
        match self.is_exclusive() {
            true => grant.is_primary.then(|| PRIMARY.to_owned()),
            false => grant.session.clone(),
        }
    }

    fn grant(&self) -> TriggerGrant {
        self.subscription.invoker.grant.borrow().clone()
    }

    /// Whether only the primary task subscribes.
    fn is_exclusive(&self) -> bool {
        self.divides && !self.broker.lock().has_shared_subscriptions
    }

    fn filter(&self) -> String {
        match self.divides && !self.is_exclusive() {
            true => format!("$share/skep-{}/{}", self.group, self.topic),
            false => self.topic.clone(),
        }
    }

    fn client_id(&self, session: &str) -> String {
        client_id(&self.group, session, &self.topic, self.divides)
    }
}

/// Whether a filter is for the broker's own statistics.
fn is_system(filter: &str) -> bool {
    let shared = filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/'));
    shared.map_or(filter, |(_, filter)| filter).starts_with("$SYS")
}

/// When a session wants retained messages. Mosquitto 2.0 sends them to each member of a shared
/// subscription, so only one asks: the first replica, or the primary task of a global service.
fn retain_rule(filter: &str, session: &str, grant: &TriggerGrant) -> RetainForwardRule {
    let is_first = session.parse::<u64>().map_or(grant.is_primary, |slot| slot == 1);
    if filter.starts_with("$share/") && !is_first {
        RetainForwardRule::Never
    } else if is_system(filter) {
        // Statistics are sent only when they change.
        RetainForwardRule::OnEverySubscribe
    } else {
        RetainForwardRule::OnNewSubscribe
    }
}

/// It has 23 letters and digits, which every broker accepts. Sessions are found again by it, so it
/// must stay the same in all releases.
fn client_id(group: &str, session: &str, topic: &str, divides: bool) -> String {
    let hash = Sha256::digest(format!("{group}\0{session}\0{topic}\0{divides}"));
    let hex: String = hash.iter().flat_map(|byte| [byte >> 4, byte & 15]).map(hex_digit).collect();
    format!("skep{hex:.19}")
}

fn hex_digit(value: u8) -> char {
    char::from(b"0123456789abcdef"[usize::from(value)])
}

#[cfg(test)]
mod tests {
    use super::RetainForwardRule::{Never, OnEverySubscribe, OnNewSubscribe};

    #[test]
    fn one_member_of_a_shared_subscription_asks_for_retained_messages() {
        for (filter, session, is_primary, expected) in [
            ("$share/g/a", "1", false, OnNewSubscribe),
            ("$share/g/a", "2", true, Never),
            ("$share/g/a", "node", true, OnNewSubscribe),
            ("$share/g/a", "node", false, Never),
            ("a", "2", false, OnNewSubscribe),
            ("$SYS/#", "primary", true, OnEverySubscribe),
            ("$share/g/$SYS/#", "1", true, OnEverySubscribe),
        ] {
            let grant = skep_api::TriggerGrant { is_primary, ..Default::default() };
            assert_eq!(super::retain_rule(filter, session, &grant), expected, "{filter} {session}");
        }
    }

    #[test]
    fn a_sessions_client_id_never_changes() {
        assert_eq!(super::client_id("web", "1", "a/#", true), "skep97f5fd99e22fe241f50");
    }
}
