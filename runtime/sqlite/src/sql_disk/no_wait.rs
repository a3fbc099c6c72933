//! Keeps an inline statement from waiting for the disk or for a lock. It fails instead.
#![expect(unsafe_code, reason = "SQLite takes system calls as C callbacks")]

use std::ffi::{c_int, c_void};
use std::io::IoSliceMut;
use std::os::fd::BorrowedFd;
use std::time::Duration;
use std::{mem, slice, thread};

use rusqlite::ffi::{self, sqlite3_vfs};
use rustix::io::{Errno, ReadWriteFlags, pread, preadv2};

use crate::sql_memory::is_inline;

/// SQLite is built with 64-bit offsets on every target.
type Read = unsafe extern "C" fn(c_int, *mut c_void, usize, i64) -> isize;

/// Has all of SQLite's reads go through [`read`]. Returns whether that worked.
///
/// # Safety
///
/// `unix` must be one of SQLite's Unix VFSs.
pub(super) unsafe fn replace_reads(unix: *mut sqlite3_vfs) -> bool {
    // SAFETY: SQLite casts the pointer back to the type of `pread`, which is `Read`. It calls one
    // of the two names, depending on its build.
    unsafe {
        let Some(replace) = (*unix).xSetSystemCall else { return false };
        let read = Some(mem::transmute::<Read, unsafe extern "C" fn()>(read));
        [c"pread", c"pread64"].iter().all(|it| replace(unix, it.as_ptr(), read) == ffi::SQLITE_OK)
    }
}

/// SQLite counts its attempts to take a lock, so without pauses it soon gives up.
pub(super) extern "C" fn sleep(_: *mut sqlite3_vfs, microseconds: c_int) -> c_int {
    if !is_inline() {
        thread::sleep(Duration::from_micros(microseconds.try_into().unwrap_or(0)));
    }
    microseconds
}

/// An inline statement gets only what is in the kernel's cache, and nothing on a file system that
/// cannot tell.
pub(super) unsafe extern "C" fn read(
    file: c_int,
    buffer: *mut c_void,
    len: usize,
    offset: i64,
) -> isize {
    // SAFETY: the file is open, and `buffer` has `len` bytes, which are initialised first.
    let (file, buffer) = unsafe {
        let buffer = buffer.cast::<u8>();
        buffer.write_bytes(0, len);
        (BorrowedFd::borrow_raw(file), slice::from_raw_parts_mut(buffer, len))
    };
    let offset = offset.cast_unsigned();
    let outcome = match is_inline() {
        true => preadv2(file, &mut [IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT)
            // Linux 5.9 and 5.10 can return zero before the end of the file.
            .and_then(|count| if count == 0 { Err(Errno::AGAIN) } else { Ok(count) }),
        false => pread(file, buffer, offset),
    };
    outcome.map(usize::cast_signed).unwrap_or_else(|error| {
        // SAFETY: the pointer is to this thread's `errno`.
        unsafe { libc::__errno_location().write(error.raw_os_error()) };
        -1
    })
}
