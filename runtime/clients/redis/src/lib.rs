//! The Redis client, for guests, stores and the trigger.

mod address;
mod connection;

pub use address::Address;
pub use connection::{Connection, command};
