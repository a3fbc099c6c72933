//! The guarantees given to clients, and their checks.
//!
//! | check | fails if |
//! |---|---|
//! | `one_writer` | two homes accept writes for the same store |
//! | `durable` | a served store lacks an acknowledged write, or no disk has it |
//! | `not_empty` | a new store is served in place of one with acknowledged writes |
//! | `available` | a store is not served some time after the last fault |
//!
//! Only two commands give up writes, both at their commit: an import those of the data that it
//! replaces, and a recovery those that its survivor lacks.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{Id, StoreGroup, StoreHome};
use skep_data_core::placement::Source;
use skep_manager_core::replication::group;
use skep_manager_core::{StorePlan, View};

use super::World;
use super::nodes::{Link, StoreId};
use super::operator::Disaster;
use crate::Violation;

/// A directory's content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Content {
    /// The index of the store's name.
    store: usize,
    /// The ID with which it was created or imported.
    origin: StoreId,
    writes: u64,
}

#[derive(Default)]
pub(super) struct Ledger {
    /// By store.
    pub(super) acknowledged: BTreeMap<usize, Content>,
    /// The data that a rebuild has yet to restore.
    pub(super) backup: BTreeMap<usize, Content>,
    /// The group that has lost its majority, until another replaces it.
    pub(super) lost_group: Option<Id<StoreGroup>>,
    imports: BTreeMap<StoreId, Content>,
    /// Every ID that a record has had, with its store.
    recorded: BTreeMap<StoreId, usize>,
    /// A home with an old table may still serve these origins.
    replaced: BTreeSet<StoreId>,
}

impl Content {
    fn includes(&self, other: &Self) -> bool {
        self.origin == other.origin && self.writes >= other.writes
    }
}

impl World {
    pub(super) fn new_content(&mut self, plan: &StorePlan) -> Content {
        let store = self.stores.iter().position(|name| *name == plan.name).expect("a known store");
        let content = Content { store, origin: plan.placement.to.id, writes: 0 };
        if let Source::Upload(_) = plan.placement.source {
            self.ledger.imports.insert(content.origin, content);
        }
        content
    }

    pub(super) fn observe_commit(&mut self, before: &View) {
        let view = self.log.view();
        let new = group(&view).filter(|it| Some(it.id) != group(before).map(|it| it.id));
        let survivor = new.and_then(|it| it.founder).filter(|it| it.recovers.is_some());
        if let Some(new) = new {
            self.note(format!("new group: {:?}", new.founder));
            self.ledger.lost_group = None;
        }
        for (store, name) in self.stores.clone().into_iter().enumerate() {
            let Some(record) = name.record(&view) else { continue };
            if name.record(before) != Some(record) {
                self.note(format!("{name} is {} on {}", record.id, self.host(record.home)));
            }
            let ledger = &mut self.ledger;
            if let Some(content) = ledger.imports.remove(&record.id) {
                let earlier = ledger.recorded.iter().filter(|(_, of)| **of == store);
                ledger.replaced.extend(earlier.map(|(id, _)| id));
                ledger.acknowledged.insert(store, content);
            }
            ledger.recorded.insert(record.id, store);
            if let Some(survivor) = survivor.filter(|_| record.is_replicated()) {
                let copy = self.machines[&survivor.node].replica.as_ref();
                match copy.and_then(|copy| copy.home.contents.get(&record.id)) {
                    Some(content) => ledger.acknowledged.insert(store, *content),
                    None => ledger.acknowledged.remove(&store),
                };
            }
        }
    }

    /// Writes to any home that accepts it, since a client's table can be of any age.
    pub(super) fn write_as_client(&mut self) {
        if !self.chance.permille(300) {
            return;
        }
        let writers = self.writers();
        let Some((link, id, mut content)) = self.chance.any(&writers) else { return };
        content.writes += 1;
        if self.at(link, |home| home.contents.insert(id, content)).is_ok() && !self.fails(50) {
            self.ledger.acknowledged.insert(content.store, content);
        }
    }

    pub(super) fn violations(&self) -> Vec<Violation> {
        let mut found = Vec::new();
        let writers = self.writers();
        for (index, (link, id, content)) in writers.iter().enumerate() {
            let mut fail = |check, what: String| {
                let (name, host) = (&self.stores[content.store], self.host(link.home));
                found.push(Violation::new(check, format!("{host} serves {name} as {id}, {what}")));
            };
            match self.ledger.acknowledged.get(&content.store) {
                Some(known) if known.origin != content.origin => {
                    fail("not_empty", format!("which is new, in place of {known:?}"));
                }
                Some(known) if known.writes > content.writes => {
                    fail("durable", format!("with {} of {} writes", content.writes, known.writes));
                }
                _ => {}
            }
            if let Some((other, ..)) =
                writers[..index].iter().find(|it| it.2.store == content.store)
            {
                fail("one_writer", format!("and so does {}", self.host(other.home)));
            }
        }
        for lost in self.ledger.acknowledged.values().filter(|known| !self.is_held(known)) {
            found.push(Violation::new("durable", format!("no disk has {lost:?}")));
        }
        found
    }

    /// After a restore, a store may rightly wait for an administrator to choose its data.
    pub(super) fn unavailable(&self) -> Option<Violation> {
        let writers = self.writers();
        let mut stores =
            self.ledger.acknowledged.keys().filter(|_| self.disaster != Disaster::Restore);
        let store = stores.find(|store| writers.iter().all(|it| it.2.store != **store))?;
        Some(Violation::new("available", format!("no home serves {}", self.stores[*store])))
    }

    fn writers(&self) -> Vec<(Link, StoreId, Content)> {
        let mut writers = Vec::new();
        for (node, machine) in self.machines.iter().filter(|(_, machine)| !machine.is_down) {
            let group = machine.leading().map(|replica| (StoreHome::Group, &replica.home));
            for (at, home) in group.into_iter().chain([(StoreHome::Node(*node), &machine.own)]) {
                writers.extend(
                    home.served.iter().map(|id| (self.link(*node, at), *id, home.contents[id])),
                );
            }
        }
        writers.retain(|(.., content)| !self.ledger.replaced.contains(&content.origin));
        writers
    }

    fn is_held(&self, known: &Content) -> bool {
        let on_disks = self.machines.values().flat_map(|machine| {
            let replicated = machine.replica.iter().flat_map(|it| it.home.contents.values());
            machine.own.contents.values().chain(replicated).chain(&machine.aside)
        });
        let record = || self.stores[known.store].record(&self.log.view());
        let mut all = on_disks.chain(self.ledger.backup.values());
        all.any(|it| it.includes(known))
            || (self.ledger.lost_group.is_some() && record().is_some_and(|it| it.is_replicated()))
    }
}
