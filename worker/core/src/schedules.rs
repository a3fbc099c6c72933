//! The runs of scheduled global jobs, which this node starts with or without managers.
//!
//! Managers assign a *standing task* for each version of such a job. The node prepares it once, which
//! brings its image here, and then starts it for each run. [`job`] decides about runs, [`dates`] which
//! of them are due, and [`steps`] what each task does about that.
//!
//! A run is in the [`RunJournal`] before it starts, and one that the journal shows as active after a
//! restart has failed. So no run starts twice, wherever the power fails.

mod dates;
mod job;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_api::{CollectMap, Id, NodeRuns, OrderBy, Service, Task, Time};

use self::job::{Job, Member};
use self::steps::Order;
use crate::{Observed, Step, WantedSet};

/// The longest that a step of the clock, a suspend or a disk that works again goes unnoticed.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// The runs of each job, on the node's disk. Errors are texts for users.
pub trait RunJournal {
    /// The runs that were saved last, if any were.
    fn load(&mut self, job: Id<Service>) -> Result<Option<NodeRuns>, String>;
    /// Returns once `runs` would survive a power cut.
    fn save(&mut self, job: Id<Service>, runs: &NodeRuns) -> Result<(), String>;
}

/// The jobs that have standing tasks on this node.
#[derive(Debug, Default)]
pub struct Schedules {
    tasks: BTreeMap<Id<Service>, BTreeSet<Id<Task>>>,
    jobs: BTreeMap<Id<Service>, Job>,
    /// What each task does, and the error that its status shows.
    orders: BTreeMap<Id<Task>, (Order, String)>,
}

/// The effects of [`Schedules::settle`].
#[derive(Debug, Default)]
pub struct SettledRuns {
    /// The tasks that have new steps.
    pub tasks: Vec<Id<Task>>,
    /// The tasks whose run has ended, each with a line for its log if the run failed.
    pub ended: Vec<(Id<Task>, Option<String>)>,
}

impl Schedules {
    /// Notes a task that is new or has changed.
    pub fn follow(&mut self, wanted: &WantedSet, id: Id<Task>) {
        if let Some(task) = wanted.task(id).filter(|_| wanted.schedule(id).is_some()) {
            self.tasks.entry(task.service).or_default().insert(id);
            self.orders.entry(id).or_default();
        }
    }

    /// Starts and ends runs. After every event, the shell calls this and advances the resulting tasks
    /// until there are none. `date` is the machine's clock, and `expiry` and `now` are the times of
    /// [`WantedSet::step`].
    pub fn settle<'a>(
        &mut self,
        wanted: &WantedSet,
        (date, expiry, now): (Time, Time, Time),
        seen: impl Fn(Id<Task>) -> Option<&'a Observed>,
        journal: &mut dyn RunJournal,
    ) -> SettledRuns {
        let mut settled = SettledRuns::default();
        self.orders.retain(|id, _| seen(*id).is_some());
        self.tasks.values_mut().for_each(|ids| ids.retain(|id| self.orders.contains_key(id)));
        self.tasks.retain(|_, ids| !ids.is_empty());
        self.jobs.retain(|service, _| self.tasks.contains_key(service));
        for (service, ids) in &self.tasks {
            let all = Vec::from_iter(ids.iter().filter_map(|id| Some((*id, seen(*id)?))));
            let member = |id: &Id<Task>| Member::new(wanted, *id, seen(*id)?, expiry);
            let mut live = Vec::from_iter(ids.iter().filter_map(member));
            live.order_by_key(|it| (it.task.created_at, it.task.task));
            let job = self.jobs.entry(*service);
            let job = job.or_insert_with(|| Job::new(journal.load(*service), &all, date));
            job.settle((&all, &live), (date, now), &mut |runs| journal.save(*service, runs));
            settled.ended.append(&mut job.ended);
            for member in &live {
                let (id, order) = (member.task.task, job.order(member, &live));
                if self.orders.get(&id) != Some(&order) {
                    self.orders.insert(id, order);
                    settled.tasks.push(id);
                }
            }
        }
        settled
    }

    /// When [`Self::settle`] must be called without an event.
    pub fn due(&self) -> Option<Time> {
        self.jobs.values().map(|job| job.wake_at).min()
    }

    /// The next step of a standing task, unless the usual steps end it.
    pub fn step(
        &self,
        wanted: &WantedSet,
        id: Id<Task>,
        (expiry, now): (Time, Time),
        seen: &Observed,
    ) -> Option<Step> {
        let (order, note) = self.orders.get(&id)?;
        steps::next(&Member::new(wanted, id, seen, expiry)?, *order, note, now)
    }

    /// Whether `task` is a standing task.
    pub fn has(&self, task: Id<Task>) -> bool {
        self.orders.contains_key(&task)
    }

    /// The due time of the run that `task` performs.
    pub fn run_of(&self, task: Id<Task>) -> Option<Time> {
        self.jobs.values().find_map(|job| job.run_of(task))
    }

    /// The runs of each job, for managers.
    pub fn reports(&self) -> BTreeMap<Id<Service>, NodeRuns> {
        self.jobs.iter().map(|(service, job)| (*service, job.report())).collect_map()
    }
}
