//! The part of the command line that `skep` and `skep-edge` share: the client, its output and errors,
//! and the commands that run a node or act on one. This is not a stable API.
//!
//! Only `daemon` may use the node's crates, because the rest is also in the client-only build.

pub mod args;
pub mod client;
pub mod connection;
#[cfg(feature = "daemon")]
pub mod daemon;
pub mod error;
pub mod escape;
pub mod info;
pub mod membership;
pub mod out;
pub mod relay;
pub mod restart;
mod ssh;
mod tls;
mod warnings;
