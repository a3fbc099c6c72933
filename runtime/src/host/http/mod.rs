//! The host side of `wasi:http`: outgoing requests, and bodies that a guest writes.

mod client;
mod early_body;
mod outgoing_bodies;
mod tls;

pub(crate) use client::Client;
pub(crate) use early_body::EarlyBody;
pub(crate) use outgoing_bodies::{Message, OutgoingBodies, SettleOnDrop};
pub(crate) use tls::ROOTS_AGE_MAX;
