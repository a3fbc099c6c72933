//! One machine in the swarm: its data folder, its sockets, and the parts that run on it.
//!
//! A node is a worker, and a manager too while managers want it to be one. All that its users say goes
//! through one socket: HTTP/2 with prior knowledge is gRPC, HTTP/1.1 is Docker's API. Nodes reach each
//! other over TLS, at one port of the managers; the worker reaches its own node's manager by gRPC as
//! well, over an in-memory transport.
//!
//! The package `skep-edge` compiles these sources without `cfg(manager)`, which `build.rs` sets here.
//! Only code behind it may use the manager's crates, the gateway or the web UI.

#![cfg_attr(
    not(manager),
    allow(
        dead_code,
        unreachable_code,
        unused_assignments,
        unused_imports,
        unused_mut,
        unused_variables,
        reason = "only managers use these, and the full build has the same lints"
    )
)]

mod addr;
mod archives;
mod catch_panic;
mod child_process;
mod clock;
mod config;
mod connection;
mod control;
mod data_directory;
#[cfg(manager)]
mod dialer;
mod disk_probe;
mod disk_usage;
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
mod port;
#[cfg(manager)]
mod rebuild;
pub mod reload;
mod remotes;
mod restart;
#[cfg(manager)]
mod restore;
mod routes;
mod run;
mod seal_key;
mod serial_ports;
mod swarm;
mod system;
mod tasks;
mod tls;
#[cfg(manager)]
mod ui;
mod validate;
#[cfg(not(manager))]
mod worker_only;

pub use child_process::compile_if_asked;
pub use config::{Listen, NodeConfig, NodeOptions, TlsFiles, default_data_root, default_socket};
pub use connection::{Connection, channel};
pub use generic::generic_resources;
pub use restart::{Ending, start_anew};
pub use run::{run, run_with, stop_signal};
pub use skep_runtime::{DiskReserve, configure_heap, use_built_in_resolvers};
pub use skep_worker::{AccessLog, check_store_export, pack_store};
