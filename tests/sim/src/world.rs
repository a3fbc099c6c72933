//! The state of one run: its managers, nodes, users and faults.

mod bugs;
mod clocks;
mod device;
mod faults;
mod fleet;
mod moves;
mod operate;
mod schedules;
#[cfg(test)]
mod tests;
mod volumes;
mod words;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use skep_api::{ClusterSpec, Id, IdGen, NanoCpus, Node, Time};
use skep_manager_core::{Change, FEATURE_LEVEL, Object, admit_init, cpu_demand, demand};

pub use self::device::{run_device, run_updates};
pub use self::fleet::run_fleet;
pub use self::moves::run_moves;
pub use self::operate::{run_basic_operator, run_operator, run_restores};
pub use self::schedules::run_schedules;
pub use self::volumes::run_volumes;
use crate::agent::Agent;
use crate::chance::Chance;
use crate::clients::NANO_CPUS_PER_REQUEST;
use crate::converge::{self, Unmet};
use crate::dispatcher::report_changes;
use crate::features::{Faults, Features, Use};
use crate::group::{Applied, Group, Outcome, Ticket};
use crate::invariants::{Invariants, REPORT_LAG_MAX, Rest, Violation};
use crate::manager::Manager;
use crate::network::{Message, Network, Peer, Session};
use crate::operator::{Operator, promises};
use crate::sandbox::Luck;
use crate::tenants;
use crate::trace::Trace;
use crate::users::{self, Command};
use crate::worker::{Turn, Worker};

/// Virtual time begins then, which is also the true date.
const START: Time = Time::from_secs(1_800_000_000);
/// How long an entry takes to be written at most.
const WRITE_MAX_MS: u64 = 200;
/// How long a cluster without faults may take to converge: the longest waits of the cores are
/// a minute for an old task to stop and the start deadline of an update, ten minutes.
const HEAL_MAX: Duration = Duration::from_secs(3600);
/// How many entries one tick writes at most; more is a loop that feeds itself.
const ENTRIES_A_TICK_MAX: usize = 2_000;
/// The result of a run.
#[derive(Debug)]
pub struct Report {
    /// The invariant violation, if any.
    pub violation: Option<Violation>,
    /// The run's trace.
    pub trace: Trace,
}

/// The settings of a run.
#[derive(Debug, Clone)]
pub struct Setting {
    /// How long faults last, in ticks.
    pub ticks: u64,
    /// The names of invariants to skip, to get past known failures.
    pub without: Vec<String>,
}

impl Default for Setting {
    /// Several minutes of virtual time: longer than every delay in the cores except the one-day
    /// orphan timeout.
    fn default() -> Self {
        Self { ticks: 700, without: Vec::new() }
    }
}

/// Runs one seed: injects faults for the given ticks, then waits for convergence.
pub fn run(seed: u64, setting: &Setting) -> Report {
    match World::new(seed, setting, |_| {}) {
        Ok(world) => world.report(setting),
        Err(violation) => Report { violation: Some(violation), trace: Trace::new(START) },
    }
}

struct World {
    /// Elapsed time.
    now: Time,
    /// How long all machines have been suspended, which only calendar clocks notice.
    suspended: Duration,
    /// How much swarm time has been skipped.
    skipped: Duration,
    /// Whether the clocks of half of the managers have ever been wrong at once.
    were_clocks_wrong: bool,
    features: Features,
    chance: Chance,
    group: Group,
    managers: Vec<Manager>,
    agents: BTreeMap<Id<Node>, Agent>,
    network: Network,
    luck: Luck,
    ids: IdGen,
    sessions: Session,
    nodes: u64,
    leader: Option<usize>,
    /// Commands on their way, for the log.
    commands: BTreeMap<Ticket, String>,
    /// Node processes that are down, and until when.
    down: BTreeMap<Id<Node>, Time>,
    trace: Trace,
    invariants: Invariants,
    /// Takes the place of the users.
    operator: Option<Operator>,
}

impl World {
    fn new(
        seed: u64,
        setting: &Setting,
        adjust: impl Fn(&mut Features),
    ) -> Result<Self, Violation> {
        let mut chance = Chance::new(seed);
        let mut features = Features::draw(&mut chance);
        adjust(&mut features);
        let mut ids = chance.ids();
        let mut trace = Trace::new(START);
        trace.note(START, format!("{features:?}"));
        let spec = ClusterSpec {
            task_history_limit: features.history_limit,
            compat: features.compat,
            ..ClusterSpec::default()
        };
        let nodes: Vec<Node> =
            (1..=features.nodes).map(|n| users::new_node(ids.next(), n, &mut chance)).collect();
        let empty = skep_manager_core::Store::new().view();
        let admitted =
            admit_init(&empty, spec, users::authority(ids.next()), nodes[0].clone(), &mut ids);
        let mut first = admitted.map_err(|error| Violation::new("world", error.message))?.changes;
        first.extend(nodes[1..].iter().cloned().map(|n| Change::Create(Object::Node(n))));
        first.push(Change::Level(FEATURE_LEVEL));
        let (group, applied) = Group::new(START, first);
        applied.map_err(|error| Violation::new("world", error.to_string()))?;
        let managers = (0..features.managers)
            .map(|_| Manager::new(chance.below(features.faults.skew_max_ms.min(2_000) + 1)))
            .collect();
        let mut world = Self {
            now: START,
            suspended: Duration::ZERO,
            skipped: Duration::ZERO,
            were_clocks_wrong: false,
            group,
            managers,
            agents: BTreeMap::new(),
            network: Network::default(),
            luck: Luck::Bad,
            ids,
            sessions: 0,
            nodes: features.nodes,
            leader: None,
            commands: BTreeMap::new(),
            down: BTreeMap::new(),
            trace,
            invariants: Invariants::new(&setting.without),
            operator: None,
            chance: chance.fork(),
            features,
        };
        nodes.into_iter().for_each(|node| world.add_agent(node));
        Ok(world)
    }

    fn add_agent(&mut self, mut node: Node) {
        node.description.level = FEATURE_LEVEL;
        node.description.advertise(&["wasip2"], &["command", "http"], &[]);
        let skew = self.chance.below(self.features.faults.skew_max_ms + 1);
        let mut agent = Agent::new(node.id, node.description, skew);
        agent.reports_resuming = self.features.reports_resuming;
        self.agents.insert(node.id, agent);
    }

    fn report(mut self, setting: &Setting) -> Report {
        // The trace shows what led to a panic, too.
        let violation = catch_unwind(AssertUnwindSafe(|| self.live(setting.ticks).err()))
            .unwrap_or_else(|_| Some(Violation::new("panic", "see its message above".to_owned())));
        if let Some(violation) = &violation {
            self.note(format!("VIOLATION {violation}"));
        }
        Report { violation, trace: self.trace }
    }

    fn live(&mut self, ticks: u64) -> Result<(), Violation> {
        for _ in 0..ticks {
            self.now = self.now.after(match self.chance.below(10) {
                0..=3 => self.chance.millis(1, 60),
                4..=8 => self.chance.millis(60, 500),
                // No node could report a service's use during such a long jump.
                _ if self.features.habits.scale_to_zero == Use::Often => {
                    self.chance.millis(60, 500)
                }
                _ => self.chance.millis(500, 1_500),
            });
            self.faults()?;
            match self.operator {
                Some(_) => self.operate()?,
                None => self.users(),
            }
            self.clients();
            self.tick()?;
        }
        self.heal()?;
        self.settle()
    }

    /// One moment: messages arrive, entries are written, managers and nodes do what is due.
    fn tick(&mut self) -> Result<(), Violation> {
        self.deliver();
        self.write()?;
        self.keep_calendar()?;
        self.issue_certificates()?;
        self.lead()?;
        self.write()?;
        self.answer();
        self.nodes();
        self.observe()?;
        let view = self.group.view();
        // A machine whose node was removed is not part of the cluster.
        self.agents.retain(|id, _| view.node(*id).is_some());
        let rest = self.rest();
        self.invariants.ticked(&view, self.now, &self.agents, rest)
    }

    fn note(&mut self, what: impl std::fmt::Display) {
        self.trace.note(self.now, what);
    }

    fn deliver(&mut self) {
        while let Some((peer, message)) = self.network.receive(self.now) {
            match peer {
                Peer::Manager(manager) => self.manager_gets(manager, message),
                Peer::Node(node) => self.node_gets(node, message),
            }
        }
    }

    fn node_gets(&mut self, node: Id<Node>, message: Message) {
        let Some(agent) = self.agents.get_mut(&node) else { return };
        let mut said = Vec::new();
        let (now, luck, chance) = (self.now, self.luck, &mut self.chance);
        agent.take(message, &mut Turn { now, luck, chance, said: &mut said });
        self.say(node, said);
    }

    fn say(&mut self, node: Id<Node>, said: Vec<String>) {
        for words in said {
            self.trace.note(self.now, format!("{}: {words}", Worker::name(node)));
        }
    }

    fn send(&mut self, node: Id<Node>, to: Peer, message: Message) {
        let faults = &self.features.faults;
        self.network.send((self.now, node), to, message, faults, &mut self.chance);
    }

    fn manager_gets(&mut self, at: usize, message: Message) {
        let view = self.group.view();
        let now = self.now;
        let time = self.clock(at);
        let Some(lead) = &mut self.managers[at].lead else { return };
        let (seen, _) = lead.stale.clone().unwrap_or((view, now));
        let (epoch, dispatcher) = (lead.epoch, &mut lead.dispatcher);
        match message {
            Message::Open(node, description) => {
                self.sessions += 1;
                let session = self.sessions;
                if dispatcher.open(&seen, (node, session), description, now).is_some() {
                    self.send(node, Peer::Node(node), Message::Opened(at, session));
                }
            }
            Message::Beat(node, session) => {
                let answer = match dispatcher.beat(node, session, now) {
                    true => Message::Heard(session),
                    false => Message::Over(session),
                };
                self.send(node, Peer::Node(node), answer);
            }
            Message::Report(node, session, reports, resuming) => {
                if !dispatcher.knows(node, session) {
                    return self.send(node, Peer::Node(node), Message::Over(session));
                }
                let changes = report_changes(&seen, node, &reports, resuming);
                if changes.is_empty() {
                    return self.send(node, Peer::Node(node), Message::Reported(session));
                }
                let due = now.after(self.chance.millis(0, WRITE_MAX_MS));
                let ticket = self.group.propose(epoch, changes, (time, due));
                dispatcher.reporting.insert(ticket, (node, session));
            }
            Message::Readiness(node, session, it) => self.store_readiness(at, (node, session), it),
            Message::Use(node, session, used) => {
                if !dispatcher.knows(node, session) {
                    return self.send(node, Peer::Node(node), Message::Over(session));
                }
                let noted = used.into_iter().filter_map(|(service, open)| {
                    let open = dispatcher.used(service, (node, open), now);
                    let cpu = NanoCpus(open * NANO_CPUS_PER_REQUEST);
                    cpu_demand(&seen, service, cpu, time)
                        .or_else(|| demand(&seen, service, open, time))
                });
                let noted: Vec<_> = noted.collect();
                if !noted.is_empty() {
                    let due = now.after(self.chance.millis(0, WRITE_MAX_MS));
                    self.group.propose(epoch, noted, (time, due));
                }
            }
            _ => {}
        }
    }

    /// A manager's swarm time.
    fn clock(&self, manager: usize) -> Time {
        self.now.after(self.lead_over_elapsed(manager))
    }

    /// How far a manager's swarm time is ahead of elapsed time.
    fn lead_over_elapsed(&self, manager: usize) -> Duration {
        self.skipped + Duration::from_millis(self.managers[manager].skew_ms)
    }

    /// Writes what is due, and checks every entry.
    fn write(&mut self) -> Result<(), Violation> {
        for _ in 0..ENTRIES_A_TICK_MAX {
            match self.group.write(self.now) {
                Some(applied) => self.applied(&applied)?,
                None => return Ok(()),
            }
        }
        Err(Violation::new("bounded", "entries without end in one tick".to_owned()))
    }

    fn applied(&mut self, applied: &Applied) -> Result<(), Violation> {
        for change in &applied.entry.changes {
            let words = words::of(&applied.after, change);
            self.trace.note(self.now, words);
        }
        for manager in &mut self.managers {
            if let Some(lead) = manager.lead.as_mut().filter(|lead| lead.stale.is_none()) {
                lead.mark(&applied.events);
            }
        }
        self.skipped += applied.skipped();
        self.operator.iter_mut().for_each(|operator| operator.applied(applied));
        self.check_promises(|model| promises::applied(model, applied))?;
        self.invariants.applied(applied, self.now, self.skipped)?;
        let then = Time::from_nanos(self.now.as_nanos() - REPORT_LAG_MAX.as_nanos() as u64);
        let heard = self.agents.values();
        let heard = heard.filter(|agent| self.network.is_whole_since(agent.node, then));
        self.invariants.served(applied, self.now, heard)
    }

    /// The leader's loop.
    fn lead(&mut self) -> Result<(), Violation> {
        for at in 0..self.managers.len() {
            let view = self.group.view();
            let (now, time) = (self.now, self.clock(at));
            let Some(lead) = &mut self.managers[at].lead else { continue };
            if let Some((_, until)) = lead.stale {
                // The deposed leader notices, and its sessions close.
                if until <= now {
                    self.managers[at].lead = None;
                }
                continue;
            }
            let over = lead.dispatcher.expire(&view, now);
            for (node, session) in over {
                self.send(node, Peer::Node(node), Message::Over(session));
            }
            let Some(lead) = &mut self.managers[at].lead else { continue };
            if lead.dispatcher.writing.is_none() {
                let changes = lead.dispatcher.node_changes(&view);
                if let Some((ticket, _)) = &mut lead.dispatcher.writing {
                    let due = now.after(self.chance.millis(0, WRITE_MAX_MS));
                    *ticket = self.group.propose(lead.epoch, changes, (time, due));
                }
            }
            // Nodes have to reconnect to it before it decides anything.
            if !lead.dispatcher.begins() && lead.is_due(&view, time) {
                let mut look = lead.look(&view, time);
                bugs::in_decision(self.features.bug, &view, &mut look.changes);
                self.invariants.looked(&look, time)?;
                let ticket = (!look.changes.is_empty()).then(|| {
                    let due = now.after(self.chance.millis(0, WRITE_MAX_MS));
                    let most = self.features.entry_changes;
                    let time = time.max(view.time());
                    self.group.propose_cut(lead.epoch, look.changes, most, (time, due))
                });
                lead.proposed(ticket, look.left);
            }
            let news = lead.dispatcher.news(&view);
            for (node, mut message) in news {
                bugs::in_message(self.features.bug, &mut message);
                self.invariants.sent(&view, node, &message)?;
                self.operator.iter_mut().for_each(|operator| operator.model.sent(node, &message));
                self.check_promises(|model| promises::sent(model, &view, node))?;
                self.send(node, Peer::Node(node), message);
            }
        }
        Ok(())
    }

    /// Reports the outcome of each proposal to its proposer.
    fn answer(&mut self) {
        for at in 0..self.managers.len() {
            let time = self.clock(at);
            let Some(lead) = &mut self.managers[at].lead else { continue };
            if let Some(outcome) = lead.ticket().and_then(|ticket| self.group.outcome(ticket)) {
                lead.answered(&outcome, time);
            }
            if let Some((ticket, tried)) = lead.dispatcher.writing.take() {
                match self.group.outcome(ticket) {
                    None => lead.dispatcher.writing = Some((ticket, tried)),
                    Some(Outcome::Written) => {}
                    Some(_) => lead.dispatcher.write_again(tried),
                }
            }
            let mut answers = Vec::new();
            lead.dispatcher.reporting.retain(|ticket, (node, session)| {
                let outcome = self.group.outcome(*ticket);
                if outcome == Some(Outcome::Written) {
                    answers.push((*node, *session));
                }
                outcome.is_none()
            });
            for (node, session) in answers {
                self.send(node, Peer::Node(node), Message::Reported(session));
            }
        }
        let commands = std::mem::take(&mut self.commands);
        for (ticket, words) in commands {
            match self.group.outcome(ticket) {
                None => drop(self.commands.insert(ticket, words)),
                Some(Outcome::Written) => {}
                Some(outcome) => self.note(format!("{words}: {outcome:?}")),
            }
        }
    }

    fn nodes(&mut self) {
        let leaders: Vec<usize> =
            (0..self.managers.len()).filter(|at| self.managers[*at].lead.is_some()).collect();
        for id in self.agents.keys().copied().collect::<Vec<_>>() {
            if self.down.get(&id).is_some_and(|until| *until <= self.now) {
                self.down.remove(&id);
                self.note(format!("{} starts", Worker::name(id)));
                let now = self.now;
                self.agents.entry(id).and_modify(|agent| agent.start(now));
            }
            let Some(agent) = self.agents.get_mut(&id) else { continue };
            let mut said = Vec::new();
            let (now, luck, chance) = (self.now, self.luck, &mut self.chance);
            let sent = agent.pass(&leaders, &mut Turn { now, luck, chance, said: &mut said });
            self.say(id, said);
            for (manager, message) in sent {
                self.send(id, Peer::Manager(manager), message);
            }
        }
    }

    /// Whether the leader has no pending work.
    fn rest(&self) -> Rest {
        let lead =
            self.leader.and_then(|at| Some((self.clock(at), self.managers[at].lead.as_ref()?)));
        match lead {
            Some((time, lead)) if lead.rests(&self.group.view(), time) && !self.group.is_busy() => {
                Rest::Since(time)
            }
            _ => Rest::No,
        }
    }

    fn users(&mut self) {
        if !self.chance.permille(self.features.habits.commands) {
            return;
        }
        let Some(at) = self.leader else { return };
        let view = self.group.view();
        let time = self.clock(at);
        let (chance, ids) = (&mut self.chance, &mut self.ids);
        let is_admin = self.features.habits.tenants == Use::Often
            && (view.tenants().next().is_none() || chance.permille(300));
        let command = match is_admin {
            true => tenants::command(&view, time, chance, ids),
            false => users::command(&self.features, &view, chance, ids),
        };
        let Some(command) = command else { return };
        self.submit(command, time);
    }

    /// Proposes the changes of a command. `time` is the leader's.
    fn submit(&mut self, command: Command, time: Time) {
        let words = command.words;
        match command.changes {
            Err(error) => self.note(format!("user: {words}: refused: {}", error.message)),
            Ok(changes) if changes.is_empty() => self.note(format!("user: {words}: no write")),
            Ok(changes) => {
                self.note(format!("user: {words}"));
                let due = self.now.after(self.chance.millis(0, WRITE_MAX_MS));
                let epoch = self.group.epoch();
                let ticket = self.group.propose(epoch, changes, (time, due));
                self.commands.insert(ticket, words);
            }
        }
    }

    /// Clients connect to services that scale to zero or autoscale; some never disconnect.
    fn clients(&mut self) {
        if !self.chance.permille(50) {
            return;
        }
        let view = self.group.view();
        let scalable =
            view.services().filter(|s| s.scale_to_zero().is_some() || s.spec.autoscale().is_some());
        let scalable: Vec<_> = scalable.map(|service| service.id).collect();
        let up = self.agents.values().filter(|agent| agent.worker.is_some());
        let nodes: Vec<_> = up.map(|agent| agent.node).collect();
        let (service, node) = (self.chance.any(&scalable), self.chance.any(&nodes));
        let Some((service, node)) = service.zip(node) else { return };
        let stay = Duration::from_secs(self.chance.pick(&[1, 5, 20, 60, 100_000]));
        let (open, until) = (self.chance.pick(&[1, 1, 200, 500]), self.now.after(stay));
        self.note(format!("{} has {open} clients of {service}", Worker::name(node)));
        let stay = (self.now, until);
        self.agents.entry(node).and_modify(|agent| agent.clients.come(service, open, stay));
    }

    /// Stops faults and user activity, and heals the cluster.
    fn heal(&mut self) -> Result<(), Violation> {
        self.note("faults stop");
        self.luck = Luck::Good;
        self.features.faults = Faults { delay_max_ms: 20, ..Faults::default() };
        for manager in &mut self.managers {
            manager.down_until = None;
            manager.error_secs = 0;
        }
        for node in self.agents.keys().copied().collect::<Vec<_>>() {
            self.network.join(node);
        }
        let now = self.now;
        self.down.values_mut().for_each(|until| *until = now);
        if self.leader.is_none() {
            self.begin()?;
        }
        Ok(())
    }

    /// Waits until every service has converged.
    fn settle(&mut self) -> Result<(), Violation> {
        let limit = self.now.after(HEAL_MAX);
        let mut unmet = None;
        while self.now < limit {
            self.now = self.next_moment();
            self.tick()?;
            if self.finish_restore()? && self.rest() != Rest::No {
                let view = self.group.view();
                let broken = self.check_promises(|model| promises::settled(model, &view)).err();
                let broken = broken.map(|Violation { invariant, what }| Unmet { invariant, what });
                let was_restored =
                    self.operator.as_ref().is_some_and(|it| it.model.restores.has_begun());
                match broken
                    .or_else(|| converge::unmet(&view, self.now, &self.agents, was_restored))
                {
                    None => return Ok(()),
                    some => unmet = some,
                }
            }
        }
        let Unmet { invariant, what } = unmet.unwrap_or_else(Unmet::restless);
        Err(Violation::new(invariant, what))
    }

    /// The time of the next event, at most one heartbeat interval (a second) from now.
    fn next_moment(&self) -> Time {
        let soon = self.now.after(Duration::from_millis(1));
        let lead = self.leader.and_then(|at| {
            let skew = self.lead_over_elapsed(at);
            let next = self.managers[at].lead.as_ref()?.next()?;
            Some(Time::from_nanos(next.since(Time::ZERO.after(skew)).as_nanos() as u64))
        });
        let nodes = self.agents.values().filter_map(|agent| agent.worker.as_ref()?.next());
        let next = lead.into_iter().chain(nodes).min();
        let most = self.now.after(Duration::from_millis(900));
        next.map_or(most, |next| next.min(most)).max(soon)
    }
}
