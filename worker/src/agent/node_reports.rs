//! Reports the node's volumes, its busy and resuming tasks, the outcomes of cron runs and the requests
//! of tasks in a roll-out, each when it changes.
//!
//! A failure never ends the session.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{CronOutcome, Id, Node, OrderBy, ReadinessReport, Task, UpdateReadiness};
use skep_wire::pb::broker_client::BrokerClient;
use skep_wire::{from_status, pb};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;

use super::reports::{CronOutcomes, Reports, Runs};
use crate::fabric::Fabric;
use crate::storage::volumes::{Inventory, Volumes};
use crate::tasks::inventory::{Present, WatchedRequests};

/// How long the first session waits for the report of the volumes.
const FIRST_REPORT_WAIT_MAX: Duration = Duration::from_secs(2);
/// The delays before a failed report of the volumes is repeated.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The shortest interval between two reports. A deploy may create many volumes in a row.
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// A report must stay below the managers' limit on fields. Further tasks count as idle.
const BUSY_TASKS_MAX: usize = 10_000;
/// For the same limit. Further tasks follow in the next report.
const REQUEST_ROWS_MAX: usize = 1_000;

/// The node's reports to the `Broker` service.
pub(crate) struct NodeReports {
    client: BrokerClient<Channel>,
    requests: BrokerClient<Channel>,
    schedules: BrokerClient<Channel>,
    targets: BrokerClient<Channel>,
    problems: BrokerClient<Channel>,
    projects: BrokerClient<Channel>,
    present: Arc<Present>,
    inventory: Inventory,
    fabric: Arc<Fabric>,
    is_first_session: AtomicBool,
}

impl NodeReports {
    pub(crate) fn new(
        node: Id<Node>,
        channel: &Channel,
        volumes: &Volumes,
        fabric: &Arc<Fabric>,
        present: &Arc<Present>,
    ) -> Self {
        let inventory = Inventory::new(volumes.clone(), node);
        let client = BrokerClient::new(channel.clone());
        Self {
            client,
            requests: BrokerClient::new(channel.clone()),
            schedules: BrokerClient::new(channel.clone()),
            targets: BrokerClient::new(channel.clone()),
            problems: BrokerClient::new(channel.clone()),
            projects: BrokerClient::new(channel.clone()),
            present: present.clone(),
            inventory,
            fabric: fabric.clone(),
            is_first_session: AtomicBool::new(true),
        }
    }

    /// Reports the volumes before the node first becomes ready, so that the managers know them when
    /// they give it tasks.
    pub(super) async fn before_session(&self) {
        if self.is_first_session.swap(false, Ordering::Relaxed) {
            // The session repeats the report.
            let _ = timeout(FIRST_REPORT_WAIT_MAX, self.send_volumes()).await;
        }
    }

    /// Runs for the length of a session. `period` gives the node's heartbeat period.
    pub(super) async fn run(&self, reports: &Reports, period: impl Fn() -> Duration) -> Infallible {
        let sent = Mutex::default();
        tokio::join!(
            self.follow_volumes(),
            Box::pin(follow("runs", reports.runs(), |runs| self.send_runs(runs, &sent))),
            follow("resuming tasks", reports.resuming(), |tasks| self.send_resuming(tasks)),
            Box::pin(follow("faults", reports.faults(), |faults| self.send_faults(faults))),
            Box::pin(follow("written files", reports.written_files(), |it| self.send_files(it))),
            Box::pin(follow("readiness", reports.readiness(), |it| self.send_readiness(it))),
            Box::pin(self.follow_cron_outcomes(reports.cron_outcomes())),
            self.follow_busy_tasks(&period),
            self.follow_requests(&period)
        );
        std::future::pending().await
    }

    async fn follow_volumes(&self) {
        let mut changes = self.inventory.changes();
        let mut retry = RETRY_MIN;
        loop {
            changes.mark_unchanged();
            match self.send_volumes().await {
                Ok(()) => {
                    retry = RETRY_MIN;
                    let _ = tokio::join!(changes.changed(), sleep(PAUSE_MIN));
                }
                Err(status) => {
                    tracing::debug!(error = %from_status(&status), "cannot report the volumes");
                    sleep(retry).await;
                    retry = (retry * 2).min(RETRY_MAX);
                }
            }
        }
    }

    async fn send_resuming(&self, tasks: BTreeSet<Id<Task>>) -> Result<(), Status> {
        let mut request = pb::ReportResumingRequest::default();
        request.tasks.extend(tasks.iter().take(BUSY_TASKS_MAX).map(ToString::to_string));
        self.targets.clone().report_resuming(request).await.map(drop)
    }

    async fn send_readiness(&self, report: ReadinessReport) -> Result<(), Status> {
        let mut request = pb::ReportReadinessRequest::default();
        for (service, (version, state)) in report {
            let mut row = pb::ServiceReadiness::default();
            (row.service, row.version) = (service.to_string(), version);
            row.state.extend(UpdateReadiness::NAMES.iter().find(|it| it.0 == state).map(|it| it.1));
            request.services.push(row);
        }
        self.targets.clone().report_readiness(request).await.map(drop)
    }

    /// Sends the runs of the jobs that differ from those `sent` in this session.
    async fn send_runs(&self, all: Runs, sent: &Mutex<Runs>) -> Result<(), Status> {
        sent.lock().retain(|job, runs| all.get(job) == Some(&*runs));
        for (job, runs) in all {
            if sent.lock().contains_key(&job) {
                continue;
            }
            let request = pb::ReportRunsRequest {
                service: job.to_string(),
                runs: serde_json::to_vec(&runs).expect("all map keys are strings"),
            };
            self.schedules.clone().report_runs(request).await?;
            sent.lock().insert(job, runs);
        }
        Ok(())
    }

    async fn send_faults(&self, faults: pb::ReportFaultsRequest) -> Result<(), Status> {
        self.problems.clone().report_faults(faults).await.map(drop)
    }

    async fn send_files(&self, files: pb::WrittenFiles) -> Result<(), Status> {
        self.projects.clone().report_written_files(files).await.map(drop)
    }

    async fn follow_cron_outcomes(&self, mut outcomes: watch::Receiver<CronOutcomes>) {
        let (mut reported, mut retry) = (CronOutcomes::new(), RETRY_MIN);
        loop {
            let current = outcomes.borrow_and_update().clone();
            reported.retain(|task, sent| current.get(task) == Some(&*sent));
            let mut is_complete = true;
            for (task, latest) in current {
                if reported.contains_key(&task) {
                    continue;
                }
                match self.send_cron_outcomes(task, &latest).await {
                    Ok(()) => drop(reported.insert(task, latest)),
                    Err(status) => {
                        tracing::debug!(error = %from_status(&status), "cannot report cron runs");
                        is_complete = false;
                    }
                }
            }
            if is_complete {
                retry = RETRY_MIN;
                let Ok(()) = outcomes.changed().await else { return };
            } else {
                sleep(retry).await;
                retry = (retry * 2).min(RETRY_MAX);
            }
        }
    }

    async fn send_cron_outcomes(&self, task: Id<Task>, all: &[CronOutcome]) -> Result<(), Status> {
        let mut request =
            pb::ReportCronOutcomesRequest { task: task.to_string(), ..Default::default() };
        for outcome in all {
            let mut row = pb::CronTriggerOutcome::default();
            row.component.clone_from(&outcome.run.trigger.component);
            row.expression.clone_from(&outcome.run.trigger.expression);
            row.has_failed = outcome.has_failed;
            request.outcomes.push(row);
        }
        self.targets.clone().report_cron_outcomes(request).await.map(drop)
    }

    async fn send_volumes(&self) -> Result<(), Status> {
        for page in self.inventory.report().await.pages() {
            self.client.clone().report_volumes(pb::ReportVolumesRequest::from(&page)).await?;
            self.inventory.accepted(page).await;
        }
        Ok(())
    }

    /// A node with a long heartbeat period, which saves traffic, reports no more often than it beats.
    async fn follow_busy_tasks(&self, period: impl Fn() -> Duration) {
        // A new session starts with none.
        let mut reported = Vec::new();
        loop {
            sleep(period().saturating_sub(PAUSE_MIN).max(PAUSE_MIN)).await;
            let mut busy = self.fabric.busy_tasks();
            busy.truncate(BUSY_TASKS_MAX);
            if busy == reported {
                continue;
            }
            let tasks = busy.iter().map(ToString::to_string).collect();
            let mut client = self.client.clone();
            match client.report_busy_tasks(pb::ReportBusyTasksRequest { tasks }).await {
                Ok(_) => reported = busy,
                Err(status) => {
                    tracing::debug!(error = %from_status(&status), "cannot report the busy tasks");
                }
            }
        }
    }

    /// Reports a rise in failures and the wait for a first response at once, and other changes once per heartbeat period.
    async fn follow_requests(&self, period: impl Fn() -> Duration) {
        let mut reported = BTreeMap::<Id<Task>, WatchedRequests>::new();
        let mut due_at = Instant::now();
        loop {
            let (tasks, is_running) = self.present.watched_requests();
            reported.retain(|task, _| tasks.contains_key(task));
            let known = |task: &Id<Task>| reported.get(task).copied().unwrap_or_default();
            let mut changed = Vec::from_iter(tasks.into_iter().filter(|(id, it)| known(id) != *it));
            // A steady trickle of failures soon stops being urgent.
            let is_urgent = |(task, now): &(Id<Task>, WatchedRequests)| {
                let WatchedRequests { all: before, latest, unanswered, .. } = known(task);
                now.all.failed.saturating_sub(before.failed) > before.failed / 8
                    || (now.unanswered == 0) != (unanswered == 0)
                    || (before.failed > 0 && now.latest.has_recovered() && !latest.has_recovered())
            };
            changed.order_by_key(|row| !is_urgent(row));
            changed.truncate(REQUEST_ROWS_MAX);
            if changed.first().is_some_and(|row| is_urgent(row) || Instant::now() >= due_at) {
                due_at = Instant::now() + period();
                match self.send_requests(&changed).await {
                    Ok(()) => reported.extend(changed),
                    Err(status) => {
                        tracing::debug!(error = %from_status(&status), "cannot report requests");
                    }
                }
            } else if changed.is_empty() && !is_running {
                self.present.watch_began().await;
                continue;
            }
            sleep(PAUSE_MIN).await;
        }
    }

    async fn send_requests(&self, rows: &[(Id<Task>, WatchedRequests)]) -> Result<(), Status> {
        let tasks = Vec::from_iter(rows.iter().map(|(task, requests)| pb::TaskRequests {
            task: task.to_string(),
            total: requests.all.total,
            failed: requests.all.failed,
            earlier_total: requests.earlier.total,
            earlier_failed: requests.earlier.failed,
            latest: requests.latest.0,
            unanswered: requests.unanswered,
        }));
        self.requests.clone().report_requests(pb::ReportRequestsRequest { tasks }).await.map(drop)
    }
}

/// Sends the current `state`, and each later one.
async fn follow<T: Clone, F: Future<Output = Result<(), Status>>>(
    subject: &'static str,
    mut state: watch::Receiver<T>,
    send: impl Fn(T) -> F,
) {
    let mut retry = RETRY_MIN;
    loop {
        // Most resuming tasks run again by then, so that managers store nothing.
        sleep(PAUSE_MIN).await;
        let current = state.borrow_and_update().clone();
        match send(current).await {
            Ok(()) => {
                retry = RETRY_MIN;
                let Ok(()) = state.changed().await else { return };
            }
            Err(status) => {
                tracing::debug!(error = %from_status(&status), "cannot report the {subject}");
                sleep(retry).await;
                retry = (retry * 2).min(RETRY_MAX);
            }
        }
    }
}
