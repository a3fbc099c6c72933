//! Key-value stores and SQLite databases, behind the traits of [`skep_storage::Stores`].
//!
//! | module | job |
//! |---|---|
//! | `spin_key_value`, `wasi_key_value`, `sqlite`, `unversioned` | the calls that a guest imports |
//! | `redis` | serves the stores that are in Redis, in place of the node's |
//! | `proxy`, `protocol`, `server` | carry the traits' calls from a confined process to the daemon |

pub(super) mod protocol;
pub(super) mod proxy;
pub(super) mod redis;
pub(super) mod server;
pub(super) mod spin_key_value;
pub(super) mod sqlite;
pub(super) mod unversioned;
pub(super) mod wasi_key_value;
