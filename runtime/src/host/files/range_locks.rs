//! Shows an instance's SQLite locks to the host's programs, as the byte ranges that SQLite uses.
//!
//! The lock directories of [`database_locks`](super::database_locks) decide between tasks. With each,
//! the instance also takes a range, which only another program can refuse:
//!
//! | directory | range |
//! |---|---|
//! | a reader's | reads the first shared byte, which keeps a program from writing |
//! | `NAME.lock` | writes the reserved byte |
//! | `NAME-locks/pending.lock` | writes the pending byte and the other shared bytes, so no program reads |
//! | `NAME.lock` without a reader's, from an older interpreter | both of the last two |
//!
//! All of an instance's ranges on a database belong to one open file, so a crash frees them at once.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

use libc::{F_OFD_GETLK, F_OFD_SETLK, F_RDLCK, F_UNLCK, F_WRLCK, c_int};

/// The start and the length of each range.
const PENDING: (i32, i32) = (0x4000_0000, 1);
const RESERVED: (i32, i32) = (PENDING.0 + 1, 1);
const FIRST_SHARED: (i32, i32) = (PENDING.0 + 2, 1);
const OTHER_SHARED: (i32, i32) = (PENDING.0 + 3, 509);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Level {
    Shared,
    Reserved,
    Pending,
}

/// How many of an instance's connections hold each level.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Levels([u32; 3]);

impl Level {
    /// The database and the level that the lock on `file` stands for.
    pub(super) fn of(file: &str) -> Option<(&str, Self)> {
        match file.rsplit_once("-locks/") {
            Some((database, "pending")) => Some((database, Self::Pending)),
            Some((_, "reserved" | "waiting")) => None,
            Some((database, slot)) if slot.parse::<u32>().is_ok() => Some((database, Self::Shared)),
            _ => Some((file, Self::Reserved)),
        }
    }
}

impl Levels {
    /// Returns `false`, and changes nothing, if another program is in the way.
    pub(super) fn take(&mut self, database: &File, level: Level) -> bool {
        let mut next = *self;
        next.0[level as usize] += 1;
        let must_yield = level == Level::Shared
            && *self == Self::default()
            && fcntl(database, F_OFD_GETLK, F_RDLCK, PENDING).is_ok_and(|kind| kind != F_UNLCK);
        let is_taken = !must_yield && self.change(database, next);
        if is_taken {
            *self = next;
        } else {
            next.change(database, *self);
        }
        is_taken
    }

    pub(super) fn release(&mut self, database: &File, level: Level) {
        let before = *self;
        self.0[level as usize] -= 1;
        before.change(database, *self);
    }

    fn ranges(self) -> [((i32, i32), c_int); 4] {
        let [shared, reserved, pending] = self.0.map(|count| count > 0);
        let excludes = pending || (reserved && !shared);
        [
            (FIRST_SHARED, F_RDLCK, shared),
            (RESERVED, F_WRLCK, reserved),
            (PENDING, F_WRLCK, excludes),
            (OTHER_SHARED, F_WRLCK, excludes),
        ]
        .map(|(range, kind, is_held)| (range, if is_held { kind } else { F_UNLCK }))
    }

    /// Any failure other than a conflict means that the file system has no such locks.
    fn change(self, database: &File, next: Self) -> bool {
        let is_conflict = |error: io::Error| {
            matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::PermissionDenied)
        };
        self.ranges().into_iter().zip(next.ranges()).all(|((_, held), (range, kind))| {
            held == kind || !fcntl(database, F_OFD_SETLK, kind, range).is_err_and(is_conflict)
        })
    }
}

/// Returns the kind of lock that the kernel reports.
#[expect(unsafe_code, reason = "rustix has no locks of open file descriptions")]
fn fcntl(file: &File, command: c_int, kind: c_int, range: (i32, i32)) -> io::Result<c_int> {
    // SAFETY: it consists of integers. Zero also means that the range counts from the file's start.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    (lock.l_type, lock.l_start, lock.l_len) = (kind as _, range.0 as _, range.1 as _);
    // SAFETY: the file is open, and both commands access only `lock`.
    match unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(lock.l_type.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::Level::{Pending, Reserved, Shared};
    use super::*;

    #[test]
    fn a_task_and_sqlite_exclude_each_other_in_either_order() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("db");
        let sqlite = rusqlite::Connection::open(&path).unwrap();
        sqlite.execute_batch("PRAGMA busy_timeout = 0; CREATE TABLE a (b)").unwrap();
        let file = File::options().read(true).write(true).open(&path).unwrap();
        let begins = ["BEGIN; SELECT * FROM a", "BEGIN IMMEDIATE", "BEGIN EXCLUSIVE"];
        for (held, expected) in [
            (&[Shared][..], [true, true, false]),
            (&[Shared, Reserved], [true, false, false]),
            (&[Shared, Reserved, Pending], [false; 3]),
            (&[Reserved], [false; 3]),
        ] {
            for (begin, coexist) in begins.into_iter().zip(expected) {
                let mut levels = Levels::default();
                assert!(held.iter().all(|level| levels.take(&file, *level)));
                assert_eq!(sqlite.execute_batch(begin).is_ok(), coexist, "{held:?}, {begin}");
                let _ = sqlite.execute_batch("ROLLBACK");
                held.iter().rev().for_each(|level| levels.release(&file, *level));

                sqlite.execute_batch(begin).unwrap();
                let taken = held.iter().take_while(|level| levels.take(&file, **level)).count();
                assert_eq!(taken == held.len(), coexist, "{begin}, {held:?}");
                held[..taken].iter().rev().for_each(|level| levels.release(&file, *level));
                sqlite.execute_batch("ROLLBACK").unwrap();
            }
        }
    }
}
