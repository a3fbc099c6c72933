//! Which new tasks of an update fail too many requests. The update, or its stage, counts their slots
//! as failed.
//!
//! | situation | change |
//! |---|---|
//! | a new task fails more requests than the previous version, by more than the limit | it is a suspect: its stage cannot pass or be promoted, and an update without stages waits |
//! | the other new tasks do so only together | those with too high a share are suspects |
//! | a suspect no longer does, because the previous version has reported the same | it is cleared |
//! | it still does after [`REPORT_DELAY_MAX`] | it has failed |
//! | without stages, its last requests have all succeeded, as after a warm-up | it is cleared, even if it had failed |
//! | a new task has requests, and has answered none | it is a suspect, and after [`UNANSWERED_MAX`] those requests have failed |
//! | a new task has failed every request, but too few to judge it | it is a suspect until one succeeds, or none has come for [`UNANSWERED_MAX`] |
//! | a new task has had hardly any, because clients keep their connections to its predecessor | it is a suspect until the update's `monitor` has passed after that task's end |
//! | under `--compat=swarm`, the update has no stages | nothing |
//!
//! The counts are in the leader's memory, and nodes repeat them to a new leader. The findings are in
//! the [`Rollout`] record.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_api::{
    Compat, Id, LatestRequests, Node, Portion, RequestOutcomes, RolloutStage, Service, Slot, Task,
    Time, UpdateState,
};

use crate::query::outdated::Outdated;
use crate::query::rollout;
use crate::state::{Change, Finding, RequestFindings, Rollout, ServiceTriggers, View};

/// How long a failed request may take to be counted, reported and judged.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(2);
/// How long a new task may take for its first response: the usual timeout of a proxy.
const UNANSWERED_MAX: Duration = Duration::from_secs(60);
/// Fewer failures than this are stray ones.
const FAILED_MIN: u64 = 5;
/// From this many requests during the roll-out, the previous version's earlier ones are disregarded.
const RECENT_MIN: u64 = 100;
/// How many of each previous task's last requests are searched for an outage.
const LATEST_WINDOWS: [u32; 3] = [4, 16, 63];
/// By how many standard errors two shares must differ, so that chance rarely fails a version.
const DEVIATIONS_MIN: f64 = 3.0;
/// The change in the previous version's share of failures that is worth a write.
const BASELINE_STEP: f64 = 0.02;
/// Each finding adds 120 bytes to the record.
const FINDINGS_MAX: usize = 2_000;

/// The requests that nodes have reported for the tasks of updates.
#[derive(Debug, Default)]
pub struct RequestTally(BTreeMap<Id<Service>, BTreeMap<Id<Task>, Report>>);

#[derive(Debug, Clone, Copy)]
struct Report {
    all: RequestOutcomes,
    /// Those since the roll-out began.
    recent: RequestOutcomes,
    latest: LatestRequests,
    unanswered: u64,
    /// When the leader first judged these counts.
    since: Option<Time>,
}

impl Report {
    /// Whether every request has failed, and more are likely to come.
    fn only_fails(&self, now: Time) -> bool {
        self.all.failed > 0
            && self.all.failed == self.all.total
            && self.since.is_some_and(|since| now.since(since) < UNANSWERED_MAX)
    }
}

impl RequestTally {
    /// Takes the report of `node` about `all` requests of a task, of which `earlier` preceded the
    /// roll-out. Only a node's own tasks count.
    pub fn report(
        &mut self,
        view: &View,
        node: Id<Node>,
        task: Id<Task>,
        (all, earlier): (RequestOutcomes, RequestOutcomes),
        (latest, unanswered): (LatestRequests, u64),
    ) {
        let Some(task) = view.task(task).filter(|task| task.node == Some(node)) else { return };
        let failed = all.failed.saturating_sub(earlier.failed);
        let recent = RequestOutcomes::new(failed, all.total.saturating_sub(earlier.total));
        let reports = self.0.entry(task.service).or_default();
        let since = reports.get(&task.id).filter(|it| it.all == all).and_then(|it| it.since);
        reports.insert(task.id, Report { all, recent, latest, unanswered, since });
    }

    /// Whether there is nothing to judge until the store changes.
    pub fn is_idle(view: &View) -> bool {
        judged_services(view).next().is_none()
    }

    /// The changes that the reports lead to. Reports that no roll-out needs are forgotten.
    pub fn judge(&mut self, view: &View, now: Time) -> Vec<Change> {
        self.0.retain(|service, tasks| {
            tasks.retain(|task, _| view.task(*task).is_some());
            tasks.values_mut().for_each(|report| report.since = report.since.or(Some(now)));
            view.service(*service).is_some_and(|it| judged(view, it).is_some())
        });
        judged_services(view).filter_map(|service| self.judge_service(view, service, now)).collect()
    }

    fn judge_service(&self, view: &View, service: &Service, now: Time) -> Option<Change> {
        let record = judged(view, service).filter(|it| !it.is_ahead_of(service))?;
        let settings = view.service_settings(service);
        let stage = settings.stages.get(record.stage);
        let limit = stage.map_or_else(RolloutStage::default_failed_requests_limit, |it| {
            it.failed_requests_limit()
        });
        let outdated = Outdated::new(view, service);
        let (mut new, mut previous) = (BTreeMap::<String, RequestOutcomes>::new(), Vec::new());
        let (mut pending, mut hopeless) = (BTreeSet::new(), Vec::new());
        for (task, report) in self.0.get(&service.id).into_iter().flatten() {
            let task = view.task(*task)?;
            if record.is_new(&outdated, task) && !record.accepts_failure_of(task.slot) {
                let is_cleared = stage.is_none() && report.latest.has_recovered();
                let mut failed = if is_cleared { 0 } else { report.all.failed };
                if task.status.started_at.is_some_and(|at| now.since(at) >= UNANSWERED_MAX) {
                    failed += report.unanswered;
                } else if report.unanswered > 0 && task.is_active() {
                    pending.insert(task.slot.to_string());
                }
                hopeless.extend((task.is_active() && report.only_fails(now)).then_some(task.slot));
                *new.entry(task.slot.to_string()).or_default() +=
                    RequestOutcomes::new(failed, report.all.total.max(failed));
            } else if rollout::is_previous(view, task) {
                previous.push((task, *report));
            }
        }
        let left = previous.iter().filter(|(old, report)| {
            let served = new.get(&old.slot.to_string()).map_or(0, |it| it.total);
            report.all.total > 0 && served < FAILED_MIN && keeps_clients(view, service, old, now)
        });
        pending.extend(left.map(|(old, _)| old.slot.to_string()));
        let baseline = baseline(&previous).unwrap_or(record.requests.baseline);
        let monitor = || service.spec.update.clone().unwrap_or_default().monitor;
        // A shorter watch ends before any report, so its user does not want to wait for requests.
        let is_watched = stage.map_or_else(monitor, |it| it.watch) >= REPORT_DELAY_MAX;
        let can_fail = limit.is_exceeded(u32::MAX.into(), u32::MAX.into()) && share(baseline) < 0.5;
        if is_watched && can_fail {
            pending.extend(hopeless.iter().map(Slot::to_string));
        }
        let mut next = record.clone();
        let has_recovered = |slot: &String| {
            new.get(slot).is_some_and(|it| it.failed == 0) && !pending.contains(slot)
        };
        next.requests.slots.retain(|slot, _| stage.is_some() || !has_recovered(slot));
        next.requests.revise(new, &pending, Threshold { baseline, limit }, now);
        next.passed &= !next.requests.has_suspects();
        (next != *record).then(|| next.put(view, service))
    }
}

/// Whether the server `old` has outlived its successor's start, so that its clients are yet to try that.
fn keeps_clients(view: &View, service: &Service, old: &Task, now: Time) -> bool {
    let end = if old.status.state.is_terminal() { old.status.at } else { now };
    let monitor = service.spec.update.clone().unwrap_or_default().monitor;
    let mut next = view.tasks_in(old.service, old.slot).filter(|it| it.is_active());
    let is_outlived =
        |it: &Task| it.status.started_at.is_some_and(|at| end.since(at) >= REPORT_DELAY_MAX);
    !old.is_wanted()
        && old.node.is_some_and(|node| !view.is_lost(node))
        && rollout::workload(view, old).is_none_or(|it| !it.kind.takes_requests())
        && now.since(end) < monitor
        && next.any(is_outlived)
}

/// The record of an update whose requests are judged.
fn judged<'a>(view: &'a View, service: &Service) -> Option<&'a Rollout> {
    Rollout::staged(view, service).or_else(|| {
        Rollout::of(view, service)
            .filter(|_| view.compat() == Compat::Skep && goes_forward(service))
    })
}

fn goes_forward(service: &Service) -> bool {
    matches!(service.update_state(), Some(UpdateState::Updating | UpdateState::Paused))
}

/// A paused update without stages is judged while it has findings, so that it can be resumed once
/// its tasks have recovered.
fn judged_services(view: &View) -> impl Iterator<Item = &Service> {
    let paused = rollout::paused(view).filter(|service| {
        Rollout::staged(view, service).is_none()
            && Rollout::of(view, service).is_some_and(|it| !it.requests.slots.is_empty())
    });
    view.updating().chain(paused).filter(|service| judged(view, service).is_some())
}

/// How the previous version's requests end at present; `None` if it has had none.
fn baseline(previous: &[(&Task, Report)]) -> Option<RequestOutcomes> {
    let sum = |reports: &[(&Task, Report)], of: &dyn Fn(&Report) -> RequestOutcomes| {
        let mut sum = RequestOutcomes::default();
        reports.iter().for_each(|(_, report)| sum += of(report));
        sum
    };
    let (all, recent) = (sum(previous, &|it| it.all), sum(previous, &|it| it.recent));
    let usual = if recent.total >= RECENT_MIN { recent } else { all };
    // The previous tasks may be replaced before an outage of their database shows in the totals, and
    // only those that still run, or else the last one to stop, have seen it.
    let rank = |task: &Task| (task.is_wanted(), (!task.is_wanted()).then_some(task.meta.version));
    let last = previous.iter().map(|it| rank(it.0)).max();
    let current = Vec::from_iter(previous.iter().copied().filter(|it| Some(rank(it.0)) == last));
    let windows = LATEST_WINDOWS.map(|count| sum(&current, &|it| it.latest.last(count)));
    let worse = windows.into_iter().chain([recent]).filter(|it| it.failed > 1);
    let worst = worse.fold(usual, |worst, it| if share(it) > share(worst) { it } else { worst });
    (all.total > 0).then_some(worst)
}

impl RequestFindings {
    /// What another stage starts with. It judges the slots under its own limit.
    pub(crate) fn for_next_stage(&self) -> Self {
        Self { baseline: self.baseline, slots: BTreeMap::new() }
    }

    /// The requests for which a slot has failed, if it has.
    pub(crate) fn failure_of(&self, slot: Slot) -> Option<RequestOutcomes> {
        // Most roll-outs have none, and then need not format the key.
        self.slots.first_key_value()?;
        Some(self.slots.get(&slot.to_string()).filter(|it| it.suspected_at.is_none())?.requests)
    }

    /// How many slots have failed, and their requests.
    pub(crate) fn failures(&self) -> (usize, RequestOutcomes) {
        let failed = self.slots.values().filter(|it| it.suspected_at.is_none());
        let mut requests = RequestOutcomes::default();
        failed.clone().for_each(|it| requests += it.requests);
        (failed.count(), requests)
    }

    pub(crate) fn has_suspects(&self) -> bool {
        self.slots.values().any(|finding| finding.suspected_at.is_some())
    }

    /// Judges the requests that the `new` version has had in each slot. The `pending` slots cannot pass yet.
    fn revise(
        &mut self,
        mut new: BTreeMap<String, RequestOutcomes>,
        pending: &BTreeSet<String>,
        threshold: Threshold,
        now: Time,
    ) {
        if (share(threshold.baseline) - share(self.baseline)).abs() > BASELINE_STEP {
            self.baseline = threshold.baseline;
        }
        for (slot, finding) in &self.slots {
            // Its node may have yet to report to this leader.
            new.entry(slot.clone()).or_insert(finding.requests);
        }
        for slot in pending {
            new.entry(slot.clone()).or_default();
        }
        let mut others = RequestOutcomes::default();
        new.values().filter(|it| !threshold.fails(**it)).for_each(|it| others += *it);
        for (slot, requests) in new {
            let fails = threshold.fails(requests)
                || (threshold.fails(others) && threshold.is_exceeded(requests));
            // A pending slot has a finding without requests.
            let requests = if fails { requests } else { RequestOutcomes::default() };
            let is_suspect = fails || pending.contains(&slot);
            match self.slots.get(&slot).map(|it| (it.suspected_at, it.requests.total > 0)) {
                None if is_suspect && self.slots.len() < FINDINGS_MAX => {
                    self.slots.insert(slot, Finding { requests, suspected_at: Some(now) });
                }
                Some((Some(_), _)) if !is_suspect => {
                    self.slots.remove(&slot);
                }
                Some((Some(_), has_failed)) if has_failed != fails => {
                    self.slots.insert(slot, Finding { requests, suspected_at: Some(now) });
                }
                Some((Some(since), _)) if fails && now.since(since) >= REPORT_DELAY_MAX => {
                    self.slots.insert(slot, Finding { requests, suspected_at: None });
                }
                _ => {}
            }
        }
    }
}

/// Whether the node of `task` reports its requests. Assignments follow the service, not its record.
pub(crate) fn is_reported(view: &View, task: &Task) -> bool {
    view.service(task.service).is_some_and(|service| {
        goes_forward(service)
            && !task.status.state.is_terminal()
            && (view.compat() == Compat::Skep || !view.service_settings(service).stages.is_empty())
    })
}

/// How long a stage waits after `watch` for the reports of its last requests.
pub(crate) fn report_delay(view: &View, service: &Service, watch: Duration) -> Duration {
    let has_requests = service.workload.as_ref().is_some_and(|it| it.kind.takes_requests())
        || view.get::<ServiceTriggers>(&service.id.to_string()).is_some();
    match has_requests {
        true => REPORT_DELAY_MAX.min(watch.saturating_mul(2)),
        false => Duration::ZERO,
    }
}

/// How many requests may fail.
#[derive(Clone, Copy)]
struct Threshold {
    baseline: RequestOutcomes,
    limit: Portion,
}

impl Threshold {
    /// The failures that the previous version would not have had.
    fn excess(self, requests: RequestOutcomes) -> u64 {
        requests.failed.saturating_sub((share(self.baseline) * requests.total as f64) as u64)
    }

    fn is_exceeded(self, requests: RequestOutcomes) -> bool {
        self.limit.is_exceeded(self.excess(requests), requests.total)
    }

    /// Whether the limit is exceeded, and not by chance (a two-proportion z-test).
    fn fails(self, requests: RequestOutcomes) -> bool {
        let mut both = self.baseline;
        both += requests;
        let weight = 1.0 / requests.total as f64 + 1.0 / self.baseline.total as f64;
        let error = (share(both) * (1.0 - share(both)) * weight).sqrt();
        let is_significant = self.baseline.failed == 0
            || share(requests) - share(self.baseline) > DEVIATIONS_MIN * error;
        self.excess(requests) >= FAILED_MIN && self.is_exceeded(requests) && is_significant
    }
}

fn share(requests: RequestOutcomes) -> f64 {
    requests.failed as f64 / requests.total.max(1) as f64
}
