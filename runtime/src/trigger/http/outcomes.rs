//! Counts how the requests of a handler's clients end, which decides an update.

use std::time::Instant;

use http::StatusCode;
use skep_runtime_base::{RequestCounter, WAIT_MAX};

use super::request_log::RequestName;

/// Counts a request when it is dropped, which also covers a client that gives up.
pub(super) struct OpenRequest<'a> {
    outcomes: Option<&'a RequestCounter>,
    began: Instant,
    status: Option<StatusCode>,
}

impl<'a> OpenRequest<'a> {
    pub(super) fn new(counter: &'a RequestCounter, name: &RequestName, began: Instant) -> Self {
        let outcomes = name.is_traffic.then_some(counter).inspect(|it| it.begin());
        Self { outcomes, began, status: None }
    }

    pub(super) fn responded(mut self, status: StatusCode) {
        self.status = Some(status);
    }
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        let Some(outcomes) = self.outcomes else { return };
        if self.status.is_some_and(|it| !it.is_server_error()) {
            outcomes.responded();
        }
        let is_late = || self.began.elapsed() >= WAIT_MAX;
        outcomes.count(self.status.map_or_else(is_late, |it| it.is_server_error()));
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
            (false, quick, Some(500), false, (0, 0)),
        ] {
            let mut name = RequestName::of(&http::Request::new(()));
            name.is_traffic = is_traffic;
            let outcomes = RequestCounter::default();
            let request = OpenRequest::new(&outcomes, &name, began);
            match status {
                Some(status) => request.responded(StatusCode::from_u16(status).unwrap()),
                None => drop(request),
            }
            if has_fault {
                outcomes.count_fault();
            }
            let counted = outcomes.outcomes();
            assert_eq!((counted.failed, counted.total), expected, "{status:?}");
        }
    }
}
