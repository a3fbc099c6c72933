//! The load of services that sleep or autoscale, summed over the nodes' reports.
//!
//! A node with a long heartbeat period repeats an unchanged load only once per period, which may be
//! longer than a service's `idle` or `scale_down_delay`. The leader repeats the report in its place.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_api::{Id, LoadMetric, NanoCpus, Node, Service, Time};
use skep_manager_core::{Change, View, cpu_demand, demand};
use skep_wire::pb;

/// How often the leader repeats slow nodes' reports: well within the shortest `idle`, one second.
pub(super) const REPEAT_EVERY: Duration = Duration::from_millis(250);
/// How long a report counts, in addition to a slow node's period. Nodes sample at least every two seconds.
const REPORT_LIFETIME: Duration = Duration::from_secs(5);
/// How often old reports are removed. A report itself costs no pass over the others.
const SWEEP_EVERY: Duration = Duration::from_millis(250);
/// At a heartbeat period up to this, a node reports every sample. Workers use the same limit.
const FAST_PERIOD_MAX: Duration = Duration::from_secs(1);

/// A service, and a measure of its load.
type Key = (Id<Service>, LoadMetric);

/// The recent reports of one load.
#[derive(Debug, Default)]
struct Reports {
    /// Each node's latest load, and when it was reported.
    nodes: BTreeMap<Id<Node>, (u64, Time)>,
    sum: u128,
}

/// The recent reports for each service.
#[derive(Debug, Default)]
pub(super) struct Uses {
    loads: BTreeMap<Key, Reports>,
    swept_at: Time,
}

impl Uses {
    /// Takes a report from `node`, and returns the changes that it leads to.
    pub(super) fn report(
        &mut self,
        view: &View,
        node: Id<Node>,
        report: &pb::TellUseRequest,
        now: Time,
    ) -> Vec<Change> {
        // A service may be gone by now.
        let known = |id: &str| Some(view.service(id.parse().ok()?)?.id);
        let period = |node| view.heartbeat_period(node);
        let open =
            report.services.iter().map(|used| (&used.service, LoadMetric::Requests, used.open));
        let cpu = report.cpu.iter().map(|used| (&used.service, LoadMetric::Cpu, used.nano_cpus));
        let mut changes = Vec::new();
        for (service, metric, load) in open.chain(cpu) {
            let Some(id) = known(service.as_str()) else { continue };
            let total = self.add((id, metric), (node, load), now, &period);
            changes.extend(change(view, (id, metric), total, now));
        }
        changes
    }

    /// The changes that slow nodes' reports lead to now. `None` if no such report counts.
    pub(super) fn repeat(&mut self, view: &View, now: Time) -> Option<Vec<Change>> {
        let held = self.held(now, &|node| view.heartbeat_period(node));
        if held.is_empty() {
            return None;
        }
        Some(held.into_iter().filter_map(|(key, total)| change(view, key, total, now)).collect())
    }

    /// Stores the load on one node, and returns the sum over all nodes.
    fn add(
        &mut self,
        key: Key,
        (node, load): (Id<Node>, u64),
        now: Time,
        period: &impl Fn(Id<Node>) -> Duration,
    ) -> u64 {
        if now.since(self.swept_at) >= SWEEP_EVERY {
            self.sweep(now, period);
        }
        let reports = self.loads.entry(key).or_default();
        reports.insert(node, load, now);
        reports.total()
    }

    /// The sums that include a slow node's report.
    fn held(&mut self, now: Time, period: &impl Fn(Id<Node>) -> Duration) -> Vec<(Key, u64)> {
        self.sweep(now, period);
        self.loads
            .iter()
            .filter(|(_, reports)| reports.nodes.keys().any(|node| is_slow(period(*node))))
            .map(|(key, reports)| (*key, reports.total()))
            .collect()
    }

    fn sweep(&mut self, now: Time, period: &impl Fn(Id<Node>) -> Duration) {
        self.loads.retain(|_, reports| {
            reports.expire(now, period);
            !reports.nodes.is_empty()
        });
        self.swept_at = now;
    }
}

/// Whether a node with this heartbeat period relies on the leader to repeat its reports.
pub(super) fn is_slow(period: Duration) -> bool {
    period > FAST_PERIOD_MAX
}

impl Reports {
    fn insert(&mut self, node: Id<Node>, load: u64, now: Time) {
        let (before, _) = self.nodes.insert(node, (load, now)).unwrap_or_default();
        self.sum = self.sum + u128::from(load) - u128::from(before);
    }

    fn expire(&mut self, now: Time, period: &impl Fn(Id<Node>) -> Duration) {
        let is_old = |node: &Id<Node>, (_, at): &mut (u64, Time)| {
            now.since(*at).checked_sub(REPORT_LIFETIME).is_some_and(|excess| {
                let period = period(*node);
                !is_slow(period) || excess >= period
            })
        };
        for (_, (load, _)) in self.nodes.extract_if(.., is_old) {
            self.sum -= u128::from(load);
        }
    }

    fn total(&self) -> u64 {
        u64::try_from(self.sum).unwrap_or(u64::MAX)
    }
}

fn change(view: &View, (service, metric): Key, total: u64, now: Time) -> Option<Change> {
    match metric {
        LoadMetric::Cpu => cpu_demand(view, service, NanoCpus(total), now),
        _ => demand(view, service, total, now),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 9 is slow.
    fn period(node: Id<Node>) -> Duration {
        Duration::from_secs(if node == Id::from_u128(9) { 60 } else { 1 })
    }

    #[test]
    fn open_connections_are_summed_until_nodes_are_silent() {
        let mut uses = Uses::default();
        let mut add = |service, node, open, at| {
            let key = (Id::from_u128(service), LoadMetric::Requests);
            uses.add(key, (Id::from_u128(node), open), Time::from_secs(at), &period)
        };
        assert_eq!(add(1, 1, 5, 0), 5);
        assert_eq!(add(1, 2, 3, 1), 8);
        assert_eq!(add(2, 1, 1, 1), 1);
        assert_eq!(add(1, 1, 2, 4), 5);
        assert_eq!(add(1, 1, 2, 6), 2);
    }

    #[test]
    fn a_slow_nodes_report_counts_and_is_repeated_for_its_whole_period() {
        let (mut uses, at) = (Uses::default(), Time::from_secs);
        let key: Key = (Id::from_u128(1), LoadMetric::Requests);
        let (fast, slow) = (Id::from_u128(1), Id::from_u128(9));
        assert_eq!(uses.add(key, (fast, 2), at(0), &period), 2);
        assert!(uses.held(at(0), &period).is_empty(), "a fast node repeats its own reports");
        assert_eq!(uses.add(key, (slow, 5), at(0), &period), 7);
        assert_eq!(uses.add(key, (fast, 3), at(30), &period), 8);
        assert_eq!(uses.held(at(64), &period), [(key, 5)]);
        assert!(uses.held(at(65), &period).is_empty());
    }
}
