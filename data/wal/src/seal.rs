//! Where a log must end. Without this, a damaged frame looks like the end of the log.
//!
//! Only the working copy of a replicated store has seals. SQLite's VFS in `skep_sqlite_limits` writes one
//! before a commit becomes visible, and an empty one before the log restarts.

use std::fs::File;
use std::io;

use crate::files::read_at;
use crate::log::{Cursor, damaged};
use crate::segment::number_at;

/// Its place in the database's `-sums` file.
const OFFSET: u64 = 8;

#[derive(Clone, Copy, Default)]
pub(crate) struct Seal {
    salt: u32,
    frames: u32,
}

impl Seal {
    /// Fails if SQLite has found the log damaged.
    pub(crate) fn read(sums: Option<&File>) -> io::Result<Self> {
        let Some(sums) = sums else { return Ok(Self::default()) };
        let mut bytes = [0; 8];
        if !read_at(sums, &mut bytes, OFFSET)? || bytes == [0; 8] {
            return Err(damaged());
        }
        Ok(Self { salt: number_at(&bytes, 0), frames: !number_at(&bytes, 4) })
    }

    /// Whether SQLite has committed frames to the log of `cursor`, and not restarted it.
    pub(crate) fn is_for(self, cursor: Cursor) -> bool {
        self.frames > 0 && self.salt == cursor.salts[0]
    }

    pub(crate) fn is_reached(self, cursor: Option<Cursor>) -> bool {
        self.frames == 0 || cursor.is_some_and(|it| self.is_for(it) && it.frames >= self.frames)
    }
}
