//! The calls between the host and a guest that most requests make.
//!
//! Wasmtime generates the code of a call in the crate that names the type of the store's data. [`StoreData`] is that
//! type for every instance, and hides the runtime's state behind a trait. The calls here are therefore generated
//! once, and optimised apart from the runtime's hundreds of rarer calls.
//!
//! The crate is internal: only `skep-runtime` uses it.

mod handler;
pub mod imports;
mod store_data;

pub use handler::{Exchange, call_handler, instantiate_handler};
pub use store_data::{HostState, StoreData};
