//! The leader's loop that watches the swarm's problems and notifies its webhooks.
//!
//! A message is stored before it is sent, and its outcome afterwards. A leader that dies in between
//! leaves the message to its successor, which sends it again under the same ID. Only a full disk
//! lets a message go out unstored, because that is a problem to report.

mod format;
mod send;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use skep_api::{NodeCondition, Time};
use skep_manager_core::View;
use skep_manager_core::problems::{
    self, Acknowledgement, Failure, Message, Problem, Watch, Webhook, WebhookType,
};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use self::send::parse_address;
use crate::Manager;
use crate::continuous_backup::Backups;
use crate::raft::{Group, ProposeError};
use crate::store_jobs::StoreJobs;

/// The pause between two looks at a webhook, and at the problems.
const TICK: Duration = Duration::from_secs(1);
/// Without a webhook, a look at the problems only dates their starts.
const IDLE_PAUSE: Duration = Duration::from_secs(15);
/// A look reads every task. In a large swarm, the pause is that many times its duration.
const PAUSE_FACTOR: u32 = 50;
/// With fewer tasks and nodes than this, a look is so cheap that every request gets its own.
const LARGE_SWARM: usize = 500;

/// A manager's access to problems and webhooks. Cheap to copy.
#[derive(Clone)]
pub(crate) struct Notifier {
    group: Arc<Group>,
    backups: Backups,
    stores: StoreJobs,
    watch: Arc<Mutex<Watch>>,
    /// Until when requests get the last look. Locked after `watch`.
    fresh_until: Arc<Mutex<Option<Instant>>>,
    /// The IDs of the webhooks that have passed a test, until their senders take note.
    tested: Arc<Mutex<BTreeSet<String>>>,
}

impl Manager {
    /// The swarm's alerting problems, oldest first. Only the leader knows all of them.
    pub fn problems(&self) -> Vec<Problem> {
        self.notifier.problems().into_iter().filter(Problem::is_alerting).collect()
    }
}

impl Notifier {
    pub(crate) fn new(group: Arc<Group>, backups: Backups, stores: StoreJobs) -> Self {
        Self {
            group,
            backups,
            stores,
            watch: Arc::default(),
            fresh_until: Arc::default(),
            tested: Arc::default(),
        }
    }

    /// Notifies whenever this manager has begun a leader's duties, until `stop`.
    pub(crate) async fn run(
        self,
        mut begun: watch::Receiver<Option<u64>>,
        stop: CancellationToken,
    ) {
        loop {
            let leads = begun.borrow_and_update().is_some();
            tokio::select! {
                () = stop.cancelled() => return,
                changed = begun.changed() => if changed.is_err() {
                    return;
                },
                never = Box::pin(self.lead()), if leads => match never {},
            }
        }
    }

    /// The problems, oldest first. In a large swarm they may be a few seconds old.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let mut watch = self.watch.lock();
        let is_fresh = self.fresh_until.lock().is_some_and(|until| Instant::now() < until);
        if !is_fresh {
            self.observe(&mut watch);
        }
        watch.problems()
    }

    /// Scans for problems now, even in a large swarm.
    pub(crate) fn refresh(&self) {
        self.observe(&mut self.watch.lock());
    }

    /// Sends a message without changes, or one heartbeat.
    pub(crate) async fn test(&self, name: &str, webhook: &Webhook) -> Result<(), Failure> {
        let message = Message {
            at: self.now(),
            open: self.problems().iter().filter(|it| webhook.covers(it)).count(),
            ..Default::default()
        };
        self.send(name, webhook, &message).await?;
        if !webhook.is_paused {
            self.tested.lock().insert(webhook.id.clone());
        }
        Ok(())
    }

    async fn lead(&self) -> Infallible {
        *self.watch.lock() = Watch::new(self.now());
        *self.fresh_until.lock() = None;
        let (mut served, mut senders) = (BTreeSet::new(), FuturesUnordered::new());
        let (mut looked, mut cost) = (Instant::now(), Duration::ZERO);
        loop {
            let mut is_new = false;
            for (name, webhook) in Webhook::all(&self.view()) {
                if !webhook.is_paused && served.insert(webhook.id.clone()) {
                    senders.push(Box::pin(self.serve(name.to_owned(), webhook.clone())));
                    is_new = true;
                }
            }
            let is_idle =
                served.is_empty() && self.view().all::<Acknowledgement>().next().is_none();
            let least = if is_idle { IDLE_PAUSE } else { Duration::ZERO };
            if is_new || looked.elapsed() >= least.max(cost * PAUSE_FACTOR) {
                looked = Instant::now();
                let ended = {
                    let mut watch = self.watch.lock();
                    let view = self.observe(&mut watch);
                    watch.ended_acknowledgements(&view, self.now())
                };
                cost = looked.elapsed();
                if !ended.is_empty() {
                    // The senders wait meanwhile, and the next scan tries again.
                    let _ = tokio::time::timeout(TICK, Box::pin(self.group.propose(ended))).await;
                }
            }
            tokio::select! {
                Some(id) = senders.next() => {
                    served.remove(&id);
                }
                () = tokio::time::sleep(TICK) => {}
            }
        }
    }

    /// Serves one webhook until it is removed, and returns its ID. A slow one delays no other.
    async fn serve(&self, name: String, mut webhook: Webhook) -> String {
        let mut beat_at = Time::ZERO;
        while webhook.is_active(&self.view(), &name) {
            let now = self.now();
            let has_passed_test = self.tested.lock().remove(&webhook.id);
            if has_passed_test {
                webhook.record_test(now);
            }
            let due = if webhook.kind == WebhookType::Heartbeat {
                (now >= beat_at).then(Message::default)
            } else {
                if webhook.delivery.pending.is_none() {
                    let next = self.watch.lock().next_message(&webhook, now);
                    webhook.delivery.pending = next;
                }
                webhook.delivery.pending.clone()
            };
            let may_send = self.save(&name, &webhook).await && now >= webhook.delivery.retry_at;
            // A leader without a majority must be silent, above all in its heartbeat.
            if let Some(message) = due.filter(|_| may_send && !webhook.is_paused)
                && self.group.read().await.is_ok()
            {
                let outcome = self.send(&name, &webhook, &message).await;
                if let Err(failure) = &outcome
                    && webhook.delivery.error.is_empty()
                {
                    tracing::warn!(webhook = %name, reason = %failure.reason, "cannot notify");
                }
                webhook.record(outcome, self.now());
                beat_at = now.after(webhook.heartbeat_interval());
                self.save(&name, &webhook).await;
            }
            // Otherwise this copy would pause a webhook again that is resumed during the sleep.
            if !webhook.is_active(&self.view(), &name) {
                break;
            }
            tokio::time::sleep(TICK).await;
        }
        webhook.id
    }

    /// Stores the progress of `webhook`. Returns whether its pending message may be sent.
    async fn save(&self, name: &str, webhook: &Webhook) -> bool {
        let Some(change) = webhook.save(&self.view(), name) else { return true };
        let written = Box::pin(self.group.propose(vec![change])).await;
        matches!(written, Ok(_) | Err(ProposeError::NoSpace { .. }))
    }

    async fn send(&self, name: &str, webhook: &Webhook, message: &Message) -> Result<(), Failure> {
        let date = self.group.reader().date();
        let payload = format::payload(&self.view(), (name, webhook), message, date);
        Box::pin(send::send(webhook, payload)).await
    }

    /// Returns the view that it read. The caller holds the lock, so that an older list never replaces
    /// a newer one.
    fn observe(&self, watch: &mut Watch) -> View {
        let (began, now, view) = (Instant::now(), self.now(), self.view());
        // A disk that fills quickly refuses the write of its own condition.
        let full = self.group.full_managers().into_iter().filter_map(|id| view.node(id));
        let mut unstored =
            Vec::from_iter(full.map(|it| problems::of_condition(it, NodeCondition::DiskFull, now)));
        for (name, record) in &*self.stores.missing.lock() {
            if name.record(&view) == Some(*record) {
                unstored.push(problems::of_missing_store(&view, name, now));
            }
        }
        let all = problems::list_with(&view, &self.backups.health(&view), unstored, now);
        watch.observe(&view, all, now);
        let size = view.tasks().take(LARGE_SWARM).count() + view.nodes().take(LARGE_SWARM).count();
        let life = (began.elapsed() * PAUSE_FACTOR).min(IDLE_PAUSE);
        *self.fresh_until.lock() = (size >= LARGE_SWARM).then(|| Instant::now() + life);
        view
    }

    fn view(&self) -> View {
        self.group.reader().view()
    }

    fn now(&self) -> Time {
        self.group.reader().clock.now()
    }
}
