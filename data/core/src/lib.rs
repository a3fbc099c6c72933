//! The decisions about stores' data, as pure functions: state and observations in, next action out.
//!
//! | module | runs on | decides |
//! |---|---|---|
//! | [`placement`] | the leader | the steps of a creation, import, move or conversion |
//! | [`conversion`] | the leader | which stores move into or out of the store group |
//! | [`membership`] | the leader | the group's creation, members and end |
//! | [`recovery`] | the leader | how the group continues after a lost majority or a restore |
//! | [`Inventory`] | each node | which directories it serves, fences and may create empty |
//! | [`fence`] | each node, and the group's leader | when a moving store is withheld, reported and served again |
//! | [`copies`] | the leader, and the group's members | which copies could take over, and which nodes are needed |
//! | [`member`] | each node | what becomes of its copy of the group |
//! | `lineage` | the leader, and clients | whether a backup continues its predecessor, is kept, and may be restored |
//! | `writer` | the leader | whether it may write to its backup set, or is a copy of the swarm that does |
//!
//! Nodes link this crate too, so it does not know the managers' state. `skep-manager-core` supplies
//! the observations and turns decisions into changes. It also keeps the rules that read much of that
//! state: those for nodes' reports and for rebuilds.
//!
//! The simulator runs all of them under faults (`sim --only data`, and `backups`). It checks that a store has one
//! writer, loses no acknowledged write, and never starts empty while its data exists.

pub mod conversion;
pub mod copies;
pub mod fence;
mod inventory;
pub mod lineage;
pub mod member;
pub mod membership;
pub mod placement;
#[cfg(feature = "planted-bugs")]
pub mod planted;
pub mod recovery;
pub mod writer;

pub use self::inventory::{IdentityFile, Inventory};

fn refused(message: impl Into<String>) -> skep_api::Error {
    skep_api::Error::new(skep_api::ErrorKind::FailedPrecondition, message)
}
