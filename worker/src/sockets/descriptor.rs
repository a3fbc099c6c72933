//! Takes ownership of an inherited file descriptor, for which Rust has no safe function.

#![expect(unsafe_code, reason = "an inherited descriptor is known only by its number")]

use std::os::fd::{BorrowedFd, FromRawFd, OwnedFd, RawFd};

use rustix::fs::{FileType, fstat};
use rustix::io::{FdFlags, fcntl_getfd, fcntl_setfd};

/// The descriptor with this number, if it is of that kind, inherited and without an owner. The
/// caller holds the lock of the socket table, so two calls never overlap.
pub(super) fn adopt(number: RawFd, kind: FileType) -> Option<OwnedFd> {
    if number < super::FIRST_DESCRIPTOR {
        return None;
    }
    // SAFETY: the number is not -1. If it is not open, the first call fails with EBADF.
    let borrowed = unsafe { BorrowedFd::borrow_raw(number) };
    if fcntl_getfd(borrowed).ok()?.contains(FdFlags::CLOEXEC)
        || FileType::from_raw_mode(fstat(borrowed).ok()?.st_mode) != kind
    {
        return None;
    }
    fcntl_setfd(borrowed, FdFlags::CLOEXEC).ok()?;
    // SAFETY: it is open and has no owner. Every descriptor that this process opened or adopted is
    // close-on-exec, and this one was not.
    Some(unsafe { OwnedFd::from_raw_fd(number) })
}
