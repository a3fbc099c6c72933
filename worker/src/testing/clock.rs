//! Tokio's paused clock, for tests that use real sockets.

use std::time::Duration;

/// Makes the paused clock advance a millisecond at a time. Otherwise it would jump to the next
/// timeout whenever a task waits for a socket.
pub(crate) fn advance_in_small_steps() {
    tokio::spawn(async {
        loop {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
}
