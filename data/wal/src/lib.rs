//! Copies a store's SQLite files page by page, while they are in use. Exports, moves, backups and
//! replication share this format. The crate never runs SQLite, and trusts no byte of the files.
//!
//! A *follower* receives *rounds*. A round holds the pages that changed since the previous round,
//! or all pages at first, in [`Segment`]s of bounded size. Its last segment is a *commit*: a copy
//! that has applied it holds the store as it was at one moment.
//!
//! | module | job |
//! |---|---|
//! | `segment` | the unit of transfer, and its encoding |
//! | `files` | opens a store's files safely |
//! | `log`, `seal` | read committed transactions from a write-ahead log, and notice damage |
//! | `source` | finds the newest committed version of each page of one database |
//! | `follower`, `page_set` | the pages that one follower still needs |
//! | `capture` | a store with its followers, and the rules for checkpoints |
//! | `writer` | applies segments to plain files |
//! | `history` | the content of backup objects, and rebuilding a store from them |

mod capture;
mod files;
mod follower;
mod history;
mod log;
mod page_set;
mod seal;
mod segment;
mod source;
#[cfg(test)]
mod tests;
mod writer;

use std::io;

pub use self::capture::{Capture, FollowerId, Mark, Progress, Snapshot, Start};
pub use self::files::{StoreFile, StoreFiles};
pub use self::history::{ObjectHeader, RebuildError, encode_commit_time, rebuild};
pub use self::segment::{End, Segment};
pub use self::source::PageCheck;
pub use self::writer::Writer;

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}
