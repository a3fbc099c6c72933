//! The threads that guests run on, and who of them runs when.
//!
//! Guests have an executor of their own, apart from the node's control work: as many threads as the
//! machine has cores, one queue ordered by [`share`]'s bookkeeping, and the CPU time of each poll
//! measured by the thread's own clock. What a guest's future does while it is polled counts, that is
//! the guest's code and the host calls it makes; what the host does for it elsewhere (connections
//! that are served, files that are read on other threads) is bounded by other limits.
//!
//! Everything a guest waits for is tokio's, on a small runtime of the executor's own ([`io`]), so
//! that a guest's slow files or busy connections hold up none of the node's work either.
//!
//! [`io`]: Executor::io

mod deferred;
mod job;
mod pool;
mod share;

pub(crate) use deferred::defer;
pub(crate) use job::{Abort, JobHandle};
pub(crate) use pool::{Account, Executor};
pub(crate) use share::Share;
