//! A scenario: a device loses its link or its power during a restart or an update.
//!
//! A *step* is a line of the trace: a stored change, or a status on a node. Consecutive seeds begin
//! their faults at consecutive steps. Further faults follow, also while the device reconnects.
//!
//! | invariant | the device |
//! |---|---|
//! | `working` | ends with one task, of a version that works: first offline, then online |
//! | `serial_port` | never has two sandboxes that use its port |
//! | `migrated` | never runs a version before its own migration has succeeded |

mod updates;

use std::time::Duration;

use skep_api::{
    Compat, Dependency, Device, Id, Mode, Node, RestartCondition, ServiceSpec, Task, TaskState,
    Time, UpdateConfig, UpdateFailureAction, UpdateOrder, UpdateState,
};
use skep_manager_core::{ServiceWrite, admit_create_service, admit_update_service, note_rollouts};
use skep_worker_core::{Ending, Kept};

pub use self::updates::run_updates;
use self::updates::{App, Guards};
use super::{Report, START, Setting, World};
use crate::chance::Chance;
use crate::features::{Faults, Features, Habits, Use};
use crate::invariants::Violation;
use crate::sandbox::Image;
use crate::trace::Trace;
use crate::worker::{Progress, Worker};

const METER: &str = "meter";
const MIGRATION: &str = "migrate";
const PORT: &str = "/dev/ttyUSB0";
/// More than an update and its rollback take on one node.
const STEPS: u64 = 48;
/// Short enough to fall between a message and its response.
const SHORT_TICK: Duration = Duration::from_millis(30);
const LONG_TICK: Duration = Duration::from_millis(400);
/// The changes that a power cut may lose, as in the real worker.
const CACHE_LAG: Duration = Duration::from_secs(1);
/// A result counts once it has lasted for longer than every delay of the service.
const STABLE: Duration = Duration::from_secs(15);
const RECOVERY_MAX: Duration = Duration::from_secs(180);

/// What happens to the device's service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Exit(i32),
    Update(Image),
    /// An update that keeps the image.
    Reconfigure,
    /// An update that works on other nodes.
    FailsHere,
    /// An update after a migration, which exits with this code on the device.
    Migrate(i32),
}

#[derive(Debug, Clone)]
struct Plan {
    event: Event,
    mode: Mode,
    nodes: u64,
    order: UpdateOrder,
    /// Whether the device is offline while the other node is updated.
    is_late: bool,
    declares_port: bool,
    uses_port: bool,
    guards: Option<Guards>,
}

impl Plan {
    fn draw(seed: u64) -> Self {
        use Event::{Exit, FailsHere, Migrate, Reconfigure, Update};
        let mut chance = Chance::new(!seed);
        let updates = [Image::Good, Image::Broken, Image::Unready, Image::Missing].map(Update);
        let others = [Exit(0), Exit(1), Reconfigure, FailsHere, Migrate(0), Migrate(1)];
        let event = chance.pick(&[&updates[..], &others].concat());
        let (nodes, has_port) = (chance.between(1, 2), chance.permille(750));
        let is_replica = nodes == 1 && chance.toss();
        Self {
            event,
            mode: if is_replica { Mode::Replicated { replicas: 1 } } else { Mode::Global },
            nodes,
            order: chance.pick(&[UpdateOrder::StopFirst, UpdateOrder::StartFirst]),
            is_late: nodes > 1 && chance.toss(),
            declares_port: has_port,
            uses_port: has_port,
            guards: None,
        }
    }

    /// The services of the first or second release.
    fn specs(&self, release: u64) -> Vec<ServiceSpec> {
        let spec = |name: &str, mode, image| {
            let mut spec = ServiceSpec { name: name.to_owned(), mode, ..ServiceSpec::default() };
            spec.task.component.image = image;
            spec.task.component.env = vec![format!("RELEASE={release}")];
            spec
        };
        let image = match self.event {
            Event::Update(image) if release > 1 => image.reference(release),
            Event::Reconfigure => Image::Good.reference(1),
            _ => Image::Good.reference(release),
        };
        let mut meter = spec(METER, self.mode, image);
        let (order, failure_action) = (Some(self.order), UpdateFailureAction::Rollback);
        meter.update = Some(UpdateConfig { order, failure_action, ..UpdateConfig::default() });
        let mut label = |key: &str, value: &str| meter.labels.insert(key.into(), value.into());
        label("skep.stay_on_disconnect", "true");
        for (key, value) in self.guards.iter().flat_map(|_| Guards::LABELS) {
            label(key, value);
        }
        if self.declares_port {
            label(Device::LABEL, PORT);
        }
        if !matches!(self.event, Event::Migrate(_)) {
            return vec![meter];
        }
        label(Dependency::LABEL, &format!("{MIGRATION}:completed_successfully"));
        let mut migration = spec(MIGRATION, Mode::GlobalJob, Image::Good.reference(10 + release));
        migration.task.restart.condition = RestartCondition::None;
        vec![migration, meter]
    }

    /// Whether the second release works on the device.
    fn succeeds(&self) -> bool {
        matches!(self.event, Event::Update(Image::Good) | Event::Reconfigure | Event::Migrate(0))
    }
}

/// Runs the scenario for one seed.
pub fn run_device(seed: u64, setting: &Setting) -> Report {
    run_plan(seed, setting, Plan::draw(seed))
}

fn run_plan(seed: u64, setting: &Setting, plan: Plan) -> Report {
    run_site(seed, setting, plan, |site| site.live(seed % STEPS))
}

fn run_site(
    seed: u64,
    setting: &Setting,
    plan: Plan,
    live: impl FnOnce(&mut Site) -> Result<(), Violation>,
) -> Report {
    let adjust = |features: &mut Features| {
        (features.nodes, features.compat) = (plan.nodes, Compat::Skep);
        features.reports_resuming = true;
        features.habits = Habits { routes: Use::Often, ..Habits::default() };
        let skew_max_ms = features.faults.skew_max_ms;
        features.faults = Faults { delay_max_ms: 100, skew_max_ms, ..Faults::default() };
    };
    let mut world = match World::new(seed, setting, adjust) {
        Ok(world) => world,
        Err(violation) => return Report { violation: Some(violation), trace: Trace::new(START) },
    };
    world.agents.values_mut().for_each(|it| it.description.devices = vec![vec![PORT.to_owned()]]);
    let device = world.chance.pick(&Vec::from_iter(world.agents.keys().copied()));
    world.trace.keep_all();
    world.note(format!("{plan:?} on {}", Worker::name(device)));
    let app = plan.guards.map(App::new);
    let mut site = Site { world, plan, app, device, disk: (START, None), has_migrated: false };
    Report { violation: live(&mut site).err(), trace: site.world.trace }
}

struct Site {
    world: World,
    plan: Plan,
    app: Option<App>,
    device: Id<Node>,
    /// The device's cache as it was last written, and when.
    disk: (Time, Option<Kept>),
    has_migrated: bool,
}

impl Site {
    fn live(&mut self, step: u64) -> Result<(), Violation> {
        self.world.begin()?;
        self.pass(Duration::from_secs(2))?;
        self.deploy(1)?;
        self.recovers("at first", Self::is_reported)?;
        if self.plan.is_late {
            self.cut_link();
            self.pass(Duration::from_secs(8))?;
        }
        let steps = match self.plan.event {
            Event::Exit(code) => {
                self.end(METER, 1, code);
                step / 4
            }
            _ => self.deploy(2).map(|()| step)?,
        };
        if self.plan.is_late {
            self.pass(Duration::from_secs(30))?;
            self.restore_link();
        }
        self.take_steps(steps)?;
        for _ in 0..self.world.chance.between(1, 5) {
            match self.world.chance.below(4) {
                0 => self.cut_power(),
                _ if self.world.network.is_cut(self.device) => self.restore_link(),
                1 => {
                    self.cut_link();
                    self.cut_power();
                }
                _ => self.cut_link(),
            }
            let steps = self.world.chance.below(STEPS / 3);
            self.take_steps(steps)?;
        }
        self.cut_link();
        self.recovers("offline", |_, _| true)?;
        self.restore_link();
        self.end_guards()?;
        self.recovers("online", Self::is_reported)
    }

    /// Whether managers know that `task` runs, and have brought the update to an end that agrees.
    fn is_reported(&self, task: Id<Task>) -> bool {
        let view = self.world.group.view();
        let Some((service, task)) = view.service_named(METER).zip(view.task(task)) else {
            return false;
        };
        let state = service.update_status.as_ref().map(|status| status.state);
        (task.desired, task.status.state) == (TaskState::Running, TaskState::Running)
            && !matches!(state, Some(UpdateState::Updating | UpdateState::RollbackStarted))
            && (skep_manager_core::is_up_to_date(&view, service, task)
                || state == Some(UpdateState::RollbackPaused)
                || (self.plan.nodes > 1 && !self.plan.succeeds())
                || self.has_failed_migration())
    }

    /// A download that fails with the link also fails a migration.
    fn has_failed_migration(&self) -> bool {
        matches!(self.plan.event, Event::Migrate(_)) && !self.has_migrated
    }

    /// Waits until the device keeps running one task that works and is `accepted`.
    fn recovers(
        &mut self,
        when: &str,
        accepted: fn(&Self, Id<Task>) -> bool,
    ) -> Result<(), Violation> {
        let (began, mut stable) = (self.world.now, (None, self.world.now));
        while self.world.now.since(began) < RECOVERY_MAX {
            self.tick(LONG_TICK)?;
            let working = match (&self.running(METER, 1)[..], &self.running(METER, 2)[..]) {
                ([task], []) => Some(*task),
                ([], [task]) if self.plan.succeeds() => Some(*task),
                _ => None,
            };
            let working = working.filter(|task| accepted(self, *task));
            if working != stable.0 {
                stable = (working, self.world.now);
            } else if working.is_some() && self.world.now.since(stable.1) >= STABLE {
                return Ok(());
            }
        }
        let [old, new] = [1, 2].map(|release| self.running(METER, release));
        Err(Violation::new("working", format!("{when}, the releases run as {old:?} and {new:?}")))
    }

    /// Continues for so many steps, unless nothing more happens.
    fn take_steps(&mut self, steps: u64) -> Result<(), Violation> {
        let (end, mut last) = (self.world.trace.len() + steps, self.world.now);
        while self.world.trace.len() < end && self.world.now.since(last) < STABLE {
            let before = self.world.trace.len();
            self.tick(if self.world.now.since(last) < CACHE_LAG { SHORT_TICK } else { LONG_TICK })?;
            if self.world.trace.len() > before {
                last = self.world.now;
            }
        }
        Ok(())
    }

    fn pass(&mut self, time: Duration) -> Result<(), Violation> {
        (0..time.as_millis() / LONG_TICK.as_millis()).try_for_each(|_| self.tick(LONG_TICK))
    }

    fn tick(&mut self, length: Duration) -> Result<(), Violation> {
        match self.plan.event {
            Event::FailsHere => self.end(METER, 2, 1),
            Event::Migrate(code @ 1..) => self.end(MIGRATION, 2, code),
            _ => {}
        }
        self.world.now = self.world.now.after(length);
        self.world.tick()?;
        self.run_app()?;
        let (now, is_cut) = (self.world.now, self.world.network.is_cut(self.device));
        let agent = self.world.agents.get_mut(&self.device);
        let Some(worker) = agent.and_then(|agent| agent.worker.as_mut()) else { return Ok(()) };
        worker.cannot_fetch = is_cut;
        if now.since(self.disk.0) >= CACHE_LAG {
            self.disk = (now, Some(worker.cached(now)));
        }
        for (task, progress) in worker.take_progress() {
            self.has_migrated |=
                progress == Progress::Succeeded && is_of(worker, task, MIGRATION, 2);
        }
        // A sandbox that is no longer assigned counts too.
        let is_meter =
            |id: &Id<Task>| (1..=2).all(|release| !is_of(worker, *id, MIGRATION, release));
        let meters = Vec::from_iter(worker.running().filter(is_meter));
        if self.plan.uses_port && meters.len() > 1 {
            return Err(Violation::new("serial_port", format!("{meters:?} use it at once")));
        }
        match self.running(METER, 2).first().filter(|_| self.has_failed_migration()) {
            Some(task) => Err(Violation::new("migrated", format!("{task} runs on old data"))),
            None => Ok(()),
        }
    }

    fn running(&self, service: &str, release: u64) -> Vec<Id<Task>> {
        let worker = self.world.agents[&self.device].worker.iter();
        worker.flat_map(|it| it.running().filter(|id| is_of(it, *id, service, release))).collect()
    }

    fn end(&mut self, service: &str, release: u64, code: i32) {
        for task in self.running(service, release) {
            let agent = self.world.agents.get_mut(&self.device);
            if let Some(worker) = agent.and_then(|agent| agent.worker.as_mut()) {
                worker.end_run(task, Ending::Exited(code), self.world.now);
            }
        }
    }

    fn cut_link(&mut self) {
        self.world.note("the link is cut");
        self.world.network.cut(self.device);
    }

    fn restore_link(&mut self) {
        self.world.note("the link returns");
        self.world.network.join(self.device);
    }

    fn cut_power(&mut self) {
        let world = &mut self.world;
        world.note("the power is cut");
        let Some(agent) = world.agents.get_mut(&self.device) else { return };
        agent.crash(world.now);
        if world.chance.toss() {
            agent.cached.clone_from(&self.disk.1);
        }
        world.down.insert(self.device, world.now.after(world.chance.millis(0, 8_000)));
    }

    fn deploy(&mut self, release: u64) -> Result<(), Violation> {
        let world = &mut self.world;
        for spec in self.plan.specs(release) {
            let view = world.group.view();
            let admitted = match view.service_named(&spec.name) {
                None => admit_create_service(&view, spec, &mut world.ids).map(|it| it.changes),
                Some(it) => admit_update_service(
                    &view,
                    it.id,
                    it.meta.version,
                    ServiceWrite::Spec(spec.into()),
                ),
            };
            let mut changes = admitted.map_err(|error| Violation::new("world", error.message))?;
            note_rollouts(&view, &mut changes);
            let times = (world.clock(world.leader.unwrap_or_default()), world.now);
            let ticket = world.group.propose(world.group.epoch(), changes, times);
            world.write()?;
            if world.group.outcome(ticket) != Some(crate::group::Outcome::Written) {
                return Err(Violation::new("world", format!("release {release} is not stored")));
            }
        }
        Ok(())
    }
}

fn is_of(worker: &Worker, task: Id<Task>, service: &str, release: u64) -> bool {
    worker.wanted().task(task).is_some_and(|task| {
        task.service_name() == service
            && task
                .grant
                .env
                .iter()
                .any(|(key, value)| key == "RELEASE" && value.parse() == Ok(release))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_recovers_from_early_and_late_faults() {
        for seed in (1..=STEPS).step_by(8) {
            let report = run_device(seed, &Setting::default());
            assert_eq!(report.violation, None, "{}\nseed {seed}", report.trace);
        }
    }

    fn finds(invariant: &str, change: fn(Plan) -> Plan) -> bool {
        let violation =
            |seed| run_plan(seed, &Setting::default(), change(Plan::draw(seed))).violation;
        (1..=STEPS)
            .filter_map(violation)
            .any(|found| found.invariant == invariant && !found.what.starts_with("at first"))
    }

    #[test]
    fn the_checks_fail_for_an_undeclared_port() {
        assert!(finds("serial_port", |plan| Plan { declares_port: false, ..plan }));
    }
}
