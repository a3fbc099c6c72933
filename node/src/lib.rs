//! A full node: the daemon of `skep-daemon` with a manager, Docker's API and the web UI.
//!
//! A node is always a worker, and also a manager while its certificate has that role. Other nodes
//! reach its manager over TLS at the swarm's port. Its own worker uses the same gRPC services over
//! an in-memory transport.

mod backup_contents;
mod cipher;
mod dialer;
mod local_manager;
mod membership;
mod metrics;
mod plugin;
mod port;
mod rebuild;
mod resolver;
mod restore;
mod running;
mod tenant;
mod ui;

pub use backup_contents::{backed_up_stacks, extract_volume, saved_stacks};
use skep_daemon::Edition;
pub use skep_daemon::{
    check_store_export, compile_if_asked, complete_store, configure_heap, pack_store, stop_signal,
    use_built_in_resolvers,
};
pub use skep_runtime::{host_offers, withhold_descriptors};

/// The full edition. The binary's `main` must first call [`compile_if_asked`], because its subprocesses
/// compile components.
pub const EDITION: Edition = Edition::Full(plugin::install);
