//! Selects the load samples to report, so that repeats follow the node's heartbeat period.
//!
//! The leader counts a report for a whole period (`manager/src/dispatcher/service_load.rs`). Until then, only
//! a service's first load and a higher one need to be sent.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use skep_api::{Id, LoadMetric, Service};

/// At a period up to this, every sample is reported. The leader uses the same limit.
const FAST_PERIOD_MAX: Duration = Duration::from_secs(1);

/// The loads that one session has reported in the current period.
#[derive(Debug, Default)]
pub(crate) struct ReportFilter {
    /// The start and length of the period. Services share it, so that their repeats share a request.
    period: Option<(Instant, Duration)>,
    reported: BTreeMap<(Id<Service>, LoadMetric), u64>,
}

impl ReportFilter {
    /// Starts a new period if the current one is over, or its length has changed.
    pub(crate) fn advance(&mut self, now: Instant, period: Duration) {
        let is_current = self
            .period
            .is_some_and(|(start, length)| length == period && now.duration_since(start) < period);
        if !is_current || period <= FAST_PERIOD_MAX {
            self.period = Some((now, period));
            self.reported.clear();
        }
    }

    /// Returns the samples to send, and records them as reported.
    pub(crate) fn select(
        &mut self,
        metric: LoadMetric,
        samples: impl IntoIterator<Item = (Id<Service>, u64)>,
    ) -> Vec<(Id<Service>, u64)> {
        let mut selected = Vec::new();
        for (service, load) in samples {
            if self.reported.get(&(service, metric)).is_none_or(|reported| load > *reported) {
                self.reported.insert((service, metric), load);
                selected.push((service, load));
            }
        }
        selected
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether each sample is sent. A sample is (second, period in seconds, service, load).
    fn sent<const N: usize>(samples: [(u64, u64, u128, u64); N]) -> [bool; N] {
        let (start, mut filter) = (Instant::now(), ReportFilter::default());
        samples.map(|(at, period, service, load)| {
            filter.advance(start + Duration::from_secs(at), Duration::from_secs(period));
            !filter.select(LoadMetric::Requests, [(Id::from_u128(service), load)]).is_empty()
        })
    }

    #[test]
    fn a_steady_or_falling_load_is_reported_once_per_period() {
        let samples = [(0, 60, 1, 5), (1, 60, 1, 5), (59, 60, 1, 2), (60, 60, 1, 2)];
        assert_eq!(sent(samples), [true, false, false, true]);
    }

    #[test]
    fn a_first_or_rising_load_is_reported_at_once() {
        let samples = [(0, 60, 1, 5), (1, 60, 2, 0), (2, 60, 1, 6), (3, 60, 2, 0)];
        assert_eq!(sent(samples), [true, true, true, false]);
    }

    #[test]
    fn a_short_or_changed_period_suppresses_nothing() {
        let samples = [(0, 0, 1, 5), (0, 1, 1, 5), (0, 1, 1, 5), (0, 60, 1, 5), (1, 30, 1, 5)];
        assert_eq!(sent(samples), [true; 5]);
    }
}
