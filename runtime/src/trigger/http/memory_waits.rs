//! Tells a task's log that its requests queue for memory, and at which limit.

use std::convert::Infallible;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::outcome::spaced;
use crate::{Outcome, Output, OutputStream};

/// A shorter wait is not worth a line.
const UNREPORTED_WAIT_MAX: Duration = Duration::from_millis(100);
/// The line is repeated at most this often.
const REPORT_PERIOD: Duration = Duration::from_secs(60);

/// The requests of one task that wait for memory.
#[derive(Default)]
pub(super) struct MemoryWaits(Mutex<State>);

#[derive(Default)]
struct State {
    /// Why the last attempt to get an instance failed.
    cause: Option<Outcome>,
    reported: Option<Instant>,
    /// The target of each request that has waited for longer than [`UNREPORTED_WAIT_MAX`].
    targets: Vec<usize>,
}

/// Removes its request from the list of targets.
struct Waiter<'a>(&'a MemoryWaits, usize);

impl MemoryWaits {
    pub(super) fn set_cause(&self, cause: Outcome) {
        self.0.lock().cause = Some(cause);
    }

    #[cfg(feature = "wasi-0-3")]
    pub(super) fn targets(&self) -> Vec<usize> {
        self.0.lock().targets.clone()
    }

    /// Poll it while a request for this target waits.
    pub(super) async fn report(&self, target: usize, log: &dyn Output) -> Infallible {
        tokio::time::sleep(UNREPORTED_WAIT_MAX).await;
        self.0.lock().targets.push(target);
        let _waiter = Waiter(self, target);
        loop {
            if let Some(line) = self.due_line(Instant::now()) {
                log.line(OutputStream::Stderr, line.as_bytes());
            }
            tokio::time::sleep(REPORT_PERIOD).await;
        }
    }

    fn due_line(&self, now: Instant) -> Option<String> {
        let mut state = self.0.lock();
        if state.reported.is_some_and(|reported| now < reported + REPORT_PERIOD) {
            return None;
        }
        let cause = match state.cause.as_ref()? {
            Outcome::OutOfMemory { limit } => format!(
                "the task's limit of {} has no room for another instance; \
                 raise `--limit-memory` or add replicas",
                spaced(*limit)
            ),
            Outcome::OutOfGuestMemory { limit } => format!(
                "the limit of {} for all tasks of this node is reached; \
                 set `--reserve-memory`, or raise the node's `--guest-memory`",
                spaced(*limit)
            ),
            Outcome::OutOfTenantMemory { limit } => {
                format!("the tenant's memory quota of {} is exhausted", spaced(*limit))
            }
            Outcome::Failed(reason) => reason.clone(),
            other => other.to_string(),
        };
        state.reported = Some(now);
        Some(format!("requests are waiting for memory: {cause}"))
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let targets = &mut self.0.0.lock().targets;
        if let Some(index) = targets.iter().position(|target| *target == self.1) {
            targets.swap_remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_api::Bytes;

    use super::*;

    #[test]
    fn the_line_names_the_limit_once_a_minute() {
        let waits = MemoryWaits::default();
        let mut now = Instant::now();
        for (cause, text) in [
            (Outcome::OutOfMemory { limit: Bytes::mib(256) }, "the task's limit of 256 MiB"),
            (Outcome::OutOfGuestMemory { limit: Bytes::mib(512) }, "512 MiB for all tasks"),
            (Outcome::OutOfTenantMemory { limit: Bytes::mib(8) }, "for memory: the tenant's"),
        ] {
            waits.set_cause(cause);
            assert!(waits.due_line(now).unwrap().contains(text), "{text}");
            assert_eq!(waits.due_line(now + REPORT_PERIOD / 2), None);
            now += REPORT_PERIOD;
        }
    }
}
