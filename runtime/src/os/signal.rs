//! Signal dispositions that outlast an exec.

/// Ignores SIGHUP until a handler is installed. An exec resets a handler to the fatal default, but
/// keeps a signal ignored.
#[expect(unsafe_code, reason = "the standard library cannot set a signal's disposition")]
pub fn ignore_hangup() {
    // SAFETY: `SIG_IGN` is a valid disposition for SIGHUP, and runs no code.
    unsafe { libc::signal(libc::SIGHUP, libc::SIG_IGN) };
}
