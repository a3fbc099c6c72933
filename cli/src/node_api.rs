//! The items of `skep_node` that the client's commands use. The client-only build has its own.

#[cfg(not(feature = "node"))]
mod client_only;

#[cfg(not(feature = "node"))]
pub(crate) use client_only::{
    cannot_run_a_node, check_store_export, complete_store, extract_volume, needs_sqlite,
    pack_store, saved_stacks,
};
#[cfg(feature = "node")]
pub(crate) use skep_node::{
    check_store_export, complete_store, extract_volume, pack_store, saved_stacks,
};

/// Whether [`pack_store`] and [`check_store_export`] work.
pub(crate) const HAS_SQLITE: bool = cfg!(feature = "node");
