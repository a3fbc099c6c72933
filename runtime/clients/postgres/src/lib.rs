//! The client of PostgreSQL.
//!
//! The `rust-postgres` crates parse addresses, authenticate, and encode and decode messages. Their
//! client is not used: it buffers messages of any size, and follows nested types by recursion for
//! as long as the server describes more.
//!
//! | module | job |
//! |---|---|
//! | `address`, `options`, `login` | open a connection |
//! | `connection` | runs statements |
//! | `reuse` | resets or ends a session |
//! | `encode`, `decode` | convert parameters and results |
//! | `types` | values and errors |

mod address;
mod connection;
mod decode;
mod encode;
mod login;
mod options;
mod reuse;
#[cfg(test)]
mod tests;
mod types;

pub use connection::Connection;
pub use login::{lease, roots_size};
pub use types::{Bound, DataType, Date, DateTime, Failure, Interval, ServerError, Time, Value};
