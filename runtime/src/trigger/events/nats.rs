//! Subscribes at a NATS server. The tasks of a service share its messages as a queue group.
//!
//! This connection is not read while the inbox is full, so the task's replies arrive on another.
//! The server's pings then stay unread too. It gets regular pongs, or it would close the connection.

use std::sync::Arc;
use std::time::Duration;

use skep_api::messaging::{MessagingGrant, matches};
use skep_nats::{Address, Connection, Incoming, SILENCE_MAX};
use skep_outbound::Error;
use tokio::time::{Instant, interval, sleep, sleep_until};

use super::Source;
use super::inbox::{Backoff, Inbox, Subscription};
use super::messaging::event;
use crate::host::outbound::TaskDialer;

/// The messages that wait for a handler. A stopping task must handle them within its grace period.
const WAITING_MAX: usize = 1024;
/// How long the server may be silent before it gets a ping.
const PING_AFTER: Duration = Duration::from_secs(5);

pub(super) struct Subscriber {
    pub(super) subscription: Arc<Subscription>,
    pub(super) address: Address,
    pub(super) grant: MessagingGrant,
}

#[skep_async_impl::async_impl]
impl Source for Subscriber {
    async fn run(self: Arc<Self>) {
        let Subscription { invoker, name, .. } = &*self.subscription;
        let (stop, dialer) = (&invoker.task.stops.requested, TaskDialer::for_host(&invoker.task));
        let (mut inbox, mut backoff) = (Inbox::new(&self.subscription), Backoff::default());
        while !stop.is_cancelled() {
            invoker.connecting(name);
            let open = Box::pin(Connection::open(&dialer, &self.address));
            let ended = match stop.run_until_cancelled(inbox.work_during(open)).await {
                Some(Ok(mut connection)) => self.serve(&mut connection, &mut inbox).await,
                Some(Err(error)) => Err(error),
                None => break,
            };
            if let Err(error) = ended {
                invoker.disconnected(name, &error.to_string());
                stop.run_until_cancelled(inbox.work_during(sleep(backoff.delay()))).await;
            }
        }
        inbox.finish().await;
    }
}

impl Subscriber {
    /// Receives messages until the task is stopping, and the server has sent its last one.
    async fn serve(&self, connection: &mut Connection, inbox: &mut Inbox) -> Result<(), Error> {
        let Subscription { invoker, name, .. } = &*self.subscription;
        let (subjects, group) = (&self.grant.settings.subscriptions, self.grant.group.as_deref());
        for (id, subject) in subjects.iter().enumerate() {
            connection.subscribe(id, subject, group).await?;
        }
        connection.ping().await?;
        let (mut pings, mut is_confirmed, mut is_leaving) = (1_usize, false, false);
        let (mut heard_at, mut pongs) = (Instant::now(), interval(PING_AFTER));
        pongs.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut warnings = Vec::new();
        while !is_leaving || pings > 0 {
            let has_room = inbox.has_room_for(WAITING_MAX);
            let patience = if pings == 0 { PING_AFTER } else { SILENCE_MAX };
            tokio::select! {
                biased;
                () = invoker.task.stops.requested.cancelled(), if !is_leaving => {
                    for id in 0..subjects.len() {
                        connection.unsubscribe(id).await?;
                    }
                    connection.ping().await?;
                    (pings, is_leaving) = (pings + 1, true);
                }
                _ = pongs.tick(), if !has_room => connection.pong().await?,
                _ = inbox.next() => if !has_room { heard_at = Instant::now() },
                incoming = connection.receive(), if has_room => {
                    heard_at = Instant::now();
                    match incoming? {
                        Incoming::Message { id, message } => {
                            // Outside a group, the server sends a copy for each subscription.
                            let first = subjects.iter().position(|it| matches(it, &message.subject));
                            if group.is_some() || first == Some(id) {
                                inbox.push(event(message), None);
                            }
                        }
                        Incoming::Oversized { .. } => {
                            invoker.drop_event(name, "it is over 1 MiB, or the task's memory is full");
                        }
                        Incoming::Ping => connection.pong().await?,
                        Incoming::Pong => {
                            pings = pings.saturating_sub(1);
                            if !std::mem::replace(&mut is_confirmed, true) {
                                invoker.connected(name);
                            }
                        }
                        // The server still delivers the subjects that it permits.
                        Incoming::Refusal(text) if warnings.len() + 1 < subjects.len() => {
                            warnings.push(invoker.warn(&text));
                        }
                        Incoming::Refusal(text) => return Err(Error::Server(text)),
                        Incoming::NoResponders { .. } | Incoming::Other => {}
                    }
                }
                () = sleep_until(heard_at + patience), if has_room => match pings {
                    0 => pings = connection.ping().await.map(|()| 1)?,
                    _ => return Err(connection.silent()),
                },
            }
        }
        Ok(())
    }
}
