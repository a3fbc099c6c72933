//! A node's worker: the real wanted set and step machine, fake sandboxes.
//!
//! This simulates the core's shell in virtual time: it advances a task until the
//! core says wait, reports the latest statuses, and loses its memory when its process exits.

mod updates;

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    Assignments, AssignmentsKind, Digest, ExitInfo, Id, Node, Task, TaskError, TaskReport,
    TaskState, TaskStatus, Time,
};
use skep_worker_core::{
    Contact, Ending, Kept, Observed, RECALL_AFTER, Run, Schedules, Step, WantedSet,
};

use crate::chance::Chance;
use crate::machine::Machine;
use crate::sandbox::{Image, Luck};

/// The tasks of one node, as its process knows them.
#[derive(Default)]
pub(crate) struct Worker {
    wanted: WantedSet,
    tasks: BTreeMap<Id<Task>, Entry>,
    outbox: BTreeMap<Id<Task>, TaskStatus>,
    compiled: BTreeSet<Digest>,
    contact: Contact,
    /// The cached assignments, and when they apply unless a manager responds first.
    recall: Option<(Time, Kept)>,
    /// The last contact with managers, while they are unreachable.
    heard_at: Time,
    /// How far its clock is ahead of the cluster's.
    skew_ms: u64,
    /// The sandboxes' events since they were last collected.
    progress: BTreeMap<Id<Task>, Progress>,
    /// Whether its link is cut in a way that also fails downloads.
    pub(crate) cannot_fetch: bool,
    pub(crate) schedules: Schedules,
    pub(crate) machine: Machine,
    pub(crate) updates: updates::Updates,
}

/// How far a sandbox has got, whatever was reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Progress {
    Started,
    /// It exited with 0.
    Succeeded,
}

struct Entry {
    seen: Observed,
    /// Its sandbox's next spontaneous event.
    next: Option<(Time, Happens)>,
    wake: Option<Time>,
}

enum Happens {
    Prepared(Result<(), (String, skep_worker_core::Cause)>, Option<Digest>),
    Ended(Ending),
    Stopped(ExitInfo),
}

/// A worker's context for one turn.
pub(crate) struct Turn<'a> {
    pub(crate) now: Time,
    pub(crate) luck: Luck,
    pub(crate) chance: &'a mut Chance,
    /// Events for the log.
    pub(crate) said: &'a mut Vec<String>,
}

impl Worker {
    /// Starts a process; `compiled` and `cached` come from its disk.
    pub(crate) fn start(
        now: Time,
        skew_ms: u64,
        compiled: BTreeSet<Digest>,
        cached: Option<Kept>,
    ) -> Self {
        let recall = cached.map(|cached| (now.after(RECALL_AFTER), cached));
        Self { skew_ms, compiled, recall, ..Self::default() }
    }

    /// The cached assignments on its disk when the process exits.
    pub(crate) fn cached(&self, now: Time) -> Kept {
        match &self.recall {
            Some((_, cached)) => cached.clone(),
            None => {
                let heard_at = if self.contact == Contact::Managed { now } else { self.heard_at };
                let newest = |task| self.tasks.get(&task).map(|entry| entry.seen.status.clone());
                self.wanted.keep(heard_at, now, newest)
            }
        }
    }

    /// Its assignments.
    pub(crate) fn wanted(&self) -> &WantedSet {
        &self.wanted
    }

    pub(crate) fn compiled(&self) -> &BTreeSet<Digest> {
        &self.compiled
    }

    /// Applies a message of the assignments stream.
    pub(crate) fn assigned(&mut self, message: Assignments, turn: &mut Turn<'_>) {
        let is_complete = message.kind == AssignmentsKind::Complete;
        self.recall = None;
        let was_recalled = self.wanted.is_recalled();
        let affected = self.wanted.apply(message);
        if was_recalled {
            self.meet();
        }
        self.look_at(&affected.tasks, turn);
        if is_complete {
            self.report_missed_statuses();
        }
    }

    fn look_at(&mut self, tasks: &BTreeSet<Id<Task>>, turn: &mut Turn<'_>) {
        for id in tasks {
            if let Some(task) = self.wanted.task(*id) {
                let contact = self.contact;
                self.tasks.entry(*id).or_insert_with(|| Entry {
                    seen: Observed { contact, ..Observed::new(task) },
                    next: None,
                    wake: None,
                });
            }
            self.schedules.follow(&self.wanted, *id);
            self.advance(*id, turn);
        }
    }

    /// Applies the cached assignments, because no manager has responded since the start.
    fn recall(&mut self, node: Id<Node>, turn: &mut Turn<'_>) {
        let Some((_, cached)) = self.recall.take_if(|(at, _)| *at <= turn.now) else { return };
        turn.said.push("goes by what it kept".to_owned());
        self.contact = Contact::CutOff;
        let affected = self.wanted.recall(cached, node);
        self.look_at(&affected.tasks, turn);
    }

    /// Managers are back after a start without them.
    fn meet(&mut self) {
        self.contact = Contact::Managed;
        for task in self.wanted.tasks() {
            if let Some(entry) = self.tasks.get_mut(&task.task) {
                entry.seen.meet(&task.status);
            }
        }
        self.tasks.values_mut().for_each(|entry| entry.seen.contact = Contact::Managed);
    }

    /// Statuses that managers do not have: reports may be lost with a manager or a session.
    fn report_missed_statuses(&mut self) {
        for task in self.wanted.tasks() {
            let Some(entry) = self.tasks.get(&task.task) else { continue };
            let status = &entry.seen.status;
            let is_same = TaskStatus { at: task.status.at, ..status.clone() } == task.status;
            if !is_same && status.state >= task.status.state {
                self.outbox.entry(task.task).or_insert_with(|| status.clone());
            }
        }
    }

    /// Managers can be reached, or not any more.
    pub(crate) fn contact(&mut self, contact: Contact, turn: &mut Turn<'_>) {
        // A node that runs from its cache stays offline until it receives assignments.
        if self.contact == contact || self.wanted.is_recalled() {
            return;
        }
        self.contact = contact;
        if contact == Contact::CutOff {
            self.heard_at = turn.now;
        }
        for id in self.tasks.keys().copied().collect::<Vec<_>>() {
            if let Some(entry) = self.tasks.get_mut(&id) {
                entry.seen.contact = contact;
            }
            self.advance(id, turn);
        }
    }

    /// Processes the events that are due.
    pub(crate) fn pass(&mut self, node: Id<Node>, turn: &mut Turn<'_>) {
        self.recall(node, turn);
        self.settle_updates(turn);
        self.settle_slots(node, turn);
        for id in self.tasks.keys().copied().collect::<Vec<_>>() {
            let Some(entry) = self.tasks.get_mut(&id) else { continue };
            let due = |at: &Time| *at <= turn.now;
            let happens = entry.next.take_if(|(at, _)| due(at));
            let woken = entry.wake.take_if(|at| due(at));
            if happens.is_none() && woken.is_none() {
                continue;
            }
            let at = turn.now.after(std::time::Duration::from_millis(self.skew_ms));
            match happens.map(|(_, happens)| happens) {
                Some(Happens::Prepared(Ok(()), Some(digest)))
                    if self.cannot_fetch && !self.compiled.contains(&digest) =>
                {
                    // The download keeps trying, or gives up.
                    if turn.chance.permille(900) {
                        let retry_at = turn.now.after(turn.chance.millis(1_000, 5_000));
                        entry.next = Some((retry_at, Happens::Prepared(Ok(()), Some(digest))));
                    } else {
                        let (why, cause) = ("no link", skep_worker_core::Cause::Passing);
                        entry.seen.run = Run::Refused { why: TaskError::new(why, None), cause, at };
                    }
                }
                Some(Happens::Prepared(Ok(()), digest)) => {
                    self.compiled.extend(digest);
                    entry.seen.run = Run::Prepared;
                }
                Some(Happens::Prepared(Err((why, cause)), _)) => {
                    entry.seen.run = Run::Refused { why: TaskError::new(why, None), cause, at };
                }
                Some(Happens::Ended(how)) => {
                    if matches!(how, Ending::Exited(0)) {
                        self.progress.insert(id, Progress::Succeeded);
                    }
                    entry.seen.run = Run::Ended { how, at };
                }
                Some(Happens::Stopped(exit)) => entry.seen.run = Run::Stopped(Some(exit)),
                None => {}
            }
            self.advance(id, turn);
            self.settle_slots(node, turn);
        }
    }

    fn settle_schedules(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now.after(std::time::Duration::from_millis(self.skew_ms));
        loop {
            let seen = |id| self.tasks.get(&id).map(|entry| &entry.seen);
            let times = (self.machine.date(turn.now), turn.now, now);
            let tasks = self.schedules.settle(&self.wanted, times, seen, &mut self.machine).tasks;
            if tasks.is_empty() {
                return;
            }
            tasks.into_iter().for_each(|id| self.advance(id, turn));
        }
    }

    fn settle_slots(&mut self, node: Id<Node>, turn: &mut Turn<'_>) {
        let now = turn.now.after(std::time::Duration::from_millis(self.skew_ms));
        loop {
            let seen = |id| self.tasks.get(&id).map(|entry| &entry.seen);
            let Some(affected) = self.wanted.settle_slots(node, self.contact, now, seen) else {
                return self.settle_schedules(turn);
            };
            self.look_at(&affected.tasks, turn);
        }
    }

    /// Makes a sandbox that runs end in this way.
    pub(crate) fn end_run(&mut self, id: Id<Task>, how: Ending, now: Time) {
        if let Some(entry) = self.tasks.get_mut(&id).filter(|entry| entry.seen.run == Run::Running)
        {
            entry.next = Some((now, Happens::Ended(how)));
        }
    }

    /// Takes the steps of a task until it has to wait.
    fn advance(&mut self, id: Id<Task>, turn: &mut Turn<'_>) {
        let skew = std::time::Duration::from_millis(self.skew_ms);
        loop {
            let seen = |id| self.tasks.get(&id).map(|entry| &entry.seen);
            let times = (turn.now, turn.now.after(skew));
            let step = seen(id).and_then(|own| self.schedules.step(&self.wanted, id, times, own));
            let step = step.or_else(|| self.wanted.step(id, times, seen));
            let step = step.filter(|step| !self.is_locked_out(id, step, turn.now));
            let Some((step, entry)) = step.zip(self.tasks.get_mut(&id)) else { return };
            match step {
                Step::Report(status) => {
                    let TaskStatus { state, message, err, .. } = &status;
                    turn.said.push(format!("{id} {} ({message}) {err:?}", state.name()));
                    self.outbox.insert(id, status.clone());
                    entry.seen.status = status;
                }
                Step::Restart(status) => {
                    turn.said.push(format!("{id} restarts by itself: {:?}", status.err));
                    self.outbox.insert(id, status.clone());
                    entry.seen.restart(status);
                }
                Step::Hold(status) => {
                    turn.said.push(format!("{id} {}", status.err));
                    self.outbox.insert(id, status.clone());
                    entry.seen.hold(status);
                }
                Step::Prepare => self.prepare(id, turn),
                Step::Start => self.start_run(id, turn),
                Step::Stop { grace } => stop(entry, self.wanted.task(id), grace, turn),
                Step::Remove => {
                    self.tasks.remove(&id);
                    self.outbox.remove(&id);
                }
                Step::Wait(until) => {
                    // The core uses this node's clock.
                    let until = until.map(|at| {
                        Time::from_nanos(at.since(Time::ZERO.after(skew)).as_nanos() as u64)
                    });
                    let lent = self.wanted.lent_for(id, turn.now).map(|left| turn.now.after(left));
                    entry.wake = until.into_iter().chain(lent).min();
                    return;
                }
            }
        }
    }

    fn prepare(&mut self, id: Id<Task>, turn: &mut Turn<'_>) {
        let (Some(entry), Some(task)) = (self.tasks.get_mut(&id), self.wanted.task(id)) else {
            return;
        };
        let recorded = task.grant.storage.recorded_volumes.clone();
        if self
            .machine
            .volumes
            .as_ref()
            .is_some_and(|all| recorded.iter().any(|it| !all.contains(it)))
        {
            let at = turn.now.after(std::time::Duration::from_millis(self.skew_ms));
            let (why, cause) = ("a volume is missing", skep_worker_core::Cause::Missing);
            entry.seen.run = Run::Refused { why: TaskError::new(why, None), cause, at };
            return;
        }
        let (image, digest) = Image::parse(&task.grant.image);
        let compiled = digest.is_some_and(|digest| self.compiled.contains(&digest));
        let (time, result) = image.prepare(turn.chance, turn.luck, compiled);
        entry.seen.run = Run::Preparing;
        entry.next = Some((turn.now.after(time), Happens::Prepared(result, digest)));
    }

    fn start_run(&mut self, id: Id<Task>, turn: &mut Turn<'_>) {
        let (Some(entry), Some(task)) = (self.tasks.get_mut(&id), self.wanted.task(id)) else {
            return;
        };
        let (image, _) = Image::parse(&task.grant.image);
        if (image, turn.luck) == (Image::Unready, Luck::Bad) {
            let at = turn.now.after(std::time::Duration::from_millis(self.skew_ms));
            entry.seen.run = Run::Ended { how: Ending::Exited(1), at };
            return;
        }
        self.progress.insert(id, Progress::Started);
        let is_job = task.desired == TaskState::Complete || self.schedules.has(id);
        self.machine.starts.extend(is_job.then(|| (id, self.schedules.run_of(id))));
        let ends = image.run(turn.chance, turn.luck, is_job);
        entry.next = ends.map(|(after, how)| (turn.now.after(after), Happens::Ended(how)));
        entry.seen.run = Run::Running;
    }

    /// The pending reports for managers.
    pub(crate) fn reports(&mut self, now: Time) -> Vec<TaskReport> {
        let seen_at = now.after(std::time::Duration::from_millis(self.skew_ms));
        let reports = std::mem::take(&mut self.outbox).into_iter();
        reports.map(|(task, status)| TaskReport { task, status, seen_at }).collect()
    }

    /// Requeues reports that may not have arrived, unless newer ones exist.
    pub(crate) fn requeue(&mut self, reports: Vec<TaskReport>) {
        for TaskReport { task, status, .. } in reports {
            if self.tasks.contains_key(&task) {
                self.outbox.entry(task).or_insert(status);
            }
        }
    }

    pub(crate) fn has_reports(&self) -> bool {
        !self.outbox.is_empty()
    }

    /// The tasks whose sandboxes run here, those included that are told to stop.
    pub(crate) fn running(&self) -> impl Iterator<Item = Id<Task>> {
        let runs = |entry: &Entry| matches!(entry.seen.run, Run::Running | Run::Stopping);
        self.tasks.iter().filter(move |(_, entry)| runs(entry)).map(|(id, _)| *id)
    }

    /// The tasks that are reported as running, but have yet to run again.
    pub(crate) fn resuming(&self) -> BTreeSet<Id<Task>> {
        let all = self.tasks.iter().filter(|(_, it)| it.seen.is_resuming()).map(|(id, _)| *id);
        all.filter(|id| !self.schedules.has(*id)).collect()
    }

    pub(crate) fn take_progress(&mut self) -> BTreeMap<Id<Task>, Progress> {
        std::mem::take(&mut self.progress)
    }

    /// When something happens here next.
    pub(crate) fn next(&self) -> Option<Time> {
        let times =
            |entry: &Entry| entry.next.as_ref().map(|(at, _)| *at).into_iter().chain(entry.wake);
        let recall = self.recall.as_ref().map(|(at, _)| *at);
        self.tasks.values().flat_map(times).chain(recall).min()
    }

    /// Skips a period in which nothing happened on this node.
    pub(crate) fn sleep(&mut self, by: std::time::Duration) {
        for entry in self.tasks.values_mut() {
            if let Some((at, _)) = &mut entry.next {
                *at = at.after(by);
            }
        }
    }

    /// Whether a secret is known here.
    pub(crate) fn knows(&self, secret: Id<skep_api::Secret>) -> bool {
        self.wanted.secret(secret).is_some()
    }

    /// A node's id is not part of its worker; for the log.
    pub(crate) fn name(node: Id<Node>) -> String {
        format!("n{:.4}", node.to_string())
    }
}

fn stop(
    entry: &mut Entry,
    task: Option<&skep_api::Assignment>,
    grace: std::time::Duration,
    turn: &mut Turn<'_>,
) {
    if entry.seen.run == Run::Preparing {
        entry.seen.run = Run::Stopped(None);
        entry.next = None;
        return;
    }
    let image = task.map_or(Image::Hang, |task| Image::parse(&task.grant.image).0);
    let (time, code) = image.stop(turn.chance, grace);
    entry.seen.run = Run::Stopping;
    entry.next = Some((turn.now.after(time), Happens::Stopped(ExitInfo { code })));
}
