//! HTTP connections, as hyper's server and client.
//!
//! hyper is generic over a connection's stream, service and body, and each combination adds its own copy of the
//! protocol code to the crate that uses it. These functions take one type of each. The binary therefore has a single
//! copy, which is optimised for speed, whatever its callers are.
//!
//! The crate is internal, except for the items that `skep-runtime` re-exports.

mod client;
mod server;

use tokio::io::{AsyncRead, AsyncWrite};

pub use client::{ClientConnection, Upgrades, handshake};
pub use server::{
    BoxError, ResponseBody, ServerBuilder, ServerConnection, Service, response_body, serve,
    serve_with_upgrades,
};

/// A reliable byte stream. Connections are boxed as this, because hyper and h2 generate their code
/// again for each type.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}
