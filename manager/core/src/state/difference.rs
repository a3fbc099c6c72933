//! The objects that differ between two views.

use std::collections::BTreeSet;

use skep_api::{Id, Image, Node, Service, Task};

use super::View;
use super::map::Versions;
use super::records::{Recompute, recompute, volume_holder};
use super::table::{Row, Table};

/// The changes between two views that can affect assignments.
pub(crate) struct Difference<'a> {
    /// The earlier view.
    pub(crate) before: &'a View,
    pub(crate) nodes: Vec<Versions<'a, Node>>,
    pub(crate) services: Vec<Versions<'a, Service>>,
    pub(crate) tasks: Vec<Versions<'a, Task>>,
    pub(crate) images: Vec<Versions<'a, Image>>,
    /// What the kinds of the written and removed records affect.
    pub(crate) records: BTreeSet<Recompute>,
    /// The nodes whose volumes those records describe.
    pub(crate) volume_holders: BTreeSet<Id<Node>>,
    /// Whether the swarm's spec, authority or feature level changed.
    pub(crate) swarm: bool,
    /// Whether another object changed that any task may depend on.
    pub(crate) other: bool,
    /// Whether any secret was written. A route follows a new version without a change of its service.
    pub(crate) secrets: bool,
}

impl View {
    /// What changed since `before`.
    pub(crate) fn difference<'a>(&'a self, before: &'a Self) -> Difference<'a> {
        let new = self.tables();
        let old = before.tables();
        let records = new.records.changed_since(&old.records);
        let records = || records.iter().flatten().flatten().copied();
        let ingress =
            |view: &Self| view.network_named(super::stack_view::INGRESS_NETWORK).map(|it| it.id);
        Difference {
            before,
            records: records().map(recompute).collect(),
            volume_holders: records().filter_map(volume_holder).collect(),
            nodes: new.nodes.changed_since(&old.nodes),
            services: new.services.changed_since(&old.services),
            tasks: new.tasks.changed_since(&old.tasks),
            images: new.images.changed_since(&old.images),
            swarm: new.level != old.level
                || differs(&new.clusters, &old.clusters)
                || differs(&new.authorities, &old.authorities),
            other: differs(&new.accesses, &old.accesses)
                || is_rewritten(&new.networks, &old.networks)
                // Every node is told about this one.
                || ingress(self) != ingress(before)
                || is_rewritten(&new.secrets, &old.secrets)
                || is_rewritten(&new.configs, &old.configs),
            secrets: differs(&new.secrets, &old.secrets),
        }
    }
}

fn differs<T: Row>(new: &Table<T>, old: &Table<T>) -> bool {
    !new.changed_since(old).is_empty()
}

/// Ignores new objects, to which only a changed service or task can refer.
fn is_rewritten<T: Row>(new: &Table<T>, old: &Table<T>) -> bool {
    new.changed_since(old).iter().any(|[before, _]| before.is_some())
}
