//! Swarms of several real nodes, each in a network namespace with an address of its own: how they are
//! formed, what may happen to them, and what must not.
//!
//! All of these need root. `cargo xtask test` runs them as a part of its own, and counts them as
//! skipped where it isn't root; by hand: `cargo test -p skep-tests --test swarm`.

mod compiled;
mod disk;
mod docker;
mod failures;
mod images;
mod ingress;
mod joining;
mod keys;
mod membership;
mod mesh;
mod metrics;
mod network;
mod offline;
mod outside;
mod rescue;
mod secrets;
mod stores;
mod strangers;
mod upgrade;
mod workers;
