//! Task data and cached assignments on this node's disk.

pub(crate) mod assignment_cache;
pub(crate) mod binds;
pub(crate) mod run_journal;
mod volume_files;
pub(crate) mod volumes;
