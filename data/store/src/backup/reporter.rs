//! Reports to the leader, whose response says which volumes are due and which generations are void.
//!
//! The reports are what makes an idle store's backup current: without them, the leader could not
//! tell it from a store whose node is silent.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{BackupPlan, CollectMap, ErrorKind, Time};
use skep_wire::pb;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::client::{BackupClient, Generation};
use super::volumes;
use crate::host::Volumes;

/// The time between two reports. The leader trusts one for a little over two periods.
const PERIOD: Duration = Duration::from_secs(10);
/// The shortest time between two reports, to which each store in them adds [`PAUSE_PER_STORE`].
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_PER_STORE: Duration = Duration::from_millis(5);
/// The time for a report. A later one would make the stores seem more current than they are.
const CALL_TIME_MAX: Duration = Duration::from_secs(10);
/// The delay before a volume whose upload failed is read again.
const VOLUME_RETRY: Duration = Duration::from_secs(30);
/// The length of an error in a report.
const ERROR_CHARS_MAX: usize = 300;

/// Reports while backups are enabled, until it is dropped.
pub(crate) struct Reporter {
    client: BackupClient,
    task: Mutex<Option<AbortOnDropHandle<Infallible>>>,
}

/// The state of reporting under one plan.
struct Reporting {
    client: BackupClient,
    volumes: Arc<dyn Volumes>,
    due: watch::Sender<BTreeSet<String>>,
    /// The volumes whose last upload failed: when, and why.
    failures: Mutex<BTreeMap<String, (Instant, String)>>,
}

impl Reporter {
    pub(crate) fn new(client: BackupClient) -> Self {
        Self { client, task: Mutex::default() }
    }

    /// Follows the node's assignments.
    pub(crate) fn update(&self, plan: Option<BackupPlan>, volumes: &Arc<dyn Volumes>) {
        let shared = &self.client.0;
        if *shared.plan.borrow() == plan {
            return;
        }
        let set = plan.as_ref().map(|plan| plan.set.clone());
        let before = shared.plan.send_replace(plan);
        shared.changed.notify_one();
        if before.map(|plan| plan.set) == set {
            return;
        }
        *self.task.lock() = set.map(|_| {
            let reporting = Reporting {
                client: self.client.clone(),
                volumes: volumes.clone(),
                due: watch::Sender::default(),
                failures: Mutex::default(),
            };
            AbortOnDropHandle::new(tokio::spawn(Box::pin(reporting.run())))
        });
    }
}

impl Reporting {
    async fn run(self) -> Infallible {
        tokio::select! {
            never = self.report_regularly() => never,
            never = self.upload_volumes() => never,
        }
    }

    async fn report_regularly(&self) -> Infallible {
        // Reports after a change come sooner, so that `backup now` and `status` need not wait.
        let mut delay = PERIOD;
        // The request whose inventory the leader has accepted.
        let mut accepted = Time::ZERO;
        loop {
            // Read first, so that the lists are newer than the request.
            let listed = *self.client.0.listed.lock();
            let (mut report, volumes) = (self.report(), self.volumes.named());
            let stores = report.covered_ns.len();
            let pause = PAUSE_MIN + PAUSE_PER_STORE * stores as u32;
            if stores > 0 || !volumes.is_empty() || listed != accepted {
                let inventory = pb::BackupInventory { requested_ns: listed.as_nanos(), volumes };
                report.inventory = (listed != accepted).then_some(inventory);
                match tokio::time::timeout(CALL_TIME_MAX, Box::pin(self.send(report))).await {
                    Ok(Ok(response)) => {
                        accepted = if response.inventory_accepted { listed } else { accepted };
                        self.follow(response.orders.unwrap_or_default());
                    }
                    Ok(Err(status)) => tracing::debug!(%status, "cannot report on backups"),
                    Err(_) => tracing::debug!("a report on backups timed out"),
                }
            }
            tokio::time::sleep(pause).await;
            let changed = self.client.0.changed.notified();
            delay = match tokio::time::timeout(delay.saturating_sub(pause), changed).await {
                Ok(()) => PAUSE_MIN,
                Err(_) => PERIOD.min(delay * 2),
            };
        }
    }

    fn report(&self) -> pb::CoverageReport {
        let brief = |error: &str| String::from_iter(error.chars().take(ERROR_CHARS_MAX));
        let progress = self.client.0.progress.lock();
        let stores = progress.iter().map(|(store, progress)| pb::StoreBackupProgress {
            store: store.to_string(),
            generation: progress.generation.clone().map(|it| it.0).unwrap_or_default(),
            pending_ms: progress.pending_since.map(|since| since.elapsed().as_millis() as u64),
            error: progress.error.as_deref().map(brief).unwrap_or_default(),
        });
        let failures = self.failures.lock();
        let errors = failures.iter().map(|(name, (_, error))| (name.clone(), brief(error)));
        let report =
            pb::BackupReport { stores: stores.collect(), volume_errors: errors.collect_map() };
        let covered_ns = progress.values().map(|it| it.confirmed().as_nanos()).collect();
        let positions = progress.values().map(|it| it.position).collect();
        pb::CoverageReport { report: Some(report), covered_ns, inventory: None, positions }
    }

    async fn send(&self, report: pb::CoverageReport) -> Result<pb::CoverageOrders, Status> {
        Ok(self.client.0.coverage.clone().report_coverage(report).await?.into_inner())
    }

    fn follow(&self, orders: pb::BackupOrders) {
        let void = BTreeSet::from_iter(orders.void_generations.into_iter().map(Generation));
        if *self.client.0.void.borrow() != void {
            self.client.0.void.send_replace(void);
        }
        let due = BTreeSet::from_iter(orders.due_volumes);
        self.failures.lock().retain(|name, _| due.contains(name));
        self.due.send_replace(due);
    }

    /// Uploads the due volumes, one at a time.
    async fn upload_volumes(&self) -> Infallible {
        let mut due = self.due.subscribe();
        let mut plan = self.client.plan();
        loop {
            let names = due.borrow_and_update().clone();
            // An administrator who asks for a backup has probably repaired something.
            let is_requested = plan.borrow_and_update().has_changed();
            for name in names {
                let failed_at = self.failures.lock().get(&name).map(|(at, _)| *at);
                if is_requested || failed_at.is_none_or(|at| at.elapsed() >= VOLUME_RETRY) {
                    self.upload_volume(name).await;
                }
            }
            // The sender lives as long as this loop.
            let _ = due.changed().await;
        }
    }

    async fn upload_volume(&self, name: String) {
        match Box::pin(volumes::upload(&self.client, &self.volumes, &name)).await {
            // The leader refuses a volume that was uploaded since it gave the order.
            Err(error) if error.kind != ErrorKind::AlreadyExists => {
                tracing::warn!(volume = name, %error, "cannot back up a volume");
                self.failures.lock().insert(name, (Instant::now(), error.message));
                self.client.0.changed.notify_one();
            }
            _ => drop(self.failures.lock().remove(&name)),
        }
    }
}
