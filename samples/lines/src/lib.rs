//! A server and a client that speak in lines: UTF-8, ended by a line feed.
//!
//! The client sends a line and waits for its answer, which begins with `ok` or with `error WORD` and
//! says why behind that. A server says with its answer how many lines follow, if any do.
//!
//! WASI has no threads: the server waits for all connections at once, in one loop, so a slow client
//! does not delay the others.

mod client;
mod server;

pub use client::Client;
pub use server::{Server, Service};

/// A longer line is not a valid command, and closes the connection.
pub const LINE_BYTES_MAX: usize = 1024;

/// Compares two passwords in constant time.
pub fn same(left: &str, right: &str) -> bool {
    let pairs = left.bytes().zip(right.bytes());
    left.len() == right.len() && pairs.fold(0, |bits, (l, r)| bits | (l ^ r)) == 0
}
