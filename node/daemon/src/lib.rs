//! The daemon that every node runs: its data directory, sockets, identity and worker.
//!
//! Clients use one socket, on which HTTP/2 with prior knowledge is gRPC and HTTP/1.1 is Docker's
//! API. Nodes reach the managers over TLS.
//!
//! Alone, this is the node of `skep-edge`. `skep-node` adds the manager, Docker's API and the web UI
//! through `plugin`, so only this crate's tests may depend on those. Programs that embed a node use
//! one of these two crates, and first call [`compile_if_asked`] in `main`.
//!
//! A restart executes the next release, so these are contracts with it: `SKEP_SOCKETS`, `SKEP_RELOAD`,
//! `SKEP_RELEASE`, `releases/state.json`, the warning `RELOAD_FAILED`, `--version`,
//! `--check-socket-handover`, `--print-engine` and `--validate`.

mod addr;
mod archives;
mod capacity;
mod catch_panic;
mod child_process;
mod clock;
mod config;
mod connection;
mod control;
mod data_directory;
mod devices;
mod disk_probe;
mod disk_usage;
mod earlier_copies;
mod edition;
mod engine_switch;
mod garbage_collection;
mod generic;
mod host_ports;
mod identity;
mod images;
mod info;
mod listen;
mod local_stores;
mod local_tasks;
mod member;
mod memory;
mod metrics;
mod needs;
pub mod plugin;
mod port;
mod releases;
pub mod reload;
mod remote_commands;
mod remotes;
mod removal_log;
mod restart;
mod routes;
mod run;
mod seal_key;
mod services;
mod spare;
mod swarm;
mod system;
mod tasks;
mod tcp_client;
mod tls;
pub mod upgrade;
mod validate;
mod warnings;
mod worker_only;

pub use child_process::compile_if_asked;
pub use config::{JoinSettings, Listen, NodeConfig, TlsFiles, default_data_root, default_socket};
pub use connection::{Connection, channel};
pub use edition::Edition;
pub use generic::generic_resources;
pub use restart::{Ending, start_anew};
pub use run::stop_signal;
pub use skep_images::ProxySettings;
pub use skep_runtime::{configure_heap, use_built_in_resolvers};
pub use skep_storage::DiskReserve;
pub use skep_worker::{AccessLog, DaemonLog, check_store_export, complete_store, pack_store};
