//! A scenario: a device runs a scheduled job through faults of its link, power, clock and disk,
//! and through updates and drains.
//!
//! | invariant | the device |
//! |---|---|
//! | `once` | starts no run twice, nor one that managers have started there |
//! | `timely` | starts no run while its clock is not set, and never two at a time |
//! | `alone` | keeps starting runs offline, also after a power cut |
//! | `reported` | ends with the newest version, and managers have counted all its runs |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_api::membership::is_clock_set;
use skep_api::{
    Availability, Compat, Id, Mode, Node, NodeRuns, RestartCondition, RunState, Schedule,
    ScheduleStatus, Service, ServiceSpec, Task, Time,
};
use skep_manager_core::{
    Change, Object, ServiceWrite, admit_create_service, admit_node_runs, admit_update_service,
    run_totals,
};
use skep_worker_core::Kept;

use super::{Report, START, Setting, World};
use crate::agent::Agent;
use crate::features::{Faults, Features, Habits};
use crate::invariants::Violation;
use crate::sandbox::Image;
use crate::trace::Trace;

const JOB: &str = "read";
const TICK: Duration = Duration::from_millis(500);
/// The changes that a power cut may lose, except in the journal.
const CACHE_LAG: Duration = Duration::from_secs(1);
/// Longer than the wait after any of the [`CLOCK_ERRORS`].
const RECOVERY_MAX: Duration = Duration::from_secs(300);
/// In seconds. With the last, the clock is not set.
const CLOCK_ERRORS: [i64; 8] = [0, 0, -7, 12, -90, 86_400, -86_400, -1_790_000_000];

/// A mistake that a worker's shell could make.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    UnsyncedJournal,
    NoCache,
    NoReports,
}

/// Runs the scenario for one seed.
pub fn run_schedules(seed: u64, setting: &Setting) -> Report {
    run_with(seed, setting, None)
}

fn run_with(seed: u64, setting: &Setting, bug: Option<Bug>) -> Report {
    let adjust = |features: &mut Features| {
        // A second node stays on the first release, so managers keep starting runs.
        (features.nodes, features.compat) = (1 + seed % 2, Compat::Skep);
        (features.habits, features.reports_resuming) = (Habits::default(), false);
        features.faults = Faults { delay_max_ms: 100, ..Faults::default() };
    };
    let mut world = match World::new(seed, setting, adjust) {
        Ok(world) => world,
        Err(violation) => return Report { violation: Some(violation), trace: Trace::new(START) },
    };
    let device = world.chance.pick(&Vec::from_iter(world.agents.keys().copied()));
    let mut site = Site { world, device, bug, lagging: Lagging::default(), seen: Seen::default() };
    Report { violation: site.live().err(), trace: site.world.trace }
}

struct Site {
    world: World,
    device: Id<Node>,
    bug: Option<Bug>,
    lagging: Lagging,
    seen: Seen,
}

/// The device's files as they were a moment ago.
#[derive(Default, Clone)]
struct Lagging {
    at: Time,
    cache: Option<Kept>,
    journal: BTreeMap<Id<Service>, NodeRuns>,
}

#[derive(Default)]
struct Seen {
    /// The due times of the managers' tasks.
    planned: BTreeMap<Id<Task>, Time>,
    by_managers: BTreeSet<Time>,
    by_device: BTreeSet<Time>,
    last: Option<Id<Task>>,
    was_clock_set: bool,
    reported: BTreeMap<Id<Service>, NodeRuns>,
}

impl Site {
    fn live(&mut self) -> Result<(), Violation> {
        self.world.begin()?;
        self.pass(2_000)?;
        self.deploy()?;
        for _ in 0..8 {
            let time = self.world.chance.below(12_000);
            self.pass(time)?;
            self.disturb()?;
        }
        let machine = self.agent().machine();
        (machine.clock_error_secs, machine.refuses_writes) = (0, false);
        self.world.network.join(self.device);
        self.set_availability(Availability::Active)?;
        self.pass(2_000)?;
        let count = self.seen.by_device.len();
        self.until("reported", |it| it.seen.by_device.len() > count && it.is_reported())?;
        self.pass(2_000)?;
        self.world.network.cut(self.device);
        self.cut_power();
        let count = self.seen.by_device.len();
        self.until("alone", |it| it.seen.by_device.len() >= count + 3)?;
        self.world.network.join(self.device);
        self.until("reported", Self::is_reported)
    }

    fn disturb(&mut self) -> Result<(), Violation> {
        match self.world.chance.below(10) {
            0..=2 => self.cut_power(),
            3 | 4 if self.world.network.is_cut(self.device) => self.world.network.join(self.device),
            3 | 4 => self.world.network.cut(self.device),
            5 | 6 => {
                let error = self.world.chance.pick(&CLOCK_ERRORS);
                self.world.note(format!("the clock is off by {error} s"));
                self.agent().machine().clock_error_secs = error;
            }
            7 => self.agent().machine().refuses_writes ^= true,
            8 => return self.deploy(),
            _ => {
                let all = [Availability::Active, Availability::Pause, Availability::Drain];
                let availability = self.world.chance.pick(&all);
                return self.set_availability(availability);
            }
        }
        Ok(())
    }

    /// Whether the last run had the job's only standing task, and all before it are counted.
    fn is_reported(&self) -> bool {
        let view = self.world.group.view();
        let Some(job) = view.service_named(JOB) else { return false };
        let totals = run_totals(&view, job).unwrap_or_default();
        let ended = [RunState::Complete, RunState::Failed, RunState::Replaced];
        let ended: u64 = ended.into_iter().map(|state| totals.get(state)).sum();
        let wanted = view.tasks_on(self.device).filter(|task| task.is_wanted());
        wanted.map(|it| (Some(it.id), it.spec_version)).eq([(self.seen.last, job.spec_version)])
            && ended + 1 >= self.seen.by_device.len() as u64
            && self.world.agents[&self.device].linked_since.is_some()
    }

    fn until(
        &mut self,
        name: &'static str,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<(), Violation> {
        let end = self.world.now.after(RECOVERY_MAX);
        while !holds(self) {
            if self.world.now > end {
                let journal = &self.agent().machine().journal;
                return Err(Violation::new(name, format!("not reached: {journal:?}")));
            }
            self.tick(TICK)?;
        }
        Ok(())
    }

    fn pass(&mut self, millis: u64) -> Result<(), Violation> {
        (0..millis / 500).try_for_each(|_| self.tick(TICK))?;
        self.tick(Duration::from_millis(millis % 500 + 1))
    }

    fn tick(&mut self, length: Duration) -> Result<(), Violation> {
        let now = self.world.now.after(length);
        self.world.now = now;
        self.world.tick()?;
        self.check_starts()?;
        let is_cut = self.world.network.is_cut(self.device);
        let Some(agent) = self.world.agents.get_mut(&self.device) else { return Ok(()) };
        let Some(worker) = &mut agent.worker else { return Ok(()) };
        worker.cannot_fetch = is_cut;
        if now.since(self.lagging.at) >= CACHE_LAG {
            let (cache, journal) = (Some(worker.cached(now)), worker.machine.journal.clone());
            self.lagging = Lagging { at: now, cache, journal };
        }
        if worker.running().filter(|id| worker.schedules.has(*id)).count() > 1 {
            return Err(Violation::new("timely", "two runs are active".to_owned()));
        }
        let (reports, view) = (worker.schedules.reports(), self.world.group.view());
        let is_linked = !is_cut && agent.linked_since.is_some() && self.bug != Some(Bug::NoReports);
        if is_linked && reports != self.seen.reported {
            for (job, runs) in &reports {
                let json = serde_json::to_vec(runs).unwrap_or_default();
                self.write(admit_node_runs(&view, self.device, *job, &json).map(Vec::from_iter))?;
            }
            self.seen.reported = reports;
        }
        Ok(())
    }

    fn check_starts(&mut self) -> Result<(), Violation> {
        let (view, now) = (self.world.group.view(), self.world.now);
        for (_, status) in view.all::<ScheduleStatus>() {
            let run = status.runs.iter().find(|run| run.state == RunState::Running);
            let tasks =
                view.tasks_on(self.device).filter(|it| it.job_iteration == status.iteration);
            self.seen.planned.extend(tasks.filter_map(|task| Some((task.id, run?.due))));
        }
        let machine = self.agent().machine();
        let (starts, is_set) =
            (std::mem::take(&mut machine.starts), is_clock_set(machine.date(now)));
        // A run that began before the step may start its sandbox after it.
        let may_start = std::mem::replace(&mut self.seen.was_clock_set, is_set) || is_set;
        for (task, due) in starts {
            self.world.note(format!("{task} starts for {due:?}"));
            let Seen { planned, by_managers, by_device, last, .. } = &mut self.seen;
            *last = Some(task);
            by_managers.extend(planned.get(&task));
            if due.is_some_and(|due| !by_device.insert(due)) || !by_device.is_disjoint(by_managers)
            {
                return Err(Violation::new("once", format!("{task} repeats a run")));
            }
            if due.is_some() && !may_start {
                return Err(Violation::new("timely", format!("{task} starts without a clock")));
            }
        }
        Ok(())
    }

    fn agent(&mut self) -> &mut Agent {
        self.world.agents.get_mut(&self.device).expect("the device is never removed")
    }

    fn cut_power(&mut self) {
        self.world.note("the power is cut");
        let (now, bug, lagging) = (self.world.now, self.bug, self.lagging.clone());
        let agent = self.agent();
        agent.crash(now);
        agent.cached = lagging.cache.filter(|_| bug != Some(Bug::NoCache));
        if bug == Some(Bug::UnsyncedJournal) {
            agent.machine().journal = lagging.journal;
        }
        self.world.down.insert(self.device, now.after(self.world.chance.millis(0, 8_000)));
    }

    fn set_availability(&mut self, availability: Availability) -> Result<(), Violation> {
        // A write of the node's status may come first.
        while let Some(mut node) = self.world.group.view().node(self.device).cloned()
            && node.spec.availability != availability
        {
            node.spec.availability = availability;
            self.write(Ok(vec![Change::Update(Object::Node(node))]))?;
            self.tick(TICK)?;
        }
        Ok(())
    }

    fn deploy(&mut self) -> Result<(), Violation> {
        let (view, chance) = (self.world.group.view(), &mut self.world.chance);
        let (name, mode) = (JOB.to_owned(), Mode::GlobalJob);
        let mut spec = ServiceSpec { name, mode, ..ServiceSpec::default() };
        let image = chance.pick(&[Image::Good, Image::Good, Image::Broken]);
        spec.task.component.image = image.reference(chance.below(3));
        spec.task.restart.condition = RestartCondition::None;
        spec.task.force_update = chance.below(2);
        let schedule = serde_json::json!({
            "cron": chance.pick(&["*/5 * * * * *", "*/10 * * * * *"]),
            "overlap": chance.pick(&["skip", "queue", "replace"]),
            "missed": chance.pick(&["run", "skip"]),
        });
        spec.labels.insert(Schedule::LABEL.to_owned(), schedule.to_string());
        self.world.note(format!("deploy {schedule}"));
        let admitted = match view.service_named(JOB) {
            None => admit_create_service(&view, spec, &mut self.world.ids).map(|it| it.changes),
            Some(it) => {
                admit_update_service(&view, it.id, it.meta.version, ServiceWrite::Spec(spec.into()))
            }
        };
        self.write(admitted)
    }

    fn write(&mut self, admitted: skep_api::Result<Vec<Change>>) -> Result<(), Violation> {
        let changes = admitted.map_err(|error| Violation::new("world", error.message))?;
        let world = &mut self.world;
        if !changes.is_empty() {
            let times = (world.clock(world.leader.unwrap_or_default()), world.now);
            world.group.propose(world.group.epoch(), changes, times);
        }
        world.write()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_starts_each_run_at_most_once_and_planted_bugs_are_found() {
        let failed = |seed, bug| run_with(seed, &Setting::default(), bug).violation;
        for (bug, check) in
            [(Bug::UnsyncedJournal, "once"), (Bug::NoCache, "alone"), (Bug::NoReports, "reported")]
        {
            let finds =
                |seed: &u64| failed(*seed, Some(bug)).is_some_and(|it| it.invariant == check);
            let seed = (1..=200).find(finds).unwrap_or_else(|| panic!("{bug:?} stayed hidden"));
            assert_eq!(failed(seed, None), None, "seed {seed}");
        }
    }
}
