//! Transfers of blobs and compiled code from a manager to a node.
//!
//! The manager turns the content into a *payload*: one zstd frame, with an earlier version that
//! the node has as its prefix. The encoding is deterministic, so a payload's digest identifies it
//! across restarts and managers. The node reads it in ranges into `incoming/`, then decodes it.
//!
//! | module | job |
//! |---|---|
//! | `codec` | zstd parameters |
//! | `outbox` | the manager's cache of payloads, and the choice of a delta's base |
//! | `download` | the node's side: ranges, retries and decoding |
//! | `pacer` | the length of the next range |
//! | `peer` | the gRPC calls |
//!
//! The ranges are paced, to leave room for heartbeats.

mod codec;
mod download;
mod outbox;
mod pacer;
mod peer;
#[cfg(test)]
mod tests;

pub use self::download::Downloader;
pub use self::outbox::Outbox;

/// The longest range. A manager holds one in memory for each node that is downloading.
const RANGE_BYTES_MAX: u32 = 512 << 10;
/// The largest base and content of a delta. Decoding holds both in memory, on small devices too.
const DELTA_BYTES_MAX: u64 = 64 << 20;
