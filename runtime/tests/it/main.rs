//! The runtime with real components: those of `tests/guests`, and a few written by hand.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod apps;
mod bench;
mod bodies;
mod cache;
mod children;
mod commands;
mod components;
mod conform;
mod escapes;
mod files;
mod hostile;
mod http;
mod imports;
mod interfaces;
mod isolation;
mod lifetime;
#[cfg(feature = "wasi-0-3")]
mod p3;
mod precompiled;
mod preview1;
mod preview1_calls;
mod proposals;
mod reuse;
mod rewind;
#[cfg(feature = "wasi-0-3")]
mod sharing;
mod sockets;
mod third_party;
mod triggers;
