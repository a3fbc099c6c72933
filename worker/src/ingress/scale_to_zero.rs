//! Reports the use of services that scale to zero.
//!
//! A service is in use while a connection or request is open or waits for a task, and with every
//! datagram. Use is reported repeatedly, and the managers scale the service to zero after enough
//! silence. A client that finds no task triggers an immediate report, and waits ([`TaskWait`]).
//!
//! Services that autoscale report their load in the same way. On a node with a long heartbeat
//! period, [`ReportFilter`] drops the repeats.

mod report_filter;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{Id, Service, Sleeps};
use tokio::sync::Notify;
use tokio::sync::watch::error::RecvError;
use tokio::time::{Instant, sleep_until};

pub(crate) use self::report_filter::ReportFilter;

/// How often use is sampled per idle period.
const REPORTS_PER_IDLE: u32 = 8;
/// The longest pause between two samples: a lost report must be sent again while a client waits.
const REPORT_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The first delay before retrying tasks that all refused, since one may be about to listen. It
/// doubles up to the maximum, and a table change ends it early.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// How long a client that does not wait, such as a datagram, counts as waiting.
const AWAITED_FOR: Duration = Duration::from_secs(1);

/// The services that scale to zero and that this node routes to.
#[derive(Debug, Default)]
pub(crate) struct DemandTracker {
    known: Mutex<BTreeMap<Id<Service>, Weak<ServiceDemand>>>,
    /// The latest CPU samples, in billionths of a CPU, until they are sent.
    cpu: Mutex<BTreeMap<Id<Service>, u64>>,
    news: Arc<Notify>,
    /// Notified when a client finds no task.
    wakeup: Arc<Notify>,
}

/// One such service.
#[derive(Debug)]
pub(crate) struct ServiceDemand {
    sleeps: Mutex<Sleeps>,
    /// The connections and requests that are open or waiting for a task.
    open: AtomicU64,
    /// Its uses since the last report.
    uses: AtomicU64,
    /// When a client last found no task.
    awaited_at: Mutex<Option<Instant>>,
    news: Arc<Notify>,
    wakeup: Arc<Notify>,
}

/// Counts as a number of open connections, requests or events until it is dropped.
#[derive(Debug)]
pub(crate) struct DemandGuard(Arc<ServiceDemand>, u64);

impl Drop for DemandGuard {
    fn drop(&mut self) {
        self.0.open.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl DemandTracker {
    /// Registers a service, or updates its settings.
    pub(crate) fn of(&self, service: Id<Service>, sleeps: Sleeps) -> Arc<ServiceDemand> {
        let mut known = self.known.lock();
        if let Some(demand) = known.get(&service).and_then(Weak::upgrade) {
            *demand.sleeps.lock() = sleeps;
            return demand;
        }
        known.retain(|_, demand| demand.strong_count() > 0);
        let (open, uses, news) = (AtomicU64::new(0), AtomicU64::new(0), self.news.clone());
        let demand = Arc::new(ServiceDemand {
            sleeps: Mutex::new(sleeps),
            open,
            uses,
            awaited_at: Mutex::default(),
            news,
            wakeup: self.wakeup.clone(),
        });
        known.insert(service, Arc::downgrade(&demand));
        // The report interval may have become shorter.
        self.news.notify_one();
        demand
    }

    /// Waits until a report is due. Returns the services in use, with their open counts.
    pub(crate) async fn next(&self) -> Vec<(Id<Service>, u64)> {
        loop {
            let pause =
                self.all().map(|(_, demand)| demand.sleeps.lock().idle / REPORTS_PER_IDLE).min();
            let tick = async {
                match pause {
                    Some(pause) => tokio::time::sleep(pause.min(REPORT_INTERVAL_MAX)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = self.news.notified() => {}
                () = tick => {}
            }
            let used = self.used();
            if !used.is_empty() || !self.cpu.lock().is_empty() {
                return used;
            }
        }
    }

    /// Waits until a client finds no task, or returns at once if one has since the last call.
    pub(crate) async fn demanded(&self) {
        self.wakeup.notified().await;
    }

    /// The services for which a client has just found no task, or may still be waiting.
    pub(crate) fn awaited(&self) -> Vec<Id<Service>> {
        let awaited = self.all().filter(|(_, demand)| {
            let is_open = demand.open.load(Ordering::Relaxed) > 0;
            demand.awaited_at.lock().is_some_and(|at| is_open || at.elapsed() < AWAITED_FOR)
        });
        awaited.map(|(service, _)| service).collect()
    }

    /// Queues CPU samples, which end the wait of [`Self::next`].
    pub(crate) fn set_cpu(&self, samples: BTreeMap<Id<Service>, u64>) {
        let mut cpu = self.cpu.lock();
        *cpu = samples;
        if !cpu.is_empty() {
            self.news.notify_one();
        }
    }

    /// Takes the queued CPU samples.
    pub(crate) fn take_cpu(&self) -> BTreeMap<Id<Service>, u64> {
        std::mem::take(&mut *self.cpu.lock())
    }

    /// The services that were used since the last call.
    fn used(&self) -> Vec<(Id<Service>, u64)> {
        self.all().filter_map(|(service, demand)| Some((service, demand.take()?))).collect()
    }

    fn all(&self) -> impl Iterator<Item = (Id<Service>, Arc<ServiceDemand>)> + use<> {
        let known = self.known.lock().clone();
        known.into_iter().filter_map(|(service, demand)| Some((service, demand.upgrade()?)))
    }
}

impl ServiceDemand {
    /// Counts an open use until the result is dropped.
    pub(crate) fn enter(self: &Arc<Self>) -> DemandGuard {
        self.enter_all(1)
    }

    /// Counts several open uses until the result is dropped.
    pub(crate) fn enter_all(self: &Arc<Self>, count: u64) -> DemandGuard {
        self.open.fetch_add(count, Ordering::Relaxed);
        self.touch();
        DemandGuard(self.clone(), count)
    }

    /// Counts a use that is already over.
    pub(crate) fn touch(&self) {
        self.uses.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a client that waits for a task until the result is dropped, and reports it at once.
    pub(crate) fn wake(self: &Arc<Self>) -> DemandGuard {
        let using = self.enter();
        *self.awaited_at.lock() = Some(Instant::now());
        self.news.notify_one();
        self.wakeup.notify_one();
        using
    }

    /// How long a client waits for a task.
    pub(crate) fn wait(&self) -> Duration {
        self.sleeps.lock().wait
    }

    /// Its open count, or `None` if it was unused since the last call.
    fn take(&self) -> Option<u64> {
        let (open, uses) =
            (self.open.load(Ordering::Relaxed), self.uses.swap(0, Ordering::Relaxed));
        (open > 0 || uses > 0).then_some(open)
    }
}

/// A client's wait for a task that accepts it.
pub(crate) struct TaskWait {
    until: Instant,
    pause: Duration,
    demand: Option<Arc<ServiceDemand>>,
    using: Option<DemandGuard>,
}

impl TaskWait {
    /// Starts the wait. Its first retry wakes a service that is scaled to zero.
    pub(crate) fn new(wait: Duration, demand: Option<Arc<ServiceDemand>>) -> Self {
        let now = Instant::now();
        // A wait that overflows is effectively endless.
        let until = now.checked_add(wait).unwrap_or(now + Duration::from_secs(86_400));
        Self { until, pause: PAUSE_MIN, demand, using: None }
    }

    /// Waits for `news` or a backoff. Returns `None` after the deadline, or when the sender of
    /// `news` is gone.
    pub(crate) async fn next(
        &mut self,
        news: impl Future<Output = Result<(), RecvError>>,
    ) -> Option<()> {
        if let Some(demand) = self.demand.take() {
            self.using = Some(demand.wake());
        }
        let now = Instant::now();
        if now >= self.until {
            return None;
        }
        tokio::select! {
            changed = news => changed.ok()?,
            () = sleep_until(self.until.min(now + self.pause)) => {}
        }
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    fn sleeps() -> Sleeps {
        Sleeps { idle: Duration::from_secs(3600), wait: LIMIT }
    }

    #[test]
    fn a_service_is_used_while_something_is_open_and_for_once_by_what_is_over() {
        let demands = DemandTracker::default();
        let [web, db] = [1, 2].map(Id::from_u128);
        let (used, _idle) = (demands.of(web, sleeps()), demands.of(db, sleeps()));
        assert!(demands.used().is_empty());
        let using = [used.enter(), used.enter()];
        assert_eq!([demands.used(), demands.used()], [[(web, 2)], [(web, 2)]]);
        drop(using);
        used.touch();
        assert_eq!(demands.used(), [(web, 0)]);
        assert!(demands.used().is_empty());
        drop(used);
        assert_eq!(demands.all().count(), 1, "nothing leads to web any more");
    }

    #[tokio::test(start_paused = true)]
    async fn use_is_reported_eight_times_per_idle_period_and_at_least_every_second() {
        for (idle, pause) in [(4, 500), (3600, 1000)] {
            let demands = DemandTracker::default();
            let sleeps = Sleeps { idle: Duration::from_secs(idle), wait: LIMIT };
            let _using = demands.of(Id::from_u128(1), sleeps).enter();
            demands.next().await;
            let start = Instant::now();
            demands.next().await;
            assert_eq!(start.elapsed().as_millis(), pause);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiting_client_retries_with_backoff_until_its_deadline() {
        let start = Instant::now();
        let mut task_wait = TaskWait::new(Duration::from_secs(1), None);
        let mut retries = Vec::new();
        while task_wait.next(std::future::pending()).await.is_some() {
            retries.push(start.elapsed().as_millis());
        }
        assert_eq!(retries, [5, 15, 35, 75, 155, 315, 565, 815, 1000]);
    }

    #[tokio::test(start_paused = true)]
    async fn clients_are_reported_to_managers_while_they_wait() {
        let demands = DemandTracker::default();
        let web = Id::from_u128(1);
        let demand = demands.of(web, sleeps());
        let mut task_wait = TaskWait::new(LIMIT, Some(demand.clone()));
        assert_eq!(task_wait.next(std::future::ready(Ok(()))).await, Some(()));
        assert_eq!([demands.next().await, demands.next().await], [[(web, 1)], [(web, 1)]]);
        drop(task_wait);
        assert!(demands.used().is_empty());
        // A client that cannot wait still wakes the service for the next one.
        let mut hasty = TaskWait::new(Duration::ZERO, Some(demand.clone()));
        assert_eq!(hasty.next(std::future::pending()).await, None);
        drop(hasty);
        assert_eq!(demands.next().await, [(web, 0)]);
    }
}
