//! How old each backup is.
//!
//! | a store whose node | is as old as |
//! |---|---|
//! | is ready, and has just reported that every write is uploaded | nothing: it is current |
//! | reported a write that is not uploaded | that write |
//! | is silent | its last report; for a new leader, its last object |
//! | has uploaded no snapshot, or one that is lost or damaged | the store, or the settings if they are newer |

use std::convert::Infallible;
use std::time::Duration;

use skep_api::{
    BackupVerdict, Error, ErrorKind, Grade, Id, Node, NodeState, Result, StoreRecord, Time,
};
use skep_backup::layout::{self, Snapshot, Subject};
use skep_manager_core::backup::{self, BackupSettings};
use skep_manager_core::{StoreName, View, replication};
use skep_wire::pb;
use tokio::time::Instant;

use super::coverage::confirmed_date;
use super::session::{Known, Session, StoreProgress};
use super::{Backups, check_managers};

const MISSING: &str = "it is missing from its node's disk";
const HOME_REMOVED: &str =
    "its node has left the swarm; restore the store, or run `skep store rm --force`";

/// How long a report counts. Nodes send one every 10 seconds.
const REPORT_LIFE: Duration = Duration::from_secs(25);
/// The age from which a store's backup is overdue, and the slack of a scheduled one.
const LATE: Duration = Duration::from_secs(300);
/// How long a status waits for the target's listing.
const COMPARE_TIME_MAX: Duration = Duration::from_secs(15);
/// How long a loss of history is shown.
const WARNING_LIFE: Duration = Duration::from_secs(24 * 3600);

/// The age from which a backup of this kind is overdue.
fn age_limit(kind: &str, settings: &BackupSettings) -> Duration {
    match kind {
        "store" => LATE.max(settings.upload_period().saturating_mul(2)),
        _ => settings.interval().saturating_mul(2) + LATE,
    }
}

/// The moment for which a status is computed.
#[derive(Clone, Copy)]
struct Now {
    date: Time,
    swarm_time: Time,
    instant: Instant,
}

/// What the dates of a status mean.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Dates {
    /// The leader's clock, for people.
    Estimated,
    /// The requests that are covered, for clients that wait for one.
    Confirmed,
}

/// How old one backup is.
#[derive(Debug, PartialEq, Eq)]
struct Age {
    as_of: Option<Time>,
    age: Duration,
    is_current: bool,
}

impl Age {
    fn with_dates(self, dates: Dates, covered: Time, requested: Time) -> Self {
        match dates {
            Dates::Estimated => self,
            Dates::Confirmed => {
                Self { as_of: self.as_of.map(|it| confirmed_date(it, covered, requested)), ..self }
            }
        }
    }
}

impl Backups {
    /// The status after a comparison with the target, and with the other managers' warnings.
    pub(crate) async fn checked_status(&self) -> pb::BackupStatus {
        // This waits for a target that is being opened. The status has its error.
        let session = self.session().await;
        let is_open = session.is_ok();
        let compared = match session {
            Ok(session) => tokio::time::timeout(COMPARE_TIME_MAX, Box::pin(session.compare()))
                .await
                .map(Result::err),
            Err(_) => Ok(None),
        };
        let mut status = self.status();
        match compared {
            Ok(None) => {}
            Ok(Some(error)) => status.error = describe(error),
            Err(_) => status.warnings.push(
                "the target was not listed in time, so this status is from the last check".into(),
            ),
        }
        let view = self.view();
        if let Some(settings) = BackupSettings::of(&view).filter(|_| is_open) {
            let faults = check_managers(&self.group, settings).await;
            status.warnings.extend(faults.into_iter().map(|fault| {
                format!("{}; nothing is backed up while that manager leads", fault.message)
            }));
        }
        let mut verdicts =
            self.health(&view).into_iter().filter(|it| !it.is_past).map(|it| it.verdict());
        let is_bad = verdicts.any(|it| it.grade() == Grade::Bad) || !status.error.is_empty();
        status.verdict =
            if is_bad { BackupVerdict::Failing } else { BackupVerdict::OnSchedule } as u32;
        status
    }

    /// The progress of the last request. A complete restore point is first recorded in the target.
    pub(crate) async fn follow(&self) -> Result<pb::BackupStatus> {
        let status = self.confirmed_status();
        if status.enabled && !status.items.iter().any(|it| it.is_awaited(status.requested_ns)) {
            let saved = self.session().await?.save_manifest().await;
            saved.map_err(|error| Error { kind: ErrorKind::Unavailable, ..error })?;
        }
        Ok(status)
    }

    /// The status from memory. Only the leader's is complete.
    pub(crate) fn status(&self) -> pb::BackupStatus {
        self.status_with(Dates::Estimated).0
    }

    /// The same, with the subject of each item.
    pub(super) fn status_and_subjects(&self) -> (pb::BackupStatus, Vec<Subject>) {
        self.status_with(Dates::Estimated)
    }

    /// The status in which an item is as new as a request exactly if it covers that request.
    pub(crate) fn confirmed_status(&self) -> pb::BackupStatus {
        self.status_with(Dates::Confirmed).0
    }

    fn status_with(&self, dates: Dates) -> (pb::BackupStatus, Vec<Subject>) {
        let view = self.view();
        let Some(settings) = BackupSettings::stored(&view) else { return Default::default() };
        let mut status = pb::BackupStatus {
            enabled: settings.enabled,
            target: settings.target.clone(),
            set: settings.set.clone(),
            earlier_sets: settings.earlier_sets.clone(),
            retention_secs: settings.retention_secs,
            interval_secs: settings.interval_secs,
            upload_period_secs: settings.upload_period().as_secs(),
            tenant_budget: settings.budget_factor(),
            requested_ns: settings.requested.as_nanos(),
            tenants: view.tenants().map(|tenant| tenant.id.clone()).collect(),
            warnings: rebuild_warnings(&view),
            ..Default::default()
        };
        if !settings.enabled {
            return (status, Vec::new());
        }
        status.omitted = backup::omitted_data(&view);
        let swarm_time = self.group.reader().clock.now();
        let now = Now { date: self.date(), swarm_time, instant: Instant::now() };
        let opened = self.opened.borrow().as_ref().map(|(_, session)| session.clone());
        let subjects;
        let failure = match opened {
            Some(Ok(session)) => {
                let known = session.known.lock();
                (status.items, subjects) = items(&view, settings, &known, now, dates);
                status.warnings.extend(super::lineage::warnings(&view, &known, &session.set));
                status.warnings.extend(image_warnings(&known));
                status.warnings.extend(known.sets_in_use.iter().map(|set| in_use(settings, set)));
                status.warnings.extend(history_warnings(&known));
                status.warnings.extend(maintenance_warnings(&known));
                known.failures.iter().find(|it| !it.0.is_maintenance()).map(|it| it.1.clone())
            }
            other => {
                (status.items, subjects) = items(&view, settings, &Known::default(), now, dates);
                let unlisted = || Error::internal("the leader has not listed the target");
                Some(other.and_then(Result::err).unwrap_or_else(unlisted))
            }
        };
        status.error = failure.map(describe).unwrap_or_default();
        for item in &mut status.items {
            item.verdict = super::health::of_item(item, Default::default()).verdict() as u32;
        }
        (status, subjects)
    }

    /// Finds the last log of each store whose node has not reported to this leader.
    pub(super) async fn date_silent_stores(&self, session: &Session) -> Infallible {
        tokio::time::sleep(REPORT_LIFE).await;
        let stores = Vec::from_iter(StoreName::all(&self.view()));
        for (name, record) in stores {
            let is_known = session.known.lock().stores.contains_key(&record.id);
            let newest = session.newest(&Subject::Store(name.to_string()));
            let Some(snapshot) = newest.filter(|_| !is_known) else { continue };
            let prefix = layout::logs(&session.set, &snapshot.generation());
            // Without the listing, the backup only seems as old as its snapshot.
            let logs = session.target.list(&prefix).await.unwrap_or_default();
            if let Some((_, date)) = logs.iter().filter_map(|log| layout::parse_log(log)).max() {
                session.known.lock().stores.entry(record.id).or_default().uploaded = Some(date);
            }
        }
        std::future::pending().await
    }
}

fn describe(error: Error) -> String {
    let hint = error.hint.map(|hint| format!(" ({hint})")).unwrap_or_default();
    format!("{}{hint}", error.message)
}

fn in_use(settings: &BackupSettings, set: &str) -> String {
    let kept = format!("the earlier set {set} keeps the backups of a removed tenant");
    if settings.original_retired {
        let silence = skep_api::format_duration(settings.silence());
        return format!("{kept} until the original has uploaded nothing for {silence}");
    }
    format!("{kept}; if the original is gone, delete them with `skep backup retire-original`")
}

pub(super) fn history_warnings(known: &Known) -> Vec<String> {
    let recent = known.warnings.iter().filter(|(since, _)| since.elapsed() < WARNING_LIFE);
    recent.map(|(_, warning)| warning.clone()).collect()
}

pub(super) fn maintenance_warnings(known: &Known) -> Vec<String> {
    let failed = known.failures.iter().filter(|(activity, _)| activity.is_maintenance());
    failed.map(|(_, error)| format!("cannot maintain older backups: {}", error.message)).collect()
}

pub(super) fn image_warnings(known: &Known) -> Vec<String> {
    let missing = known.missing_images.iter();
    missing
        .map(|image| format!("image {image} is not backed up, because no manager has it"))
        .collect()
}

fn items(
    view: &View,
    settings: &BackupSettings,
    known: &Known,
    now: Now,
    dates: Dates,
) -> (Vec<pb::BackupItem>, Vec<Subject>) {
    let newest = |subject: Subject| match dates {
        Dates::Estimated => known.intact(&subject),
        Dates::Confirmed => known.current(&subject),
    };
    let waiting = |since: Time| now.swarm_time.since(since.max(settings.enabled_at));
    let host = |node: Id<Node>| view.node(node).map(|node| node.description.hostname.clone());
    let is_ready = |node| view.node(node).is_some_and(|it| it.status.state == NodeState::Ready);
    let confirm = |age: Age, covered: Time| age.with_dates(dates, covered, settings.requested);
    let item = |kind: &str, name: String, node: Option<Id<Node>>, age: Age, error: Option<&str>| {
        // A replicated store has no node while its group has no leader.
        let is_lost = !age.is_current && node.map_or(kind == "store", |node| !is_ready(node));
        let error = if is_lost { Some("its node is not available") } else { error };
        pb::BackupItem {
            kind: kind.to_owned(),
            name,
            node_name: node.and_then(host).unwrap_or_default(),
            as_of_ns: age.as_of.map(Time::as_nanos),
            age_secs: age.age.as_secs(),
            current: age.is_current,
            age_limit_secs: age_limit(kind, settings).as_secs(),
            error: error.unwrap_or_default().to_owned(),
            is_offline: node.is_some_and(|it| view.node(it).is_some_and(is_down)),
            ..Default::default()
        }
    };
    let state = newest(Subject::State);
    let age = dated(state.map(|it| it.time), waiting(Time::ZERO), now);
    let age = confirm(age, known.coverage.of_state(view, state));
    let mut items = vec![item("state", "swarm".to_owned(), None, age, None)];
    let mut subjects = vec![Subject::State];
    for (name, record) in StoreName::all(view) {
        let key = name.to_string();
        let written = view.record_meta::<StoreRecord>(&key).map_or(Time::ZERO, |it| it.created_at);
        let progress = known.stores.get(&record.id);
        subjects.push(Subject::Store(key.clone()));
        let last = newest(Subject::Store(key));
        let age = store_age(last, progress, is_ready, waiting(written), now);
        let age = confirm(age, known.coverage.of_store(view, &name, record, last));
        let node = replication::serving_node(view, record).or(record.home.node());
        let mut store = item("store", name.display(view), node, age, progress.map(|it| &*it.error));
        if !store.current && view.is_home_removed(record.home) {
            HOME_REMOVED.clone_into(&mut store.error);
        }
        items.push(store);
    }
    for node in view.nodes() {
        for volume in backup::chosen_volumes(view, node) {
            subjects.push(Subject::Volume(volume.name.clone(), node.id));
            let last = newest(Subject::Volume(volume.name.clone(), node.id));
            let error = known.volume_errors.get(&node.id).and_then(|all| all.get(&volume.name));
            let age =
                dated(last.map(|it| known.manifest.confirmed(it)), waiting(volume.since), now);
            let age = confirm(age, known.coverage.of(last.filter(|it| it.owner == volume.tenant)));
            let error = volume.is_missing.then_some(MISSING).or(error.map(String::as_str));
            let item = item("volume", volume.name, Some(node.id), age, error);
            items.push(pb::BackupItem { may_lag: !volume.is_listed, ..item });
        }
    }
    if dates == Dates::Confirmed {
        items.extend(known.coverage.unreported(view, settings.requested));
    }
    (items, subjects)
}

fn is_down(node: &Node) -> bool {
    node.status.state == NodeState::Down
}

/// See the module's table.
fn store_age(
    snapshot: Option<&Snapshot>,
    progress: Option<&StoreProgress>,
    is_ready: impl Fn(Id<Node>) -> bool,
    waiting: Duration,
    now: Now,
) -> Age {
    let Some(snapshot) = snapshot else { return dated(None, waiting, now) };
    let Some(report) = progress.and_then(|progress| progress.confirmed) else {
        let uploaded = progress.and_then(|progress| progress.uploaded);
        return dated(uploaded.max(Some(snapshot.time)), waiting, now);
    };
    let silence = now.instant.saturating_duration_since(report.received);
    let is_current = report.lag.is_none() && silence <= REPORT_LIFE && is_ready(report.node);
    let age = silence.saturating_add(report.lag.unwrap_or_default());
    Age {
        as_of: Some(report.as_of),
        age: if is_current { Duration::ZERO } else { age },
        is_current,
    }
}

/// The age of a backup of the date `as_of`. If that is far in the future, the clock was set back,
/// and the backup must not seem fresh.
fn dated(as_of: Option<Time>, waiting: Duration, now: Now) -> Age {
    let plausible = as_of.filter(|date| date.since(now.date) < LATE);
    Age { as_of, age: plausible.map_or(waiting, |date| now.date.since(date)), is_current: false }
}

pub(super) fn rebuild_warnings(view: &View) -> Vec<String> {
    let Some(progress) = backup::progress(view) else { return Vec::new() };
    let pending = progress.pending.iter().map(|item| {
        let kind = if item.is_volume { "volume" } else { "store" };
        format!("{kind} {} of the lost node {} is not restored", item.name, item.lost_host)
    });
    let summary = match progress.rebuild.holding {
        true => "a rebuild was interrupted or is running, and no task starts until it is complete",
        false => "a rebuild is waiting for nodes or data",
    };
    pending.chain([format!("{summary}; run `skep backup restore` again")]).collect()
}

#[cfg(test)]
mod tests {
    use super::super::session::Confirmation;
    use super::*;

    #[test]
    fn an_idle_store_is_current_only_while_its_node_says_so() {
        let (start, secs) = (Instant::now(), Duration::from_secs);
        let date = Time::from_secs(1000);
        let now = Now { date, swarm_time: Time::ZERO, instant: start + secs(100) };
        let snapshot = Snapshot::new(Subject::Store("a/b".into()), 1, Time::from_secs(100));
        let reported = |ago: u64, lag: Option<u64>| StoreProgress {
            confirmed: Some(Confirmation {
                node: Id::from_u128(1),
                received: start + secs(100 - ago),
                lag: lag.map(secs),
                as_of: date,
            }),
            ..StoreProgress::default()
        };
        let logged = StoreProgress { uploaded: Some(Time::from_secs(940)), ..Default::default() };
        for (why, progress, is_ready, expected) in [
            ("idle", Some(reported(9, None)), true, (0, true)),
            ("its node is down", Some(reported(9, None)), false, (9, false)),
            ("its node is silent", Some(reported(90, None)), true, (90, false)),
            ("a write is pending", Some(reported(9, Some(30))), true, (39, false)),
            ("a new leader found a log", Some(logged), true, (60, false)),
            ("a new leader found a snapshot", None, true, (900, false)),
        ] {
            let age = store_age(Some(&snapshot), progress.as_ref(), |_| is_ready, secs(7), now);
            assert_eq!((age.age.as_secs(), age.is_current), expected, "{why}");
        }
        let deleted = store_age(None, Some(&reported(1, None)), |_| true, secs(7), now);
        assert_eq!(deleted, Age { as_of: None, age: secs(7), is_current: false });
        assert_eq!(dated(Some(Time::from_secs(9000)), secs(7), now).age, secs(7));
    }
}
