//! Lightweight agents that speak a node's protocol.
//!
//! They have a crate of their own so that they are optimised in test builds too. Unoptimised, two thousand
//! of them need more than a core, and miss their own heartbeats.

mod agent;
mod grpc;

pub use agent::{Agent, Received};
pub use grpc::Connection;
