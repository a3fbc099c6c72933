//! The store against real registries, hostile ones and crashes.

mod crash;
mod fake;
mod hostile;
mod layouts;
mod limits;
mod local;
mod peers;
mod protocol;
mod published;
mod registry;
mod repair;
mod signatures;
mod tenants;
mod tokens;
mod wasm;
