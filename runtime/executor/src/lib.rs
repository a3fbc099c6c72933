//! The threads that run guests, and their scheduler.
//!
//! Guests have their own executor, separate from the node's control plane. It has one thread per
//! core and one queue ordered by [`share`], and measures each poll with the thread's CPU clock. A
//! task is charged for everything that happens during its polls: the guest's code and its host
//! calls. Other limits bound what the host does for it elsewhere, such as serving connections or
//! reading files on other threads.
//!
//! Guests' I/O and timers use a small tokio runtime that belongs to the executor ([`io`]), so slow
//! files or busy connections do not delay the node's work either.
//!
//! A guest never runs on the node's own threads, not even briefly: one `memory.fill` cannot be
//! interrupted, and could outlast an election timeout. HTTP connections have [threads of their
//! own](ConnectionThreads), on which a short job may begin.
//!
//! The crate is internal: only `skep-runtime` uses it.
//!
//! [`io`]: Executor::io

mod deferred;
mod job;
mod kernel_usage;
mod lending;
mod load;
mod panic;
mod pool;
mod share;
mod sleepers;
mod ticker;

pub use deferred::{defer, defer_wake};
pub use job::{Abort, JobHandle, OwnedJob};
pub use lending::ConnectionThreads;
pub use panic::{PANICKED, contain_async};
pub use pool::{Account, Executor};
pub use share::Share;
pub use ticker::{TICK, Ticker};
