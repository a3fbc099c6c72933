//! The runs of one job on this node.
//!
//! | situation | result |
//! |---|---|
//! | a run is due | the newest prepared task performs it; one run stands for all that are overdue |
//! | ... for over a minute, with `missed: skip` | it is recorded as missed |
//! | ... and the active run only waits for a retry | that run has failed, and the new one starts |
//! | ... and the active run works | by `overlap`: skipped, queued, or it replaces that run |
//! | ... and the clock is not set, secrets are missing, or the journal fails | it stays due |
//! | the task of a forced update is prepared | a run starts, and replaces the active one |
//! | an attempt fails | another one, by the restart policy |
//! | an attempt cannot start yet, as when its device is in use | another one, which does not count |
//! | a task has no active run, and a newer one is prepared | it ends |

use skep_api::membership::is_clock_set;
use skep_api::{
    Assignment, Id, NodeRuns, Overlap, RunState, Schedule, ScheduleGrant, Task, TaskState, Time,
    Timetable, zoned_time,
};

use super::steps::Order;
use super::{CHECK_EVERY, dates};
use crate::step::{RESTARTS_KEPT_MAX, may_restart, restart_delay};
use crate::{Cause, Observed, RETRY_DELAY, Run, WantedSet, Withheld};

/// Keeps a record below [`NodeRuns::BYTES_MAX`], also if each character is escaped.
const FAILURE_CHARS_MAX: usize = 400;

/// All standing tasks of a job, including those that end.
type Tasks<'a> = [(Id<Task>, &'a Observed)];
type Save<'a> = dyn FnMut(&NodeRuns) -> Result<(), String> + 'a;

/// A standing task that managers want and that has not ended.
pub(super) struct Member<'a> {
    pub(super) task: &'a Assignment,
    pub(super) seen: &'a Observed,
    grant: &'a ScheduleGrant,
    withheld: Option<Withheld>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Job {
    runs: NodeRuns,
    /// The content of the journal.
    saved: NodeRuns,
    /// Why the last save failed, and when to try again.
    unsaved: Option<(String, Time)>,
    /// Whether the runs up to now are unknown, because the journal was lost.
    is_lost: bool,
    active: Option<Active>,
    obstacle: String,
    pub(super) wake_at: Time,
    pub(super) ended: Vec<(Id<Task>, Option<String>)>,
}

#[derive(Debug, Clone)]
struct Active {
    task: Id<Task>,
    due: Time,
    /// Why the last attempt failed, and when the next one begins.
    retry: Option<(String, Time)>,
    restarts: Vec<Time>,
}

impl<'a> Member<'a> {
    pub(super) fn new(
        wanted: &'a WantedSet,
        id: Id<Task>,
        seen: &'a Observed,
        expiry: Time,
    ) -> Option<Self> {
        let (task, grant) = wanted.task(id).zip(wanted.schedule(id))?;
        let withheld = match wanted.wanted(id, expiry) {
            crate::Wanted::Withheld(_, why) => Some(why),
            _ => None,
        };
        let is_live = task.desired < TaskState::Shutdown
            && task.kill.is_none()
            && !task.status.state.max(seen.status.state).is_terminal();
        is_live.then_some(Self { task, seen, grant, withheld })
    }
}

/// The task for the next run. `live` is sorted from the oldest.
fn current<'a, 'b>(live: &'a [Member<'b>]) -> Option<&'a Member<'b>> {
    live.iter().rfind(|it| it.seen.status.state >= TaskState::Ready && !it.grant.is_ending)
}

fn is_busy(seen: &Observed) -> bool {
    matches!(seen.run, Run::Running | Run::Stopping)
}

impl Job {
    pub(super) fn new(
        loaded: Result<Option<NodeRuns>, String>,
        all: &Tasks<'_>,
        date: Time,
    ) -> Self {
        let ran = all.iter().find(|(_, seen)| seen.status.state == TaskState::Running);
        let mut job = Self::default();
        match loaded {
            Ok(Some(runs)) => (job.saved, job.runs) = (runs.clone(), runs),
            Ok(None) if ran.is_none() => {}
            lost => {
                let why = lost.err().unwrap_or_else(|| "the file is missing".to_owned());
                job.runs.failure = format!("the node has lost its record of earlier runs: {why}");
                job.is_lost = true;
            }
        }
        let interrupted = job.runs.status.runs.iter().find(|run| run.state == RunState::Running);
        if let Some((run, (task, _))) = interrupted.copied().zip(ran.or(all.first())) {
            job.active = Some(Active::new(*task, run.due));
            job.fail("the node stopped during the run", date.max(run.due));
        }
        job
    }

    pub(super) fn settle(
        &mut self,
        (all, live): (&Tasks<'_>, &[Member<'_>]),
        (date, now): (Time, Time),
        save: &mut Save<'_>,
    ) {
        self.follow_attempt((all, live), (date, now));
        if self.unsaved.as_ref().is_none_or(|(_, retry_at)| *retry_at <= now) {
            // New decisions take effect only once they are saved.
            let mut next = Self { obstacle: String::new(), unsaved: None, ..self.clone() };
            if let Some(member) = current(live) {
                next.obstacle = next.decide(member, (all, live), date).err().unwrap_or_default();
            }
            // A failed save may have reached the disk.
            let is_saved = next.runs == self.saved && self.unsaved.is_none();
            match if is_saved { Ok(()) } else { save(&next.runs) } {
                Ok(()) => *self = Self { saved: next.runs.clone(), ..next },
                Err(why) => self.unsaved = Some((why, now.after(CHECK_EVERY))),
            }
        }
        let next = self.runs.status.next.map(|next| now.after(next.since(date)));
        let retry = self.active.as_ref().and_then(|active| Some(active.retry.as_ref()?.1));
        let moments = next.into_iter().chain(retry).filter(|at| *at > now);
        self.wake_at = moments.fold(now.after(CHECK_EVERY), Time::min);
    }

    /// Ends or repeats the active run, once its attempt is over.
    fn follow_attempt(&mut self, (all, live): (&Tasks<'_>, &[Member<'_>]), times: (Time, Time)) {
        let (Some(active), (date, now)) = (&mut self.active, times) else { return };
        let Some(member) = live.iter().find(|it| it.task.task == active.task) else {
            match all.iter().find(|(id, _)| *id == active.task) {
                Some((_, seen)) if is_busy(seen) => {}
                Some((_, seen)) if seen.status.state == TaskState::Complete => {
                    self.end(RunState::Complete, date);
                }
                _ => self.fail("its task was stopped", date),
            }
            return;
        };
        if let Some(why) = member.withheld {
            return self.fail(&why.to_string(), date);
        }
        if let Some((why, at)) = active.retry.clone() {
            // A retry has the newest version, which may be the fix.
            match current(live) {
                None => self.fail(&why, date),
                Some(next) if at <= now && next.seen.run == Run::Idle => {
                    (active.task, active.retry) = (next.task.task, None);
                }
                Some(_) => {}
            }
            return;
        }
        let why = match &member.seen.run {
            Run::Ended { how, .. } => match how.failure() {
                Some((_, why)) => why.text,
                None => return self.end(RunState::Complete, date),
            },
            Run::Refused { why, cause: Cause::Passing | Cause::Missing, .. } => {
                active.retry = Some((why.text.clone(), now.after(RETRY_DELAY)));
                return;
            }
            Run::Refused { why, .. } => why.text.clone(),
            Run::Stopped(_) => return self.fail("its task was stopped", date),
            _ => return,
        };
        match active.restart_at(member, now) {
            Some(at) => {
                self.runs.failure = describe(&self.runs, active.due, &why);
                active.retry = Some((why, at));
            }
            None => self.fail(&why, date),
        }
    }

    /// Takes up the runs that are due, or says why none is.
    fn decide(
        &mut self,
        member: &Member<'_>,
        (all, live): (&Tasks<'_>, &[Member<'_>]),
        date: Time,
    ) -> Result<(), String> {
        let ScheduleGrant { schedule, since, .. } = member.grant;
        if !is_clock_set(date) {
            return Err("waits for the clock: it is not set".to_owned());
        }
        if let Some(why) = member.withheld {
            return Err(why.to_string());
        }
        let times = Timetable::new(schedule).map_err(|error| error.message)?;
        self.adopt(member, date);
        let forced = live.iter().rfind(|it| it.grant.is_forced).map(|it| it.task.created_at);
        if forced.is_some_and(|at| self.runs.forced_at < at && at <= member.task.created_at) {
            self.runs.forced_at = member.task.created_at;
            self.admit(date, Overlap::Replace, date);
        }
        let can_start = member.seen.run == Run::Idle && !all.iter().any(|(_, it)| is_busy(it));
        if let Some(due) = self.take_due(member.grant, &times, date) {
            self.admit(due, schedule.overlap, date);
        }
        if let Some(due) = self.runs.status.queued.take_if(|_| can_start && self.active.is_none()) {
            self.runs.status.add_run(due, RunState::Running, date);
            self.active = Some(Active::new(member.task.task, due));
        }
        let decided = dates::decided(&self.runs.status.followed, *since, date);
        self.runs.status.next = dates::next(&self.runs.status.followed, &times, decided);
        if decided.since(date) > Schedule::LATE_MAX {
            let decided = zoned_time(decided, &schedule.timezone);
            return Err(format!("waits for the clock: it is behind {decided}"));
        }
        Ok(())
    }

    /// A changed schedule begins now, and so does one whose earlier runs are unknown.
    fn adopt(&mut self, member: &Member<'_>, date: Time) {
        let (Schedule { cron, timezone, .. }, status) =
            (&member.grant.schedule, &mut self.runs.status);
        if std::mem::take(&mut self.is_lost) {
            dates::cover(&mut status.followed, (Time::ZERO, date));
            self.runs.forced_at = member.task.created_at;
        } else if !status.cron.is_empty() && (&status.cron, &status.timezone) != (cron, timezone) {
            dates::cover(&mut status.followed, (date, date));
        }
        status.cron.clone_from(cron);
        status.timezone.clone_from(timezone);
    }

    /// Decides the runs up to `date`, and returns the one to start.
    fn take_due(&mut self, grant: &ScheduleGrant, times: &Timetable, date: Time) -> Option<Time> {
        let ranges = &mut self.runs.status.followed;
        let decided = dates::decided(ranges, grant.since, date);
        let due = dates::next(ranges, times, decided).filter(|due| *due <= date)?;
        dates::pass(ranges, decided, due, date);
        if grant.schedule.catches_up || date.since(due) <= Schedule::LATE_MAX {
            return Some(due);
        }
        // A run that was queued before the gap is no less late.
        let queued = self.runs.status.queued.take();
        self.omit(queued.unwrap_or(due), RunState::Missed, date);
        times.after(due.after(date.since(due) - Schedule::LATE_MAX)).filter(|at| *at <= date)
    }

    /// Queues or skips a run.
    fn admit(&mut self, due: Time, overlap: Overlap, date: Time) {
        if let Some((why, _)) = self.active.as_ref().and_then(|active| active.retry.clone()) {
            self.fail(&why, date);
        }
        let skipped = match (overlap, self.runs.status.queued) {
            (Overlap::Replace, _) => {
                self.end(RunState::Replaced, date);
                self.runs.status.queued.replace(due)
            }
            (_, None) if overlap == Overlap::Queue || self.active.is_none() => {
                self.runs.status.queued.replace(due)
            }
            _ => Some(due),
        };
        if let Some(due) = skipped {
            self.omit(due, RunState::Skipped, date);
        }
    }

    fn omit(&mut self, due: Time, state: RunState, date: Time) {
        self.runs.status.add_run(due, state, date);
        self.runs.totals.add(state, 1);
    }

    fn fail(&mut self, why: &str, date: Time) {
        if let Some(active) = &self.active {
            self.runs.failure = describe(&self.runs, active.due, why);
        }
        self.end(RunState::Failed, date);
    }

    fn end(&mut self, state: RunState, date: Time) {
        let Some(active) = self.active.take() else { return };
        self.runs.status.end_run(state, date);
        self.runs.totals.add(state, 1);
        if state == RunState::Complete {
            self.runs.failure.clear();
        }
        let line = (state == RunState::Failed).then(|| self.runs.failure.clone());
        self.ended.push((active.task, line));
    }

    /// What `member` does, and the error that its status shows.
    pub(super) fn order(&self, member: &Member<'_>, live: &[Member<'_>]) -> (Order, String) {
        let is_member = |other: &Member<'_>| other.task.task == member.task.task;
        let is_needed = current(live).is_some_and(is_member)
            || live.last().is_some_and(is_member)
            // Its successor owes the run.
            || (member.grant.is_forced && self.runs.forced_at < member.task.created_at);
        let active = self.active.as_ref().filter(|active| active.task == member.task.task);
        let order = match active {
            Some(Active { retry: None, .. }) => Order::Run,
            None if member.grant.is_ending || !is_needed => Order::End,
            _ => Order::Rest,
        };
        let obstacle = Some(self.obstacle()).filter(|text| !text.is_empty());
        (order, obstacle.unwrap_or_else(|| self.runs.failure.clone()))
    }

    fn obstacle(&self) -> String {
        match &self.unsaved {
            Some((why, _)) => format!("waits for the disk: a run cannot be recorded: {why}"),
            None => self.obstacle.clone(),
        }
    }

    pub(super) fn run_of(&self, task: Id<Task>) -> Option<Time> {
        self.active.as_ref().filter(|active| active.task == task).map(|active| active.due)
    }

    pub(super) fn report(&self) -> NodeRuns {
        let mut runs = self.runs.clone();
        runs.status.followed.clear();
        runs.obstacle = self.obstacle();
        runs
    }
}

impl Active {
    fn new(task: Id<Task>, due: Time) -> Self {
        Self { task, due, retry: None, restarts: Vec::new() }
    }

    /// When the attempt after a failed one begins, if the policy allows one.
    fn restart_at(&mut self, member: &Member<'_>, now: Time) -> Option<Time> {
        let mut seen = Observed { restarted: self.restarts.clone(), ..member.seen.clone() };
        seen.status.failures = self.restarts.len() as u64;
        let end = seen.troubled(TaskState::Failed, &Default::default(), now);
        let policy = member.task.restart.as_ref().filter(|it| may_restart(it, &seen, &end))?;
        // A task that is refused at once must not keep the shell's loop busy.
        let at = now.after(restart_delay(policy, &self.restarts, now).max(RETRY_DELAY));
        self.restarts.push(at);
        self.restarts.drain(..self.restarts.len().saturating_sub(RESTARTS_KEPT_MAX));
        Some(at)
    }
}

fn describe(runs: &NodeRuns, due: Time, why: &str) -> String {
    let why = String::from_iter(why.chars().take(FAILURE_CHARS_MAX));
    format!("the run of {} failed: {why}", zoned_time(due, &runs.status.timezone))
}
