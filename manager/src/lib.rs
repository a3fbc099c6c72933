//! The manager: raft on an encrypted disk, the control and dispatcher services, and the one loop
//! that runs the core.
//!
//! A shell: `skep-manager-core` makes every decision. This crate provides durable storage, time,
//! IDs and messaging. The store is in memory; the Raft log and snapshots are encrypted on disk.
//!
//! It does not depend on the worker, which uses gRPC even on the same node.

// The futures of the longest calls nest deeper than the default allows for proving `Send`.
#![recursion_limit = "256"]

mod access;
mod backup;
mod backup_stacks;
mod ca;
mod certificates;
mod clock;
mod continuous_backup;
mod control;
mod crypt;
mod dispatcher;
mod encode;
mod forward;
mod images;
mod journal;
mod keys;
mod lead;
mod level;
mod load;
mod lock;
mod logs;
mod manager;
mod migrate;
mod needs;
mod notify;
mod raft;
mod relay;
mod request_limits;
mod response;
mod roles;
mod standby;
mod storage;
mod store_jobs;
#[cfg(test)]
mod tests;
mod timekeeper;
mod upgrade;
mod warnings;
mod web_ui;

pub use access::proof_of;
pub use backup::Backup;
pub use ca::readmission::readmission_challenge;
pub use ca::{Ca, JoinToken, locked, parse_unlock_key, role_name, wrong_unlock_key};
pub use control::volume_moves::earlier_copies;
pub use control::{CompiledImage, Control, ResolveImage, ResolvedImage};
pub use crypt::NodeSeal;
pub use dispatcher::{Dispatcher, Heartbeats};
pub use images::tenant_store;
pub use keys::node_seals;
pub use load::{ManagerLoad, Queue};
pub use logs::Logs;
pub use manager::{Genesis, Manager, ManagerConfig, discard_log, has_data, has_interrupted_join};
pub use raft::Dial;
pub use skep_manager_core::{FEATURE_LEVEL, root_digest};
pub use web_ui::WebUi;
