//! Counts how the requests of a task's clients end, which decides the stages of a roll-out.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use http::StatusCode;
use skep_api::RequestOutcomes;

use super::request_log::{RequestName, WAIT_MAX};

/// The counters of one task.
#[derive(Default)]
pub(super) struct Outcomes {
    total: AtomicU64,
    /// The server errors, and the slow requests whose clients gave up.
    errors: AtomicU64,
    /// The handlers that failed, before or after their response began.
    faults: AtomicU64,
}

/// Counts a request when it is dropped, which also covers a client that gives up.
pub(super) struct OpenRequest<'a> {
    outcomes: Option<&'a Outcomes>,
    began: Instant,
    status: Option<StatusCode>,
}

impl Outcomes {
    pub(super) fn open(&self, name: &RequestName, began: Instant) -> OpenRequest<'_> {
        OpenRequest { outcomes: name.is_traffic.then_some(self), began, status: None }
    }

    pub(super) fn count_fault(&self, name: &RequestName) {
        self.faults.fetch_add(name.is_traffic.into(), Ordering::Relaxed);
    }

    pub(super) fn read(&self) -> RequestOutcomes {
        let [errors, faults, total] =
            [&self.errors, &self.faults, &self.total].map(|it| it.load(Ordering::Relaxed));
        // Most faults also cause an error, so a sum would count them twice.
        RequestOutcomes::new(errors.max(faults), total)
    }
}

impl OpenRequest<'_> {
    pub(super) fn responded(mut self, status: StatusCode) {
        self.status = Some(status);
    }
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        let Some(outcomes) = self.outcomes else { return };
        outcomes.total.fetch_add(1, Ordering::Relaxed);
        if self.status.map_or_else(|| self.began.elapsed() >= WAIT_MAX, |it| it.is_server_error()) {
            outcomes.errors.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_errors_faults_and_timeouts_of_clients_count_once() {
        let slow = Instant::now().checked_sub(WAIT_MAX).unwrap();
        let quick = Instant::now() + 100 * WAIT_MAX;
        for (is_traffic, began, status, has_fault, expected) in [
            (true, slow, Some(404), false, (0, 1)),
            (true, quick, Some(503), false, (1, 1)),
            (true, quick, Some(500), true, (1, 1)),
            (true, quick, Some(200), true, (1, 1)),
            (true, slow, None, false, (1, 1)),
            (true, quick, None, false, (0, 1)),
            (false, quick, Some(500), true, (0, 0)),
        ] {
            let mut name = RequestName::of(&http::Request::new(()));
            name.is_traffic = is_traffic;
            let outcomes = Outcomes::default();
            let request = outcomes.open(&name, began);
            match status {
                Some(status) => request.responded(StatusCode::from_u16(status).unwrap()),
                None => drop(request),
            }
            if has_fault {
                outcomes.count_fault(&name);
            }
            let counted = outcomes.read();
            assert_eq!((counted.failed, counted.total), expected, "{status:?}");
        }
    }
}
