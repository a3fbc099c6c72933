//! Runs tenants' sandboxes in confined child processes.
//!
//! | module | job |
//! |---|---|
//! | `protocol`, `http`, `relay` | the messages on a process's only socket |
//! | `daemon` | starts processes, serves their calls and enforces quotas, without trusting them |
//! | `child` | a runtime whose network, stores and logs are calls to the daemon |
//!
//! An interface with a backend brings its own proxy and server: see [`crate::host::backends`].
//!
//! Landlock rules cannot be widened, so a tenant has one process for each set of host directories
//! that its tasks use. Quotas apply to all of them together.
//!
//! Each open store of a tenant also has a process. These and the compiler's processes run the
//! daemon's binary, so `main` must first call `skep_node::compile_if_asked`.

mod child;
mod daemon;
mod http;
pub(crate) mod protocol;
pub(crate) mod relay;

pub use child::run_confined_if_asked;
pub use daemon::{
    ConfinedImage, ConfinedPart, ConfinedRequestPermit, ConfinedSandbox, TenantLoad, TenantRuntime,
    Tenants,
};
