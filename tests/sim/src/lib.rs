//! The simulator: the real manager and worker cores, with virtual time and injected faults.
//!
//! [`run`] builds a cluster from a seed and injects faults: lost, delayed and duplicated messages,
//! partitioned or unhealthy nodes, clock jumps, crashes, leader changes with proposals in flight,
//! and spec changes. The invariants, one per file, are checked after every entry and tick. Then the
//! faults stop, and every service must converge or report why it cannot.
//!
//! [`run_operator`] has the same faults and invariants. Its only user keeps changing one application,
//! and checks the promises that Skep makes about such changes. In [`run_restores`], it also restores backups.
//!
//! [`run_device`] cuts a device's link and power at each step of a restart or an update.
//! [`run_schedules`] does so under a scheduled job, and also disturbs its clock and its disk.
//! In [`run_updates`], that device also has an update window, and its app takes locks.
//! [`run_moves`] has an operator who moves volumes and drains nodes while tasks write.
//! [`run_volumes`] follows each write of two stacks through reboots, drains, prunes and restores.
//!
//! [`run_data`] is a world of its own, in which stores move between nodes while clients write.
//! [`run_backups`] is another, with one store's uploads and retention on a disk that fails.
//!
//! All managers share one store, with one leader per epoch; Raft itself is not simulated. Sandboxes
//! are fakes. Everything else is production code: `manager/core` decides, admits and assigns, and
//! `worker/core` advances tasks.
//!
//! A run is a function of its seed: no clock, no thread, no random source. Two runs of one seed are
//! the same to the byte.

mod agent;
mod backups;
mod chance;
mod clients;
mod converge;
mod data;
mod dispatcher;
mod features;
mod group;
mod invariants;
mod issuer;
#[cfg(test)]
mod joins;
mod machine;
mod manager;
mod network;
mod operator;
mod sandbox;
mod tenants;
mod trace;
mod users;
mod worker;
mod world;
mod write;

pub use backups::run_backups;
pub use data::run_data;
pub use invariants::Violation;
#[cfg(feature = "planted-bugs")]
pub use skep_manager_core::planted;
pub use trace::Trace;
pub use world::{
    Report, Setting, run, run_basic_operator, run_device, run_fleet, run_moves, run_operator,
    run_restores, run_schedules, run_updates, run_volumes,
};
