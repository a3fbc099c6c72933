//! The managers' log. Proposals commit in order, some time after their admission.

use std::collections::{BTreeMap, VecDeque};

use skep_api::{Error, IdGen, Result, Time};
use skep_manager_core::replication::guard_group;
use skep_manager_core::{Change, Entry, Store, View};

use super::{Sim, World, unavailable};

pub(super) struct Log {
    store: Store,
    /// Counts the leaders.
    pub(super) term: u64,
    /// The state in the last backup.
    pub(super) saved: View,
    proposals: u64,
    /// Each with its number, and the tick at which it commits.
    pending: VecDeque<(u64, u64, Vec<Change>)>,
    applied: BTreeMap<u64, bool>,
}

impl Log {
    pub(super) fn new() -> Self {
        let store = Store::new();
        let (term, proposals, pending, applied) = Default::default();
        Self { saved: store.view(), store, term, proposals, pending, applied }
    }

    pub(super) fn view(&self) -> View {
        self.store.view()
    }

    pub(super) fn restore(&mut self) {
        self.store = Store::restore(self.saved.snapshot()).expect("a snapshot restores");
    }
}

impl World {
    pub(super) fn apply(&mut self, changes: Vec<Change>) -> Result<()> {
        let before = self.log.view();
        let entry = Entry { time: Time::from_secs(self.tick), changes };
        let applied = self.log.store.apply(before.version() + 1, &entry);
        applied.map_err(|error| Error::internal(error.to_string()))?;
        self.observe_commit(&before);
        Ok(())
    }

    pub(super) fn commit_until(&mut self, tick: u64) {
        let due = self.log.pending.iter().take_while(|(_, at, _)| *at <= tick).count();
        for (number, _, changes) in Vec::from_iter(self.log.pending.drain(..due)) {
            let is_applied = self.apply(changes).is_ok();
            self.log.applied.insert(number, is_applied);
        }
    }

    /// The next leader commits the proposals that had reached it.
    pub(super) fn crash_leader(&mut self) {
        self.note("the leader crashes");
        let reached = self.chance.between(0, self.log.pending.len() as u64);
        self.log.pending.truncate(reached as usize);
        self.commit_until(u64::MAX);
        self.log.term += 1;
    }
}

impl Sim {
    /// Commits a user's write.
    pub(super) async fn write(
        &self,
        admit: impl Fn(&View, &mut IdGen) -> Result<Vec<Change>>,
    ) -> Result<()> {
        let guarded = self.record(|view, ids| {
            let mut changes = admit(view, ids)?;
            guard_group(view, &mut changes);
            Ok((changes, ()))
        });
        guarded.await
    }

    /// Admits and proposes, and does so again after a conflict.
    pub(super) async fn record<T>(
        &self,
        admit: impl Fn(&View, &mut IdGen) -> Result<(Vec<Change>, T)>,
    ) -> Result<T> {
        loop {
            let (changes, outcome) = self.now(|world| admit(&world.log.view(), &mut world.ids))?;
            if changes.is_empty() {
                return Ok(outcome);
            }
            let number = self.now(|world| {
                let at = world.arrival();
                world.log.proposals += 1;
                world.log.pending.push_back((world.log.proposals, at, changes));
                world.log.proposals
            });
            if self.now(|world| world.fails(40)) {
                return Err(unavailable("the result of the write is unknown"));
            }
            if self.until(|world| world.log.applied.remove(&number)).await {
                return Ok(outcome);
            }
        }
    }
}
