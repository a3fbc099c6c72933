//! Admits the start and the commit of a [`Placement`].

use skep_api::{Error, ErrorKind, Id, IdGen, Node, Result, StoreHome, StoreRecord};
use skep_data_core::placement::{Placement, Source};

use super::{Retirement, StoreName};
use crate::state::{Change, View, refused};
use crate::write::replication::{first_home, group, replicate_later};

/// An admitted creation, import, move or conversion of a store.
#[derive(Debug, Clone)]
pub struct StorePlan {
    /// The store.
    pub name: StoreName,
    /// Its steps.
    pub placement: Placement,
    cause: Cause,
    /// The ID of the store's tenant at the start; empty without one.
    tenant: String,
}

#[derive(Debug, Clone, Copy)]
enum Cause {
    FirstUse,
    Command,
    /// With the version that the record had at the start.
    Move(u64),
}

impl StoreName {
    /// Creates the store for a task on `node`, unless its data may exist elsewhere. An `Unavailable`
    /// error is likely to pass within seconds.
    pub fn plan_first_use(
        &self,
        view: &View,
        node: Id<Node>,
        ids: &mut IdGen,
    ) -> Result<StorePlan> {
        self.admit_first_use(view)?;
        self.plan(view, Cause::FirstUse, Source::Empty, first_home(view, self, node)?, ids)
    }

    /// Gives the store the data of `source` at `home`.
    pub fn plan_at(
        &self,
        view: &View,
        source: Source,
        home: StoreHome,
        ids: &mut IdGen,
    ) -> Result<StorePlan> {
        let cause = match source {
            Source::Home(_) => Cause::Move(self.admit_move(view, home)?.1),
            _ => Cause::Command,
        };
        self.plan(view, cause, source, home, ids)
    }

    /// The home of a store that a user creates or replaces without naming a node.
    pub fn default_home(
        &self,
        view: &View,
        replaced: Option<StoreRecord>,
        leader: Id<Node>,
    ) -> Result<StoreHome> {
        let fallback = self.node.unwrap_or(leader);
        match replaced.map(|old| old.home) {
            None => first_home(view, self, fallback),
            Some(home) if view.is_home_removed(home) => Ok(StoreHome::Node(fallback)),
            Some(home) => Ok(self.node.map_or(home, StoreHome::Node)),
        }
    }

    fn plan(
        &self,
        view: &View,
        cause: Cause,
        source: Source,
        home: StoreHome,
        ids: &mut IdGen,
    ) -> Result<StorePlan> {
        let placement = Placement::new(source, StoreRecord { id: ids.next(), home }, group(view));
        self.admit_put(view, placement.to, placement.replaced())?;
        Ok(StorePlan { name: self.clone(), placement, cause, tenant: self.identity(view).tenant })
    }
}

impl StorePlan {
    /// The changes that point the store at its new data.
    pub fn admit_commit(&self, view: &View) -> Result<Vec<Change>> {
        let Self { name, placement, cause, tenant } = self;
        let (to, replaced) = (placement.to, placement.replaced());
        placement.check_group(group(view))?;
        if name.identity(view).tenant != *tenant {
            let message = format!("the owner of store {name} was removed or has changed meanwhile");
            return Err(refused(message).hint("try again if the data is meant for its new owner"));
        }
        let retired = match cause {
            Cause::Move(version) => return name.admit_moved(view, *version, to),
            // If its node is away, the replaced data may be the newest that exists.
            Cause::Command => name.retire(view, replaced, Retirement::Keep),
            Cause::FirstUse => {
                let refuse = |error| Error { kind: ErrorKind::FailedPrecondition, ..error };
                name.admit_first_use(view).map_err(refuse)?;
                Vec::new()
            }
        };
        let mut changes = vec![name.admit_put(view, to, replaced)?];
        changes.extend(retired);
        changes.extend(replicate_later(view, name, to, replaced));
        Ok(changes)
    }
}
