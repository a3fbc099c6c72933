//! A scenario: a global service rolls out in stages while a third of its nodes is offline.
//!
//! A version that crashes must stay in its first stage, whatever nodes and leaders do. The version
//! after it must then reach every node.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use skep_api::{Compat, Id, Mode, Node, RolloutStage, ServiceSpec, UpdateConfig, UpdateState};
use skep_manager_core::{
    Change, ServiceWrite, View, admit_create_service, admit_update_service, note_rollouts,
};

use super::{Report, Setting, World};
use crate::features::{Faults, Features, Habits};
use crate::invariants::Violation;
use crate::sandbox::Image;

const NAME: &str = "meter";
const TICK: Duration = Duration::from_millis(900);
/// How long a node is offline, in ticks. It is then online for twice as long.
const OFFLINE_TICKS: u64 = 40;
/// The first stage watches for longer than [`Image::Crash`] runs.
const STAGES: &str =
    r#"[{"count": 5, "watch": "35s"}, {"percent": 30, "watch": "5s"}, {"percent": 100}]"#;
const FIRST_STAGE_NODES: usize = 5;
/// Several times what the slowest phase takes.
const PHASE_TICKS_MAX: u64 = 30 * OFFLINE_TICKS;

/// Runs the scenario with `nodes` nodes, of which there must be at least 30.
pub fn run_fleet(seed: u64, nodes: u64) -> Report {
    let adjust = |features: &mut Features| {
        features.managers = 3;
        features.nodes = nodes;
        features.compat = Compat::Skep;
        features.entry_changes = skep_manager_core::ENTRY_CHANGES_MAX;
        features.habits = Habits::default();
        features.faults = Faults { delay_max_ms: 20, ..Faults::default() };
    };
    let mut fleet = match World::new(seed, &Setting::default(), adjust) {
        Ok(world) => Fleet::new(world),
        Err(violation) => {
            return Report { violation: Some(violation), trace: super::Trace::new(super::START) };
        }
    };
    Report { violation: fleet.live().err(), trace: fleet.world.trace }
}

struct Fleet {
    world: World,
    /// The nodes in the order in which they go offline, and in which they return.
    online: VecDeque<Id<Node>>,
    offline: VecDeque<Id<Node>>,
    ticks: u64,
    /// The nodes that have ever been given the version that crashes.
    exposed: BTreeSet<Id<Node>>,
}

impl Fleet {
    fn new(world: World) -> Self {
        let mut online = VecDeque::from_iter(world.agents.keys().copied());
        // Stages choose nodes by their IDs, which must not go offline together.
        online.make_contiguous().sort_by_key(|id| id.as_u128() % 1009);
        Self { world, online, offline: VecDeque::new(), ticks: 0, exposed: BTreeSet::new() }
    }

    fn live(&mut self) -> Result<(), Violation> {
        let [first, bad, good] =
            [Image::Good.reference(1), Image::Crash.reference(2), Image::Good.reference(3)];
        while self.offline.len() < self.world.agents.len() / 3 {
            self.disconnect_one();
        }
        self.world.begin()?;
        self.deploy(&first)?;
        self.until("the first version runs", |fleet| {
            // Managers keep only a version that they have seen run.
            let view = fleet.world.group.view();
            let reported = view.tasks().filter(|task| task.status.started_at.is_some()).count();
            reported.min(fleet.running(&first)) > fleet.online.len() / 2
        })?;

        self.deploy(&bad)?;
        self.until("the bad version pauses", |fleet| fleet.state() == Some(UpdateState::Paused))?;
        self.change_leader()?;
        self.deploy(&bad)?;
        let end = self.ticks + 3 * OFFLINE_TICKS;
        self.until("every node has been offline", |fleet| fleet.ticks >= end)?;
        let spared = self.online.len() / 2;
        self.until("the others run the first version", |fleet| fleet.running(&first) > spared)?;

        self.deploy(&good)?;
        self.until("the good version spreads", |fleet| fleet.running(&good) > FIRST_STAGE_NODES)?;
        self.change_leader()?;
        let mut left = BTreeSet::from_iter(self.world.agents.keys().copied());
        self.until("the good version reaches every node", |fleet| {
            let view = fleet.world.group.view();
            left.retain(|node| !fleet.runs(&view, *node, &good));
            left.is_empty() && fleet.state() == Some(UpdateState::Completed)
        })
    }

    fn until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> bool) -> Result<(), Violation> {
        for _ in 0..PHASE_TICKS_MAX {
            if holds(self) {
                self.world.note(what);
                return Ok(());
            }
            self.tick()?;
        }
        Err(violation(format!("it never happens that {what}")))
    }

    fn tick(&mut self) -> Result<(), Violation> {
        let turns = |ticks: u64| ticks * self.offline.len() as u64 / OFFLINE_TICKS;
        for _ in turns(self.ticks)..turns(self.ticks + 1) {
            self.reconnect_one();
            self.disconnect_one();
        }
        self.ticks += 1;
        self.world.now = self.world.now.after(TICK);
        self.world.tick()?;
        let view = self.world.group.view();
        let is_bad =
            |spec: &ServiceSpec| Image::parse(&spec.task.component.image).0 == Image::Crash;
        let bad = view.tasks().filter(|task| view.spec_of(task).is_some_and(|spec| is_bad(spec)));
        self.exposed.extend(bad.filter_map(|task| task.slot.node()));
        match self.exposed.len() {
            ..=FIRST_STAGE_NODES => Ok(()),
            more => Err(violation(format!("the bad version has reached {more} nodes"))),
        }
    }

    /// One node loses its link or its power.
    fn disconnect_one(&mut self) {
        let Some(node) = self.online.pop_front() else { return };
        self.offline.push_back(node);
        let world = &mut self.world;
        world.network.cut(node);
        if world.chance.toss() {
            world.agents.entry(node).and_modify(|agent| agent.crash(world.now));
        }
    }

    fn reconnect_one(&mut self) {
        let Some(node) = self.offline.pop_front() else { return };
        self.online.push_back(node);
        self.world.network.join(node);
        if self.world.agents.get(&node).is_some_and(|agent| agent.worker.is_none()) {
            self.world.down.insert(node, self.world.now);
        }
    }

    fn change_leader(&mut self) -> Result<(), Violation> {
        let Some(leader) = self.world.leader else { return Ok(()) };
        self.world.crash_manager(leader, self.world.now)?;
        self.world.begin()
    }

    /// Creates or updates the service, and waits for the write.
    fn deploy(&mut self, image: &str) -> Result<(), Violation> {
        let mut spec =
            ServiceSpec { name: NAME.to_owned(), mode: Mode::Global, ..Default::default() };
        image.clone_into(&mut spec.task.component.image);
        spec.labels.insert(RolloutStage::LABEL.to_owned(), STAGES.to_owned());
        let parallelism = self.world.agents.len() as u64 / 10;
        spec.update = Some(UpdateConfig { parallelism, ..UpdateConfig::default() });
        for _ in 0..OFFLINE_TICKS {
            let view = self.world.group.view();
            let changes =
                self.admit(&view, spec.clone()).map_err(|error| violation(error.message))?;
            let Some(leader) = self.world.leader else { break };
            if !changes.is_empty() {
                let times = (self.world.clock(leader), self.world.now);
                self.world.group.propose(self.world.group.epoch(), changes, times);
            }
            self.tick()?;
            if self.world.group.view().service_named(NAME).is_some_and(|it| *it.spec == spec) {
                return Ok(());
            }
        }
        Err(violation(format!("{image} is not deployed")))
    }

    fn admit(&mut self, view: &View, spec: ServiceSpec) -> skep_api::Result<Vec<Change>> {
        let Some(service) = view.service_named(NAME) else {
            return Ok(admit_create_service(view, spec, &mut self.world.ids)?.changes);
        };
        let write = ServiceWrite::Spec(Box::new(spec));
        let mut changes = admit_update_service(view, service.id, service.meta.version, write)?;
        note_rollouts(view, &mut changes);
        Ok(changes)
    }

    fn state(&self) -> Option<UpdateState> {
        Some(self.world.group.view().service_named(NAME)?.update_status.as_ref()?.state)
    }

    /// How many nodes that are online run `image`.
    fn running(&self, image: &str) -> usize {
        let view = self.world.group.view();
        self.online.iter().filter(|node| self.runs(&view, **node, image)).count()
    }

    /// Whether a sandbox of `image` runs on the machine.
    fn runs(&self, view: &View, node: Id<Node>, image: &str) -> bool {
        let worker = self.world.agents.get(&node).and_then(|agent| agent.worker.as_ref());
        let tasks = worker.into_iter().flat_map(|worker| worker.running());
        let mut specs = tasks.filter_map(|task| view.spec_of(view.task(task)?));
        specs.any(|spec| spec.task.component.image == image)
    }
}

fn violation(what: String) -> Violation {
    Violation::new("rollout", what)
}
