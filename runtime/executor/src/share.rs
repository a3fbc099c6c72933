//! The executor's scheduler, as a pure data structure.
//!
//! Jobs belong to groups (a task is a group, and its requests are jobs), and CPU time is shared
//! between groups. The caller passes the time in; nothing here measures or waits.
//!
//! - Each group has a *virtual time*: the CPU time that it used, divided by its weight. The group
//!   with the lowest runs next, so groups that are always runnable get CPU time in proportion to
//!   their weights. A group that slept keeps at most [`CREDIT`] of its unused time.
//! - A group that sometimes idles gets extra weight until it has been busy for [`BOOST_TIME_MAX`].
//!   Otherwise a service that needs exactly its fair share could never catch up after a delay. A
//!   group that is always runnable does not get this boost.
//! - A group with a quota gets that much CPU time in each [`PERIOD`], and is then parked until the
//!   next one. A guest runs until it yields, so it can overdraw. The excess is deducted from later
//!   periods, which makes the quota exact over time.
//! - Within a group, jobs take turns, except that short ones which have begun go first. Otherwise
//!   every queued request would get an instance before an earlier one gives its own back.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use skep_api::NanoCpus;

use crate::job::Polled;

/// Nanoseconds, of CPU time or since the executor started.
pub(crate) type Nanos = u64;

/// The period of a quota, as for Docker's `--cpus` (`cpu.cfs_period_us`).
pub(crate) const PERIOD: Nanos = 100_000_000;
/// The head start in CPU time of a group that slept. A few requests' worth lets a service respond
/// at once beside busy loops, and is too little to reward sleeping.
pub(crate) const CREDIT: Nanos = 10_000_000;
/// The CPU time after which a group that never idles counts as always runnable. A service that was
/// delayed by half a second has caught up by then.
pub(crate) const BOOST_TIME_MAX: Nanos = 1_000_000_000;
/// How far in CPU time a running group must be ahead of a runnable one to be preempted. With less,
/// equal groups would switch constantly.
pub(crate) const LEAD_MIN: Nanos = 1_000_000;
/// The CPU time up to which a job counts as short: two time slices. This bounds how long it can keep
/// the rest of its group waiting.
pub(crate) const SHORT_JOB_MAX: Nanos = 10_000_000;
/// The weight of a group without a reservation, and the minimum weight. Fifty such groups weigh as
/// much as one reserved CPU, so reservations can be honoured.
pub(crate) const WEIGHT_DEFAULT: NanoCpus = NanoCpus(20_000_000);

/// The offset between the periods of two groups, so that parked groups do not all resume at once.
const STAGGER: Nanos = 7_300_000;

const CPU: u128 = 1_000_000_000;

/// A group's weight and quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    weight: NanoCpus,
    quota: Option<NanoCpus>,
}

impl Share {
    /// The share of a task with a CPU limit and a reservation. Zero stands for none.
    pub fn new(limit: NanoCpus, reserved: NanoCpus) -> Self {
        Self { weight: reserved.max(WEIGHT_DEFAULT), quota: (limit.0 > 0).then_some(limit) }
    }

    /// The share while its group sometimes idles: 50% more weight if it has no reservation.
    fn boosted(self) -> Self {
        // A constant, not a factor, so that other groups still get their reservations.
        let weight = self.weight.0.saturating_add(WEIGHT_DEFAULT.0 / 2);
        Self { weight: NanoCpus(weight), ..self }
    }

    /// Converts CPU time to virtual time.
    fn virtual_time(self, cpu: Nanos) -> u64 {
        saturate(u128::from(cpu) * CPU / u128::from(self.weight.0))
    }

    /// The CPU time of one period.
    fn allowance(self) -> Option<Nanos> {
        let of_period = |quota: NanoCpus| saturate(u128::from(quota.0) * u128::from(PERIOD) / CPU);
        // With an allowance of zero, an overdraft would never be repaid.
        self.quota.map(|quota| of_period(quota).max(1))
    }
}

fn saturate(value: u128) -> u64 {
    u64::try_from(value).unwrap_or(u64::MAX)
}

/// A group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupId(u64);

/// What to do next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Pick<J> {
    /// Run this job, then [`charge`](Shares::charge) its group.
    Run(GroupId, J),
    /// Nothing can run before that moment, or before a job is pushed.
    Wait(Option<Nanos>),
}

/// Whether a runnable job should wait for a free thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// It should wait.
    Waits,
    /// A running group has had clearly more CPU time, and should yield now.
    Preempts,
}

/// All groups and their runnable jobs.
#[derive(Debug)]
pub(crate) struct Shares<J> {
    groups: BTreeMap<GroupId, Group<J>>,
    /// Groups with jobs, by virtual time.
    ready: BTreeSet<(u64, GroupId)>,
    /// Groups out of quota with jobs, by the end of their period.
    parked: BTreeSet<(Nanos, GroupId)>,
    /// The highest virtual time of a group that was picked. It only rises.
    floor: u64,
    /// The running jobs of all groups.
    running: usize,
    added: u64,
}

#[derive(Debug)]
struct Group<J> {
    share: Share,
    virtual_time: u64,
    /// The used part of this period's allowance, including overdrafts of earlier periods.
    used: Nanos,
    period_end: Nanos,
    /// The CPU time that it has used since it was last idle.
    busy_for: Nanos,
    /// How long it has been parked in total.
    parked_for: Nanos,
    jobs: VecDeque<J>,
    /// How many jobs at the front are short and have begun.
    resumed: usize,
    running: usize,
    place: QueueState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum QueueState {
    /// It has no queued job.
    Unqueued,
    Ready,
    Parked(Nanos),
}

impl<J> Default for Shares<J> {
    fn default() -> Self {
        Self {
            groups: BTreeMap::new(),
            ready: BTreeSet::new(),
            parked: BTreeSet::new(),
            floor: 0,
            running: 0,
            added: 0,
        }
    }
}

impl<J> Shares<J> {
    /// A new group.
    pub(crate) fn add(&mut self, share: Share) -> GroupId {
        let id = GroupId(self.added);
        self.added += 1;
        let group = Group {
            share,
            virtual_time: self.floor,
            used: 0,
            period_end: id.0.wrapping_mul(STAGGER) % PERIOD,
            // It gets the extra weight only after it has been idle once.
            busy_for: BOOST_TIME_MAX,
            parked_for: 0,
            jobs: VecDeque::new(),
            resumed: 0,
            running: 0,
            place: QueueState::Unqueued,
        };
        self.groups.insert(id, group);
        id
    }

    /// Removes a group, and returns its queued jobs.
    pub(crate) fn remove(&mut self, id: GroupId) -> VecDeque<J> {
        let jobs = self.drain(id);
        self.groups.remove(&id);
        jobs
    }

    /// Removes the queued jobs of a group.
    pub(crate) fn drain(&mut self, id: GroupId) -> VecDeque<J> {
        let Some(group) = self.groups.get_mut(&id) else { return VecDeque::new() };
        let jobs = std::mem::take(&mut group.jobs);
        group.resumed = 0;
        self.place(id, QueueState::Unqueued);
        jobs
    }

    /// Removes all queued jobs.
    pub(crate) fn drain_all(&mut self) -> Vec<J> {
        let ids: Vec<_> = self.groups.keys().copied().collect();
        ids.into_iter().flat_map(|id| self.drain(id)).collect()
    }

    /// Queues a job that has `used` this much CPU time. Returns it if its group has been removed.
    pub(crate) fn push(&mut self, id: GroupId, job: J, used: Nanos) -> Result<Urgency, J> {
        let Some(group) = self.groups.get_mut(&id) else { return Err(job) };
        if (1..SHORT_JOB_MAX).contains(&used) {
            group.jobs.insert(group.resumed, job);
            group.resumed += 1;
        } else {
            group.jobs.push_back(job);
        }
        if group.place == QueueState::Unqueued {
            group.limit_credit(self.floor);
            self.place(id, QueueState::Ready);
        }
        Ok(self.urgency(id))
    }

    /// Counts a new job as running without queueing it, if it would overtake no other job. It must then
    /// be [charged](Self::charge).
    pub(crate) fn skip_queue(&mut self, id: GroupId, now: Nanos, has_idle_thread: bool) -> bool {
        let Some(group) = self.groups.get_mut(&id) else { return false };
        let others_run = self.running > group.running;
        let is_parked = matches!(group.place, QueueState::Parked(_));
        if !self.ready.is_empty()
            || (others_run && !has_idle_thread)
            || is_parked
            || group.out_of_quota(now).is_some()
        {
            return false;
        }
        group.limit_credit(self.floor);
        group.running += 1;
        self.running += 1;
        self.floor = self.floor.max(group.virtual_time);
        true
    }

    /// The job to run now.
    pub(crate) fn pick(&mut self, now: Nanos) -> Pick<J> {
        while let Some((end, id)) = self.parked.first().copied().filter(|(end, _)| *end <= now) {
            self.parked.remove(&(end, id));
            self.set_place(id, QueueState::Unqueued);
            self.place(id, QueueState::Ready);
        }
        while let Some((virtual_time, id)) = self.ready.first().copied() {
            let Some(group) = self.groups.get_mut(&id) else { break };
            if let Some(until) = group.out_of_quota(now) {
                group.parked_for = group.parked_for.saturating_add(until.saturating_sub(now));
                self.place(id, QueueState::Parked(until));
                continue;
            }
            let Some(job) = group.jobs.pop_front() else {
                self.place(id, QueueState::Unqueued);
                continue;
            };
            group.resumed = group.resumed.saturating_sub(1);
            group.running += 1;
            self.running += 1;
            let is_last = group.jobs.is_empty();
            self.floor = self.floor.max(virtual_time);
            if is_last {
                self.place(id, QueueState::Unqueued);
            }
            return Pick::Run(id, job);
        }
        Pick::Wait(self.parked.first().map(|(end, _)| *end))
    }

    /// How long a group's quota has delayed its jobs, including the rest of the current wait.
    pub(crate) fn parked_for(&self, id: GroupId) -> Nanos {
        self.groups.get(&id).map_or(0, |group| group.parked_for)
    }

    /// Whether a job waits for a thread.
    pub(crate) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// When the next parked group may resume.
    pub(crate) fn next_due(&self) -> Option<Nanos> {
        self.parked.first().map(|(end, _)| *end)
    }

    /// Charges a picked job's CPU time. The job is now idle, or is pushed again.
    pub(crate) fn charge(&mut self, id: GroupId, cpu: Nanos, polled: Polled) {
        self.running = self.running.saturating_sub(1);
        let Some(group) = self.groups.get_mut(&id) else { return };
        let place = group.place;
        if place == QueueState::Ready {
            self.place(id, QueueState::Unqueued);
        }
        if let Some(group) = self.groups.get_mut(&id) {
            group.running = group.running.saturating_sub(1);
            group.used = group.used.saturating_add(cpu);
            let is_boosted = group.busy_for < BOOST_TIME_MAX;
            let share = if is_boosted { group.share.boosted() } else { group.share };
            let passed = share.virtual_time(cpu);
            group.virtual_time = group.virtual_time.saturating_add(passed);
            let rests = polled == Polled::Idle && group.running == 0 && group.jobs.is_empty();
            group.busy_for = if rests { 0 } else { group.busy_for.saturating_add(cpu) };
        }
        if place == QueueState::Ready {
            self.place(id, QueueState::Ready);
        }
    }

    /// Whether a running group is unfairly far ahead of this one.
    fn urgency(&self, id: GroupId) -> Urgency {
        let Some(group) = self.groups.get(&id) else { return Urgency::Waits };
        // A running group was at or below the floor when it was picked.
        let is_behind =
            group.virtual_time.saturating_add(group.share.virtual_time(LEAD_MIN)) <= self.floor;
        let may_run = group.place == QueueState::Ready;
        if is_behind && may_run { Urgency::Preempts } else { Urgency::Waits }
    }

    fn place(&mut self, id: GroupId, place: QueueState) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        match group.place {
            QueueState::Ready => self.ready.remove(&(group.virtual_time, id)),
            QueueState::Parked(end) => self.parked.remove(&(end, id)),
            QueueState::Unqueued => false,
        };
        match place {
            QueueState::Ready => self.ready.insert((group.virtual_time, id)),
            QueueState::Parked(end) => self.parked.insert((end, id)),
            QueueState::Unqueued => false,
        };
        group.place = place;
    }

    fn set_place(&mut self, id: GroupId, place: QueueState) {
        if let Some(group) = self.groups.get_mut(&id) {
            group.place = place;
        }
    }
}

impl<J> Group<J> {
    /// Takes away what a group that slept has gained beyond [`CREDIT`]. It must not be queued.
    fn limit_credit(&mut self, floor: u64) {
        if self.running == 0 {
            let earliest = floor.saturating_sub(self.share.virtual_time(CREDIT));
            self.virtual_time = self.virtual_time.max(earliest);
        }
    }

    /// When it may run again, if it has used up its quota.
    fn out_of_quota(&mut self, now: Nanos) -> Option<Nanos> {
        let allowance = self.share.allowance()?;
        if now >= self.period_end {
            let periods = 1 + (now - self.period_end) / PERIOD;
            self.used = self.used.saturating_sub(periods.saturating_mul(allowance));
            self.period_end = now - (now - self.period_end) % PERIOD + PERIOD;
        }
        if self.used < allowance {
            return None;
        }
        // Repaying the overdraft may take whole periods.
        let owed = (self.used - allowance) / allowance;
        Some(self.period_end.saturating_add(owed.saturating_mul(PERIOD)))
    }
}

#[cfg(test)]
mod tests;
