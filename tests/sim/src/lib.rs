//! The simulator: the real manager and worker cores, with virtual time and injected faults.
//!
//! [`run`] makes a world out of a seed and lets it go wrong: messages are lost, delayed and
//! repeated, nodes are cut off or fall ill, clocks are set, processes crash and come back, the lead passes on while proposals
//! are on their way, users change their minds. After every entry of the store and every tick the
//! invariants are checked, one file each. Then the faults stop, and the cluster has to come to what
//! every service wants, or to say why not.
//!
//! [`run_operator`] has the same faults and invariants. Its only user keeps changing one application,
//! and checks the promises that Skep makes about such changes.
//!
//! [`run_data`] is a world of its own, in which stores move between nodes while clients write.
//!
//! All managers share one store, with one leader per epoch; Raft itself is not simulated. Sandboxes
//! are fakes. Everything else is production code: `manager/core` decides, admits and assigns, and
//! `worker/core` advances tasks.
//!
//! A run is a function of its seed: no clock, no thread, no random source. Two runs of one seed are
//! the same to the byte.

mod agent;
mod chance;
mod clients;
mod converge;
mod data;
mod dispatcher;
mod features;
mod group;
mod invariants;
mod issuer;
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

pub use data::run_data;
pub use invariants::Violation;
#[cfg(feature = "planted-bugs")]
pub use skep_manager_core::planted;
pub use trace::Trace;
pub use world::{Report, Setting, run, run_fleet, run_operator};
