//! Key-value stores and SQLite databases.

pub(crate) mod backend;
pub(super) mod spin_key_value;
pub(super) mod sqlite;
pub(super) mod wasi_key_value;
