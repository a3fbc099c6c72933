//! The data world: clients write to stores while those are created, imported, moved and converted.
//!
//! Every decision is the real one, from `data/core` and `manager/core`. The rest is modelled:
//!
//! | file | models |
//! |---|---|
//! | `log` | the managers' Raft log, with proposals in flight and unknown results |
//! | `leader` | the manager's shell |
//! | `nodes` | disks and jobs; a store's content is its number of writes |
//! | `replicas` | the store group's Raft, with a member that lags |
//! | `operator` | commands, crashes and disasters |
//!
//! Each activity of the leader is a future that pauses at every message. Anything can happen during
//! a pause, and a crash of the leader drops all the futures. `ledger` has the checks.

mod leader;
mod ledger;
mod log;
mod nodes;
mod operator;
mod replicas;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use skep_api::{Error, ErrorKind, Id, IdGen, Node, Result, StoreHome, Time};
use skep_manager_core::{StoreName, View};

use self::ledger::Ledger;
use self::log::Log;
use self::nodes::Machine;
use self::operator::Disaster;
use crate::chance::Chance;
use crate::{Report, Setting, Trace, Violation};

/// The ticks without faults after which every store must serve: several times a recovery.
const HEAL_TICKS_MAX: u64 = 1000;

/// Runs the data world of a seed: the given ticks with faults, then until every store serves.
pub fn run_data(seed: u64, setting: &Setting) -> Report {
    let sim = Sim(RefCell::new(World::new(seed)));
    let violation = sim.live(setting).err();
    Report { violation, trace: sim.0.into_inner().trace }
}

type Message = Box<dyn FnOnce(&mut World)>;
type Running<'a> = Pin<Box<dyn Future<Output = Result<()>> + 'a>>;

struct World {
    tick: u64,
    chance: Chance,
    ids: IdGen,
    trace: Trace,
    has_faults: bool,
    disaster: Disaster,
    log: Log,
    machines: BTreeMap<Id<Node>, Machine>,
    /// The member that the group's leader leaves behind if it has a majority without it.
    lagging: Option<Id<Node>>,
    /// Messages that arrive even if the leader crashes, each with its tick.
    messages: Vec<(u64, Message)>,
    stores: Vec<StoreName>,
    ledger: Ledger,
}

/// An activity of the leader. Different activities run concurrently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Activity {
    Session(Id<Node>),
    Report(StoreHome),
    KeepGroup,
    Convert,
    /// A command of the user with this number.
    Command(u8),
    Repair,
}

struct Sim(RefCell<World>);

impl Sim {
    fn live(&self, setting: &Setting) -> std::result::Result<(), Violation> {
        self.now(World::found).map_err(|error| Violation::new("world", error.message))?;
        let mut running = BTreeMap::<Activity, Running<'_>>::new();
        let mut context = Context::from_waker(Waker::noop());
        let is_checked = |it: &Violation| !setting.without.iter().any(|name| name == it.invariant);
        let mut term = 0;
        for tick in 0..setting.ticks + HEAL_TICKS_MAX {
            let due = self.now(|world| world.begin_tick(tick, setting));
            if term != self.now(|world| world.log.term) {
                term = self.now(|world| world.log.term);
                running.clear();
            }
            for activity in due {
                running.entry(activity).or_insert_with(|| Box::pin(self.perform(activity)));
            }
            running.retain(|_, future| future.as_mut().poll(&mut context).is_pending());
            self.now(|world| world.violations())
                .into_iter()
                .find(is_checked)
                .map_or(Ok(()), Err)?;
            if tick >= setting.ticks && self.now(|world| world.unavailable()).is_none() {
                break;
            }
            self.now(World::write_as_client);
        }
        self.now(|world| world.unavailable()).filter(is_checked).map_or(Ok(()), Err)
    }

    async fn perform(&self, activity: Activity) -> Result<()> {
        match activity {
            Activity::Session(node) => self.session(node).await,
            Activity::Report(home) => self.report(home).await,
            Activity::KeepGroup => self.keep_group().await,
            Activity::Convert => self.convert().await,
            Activity::Command(_) => self.command().await,
            Activity::Repair => self.repair().await,
        }
    }

    fn now<T>(&self, act: impl FnOnce(&mut World) -> T) -> T {
        act(&mut self.0.borrow_mut())
    }

    fn view(&self) -> View {
        self.now(|world| world.log.view())
    }

    async fn until<T>(&self, mut check: impl FnMut(&mut World) -> Option<T>) -> T {
        poll_fn(|_| self.now(&mut check).map_or(Poll::Pending, Poll::Ready)).await
    }

    async fn sleep_until(&self, tick: u64) {
        self.until(|world| (world.tick >= tick).then_some(())).await;
    }

    /// Waits for a message to arrive, or fails if it is lost.
    async fn travel(&self) -> Result<()> {
        self.sleep_until(self.now(World::arrival)).await;
        if self.now(|world| world.fails(10)) { Err(unavailable("message lost")) } else { Ok(()) }
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut chance = Chance::new(seed);
        Self {
            tick: 0,
            ids: chance.ids(),
            trace: Trace::new(Time::ZERO),
            has_faults: true,
            disaster: chance.pick(&Disaster::ALL),
            log: Log::new(),
            machines: BTreeMap::new(),
            lagging: None,
            messages: Vec::new(),
            stores: Vec::new(),
            ledger: Ledger::default(),
            chance,
        }
    }

    /// Does all that needs no leader, and returns the activities that are due.
    fn begin_tick(&mut self, tick: u64, setting: &Setting) -> Vec<Activity> {
        (self.tick, self.has_faults) = (tick, tick < setting.ticks);
        self.inject_faults();
        let arrived = Vec::from_iter(self.messages.extract_if(.., |(at, _)| *at <= tick));
        arrived.into_iter().for_each(|(_, deliver)| deliver(self));
        self.commit_until(tick);
        self.run_replicas();
        let mut all = vec![(Activity::KeepGroup, 150), (Activity::Convert, 150)];
        all.extend([(Activity::Repair, 200), (Activity::Report(StoreHome::Group), 50)]);
        all.extend((0..2).filter(|_| self.has_faults).map(|user| (Activity::Command(user), 60)));
        for node in self.machines.keys().copied() {
            all.extend([
                (Activity::Session(node), 250),
                (Activity::Report(StoreHome::Node(node)), 40),
            ]);
        }
        all.into_iter().filter(|(_, rate)| self.chance.permille(*rate)).map(|it| it.0).collect()
    }

    fn fails(&mut self, permille: u64) -> bool {
        self.has_faults && self.chance.permille(permille)
    }

    /// When a message that is sent now arrives.
    fn arrival(&mut self) -> u64 {
        let delay_max = if self.fails(40) { 40 } else { 2 };
        self.tick + self.chance.between(1, delay_max)
    }

    fn send(&mut self, deliver: impl FnOnce(&mut Self) + 'static) {
        let at = self.arrival();
        self.messages.push((at, Box::new(deliver)));
    }

    fn note(&mut self, what: impl std::fmt::Display) {
        self.trace.note(Time::from_secs(self.tick), what);
    }

    fn host(&self, home: StoreHome) -> String {
        skep_manager_core::replication::host_name(&self.log.view(), home)
    }
}

fn unavailable(why: &str) -> Error {
    Error::new(ErrorKind::Unavailable, why)
}
