//! The replicated state: typed tables, their indexes, and the only way to change them.
//!
//! | Modules | Hold |
//! |---|---|
//! | `change`, `apply`, `draft` | Changes, their effect and their trial |
//! | `view`, `stack_view`, `difference`, `snapshot` | Ways to read, compare and save the state |
//! | `records` | The type of each record, and the table of their kinds |
//! | `table`, `tasks`, `map` | The containers |
//! | `index`, `routes`, `tenants`, `automation`, `eligibility` | Indexes and caches |
//! | `settings`, `labels`, `image_defaults`, `heartbeat` | Typed values that are stored as labels |
//! | `replacement`, `cron`, `path`, `wording`, `bug`, `planted` | Helpers for all layers |
//!
//! [`Store::apply`] is total and deterministic: the same entries give the same store on every
//! manager and in the simulator. [`Store::view`] is a snapshot that costs one reference count.
//! Admission decides what users may write. The store enforces only what all other code relies on:
//! IDs and names are unique, a write needs the object's current version, a task's state only
//! advances, a spec is kept as long as its tasks, and records of known kinds decode.

mod apply;
mod automation;
mod bug;
pub(crate) mod change;
pub(crate) mod cron;
mod difference;
mod draft;
mod eligibility;
mod heartbeat;
pub(crate) mod image_defaults;
mod index;
pub(crate) mod labels;
mod map;
pub(crate) mod path;
#[cfg(feature = "planted-bugs")]
pub mod planted;
mod records;
pub(crate) mod replacement;
pub(crate) mod routes;
mod settings;
mod snapshot;
pub(crate) mod stack_view;
mod table;
mod tasks;
mod tenants;
#[cfg(test)]
mod tests;
mod view;
pub(crate) mod warnings;
mod wording;

use std::sync::Arc;

use skep_api::{
    Access, Authority, Cluster, Config, Deed, Id, Image, Network, Node, Secret, Service,
    ServiceSpec, SpecVersion, Time,
};

pub use apply::{ApplyError, Event, Happened, TaskEvent, TaskHappened};
pub use change::{Change, ENTRY_BYTES_MAX, ENTRY_CHANGES_MAX, Entry, FEATURE_LEVEL, Key, Object};
pub(crate) use difference::Difference;
pub(crate) use draft::*;
pub(crate) use eligibility::{Field, FieldBranch, FieldKey, NodeSummary};
pub(crate) use heartbeat::check_heartbeat;
pub(crate) use index::{Load, Progress, held_until, host_ports, is_global, networks};
pub(crate) use map::{Counts, Map};
pub use records::*;
pub(crate) use settings::ServiceSettings;
pub use snapshot::{KeptSpec, RestoreError, Snapshot};
pub(crate) use table::not_found;
pub use view::View;
pub use wording::*;

use self::eligibility::Fields;
use self::index::Indexes;
use self::table::Table;
use self::tasks::Tasks;

/// The swarm's state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Store {
    tables: Arc<Tables>,
}

/// All tables. A copy shares everything until one of the two is written.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Tables {
    version: u64,
    time: Time,
    /// The feature level, which never falls. Zero until it is first written.
    level: u32,
    clusters: Table<Cluster>,
    authorities: Table<Authority>,
    nodes: Table<Node>,
    services: Table<Service>,
    tasks: Tasks,
    networks: Table<Network>,
    secrets: Table<Secret>,
    configs: Table<Config>,
    /// The stored form of every record, whether or not its kind is known.
    records: Table<Config>,
    decoded: records::RecordTables,
    tenants: tenants::Tenants,
    images: Table<Image>,
    accesses: Table<Access>,
    deeds: Table<Deed>,
    specs: Map<(Id<Service>, SpecVersion), SharedSpec>,
    index: Indexes,
    fields: Fields,
}

/// A spec, while its service, a task or a roll-out refers to it.
#[derive(Clone, Debug, PartialEq)]
struct SharedSpec {
    spec: Arc<ServiceSpec>,
    settings: Arc<ServiceSettings>,
    users: u64,
}

impl SharedSpec {
    /// Parses the settings of a spec that has no users yet.
    fn new(spec: Arc<ServiceSpec>) -> Self {
        let settings = Arc::new(ServiceSettings::parse(&spec));
        Self { spec, settings, users: 0 }
    }
}

impl Store {
    /// An empty store: no swarm yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies one Raft entry atomically. `index` is its Raft index, and becomes the version of
    /// every object that it writes.
    ///
    /// A damaged record fails the entry with [`ApplyError::Missing`]. That is not a conflict to
    /// retry: check entries from a disk or a peer with [`Change::check_record`], which says why.
    pub fn apply(&mut self, index: u64, entry: &Entry) -> Result<Vec<Event>, ApplyError> {
        let mut next = Tables::clone(&self.tables);
        next.advance(index, entry.time);
        let mut events = Vec::with_capacity(entry.changes.len());
        for change in &entry.changes {
            events.extend(next.change(change)?);
        }
        self.tables = Arc::new(next);
        Ok(events)
    }

    /// A snapshot of the current state. Later entries do not change it.
    pub fn view(&self) -> View {
        View::new(Arc::clone(&self.tables))
    }
}

/// A scratch copy of the store. Decisions and admission apply their changes to it in order, so that
/// each sees the effects of the earlier ones.
#[derive(Debug)]
pub(crate) struct Trial(Arc<Tables>);

impl Trial {
    /// Starts from `view`. All changes are applied at `now`.
    pub(crate) fn new(view: &View, now: Time) -> Self {
        let mut tables = Tables::clone(view.tables());
        tables.advance(tables.version + 1, now);
        tables.tasks.draft();
        Self(Arc::new(tables))
    }

    pub(crate) fn view(&self) -> View {
        View::new(Arc::clone(&self.0))
    }

    /// Applies one change. Unlike [`Store::apply`] it works in place, as long as no view is held:
    /// a pass may try thousands of changes.
    pub(crate) fn change(&mut self, change: &Change) -> Result<Option<Event>, ApplyError> {
        Arc::make_mut(&mut self.0).change(change)
    }
}
