//! A server and a client for a line protocol: UTF-8, terminated by a line feed.
//!
//! The client sends a line and waits for the response, which starts with `ok`, or with `error WORD`
//! and a reason. If more lines follow, the response gives their number.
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
