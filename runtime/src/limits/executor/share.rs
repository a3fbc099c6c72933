//! Who runs next, and who has had enough: the bookkeeping of the executor, as a pure piece.
//!
//! Jobs belong to groups (a task is a group, its requests are jobs of it), and CPU time is shared
//! between groups. Time is passed in; nothing here measures or waits.
//!
//! - Each group has a *virtual time*: the CPU time it used, divided by its weight. The group that
//!   is furthest behind runs next, so that groups which always want to run get CPU time in
//!   proportion to their weights. Who slept keeps at most [`CREDIT`] of what it did not use.
//! - Who keeps up with its work, so that it rests now and then, weighs a little more until it has been
//!   busy for [`PATIENCE`]. A service that needs just its fair share would else stay late for ever once
//!   something held it up. Who always wants to run has no part in that.
//! - A group with a quota has so much CPU time in each [`PERIOD`]; once that is used up it is parked
//!   until the next one. What it used too much, since a guest runs until it yields, is taken from
//!   the periods that follow: over time the quota is exact.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use skep_api::NanoCpus;

use super::job::Polled;

/// Nanoseconds, of CPU time or since the executor began.
pub(super) type Nanos = u64;

/// Over which quotas are kept: what Docker's `--cpus` means (`cpu.cfs_period_us`).
pub(super) const PERIOD: Nanos = 100_000_000;
/// How much CPU time a group that slept may use before those that did not: a few requests' worth,
/// so that a service answers at once beside busy loops, and little enough that sleeping pays nobody.
pub(super) const CREDIT: Nanos = 10_000_000;
/// How much CPU time a group may use without a rest until it counts as one that always wants to run: a
/// service that was held up for half a second has caught up by then.
pub(super) const PATIENCE: Nanos = 1_000_000_000;
/// By how much CPU time a running group must be ahead of one that wants to run, to be interrupted
/// for it. Smaller, and groups of equal standing would do nothing but take turns.
pub(super) const LEAD_MIN: Nanos = 1_000_000;
/// The weight of a group for which nothing is reserved, and the least one: fifty such weigh as much
/// as one for which a CPU is reserved, so that what is reserved can be had.
pub(super) const WEIGHT_DEFAULT: NanoCpus = NanoCpus(20_000_000);

/// How far the periods of two groups are apart, so that not all that wait go on at one moment.
const STAGGER: Nanos = 7_300_000;

const CPU: u128 = 1_000_000_000;

/// What a group may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Share {
    weight: NanoCpus,
    quota: Option<NanoCpus>,
}

impl Share {
    /// The share of a task that may use `limit` at most, and for which `reserved` is kept free;
    /// zero stands for neither.
    pub(crate) fn new(limit: NanoCpus, reserved: NanoCpus) -> Self {
        Self { weight: reserved.max(WEIGHT_DEFAULT), quota: (limit.0 > 0).then_some(limit) }
    }

    /// The same while its group keeps up with its work: half as much again if nothing is reserved for it.
    fn of_who_keeps_up(self) -> Self {
        // Not in proportion: what is reserved for others can still be had.
        let weight = self.weight.0.saturating_add(WEIGHT_DEFAULT.0 / 2);
        Self { weight: NanoCpus(weight), ..self }
    }

    /// CPU time as virtual time.
    fn virtual_time(self, cpu: Nanos) -> u64 {
        saturate(u128::from(cpu) * CPU / u128::from(self.weight.0))
    }

    /// The CPU time of one period.
    fn allowance(self) -> Option<Nanos> {
        let of_period = |quota: NanoCpus| saturate(u128::from(quota.0) * u128::from(PERIOD) / CPU);
        // Of nothing nothing would ever be repaid.
        self.quota.map(|quota| of_period(quota).max(1))
    }
}

fn saturate(value: u128) -> u64 {
    u64::try_from(value).unwrap_or(u64::MAX)
}

/// A group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupId(u64);

/// What to do next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Pick<J> {
    /// Run this job, then [`charge`](Shares::charge) its group.
    Run(GroupId, J),
    /// Nothing can run before that moment, or before a job is pushed.
    Wait(Option<Nanos>),
}

/// Whether a job that wants to run is to wait for a thread that becomes free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    /// It is.
    Waits,
    /// Somebody runs who had clearly more: that one should yield now.
    Preempts,
}

/// All groups, and the jobs that want to run.
#[derive(Debug)]
pub(super) struct Shares<J> {
    groups: BTreeMap<GroupId, Group<J>>,
    /// Groups with jobs, by virtual time.
    ready: BTreeSet<(u64, GroupId)>,
    /// Groups out of quota with jobs, by the end of their period.
    parked: BTreeSet<(Nanos, GroupId)>,
    /// The virtual time that who runs has reached; it only rises.
    floor: u64,
    added: u64,
}

#[derive(Debug)]
struct Group<J> {
    share: Share,
    virtual_time: u64,
    /// What was used of this period's allowance, and is owed from earlier ones.
    used: Nanos,
    period_end: Nanos,
    /// The CPU time that it used since none of its jobs wanted to run.
    busy_for: Nanos,
    /// How long it was parked in all.
    parked_for: Nanos,
    jobs: VecDeque<J>,
    running: usize,
    place: Place,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    /// No job of it waits.
    Nowhere,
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
            added: 0,
        }
    }
}

impl<J> Shares<J> {
    /// A new group.
    pub(super) fn add(&mut self, share: Share) -> GroupId {
        let id = GroupId(self.added);
        self.added += 1;
        let group = Group {
            share,
            virtual_time: self.floor,
            used: 0,
            period_end: id.0.wrapping_mul(STAGGER) % PERIOD,
            // It has to rest first to be told from one that never does.
            busy_for: PATIENCE,
            parked_for: 0,
            jobs: VecDeque::new(),
            running: 0,
            place: Place::Nowhere,
        };
        self.groups.insert(id, group);
        id
    }

    /// Forgets a group; its jobs that wait are returned.
    pub(super) fn remove(&mut self, id: GroupId) -> VecDeque<J> {
        let jobs = self.drain(id);
        self.groups.remove(&id);
        jobs
    }

    /// Takes out the jobs of a group that wait.
    pub(super) fn drain(&mut self, id: GroupId) -> VecDeque<J> {
        let Some(group) = self.groups.get_mut(&id) else { return VecDeque::new() };
        let jobs = std::mem::take(&mut group.jobs);
        self.place(id, Place::Nowhere);
        jobs
    }

    /// Takes out all jobs that wait.
    pub(super) fn drain_all(&mut self) -> Vec<J> {
        let ids: Vec<_> = self.groups.keys().copied().collect();
        ids.into_iter().flat_map(|id| self.drain(id)).collect()
    }

    /// A job of a group wants to run. One of a group that is gone is given back.
    pub(super) fn push(&mut self, id: GroupId, job: J) -> Result<Urgency, J> {
        let Some(group) = self.groups.get_mut(&id) else { return Err(job) };
        group.jobs.push_back(job);
        if group.place == Place::Nowhere {
            if group.running == 0 {
                let credit = group.share.virtual_time(CREDIT);
                let earliest = self.floor.saturating_sub(credit);
                group.virtual_time = group.virtual_time.max(earliest);
            }
            self.place(id, Place::Ready);
        }
        Ok(self.urgency(id))
    }

    /// The job to run now.
    pub(super) fn pick(&mut self, now: Nanos) -> Pick<J> {
        while let Some((end, id)) = self.parked.first().copied().filter(|(end, _)| *end <= now) {
            self.parked.remove(&(end, id));
            self.set_place(id, Place::Nowhere);
            self.place(id, Place::Ready);
        }
        while let Some((virtual_time, id)) = self.ready.first().copied() {
            let Some(group) = self.groups.get_mut(&id) else { break };
            if let Some(until) = group.out_of_quota(now) {
                group.parked_for = group.parked_for.saturating_add(until.saturating_sub(now));
                self.place(id, Place::Parked(until));
                continue;
            }
            let Some(job) = group.jobs.pop_front() else {
                self.place(id, Place::Nowhere);
                continue;
            };
            group.running += 1;
            let is_last = group.jobs.is_empty();
            self.floor = self.floor.max(virtual_time);
            if is_last {
                self.place(id, Place::Nowhere);
            }
            return Pick::Run(id, job);
        }
        Pick::Wait(self.parked.first().map(|(end, _)| *end))
    }

    /// How long a group's jobs were kept waiting by its quota, until the end of the period that they wait
    /// for now.
    pub(super) fn parked_for(&self, id: GroupId) -> Nanos {
        self.groups.get(&id).map_or(0, |group| group.parked_for)
    }

    /// When the next parked group may go on.
    pub(super) fn next_due(&self) -> Option<Nanos> {
        self.parked.first().map(|(end, _)| *end)
    }

    /// A job that was picked has run for that long, and rests now or is pushed again.
    pub(super) fn charge(&mut self, id: GroupId, cpu: Nanos, polled: Polled) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        let place = group.place;
        if place == Place::Ready {
            self.place(id, Place::Nowhere);
        }
        if let Some(group) = self.groups.get_mut(&id) {
            group.running = group.running.saturating_sub(1);
            group.used = group.used.saturating_add(cpu);
            let keeps_up = group.busy_for < PATIENCE;
            let share = if keeps_up { group.share.of_who_keeps_up() } else { group.share };
            let passed = share.virtual_time(cpu);
            group.virtual_time = group.virtual_time.saturating_add(passed);
            let rests = polled == Polled::Rests && group.running == 0 && group.jobs.is_empty();
            group.busy_for = if rests { 0 } else { group.busy_for.saturating_add(cpu) };
        }
        if place == Place::Ready {
            self.place(id, Place::Ready);
        }
    }

    /// Whether a group that runs is further ahead of this one than is fair.
    fn urgency(&self, id: GroupId) -> Urgency {
        let Some(group) = self.groups.get(&id) else { return Urgency::Waits };
        // Whoever runs was at the floor or behind it when it was picked.
        let is_behind =
            group.virtual_time.saturating_add(group.share.virtual_time(LEAD_MIN)) <= self.floor;
        let may_run = group.place == Place::Ready;
        if is_behind && may_run { Urgency::Preempts } else { Urgency::Waits }
    }

    fn place(&mut self, id: GroupId, place: Place) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        match group.place {
            Place::Ready => self.ready.remove(&(group.virtual_time, id)),
            Place::Parked(end) => self.parked.remove(&(end, id)),
            Place::Nowhere => false,
        };
        match place {
            Place::Ready => self.ready.insert((group.virtual_time, id)),
            Place::Parked(end) => self.parked.insert((end, id)),
            Place::Nowhere => false,
        };
        group.place = place;
    }

    fn set_place(&mut self, id: GroupId, place: Place) {
        if let Some(group) = self.groups.get_mut(&id) {
            group.place = place;
        }
    }
}

impl<J> Group<J> {
    /// Until when it must not run, if it has used up what it may.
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
        // Whole periods may have to pass until what is owed is repaid.
        let owed = (self.used - allowance) / allowance;
        Some(self.period_end.saturating_add(owed.saturating_mul(PERIOD)))
    }
}

#[cfg(test)]
mod tests;
