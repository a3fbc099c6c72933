//! Carries out the steps of one task: prepare, start and stop.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use skep_api::{
    Assignment, Error, HealthGrant, Id, Task, TaskError, TaskState, Verdict, WorkloadKind,
};
use skep_runtime::{Outcome, Output, Plan};
use skep_worker_core::{Cause, Pressure, Run, Starts, shortened_grace};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::storage::report_progress;
use super::{Entry, Event, Parts, Prepared, Supervisor, health_of, prepare, refused, spawn};
use crate::fabric::{Member, TaskNetwork};
use crate::ingress::balance::Load;
use crate::tasks::children::ShellCheck;
use crate::tasks::engine::{Engine, Ready, Running};
use crate::tasks::health::{self, Finding, Patient};
use crate::tasks::streams::consoles::RunConsole;
use crate::tasks::{bucket, external, plan};

/// How often a stopping task is checked for open connections.
const IDLE_CHECK_EVERY: Duration = Duration::from_millis(250);
/// A server may open several listeners, and the published one last.
const LISTENERS_SETTLE: Duration = Duration::from_millis(500);

impl<E: Engine> Supervisor<E> {
    pub(super) fn prepare(&mut self, id: Id<Task>) {
        let (Some(entry), Some(task)) = (self.tasks.get_mut(&id), self.wanted.task(id)) else {
            return;
        };
        let files = match plan::files(task, &self.wanted) {
            Ok(files) => files,
            Err(error) => return entry.seen.run = refused(error, &self.parts.conditions),
        };
        entry.seen.run = Run::Preparing;
        if self.schedules.has(id) {
            // Each run gets new anonymous volumes.
            super::on_disk(|| self.parts.volumes.remove_of(id));
        }
        self.parts.volumes.hold(id, &task.grant.dirs);
        entry.held.clear();
        entry.requests = Default::default();
        entry.trigger_notice.clear();
        entry.mismatch.clear();
        entry.unchecked.clear();
        entry.unreachable_route = None;
        entry.set_notice(self.parts.publisher.notice_for(task));
        if let Some(server) = &task.grant.external {
            entry.seen.run = match external::prepare(self.parts.fabric.outside(), task, server) {
                Ok(ready) => {
                    let disk = plan::Disk { dirs: Vec::new(), layer: None };
                    let (attachment, in_shell) = Default::default();
                    entry.prepared = Some(Prepared { ready, files, disk, attachment, in_shell });
                    Run::Prepared
                }
                Err(error) => refused(error, &self.parts.conditions),
            };
            return;
        }
        if let Err(error) = self.parts.check_data(task) {
            let (why, at) =
                (TaskError::of_node(&error, &self.parts.conditions), crate::clock::steady());
            entry.seen.run = Run::Refused { why, cause: Cause::Missing, at };
            return;
        }
        // A task that resumes has lost its user.
        let awaits_user = task.grant.streams.is_some_and(|streams| streams.awaits_user)
            && task.status.state < TaskState::Running;
        let (consoles, service) = (self.parts.present.consoles.clone(), task.service);
        let work = prepare(
            self.parts.engine.clone(),
            (self.parts.volumes.clone(), self.parts.binds.clone()),
            self.preparing.clone(),
            task.clone(),
            files,
        );
        let sender = self.sender.clone();
        let (engine, image) = (self.parts.engine.clone(), task.grant.image.clone());
        entry.waiter = Some(spawn(async move {
            if awaits_user {
                consoles.await_user(service).await;
            }
            let result = tokio::select! {
                result = work => result,
                never = report_progress(&*engine, (id, &image), &sender) => match never {},
            };
            // The loop is gone only when the node stops.
            let _ = sender.send(Event::Prepared(id, result)).await;
        }));
    }

    pub(super) fn start(&mut self, id: Id<Task>) {
        // A standby task stands for a new one each time that it is woken.
        let task = self.wanted.task(id).filter(|it| self.woken.get(&it.service) != Some(&id));
        let starts = task.map_or(Starts::Many, |task| self.wanted.starts(task));
        if starts != Starts::Many && !self.started.add(id) && starts == Starts::Once {
            let error = Error::invalid("it was interrupted, and its restart condition is none");
            return self.refuse_start(id, error);
        }
        let verdict = self.tasks.get(&id).and_then(|entry| entry.seen.status.verdict);
        if let (Some(Verdict::Unconfirmed), Some(task)) = (verdict, self.wanted.task(id))
            && let Some(slot) = self.wanted.assigned_grant(id).and_then(|it| it.slot.as_ref())
            && let Err(error) = self.trials.begin(task, slot)
        {
            self.refuse_start(id, error);
        } else {
            self.start_sandbox(id);
        }
        if self.tasks.get(&id).is_none_or(|entry| entry.running.is_none()) {
            self.trials.end(id);
            // No code has run, so the start may be tried again, as when a device is still in use.
            self.started.remove_where(|task| task == id);
        }
    }

    fn start_sandbox(&mut self, id: Id<Task>) {
        // Preparing applied the quotas from when it began.
        self.update_quotas(id);
        let Some((entry, task)) = self.tasks.get_mut(&id).zip(self.wanted.task(id)) else { return };
        let Some(prepared) = entry.prepared.take() else { return };
        let Prepared { ready, files, disk, attachment, in_shell } = prepared;
        // The image of a temporary task never runs, so it can be a handler.
        let is_temporary = attachment.is_some() && in_shell.is_main_program();
        let kind = if is_temporary { WorkloadKind::Command } else { ready.kind() };
        let tracer = self.parts.tracer.as_ref();
        let opened = self.parts.serial_ports.claim(&task.grant.devices).and_then(|claims| {
            let logged = || self.parts.logs.output(task, tracer);
            let output = attachment.as_ref().map_or_else(logged, |user| user.output(kind));
            Ok((claims, health_of(task, kind)?, output?))
        });
        let (claims, health, output) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                entry.seen.run = refused(error, &self.parts.conditions);
                return self.parts.volumes.release(id);
            }
        };
        let console = self.parts.console(task, &output);
        let output = console.as_ref().map_or(output, RunConsole::output);
        let network = self.parts.join_network(task, &output);
        let (member, messaging) = (network.member().clone(), Some(network.messaging(&task.grant)));
        let (network, serial_ports) = claims.serve(network, &output);
        let network = self.updates.serve(network, (id, entry.runs + 1), &task.grant, &output);
        let telemetry = tracer.map(|tracer| tracer.guest_telemetry(task));
        let tracer = tracer.map(|tracer| Arc::new(tracer.task(task)) as _);
        let (plan::Files { files, template_inputs }, plan::Disk { dirs, layer }) = (files, disk);
        let mut grant = super::schedules::grant(&self.schedules, task);
        grant.open_stdin &= !task.grant.streams.is_some_and(|streams| streams.has_input);
        (grant.hostname, grant.triggers) = (plan::hostname(task), self.wanted.triggers(id));
        let plan = Plan { files, dirs, tracer, messaging, ..Plan::new(grant, network, output) };
        let plan = self.parts.fabric.outside().with_upstreams(plan, id, &self.wanted);
        let started = bucket::open(&plan, &self.wanted).and_then(|blobs| {
            let attached = attachment.as_ref().map(|user| user.console());
            let mut plan = Plan { template_inputs, blobs, telemetry, layer, ..plan };
            plan.console = console.as_ref().and_then(|it| it.console(kind)).or(attached);
            plan.entry_script = in_shell.entry_script;
            let declared = task.grant.stores.keys().cloned().collect();
            let log = plan::error_log(&plan.output);
            plan.stores = Some(self.parts.stores.grant(task, declared, log));
            ready.start(plan)
        });
        match started {
            Ok(running) => {
                if kind.takes_requests() {
                    member.serve_http(running.clone());
                }
                attachment.into_iter().for_each(|user| user.follow(running.clone()));
                let abort = console.map(|console| console.follow(running.clone()));
                let (waited, sender) = ((running.clone(), abort), self.sender.clone());
                let is_server = !kind.takes_requests() && !task.ports.is_empty();
                let server = is_server.then(|| member.clone());
                entry.waiter = Some(spawn(report_end(id, waited, server, sender)));
                self.parts.present.wanted(task);
                self.parts.present.started(id, &running, member.requests.clone());
                let patient = patient(task, (kind, &running), member, in_shell.check);
                entry.begin_run(id, &*ready, (health, patient), &self.sender);
                (entry.running, entry.serial_ports) = (Some(running), serial_ports);
                self.sample_soon();
                self.watch_triggers(id);
            }
            Err(error) => self.refuse_start(id, error),
        }
    }

    /// Releases what a task that could not start was given.
    fn refuse_start(&mut self, id: Id<Task>, error: Error) {
        if let Some(entry) = self.tasks.get_mut(&id) {
            entry.seen.run = refused(error, &self.parts.conditions);
        }
        self.parts.fabric.leave(id);
        self.parts.volumes.release(id);
    }

    /// Shows in a task's status that it does not listen where its published ports lead.
    pub(super) fn note_mismatch(&mut self, id: Id<Task>, text: String) {
        if let (Some(entry), Some(task)) = (self.tasks.get_mut(&id), self.wanted.task(id)) {
            entry.mismatch = text;
            entry.set_notice(self.parts.publisher.notice_for(task));
        }
    }

    pub(super) fn note_health(&mut self, id: Id<Task>, found: Finding) {
        let Some(entry) = self.tasks.get_mut(&id) else { return };
        entry.seen.health = Some(found.state);
        entry.seen.health_said = found.said;
        if let Some(task) = self.wanted.task(id)
            && !found.notice.is_empty()
        {
            entry.unchecked = found.notice;
            entry.set_notice(self.parts.publisher.notice_for(task));
        }
        self.sample_now();
    }

    /// Applies the current quotas of a task's tenant to its running processes.
    pub(super) fn update_quotas(&self, id: Id<Task>) {
        let grant = self.wanted.assigned_grant(id).and_then(|grant| grant.tenant.as_ref());
        if let Some((tenants, grant)) = self.parts.engine.tenants().zip(grant) {
            tenants.get(grant);
        }
    }

    pub(super) fn stop(&mut self, id: Id<Task>, grace: Duration) {
        let Some(entry) = self.tasks.get_mut(&id) else { return };
        let Some(running) = entry.running.clone() else {
            // Cancel the preparation.
            entry.waiter = None;
            entry.seen.run = Run::Stopped(None);
            self.parts.volumes.release(id);
            return;
        };
        entry.seen.run = Run::Stopping;
        entry.stopping = Some((Instant::now(), grace));
        entry.checker = None;
        // Route no new requests to it. Requests in flight have the grace period to finish.
        let load = self.parts.fabric.loads().load(id);
        self.parts.fabric.leave(id);
        let idle_grace = self.wanted.assigned_grant(id).and_then(|it| it.idle_stop_grace);
        let sender = self.sender.clone();
        entry.waiter = Some(spawn(async move {
            let outcome = tokio::select! {
                outcome = running.stop(grace) => outcome,
                () = idle_for(&load, idle_grace) => running.stop(Duration::ZERO).await,
            };
            drop(running);
            let _ = sender.send(Event::Stopped(id, outcome)).await;
        }));
    }

    /// Stops a stopping task again if it now has less time than it was given.
    pub(super) fn shorten_grace(&mut self, id: Id<Task>) {
        let Some(entry) = self.tasks.get(&id) else { return };
        let Some((since, grace)) = entry.stopping else { return };
        let wanted = self.wanted.wanted(id, self.cache.now());
        let left = grace.saturating_sub(since.elapsed());
        if let Some(grace) = shortened_grace(wanted, &entry.seen, left) {
            self.stop(id, grace);
        }
    }

    /// Cleans up after a run: removes it from routing and releases its resources.
    pub(super) fn left(&mut self, id: Id<Task>) {
        let Some(entry) = self.tasks.get_mut(&id) else { return };
        entry.waiter = None;
        entry.checker = None;
        self.parts.present.ended(id);
        self.updates.locks.forget(id);
        self.trials.end(id);
        entry.running = None;
        entry.serial_ports = None;
        entry.seen.has_served =
            self.parts.fabric.members([id].into_iter()).iter().any(|it| it.has_served());
        self.parts.fabric.leave(id);
        super::on_disk(|| self.parts.volumes.mark_idle(|user| user == id));
        self.parts.volumes.release(id);
    }
}

impl Entry {
    /// Records a start, and begins the run's health checks.
    fn begin_run(
        &mut self,
        id: Id<Task>,
        ready: &dyn Ready,
        (health, patient): (Option<HealthGrant>, Patient),
        sender: &mpsc::Sender<Event>,
    ) {
        (self.runs, self.has_baseline_code) = (self.runs + 1, ready.is_baseline());
        self.started_at = Some(crate::clock::steady());
        self.pressure = Pressure::default();
        let is_checked = health.is_some() || ready.loads_app() || patient.unreachable().is_some();
        self.seen.started(is_checked);
        self.checker =
            is_checked.then(|| check_health(id, self.runs, health, patient, sender.clone()));
    }
}

fn patient(
    task: &Assignment,
    (kind, running): (WorkloadKind, &Arc<dyn Running>),
    member: Arc<Member>,
    in_shell: Option<ShellCheck>,
) -> Patient {
    // A task that resumes has been accepted before.
    let is_new = task.status.state < TaskState::Running;
    let conditions = if is_new { task.grant.start_conditions } else { Default::default() };
    let (request, running) = (task.grant.health_request.clone(), running.clone());
    Patient { kind, member, request, running, in_shell, conditions }
}

impl<E: Engine> Parts<E> {
    /// Fails while a volume or the kept files of a task are missing from the disk.
    fn check_data(&self, task: &Assignment) -> Result<(), Error> {
        let keeper = self.volumes.keeper(task);
        if keeper.is_none() && task.grant.storage.recorded_volumes.is_empty() {
            return Ok(());
        }
        super::on_disk(|| {
            self.volumes.check_recorded(&task.grant.storage)?;
            keeper.map_or(Ok(()), |keeper| self.volumes.check_kept(&keeper))
        })
    }

    fn join_network(&self, task: &Assignment, output: &Arc<dyn Output>) -> Arc<TaskNetwork> {
        let network = Arc::new(self.fabric.join(task).with_docker_api(&task.grant));
        network.exit().attach(plan::hosts(task), output);
        let member = network.member();
        member.attach(output);
        member.set_any_listener(task.grant.any_listener);
        member.set_route_ports(&task.grant.route_ports);
        network
    }

    /// The console of a run that users can attach to.
    fn console(&self, task: &Assignment, log: &Arc<dyn Output>) -> Option<RunConsole> {
        let (streams, run) = (task.grant.streams?, (task.service, task.task));
        let guest_log = match self.engine.tenants().zip(task.grant.tenant.as_deref()) {
            Some((tenants, own)) => tenants.get(own).limit_log(log.clone()),
            None => log.clone(),
        };
        Some(self.present.consoles.open(run, streams, log.clone(), &guest_log))
    }
}

/// Reports the health of a run, from when its app has loaded.
fn check_health(
    task: Id<Task>,
    run: u64,
    grant: Option<HealthGrant>,
    patient: Patient,
    sender: mpsc::Sender<Event>,
) -> AbortOnDropHandle<()> {
    let report = async move |found: Finding| {
        // The loop is gone only when the node stops.
        let _ = sender.send(Event::Health { task, run, found }).await;
    };
    spawn(async move {
        patient.running.loaded().await;
        health::watch(grant, patient, report).await;
    })
}

/// Reports the end of a run, and until then the published ports that a server does not listen on.
async fn report_end(
    id: Id<Task>,
    (running, abort): (Arc<dyn Running>, Option<watch::Receiver<Option<Outcome>>>),
    server: Option<Arc<Member>>,
    sender: mpsc::Sender<Event>,
) {
    let aborted = async { abort?.wait_for(Option::is_some).await.ok()?.clone() };
    let outcome = tokio::select! {
        outcome = running.wait() => outcome,
        Some(outcome) = aborted => {
            running.stop(Duration::ZERO).await;
            outcome
        }
        never = report_mismatch(id, server, &sender) => match never {},
    };
    let _ = sender.send(Event::Ended(id, outcome)).await;
}

/// Compares a server's listeners with its published ports whenever it has opened some.
async fn report_mismatch(
    id: Id<Task>,
    server: Option<Arc<Member>>,
    sender: &mpsc::Sender<Event>,
) -> Infallible {
    let Some(server) = server else { std::future::pending::<!>().await };
    let mut changes = server.changes();
    changes.mark_changed();
    loop {
        // The sender lives as long as the server.
        let _ = changes.changed().await;
        tokio::time::sleep(LISTENERS_SETTLE).await;
        let _ = sender.send(Event::Mismatch(id, server.port_mismatch())).await;
    }
}

/// Waits until a task has had no open connection for `grace`. Without one, it waits forever.
async fn idle_for(load: &Load, grace: Option<Duration>) {
    let Some(grace) = grace else { return std::future::pending().await };
    while load.is_busy() {
        tokio::time::sleep(IDLE_CHECK_EVERY).await;
    }
    tokio::time::sleep(grace).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ingress::balance::Loads;

    #[tokio::test(start_paused = true)]
    async fn the_idle_grace_period_starts_when_the_last_connection_closes() {
        let loads = Loads::new(Id::from_u128(1));
        let load = loads.load(Id::from_u128(2));
        let connection = loads.begin(&load);
        let start = Instant::now();
        let close = async {
            tokio::time::sleep(Duration::from_secs(60)).await;
            drop(connection);
        };
        tokio::join!(idle_for(&load, Some(Duration::from_secs(10))), close);
        assert_eq!(start.elapsed().as_secs(), 70);
    }
}
