//! A node's key-value and SQLite stores.
//!
//! # Layers
//!
//! Each layer imports only from those listed before it, which `tests/tests/repository/layers.rs`
//! checks.
//!
//! | layer | job |
//! |---|---|
//! | `host` | what stores need from the worker: the mesh, volumes and a channel to the managers |
//! | `call` | a request, its size and time limits, and its errors |
//! | `sqlite` | SQLite's files, connections, threads and confinement |
//! | `store` | one store: its two databases, sessions, and admitting, freezing and closing |
//! | `home` | the stores on this node's disk, and the nodes that may call them |
//! | `capture` | streams a store's pages while it is in use |
//! | `transfer` | moves, exports and imports |
//! | `replicated` | the stores that a Raft group keeps on several nodes |
//! | `backup` | encrypted uploads of stores and volumes, through the leader |
//! | `node` | [`NodeStores`]: routes tasks' calls, runs the leader's jobs, and reports |
//!
//! # Calls
//!
//! Each node receives a `StoreTable` of locations and permitted nodes, and caches it for offline
//! starts. `node::task` checks a task's grant, and routes its call to local SQLite, the home node or
//! the group. Users' commands arrive as jobs, and make the same calls. Only a tenant's confined
//! process opens its databases. The runtime serves stores in Redis itself.
//!
//! Stores have their own blocking threads. `skep-sqlite-limits` gives SQLite a memory budget per
//! task, and keeps temporary files within the quota and the disk reserve, so open databases only
//! through `sqlite::database::connect`.
//!
//! A guest's SQL connection is a *session* (`store::sql`), which borrows one of SQLite's for each
//! call. It keeps that during a transaction, or permanently once the authorizer has seen it gain
//! state; such a connection is closed, never reset. A short prepared query runs on the guest's
//! thread, where the allocator and the VFS fail it rather than let it wait. Single statements that
//! wait for the write lock share a transaction, and one that could affect the others runs again
//! alone. Each call carries its connection's pragmas and counters, so a new session on any node
//! restores them.
//!
//! # Identity
//!
//! A store's directory says which store it is, and nodes report their directories. A node serves
//! an *effective* table: the managers', plus the per-node stores that it created itself, minus those
//! that it has fenced. `skep-data-core` decides that, and what happens to a copy of the group.
//!
//! Only a job or the first use of a per-node store creates a store's files, and only the leader or
//! a tenant's removal deletes them. A store whose files are missing is an error, and one that
//! managers no longer list is closed but kept. A node whose tasks open no store has no file, thread
//! or connection for them.
//!
//! # Capture and replication
//!
//! Exports, moves, backups and replication all follow a store's pages. A follower keeps only a
//! bitmap of changed pages, so it delays nothing however far it lags.
//!
//! On the group's leader, SQLite commits to a disposable log, and `replicated::mount` proposes the
//! changed pages. `Mount::confirm` holds every response until all that it could have seen is
//! committed and the leadership is confirmed. The end of a term closes SQLite and deletes that log.
//! While a call is slow, the leader times a write to its Raft log, to notice a stalled disk. It
//! rolls back the transaction of a node whose link is lost.
//!
//! The other members only write pages into files (`replicated::copy`). While SQLite has a copy open,
//! applied pages go to a journal, and reach the file through a checkpoint of committed pages. A
//! tenant's process gets private files instead.

mod backup;
mod call;
mod capture;
mod home;
mod host;
mod node;
mod replicated;
mod sqlite;
mod store;
#[cfg(test)]
mod tests;
mod transfer;

pub use backup::lineage::record_empty_volume;
pub use home::confined::serve_confined;
pub use home::directory::stores_on_disk;
pub use host::{Host, Mesh, PathWatch, Stream, Tenants, Volumes};
pub use node::{NodeStores, StoreServer};
pub use replicated::{complete_store, holds_replicated_stores};
pub use store::archive::{check_store_export, pack_store};
