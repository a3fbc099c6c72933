//! The worker's event loop: receives assignments and task events, gets the next steps from the core,
//! and executes them.
//!
//! A task costs one entry here, plus one small future while it is preparing or running. Its reports
//! from one iteration are queued together at the end, so a task that starts at once is reported once.

mod cpu_load;
mod faults;
mod jobs;
mod lifecycle;
mod offline;
mod once;
mod pause;
mod preparing;
mod pressure;
pub(crate) mod requests;
mod schedules;
mod slots;
mod standby;
mod storage;
mod trials;
mod triggers;
mod updates;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skep_api::{
    Assignment, AssignmentItem, Assignments, AssignmentsKind, Error, ErrorKind, HealthGrant, Id,
    Node, NodeConditions, Service, Task, TaskCause, TaskError, TaskReport, TaskStatus, Time,
    WorkloadKind,
};
use skep_runtime::{Outcome, lock_secret};
use skep_store::NodeStores;
use skep_worker_core::{
    Affected, Cause, Contact, Ending, Observed, Pressure, RecentRequests, ResumeAttempts, Run,
    Schedules, Starts, Step, WantedSet,
};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, Span};

use crate::agent::reports::Reports;
use crate::clock::{self, Clock};
use crate::fabric::Fabric;
use crate::ingress::{Publisher, Troubles};
use crate::storage::assignment_cache::AssignmentCache;
use crate::storage::binds::Binds;
use crate::storage::run_journal::RunFiles;
use crate::storage::volumes::Volumes;
use crate::tasks::engine::{Engine, Ready, Running};
use crate::tasks::inventory::Present;
use crate::tasks::plan;
use crate::telemetry::logs::Logs;
use crate::telemetry::otlp::Tracer;

use self::offline::CacheWriter;
use self::preparing::{Preparing, prepare};
use self::storage::on_disk;

/// The capacity of the event queue. Senders wait when it is full.
const EVENTS_MAX: usize = 256;
/// The delay before retrying a port that failed to open, unless something changes earlier.
const PORT_RETRY: Duration = Duration::from_secs(5);

/// A supervisor's dependencies.
pub(crate) struct Parts<E> {
    pub(crate) node: Id<Node>,
    pub(crate) engine: Arc<E>,
    pub(crate) fabric: Arc<Fabric>,
    pub(crate) publisher: Publisher,
    pub(crate) volumes: Volumes,
    pub(crate) binds: Binds,
    pub(crate) serial_ports: crate::serial::Ports,
    pub(crate) stores: Arc<NodeStores>,
    pub(crate) logs: Logs,
    pub(crate) reports: Arc<Reports>,
    /// Requests from this node's users.
    pub(crate) asks: mpsc::Receiver<requests::Request>,
    /// Whether managers can be reached.
    pub(crate) contact: watch::Receiver<Contact>,
    /// The shared record of which tasks are on this node.
    pub(crate) present: Arc<Present>,
    /// The node's conditions, which explain the errors that they cause.
    pub(crate) conditions: NodeConditions,
    /// Exports traces, if a collector is configured.
    pub(crate) tracer: Option<Tracer>,
}

/// The event loop and its state.
pub(crate) struct Supervisor<E> {
    parts: Parts<E>,
    wanted: WantedSet,
    tasks: BTreeMap<Id<Task>, Box<Entry>>,
    outbox: BTreeMap<Id<Task>, TaskReport>,
    preparing: Arc<Preparing>,
    storage: storage::Applied,
    /// When to advance each task that has a timer. Usually empty.
    wakes: BTreeMap<Id<Task>, Time>,
    port_retry: Option<Time>,
    /// When running tasks are next checked for resource pressure.
    look_at: Option<Time>,
    /// When the tasks that have just started are next sampled for faults.
    early_sample_at: Option<Time>,
    cpu_load: cpu_load::CpuLoad,
    triggers: triggers::Triggers,
    paused: pause::Paused,
    cache: CacheWriter,
    trials: trials::Trials,
    started: once::StartMarks,
    schedules: Schedules,
    run_files: RunFiles,
    updates: updates::Updates,
    /// The standby tasks that were started here, by service.
    woken: BTreeMap<Id<Service>, Id<Task>>,
    sender: mpsc::Sender<Event>,
    events: mpsc::Receiver<Event>,
}

/// The local state of a task.
struct Entry {
    /// Names the task in log lines. Its steps and their futures run in it; its requests do not.
    span: Span,
    seen: Observed,
    attempts: ResumeAttempts,
    prepared: Option<Prepared>,
    running: Option<Arc<dyn Running>>,
    /// Waits for the task's preparation or exit. Dropping it cancels the wait.
    waiter: Option<AbortOnDropHandle<()>>,
    /// Runs the health checks. Dropping it cancels them.
    checker: Option<AbortOnDropHandle<()>>,
    /// When it was last told to stop, and the grace period that it got.
    stopping: Option<(tokio::time::Instant, Duration)>,
    /// Whether it is stopping because a user of this node killed it.
    is_killed: bool,
    /// When its latest run began, in steady time.
    started_at: Option<Time>,
    /// Kept here because a task that stops loses them from its grant.
    labels: BTreeMap<String, String>,
    /// How often the task was started. Results from an earlier run are ignored.
    runs: u64,
    /// The run's resource pressure, as last reported.
    pressure: Pressure,
    held: String,
    requests: RecentRequests,
    has_written_layer: bool,
    has_baseline_code: bool,
    /// What is wrong with its event triggers; empty if nothing.
    trigger_notice: String,
    /// Why the run does not serve its published ports.
    mismatch: String,
    /// Why one of its routes reaches no listener.
    unreachable_route: Option<String>,
    /// Why its health check passes without running.
    unchecked: String,
    /// Dropping it releases the devices of the run.
    serial_ports: Option<crate::serial::Lease>,
}

/// All that a task needs to start.
struct Prepared {
    ready: Box<dyn Ready>,
    files: plan::Files,
    disk: plan::Disk,
    attachment: Option<super::attachment::Attachment>,
    in_shell: preparing::InShell,
}

/// An event from a task's background futures.
enum Event {
    Prepared(Id<Task>, Result<Prepared, Error>),
    Progress(Id<Task>, Option<(TaskCause, String)>),
    Mismatch(Id<Task>, String),
    Ended(Id<Task>, Outcome),
    Stopped(Id<Task>, Outcome),
    Health { task: Id<Task>, run: u64, found: super::health::Finding },
}

impl<E: Engine> Supervisor<E> {
    /// `disk` is the assignment cache, used to start tasks while no manager is reachable. `clock`
    /// decides when its offline secrets expire.
    pub(crate) fn new(parts: Parts<E>, disk: AssignmentCache, clock: Clock) -> Self {
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        Self {
            trials: trials::Trials::new(disk.dir().with_file_name("trials")),
            started: once::StartMarks::open(disk.dir().with_file_name("started")),
            schedules: Schedules::default(),
            run_files: RunFiles(disk.dir().with_file_name("schedules")),
            cache: CacheWriter::new(disk, clock, parts.reports.clone()),
            woken: BTreeMap::new(),
            parts,
            wanted: WantedSet::default(),
            tasks: BTreeMap::new(),
            outbox: BTreeMap::new(),
            preparing: Arc::new(Preparing::new()),
            storage: storage::Applied::default(),
            wakes: BTreeMap::new(),
            port_retry: None,
            look_at: None,
            early_sample_at: None,
            cpu_load: cpu_load::CpuLoad::default(),
            triggers: triggers::Triggers::default(),
            paused: pause::Paused::default(),
            updates: updates::Updates::new(),
            sender,
            events,
        }
    }

    /// Runs until `stop`, then stops all tasks, each within its grace period, without reporting it.
    /// Managers still consider them running, and the node starts them again if they [may](Starts).
    pub(crate) async fn run(
        mut self,
        mut assignments: mpsc::Receiver<Assignments>,
        stop: CancellationToken,
    ) {
        let demands = self.parts.fabric.loads().demands().clone();
        let _sweeper = self.parts.logs.start_sweeper(self.parts.volumes.reserve());
        let mut pauses = self.parts.volumes.pauses();
        let mut faults = self.parts.serial_ports.buses.faults();
        let mut stalls = self.parts.reports.stalls();
        loop {
            let is_alone = self.connection() == Contact::CutOff;
            let wake_at =
                self.wakes.values().copied().chain(self.port_retry).chain(self.early_sample_at);
            let wake_at = wake_at.chain(self.look_at).chain(self.cpu_load.sample_at);
            let wake_at = wake_at.chain(self.schedules.due());
            let wake_at = wake_at.chain(self.triggers.sample_at).chain(self.slots_due()).min();
            tokio::select! {
                () = stop.cancelled() => break,
                Some(message) = assignments.recv() => self.assigned(message).await,
                Some(event) = self.events.recv() => self.happened(event),
                Ok(()) = self.parts.contact.changed() => self.contact_changed(),
                Ok(()) = stalls.changed() => self.contact_changed(),
                Ok(()) = faults.changed() => self.early_sample_at = Some(clock::steady()),
                Ok(()) = pauses.changed() => self.pause(&pauses),
                Some(request) = self.parts.asks.recv() => self.respond(request),
                request = self.updates.next() => self.respond_about_lock(request),
                due = self.cache.due() => self.sync_cache(due).await,
                () = demands.demanded(), if is_alone => self.wake_standbys().await,
                () = sleep_until(wake_at) => self.woken().await,
            }
            self.retry_locked_steps();
            self.settle_slots().await;
            self.settle_schedules();
            self.report_readiness();
            self.flush_reports();
        }
        self.tasks.keys().for_each(|id| self.trials.end(*id));
        self.keep_last().await;
        self.end_all().await;
    }

    async fn assigned(&mut self, mut message: Assignments) {
        let is_complete = message.kind == AssignmentsKind::Complete;
        for item in &mut message.set {
            // From here on, a secret exists only in locked memory.
            if let AssignmentItem::Secret(_, bytes) = item {
                *bytes = lock_secret(bytes);
            }
        }
        let was_recalled = self.wanted.is_recalled();
        let affected = self.wanted.apply(message);
        if self.cache.heard() {
            self.restore_ended_jobs().await;
        }
        if was_recalled {
            self.meet();
        }
        self.look_at(affected).await;
        self.remove_standalone_files(is_complete);
        if is_complete {
            self.remove_unlisted();
            self.remove_unlisted_runs();
            self.report_missed_statuses();
        }
    }

    /// Acts on a change of the assignments.
    async fn look_at(&mut self, affected: Affected) {
        if affected.peers {
            // Peers must be set before the names that resolve to them.
            self.parts.fabric.mesh().set_peers(self.wanted.peers().copied().collect());
            self.parts.fabric.outside().set_peers(self.wanted.peers());
        }
        self.parts.fabric.outside().upstreams.update(&self.wanted);
        self.update_storage(&affected.tasks);
        self.parts.fabric.set_local(self.wanted.local_services());
        for network in affected.names {
            match self.wanted.names_for(network, self.parts.node) {
                Some(table) => self.parts.fabric.set_names(&table),
                None => self.parts.fabric.remove_names(network),
            }
        }
        for id in &affected.tasks {
            if let Some(task) = self.wanted.task(*id) {
                let contact = self.contact();
                let entry = self.tasks.entry(*id).or_insert_with(|| {
                    let mut entry = Box::new(Entry::new(task, contact));
                    entry.seen.run =
                        self.wanted.first_run(task, self.started.has(*id), clock::steady());
                    entry
                });
                entry.seen.stop_grace = task.grant.stop_grace;
                entry.labels.extend(task.grant.labels.clone());
                self.parts.fabric.outside().regrant(*id, &task.grant);
                self.parts.fabric.outside().close_denied(*id, &task.grant, task.desired);
                self.retain_image(task);
                self.follow_grant(*id);
            }
            self.schedules.follow(&self.wanted, *id);
            self.watch_cpu(*id);
            self.update_quotas(*id);
            self.update_triggers(*id);
            self.advance(*id);
        }
        if self.parts.publisher.update_routes(&self.wanted) || affected.ports {
            let settings = self.wanted.node_settings();
            self.parts.publisher.set_addresses(&settings.port_addresses);
            self.parts.publisher.trust(settings.trusted_proxies.clone());
            let troubles = self.parts.publisher.set(self.wanted.ports().cloned()).await;
            self.ports_tried(troubles);
        }
    }

    /// Resends statuses that managers lack: reports can be lost with a manager or a session.
    fn report_missed_statuses(&mut self) {
        for task in self.wanted.tasks() {
            let Some(entry) = self.tasks.get(&task.task) else { continue };
            let status = &entry.seen.status;
            // The store sets these two timestamps.
            let TaskStatus { at, started_at, .. } = task.status;
            let is_same = TaskStatus { at, started_at, ..status.clone() } == task.status;
            if !is_same && status.state >= task.status.state {
                let report = report(task.task, status);
                self.outbox.entry(task.task).or_insert(report);
            }
        }
    }

    fn happened(&mut self, event: Event) {
        let id = event.task();
        let Some(entry) = self.tasks.get_mut(&id) else { return };
        match (event, &entry.seen.run) {
            (Event::Prepared(_, Ok(prepared)), Run::Preparing) => {
                entry.prepared = Some(prepared);
                entry.seen.run = Run::Prepared;
            }
            (Event::Progress(_, progress), Run::Preparing) => {
                if entry.set_progress(progress) {
                    self.outbox.insert(id, report(id, &entry.seen.status));
                }
            }
            (Event::Prepared(_, Err(error)), Run::Preparing) => {
                entry.set_progress(None);
                entry.seen.run = refused(error, &self.parts.conditions);
            }
            (Event::Mismatch(_, text), Run::Running) => self.note_mismatch(id, text),
            (Event::Ended(_, outcome), Run::Running) => {
                entry.seen.run = Run::Ended { how: ending(&outcome), at: clock::steady() };
                self.left(id);
            }
            (Event::Stopped(_, outcome), Run::Stopping) => {
                match std::mem::take(&mut entry.is_killed) {
                    true => entry.seen.killed(clock::steady()),
                    false => entry.seen.stopped(outcome.exit_code(), clock::steady()),
                }
                self.left(id);
            }
            (Event::Health { run, found, .. }, Run::Running) if run == entry.runs => {
                self.note_health(id, found);
            }
            // The result of a cancelled preparation, or the exit of a run that is being stopped.
            _ => return,
        }
        self.advance(id);
    }

    /// Handles the deadlines that have expired.
    async fn woken(&mut self) {
        let now = clock::steady();
        if self.port_retry.is_some_and(|at| at <= now) {
            let troubles = self.parts.publisher.retry().await;
            self.ports_tried(troubles);
        }
        self.sample_faults(now);
        self.look_for_pressure(now);
        self.sample_cpu(now);
        self.sample_triggers(now);
        let due = self.wakes.extract_if(.., |_, at| *at <= now);
        for id in due.map(|(id, _)| id).collect::<Vec<_>>() {
            self.advance(id);
        }
    }

    /// Schedules a retry if needed, and records port errors on the affected tasks.
    fn ports_tried(&mut self, troubles: Troubles) {
        let retry = self.parts.publisher.wants_retry();
        self.port_retry = retry.then(|| clock::steady().after(PORT_RETRY));
        if troubles == Troubles::Same {
            return;
        }
        for id in self.tasks.keys().copied().collect::<Vec<_>>() {
            let (Some(entry), Some(task)) = (self.tasks.get_mut(&id), self.wanted.task(id)) else {
                continue;
            };
            entry.set_notice(self.parts.publisher.notice_for(task));
            self.advance(id);
        }
    }

    /// Executes a task's steps until it has to wait.
    fn advance(&mut self, id: Id<Task>) {
        self.wakes.remove(&id);
        while let Some((step, entry)) = self.next_step(id).zip(self.tasks.get_mut(&id)) {
            let _span = entry.span.clone().entered();
            let wanted = self.wanted.wanted(id, self.cache.now());
            // A restore waits for a run that it must not repeat, as for any job.
            let is_once =
                self.wanted.task(id).is_some_and(|it| self.wanted.starts(it) == Starts::Once);
            let is_run = (is_once || self.schedules.has(id)) && entry.running.is_some();
            let step = if is_run { step } else { self.paused.step(id, wanted, &entry.seen, step) };
            let is_resuming = entry.seen.is_resuming() && !self.schedules.has(id);
            let is_covered = self.wanted.is_covered_by_stand_in(id);
            match entry.attempts.step(&entry.seen, is_covered, step, clock::steady()) {
                Step::Report(status) => {
                    tracing::debug!(state = status.state.name(), "a task's status changed");
                    if status.state.is_terminal() {
                        // It may have been held ready, with its secrets and volumes.
                        entry.prepared = None;
                        self.parts.volumes.release(id);
                        if !self.wanted.is_in_owned_slot(id) {
                            self.parts.present.over(id);
                        }
                    }
                    self.outbox.insert(id, report(id, &status));
                    if let (Some(tracer), Some(task)) = (&self.parts.tracer, self.wanted.task(id)) {
                        tracer.reported(task, entry.seen.status.state, &status);
                    }
                    if status.is_established() {
                        self.trials.end(id);
                    }
                    entry.seen.status = status;
                }
                Step::Restart(status) => {
                    self.outbox.insert(id, report(id, &status));
                    entry.seen.restart(status);
                }
                Step::Hold(status) => {
                    entry.prepared = None;
                    self.parts.volumes.release(id);
                    if !self.schedules.has(id) {
                        self.outbox.insert(id, report(id, &status));
                    }
                    entry.seen.hold(status);
                }
                Step::Prepare => self.prepare(id),
                Step::Start if self.waits_for_standby(id) => return,
                Step::Start => self.start(id),
                Step::Stop { grace } => self.stop(id, grace),
                Step::Remove => return self.remove(id),
                Step::Wait(until) => {
                    self.parts.reports.set_resuming(id, is_resuming);
                    let until = until.into_iter().chain(self.secrets_return(id)).min();
                    self.wakes.extend(until.map(|at| (id, at)));
                    return self.shorten_grace(id);
                }
            }
        }
    }

    async fn end_all(mut self) {
        // Refuses further locks.
        drop(self.updates);
        self.parts.present.consoles.disconnect();
        self.parts.publisher.close().await;
        let ends = std::mem::take(&mut self.tasks).into_iter().map(|(id, entry)| {
            let fabric = self.parts.fabric.clone();
            async move {
                // Dropping the waiter cancels any preparation.
                drop((entry.waiter, entry.checker));
                fabric.leave(id);
                if let Some(running) = entry.running {
                    running.stop(entry.seen.stop_grace).await;
                }
                drop(entry.serial_ports);
            }
        });
        futures_util::future::join_all(ends).await;
        let starts = |id| self.wanted.task(id).map(|task| self.wanted.starts(task));
        self.started.remove_where(|id| starts(id) == Some(Starts::Resumable));
        on_disk(|| self.parts.volumes.mark_idle(|_| true));
        self.parts.publisher.finish().await;
        self.parts.present.clear();
    }
}

impl Entry {
    fn new(task: &Assignment, contact: Contact) -> Self {
        let seen = Observed { contact, ..Observed::new(task) };
        Self {
            span: tracing::error_span!("task", id = %task.task, task = task.name),
            seen,
            attempts: ResumeAttempts::default(),
            prepared: None,
            running: None,
            waiter: None,
            checker: None,
            stopping: None,
            is_killed: false,
            started_at: None,
            labels: BTreeMap::new(),
            runs: 0,
            pressure: Pressure::default(),
            held: String::new(),
            requests: RecentRequests::default(),
            has_written_layer: false,
            has_baseline_code: false,
            trigger_notice: String::new(),
            mismatch: String::new(),
            unreachable_route: None,
            unchecked: String::new(),
            serial_ports: None,
        }
    }
}

impl Event {
    fn task(&self) -> Id<Task> {
        match self {
            Self::Prepared(task, _) | Self::Ended(task, _) | Self::Stopped(task, _) => *task,
            Self::Health { task, .. } | Self::Progress(task, _) | Self::Mismatch(task, _) => *task,
        }
    }
}

/// The task's health check, resolved now that the kind of its component is known.
fn health_of(task: &Assignment, kind: WorkloadKind) -> Result<Option<HealthGrant>, Error> {
    let Some(grant) = task.grant.health.clone() else { return Ok(None) };
    let probe = super::health::probe_for(grant.probe, kind)?;
    Ok(Some(HealthGrant { probe, ..grant }))
}

/// Runs part of a step in the background, in the task's span.
fn spawn(future: impl Future<Output = ()> + Send + 'static) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(skep_api::boxed(future.in_current_span())))
}

fn refused(error: Error, conditions: &NodeConditions) -> Run {
    let cause = match error.kind {
        ErrorKind::Unavailable => Cause::Passing,
        _ => Cause::Lasting,
    };
    Run::Refused { why: TaskError::of_node(&error, conditions), cause, at: clock::steady() }
}

fn ending(outcome: &Outcome) -> Ending {
    let cause = match outcome {
        Outcome::Exited(code) => return Ending::Exited(*code),
        Outcome::Stopped => return Ending::Exited(0),
        Outcome::OutOfMemory { .. } => Some(TaskCause::OutOfMemory),
        Outcome::OutOfTenantMemory { .. } => Some(TaskCause::TenantOutOfMemory),
        Outcome::OutOfGuestMemory { .. } => Some(TaskCause::NodeOutOfMemory),
        _ => None,
    };
    Ending::Broken { code: outcome.exit_code(), why: TaskError::new(outcome.to_string(), cause) }
}

fn report(task: Id<Task>, status: &TaskStatus) -> TaskReport {
    TaskReport { task, status: status.clone(), seen_at: clock::now() }
}

async fn sleep_until(moment: Option<Time>) {
    match moment {
        Some(moment) => tokio::time::sleep(clock::until(moment)).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
