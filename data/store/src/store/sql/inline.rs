//! Short reads on the caller's thread, because a change of threads costs more than they do.
//!
//! Others need that thread, so a read fails there as soon as it is not short. It has no effects,
//! and runs again on a store thread, which also reports its errors.
//!
//! | an inline read fails if it | because of |
//! |---|---|
//! | must be compiled | a limit of zero on the length of SQL |
//! | takes more than [`TIME_MAX`] | the progress handler and the allocator |
//! | has a large value, which a function could take long for | the allocator |
//! | matches a pattern, which cannot be interrupted | a limit of zero on the length of patterns |
//! | would wait for the disk or a lock | the VFS |

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64};
use std::time::{Duration, Instant};

use rusqlite::ErrorCode;
use rusqlite::limits::Limit;

use super::Sql;
use super::call::Call;
use super::connection::{Failure, Open};
use super::counters::Counters;
use crate::call::{Response, SQL_BYTES_MAX};
use crate::sqlite::confine::PATTERN_BYTES_MAX;

/// For one read, and for a series of reads before the thread is offered to other work.
const TIME_MAX: Duration = Duration::from_millis(1);
/// The calls of a statement that go straight to a store thread after it has failed inline.
const SKIPS: u8 = 16;
const SLOTS: usize = 128;

pub(super) struct InlineReads {
    /// The calls that are left to skip, by the hash of their text.
    skips: [AtomicU8; SLOTS],
    hasher: RandomState,
    /// The time of the reads since the last yield.
    nanoseconds: AtomicU64,
}

impl InlineReads {
    pub(super) fn new() -> Self {
        Self {
            skips: [const { AtomicU8::new(0) }; SLOTS],
            hasher: RandomState::new(),
            nanoseconds: AtomicU64::new(0),
        }
    }
}

impl Sql {
    /// Returns `None` if the call must run on a store thread.
    pub(super) async fn read_inline(&self, call: &Call, counters: Counters) -> Option<Response> {
        let InlineReads { skips, hasher, nanoseconds } = &self.inline;
        let skips = &skips[hasher.hash_one(&call.statement.text) as usize % SLOTS];
        let is_skipped = skips.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok();
        if is_skipped || !call.memory.is_mostly_free() {
            return None;
        }
        // One poll of a guest can resume any number of its calls.
        if Duration::from_nanos(nanoseconds.load(Relaxed)) > TIME_MAX {
            nanoseconds.store(0, Relaxed);
            tokio::task::yield_now().await;
        }
        let connection = self.pool.take_idle()?;
        let started = Instant::now();
        let outcome = connection.handle.try_with(|sqlite| {
            read(&Open { sqlite, connection: &connection }, call, counters, started + TIME_MAX)
        });
        nanoseconds.fetch_add(started.elapsed().as_nanos() as u64, Relaxed);
        self.pool.put(connection, &call.memory);
        outcome?.unwrap_or_else(|failure| {
            // That attempt cost nothing, and the store thread will compile the statement.
            if failure.code != Some(ErrorCode::TooBig) {
                skips.store(SKIPS, Relaxed);
            }
            None
        })
    }
}

fn read(
    open: &Open<'_>,
    call: &Call,
    mut counters: Counters,
    deadline: Instant,
) -> Result<Option<Response>, Failure> {
    let limit = |deadline: Option<Instant>, sql_bytes: usize, pattern_bytes: usize| {
        let mut hooks = open.connection.confinement.hooks.lock();
        hooks.deadline = deadline;
        hooks.is_inline = deadline.is_some();
        drop(hooks);
        open.sqlite.set_limit(Limit::SQLITE_LIMIT_SQL_LENGTH, sql_bytes as i32)?;
        open.sqlite.set_limit(Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, pattern_bytes as i32)
    };
    limit(Some(deadline), 0, 0)?;
    let run = || open.run(call, &mut counters, &|| Ok(false));
    let outcome = call.memory.charge_inline(&open.connection.handle.cancelled, deadline, run);
    limit(None, SQL_BYTES_MAX, PATTERN_BYTES_MAX)?;
    outcome
}
