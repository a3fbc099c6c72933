//! Confines SQLite to a task's memory and disk limits, and checks its pages.
//!
//! Only `skep-store` uses it. It is under `runtime/` because SQLite's hooks need `unsafe`.

mod sql_disk;
mod sql_math;
mod sql_memory;
mod sql_state;

pub use sql_disk::{PageSums, SqlDisk, SqlDiskLimits};
pub use sql_math::add_sql_math;
pub use sql_memory::SqlMemory;
pub use sql_state::SqlState;
