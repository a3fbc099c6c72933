//! The load of services that sleep or autoscale, summed over the nodes' reports.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_api::{Id, LoadMetric, NanoCpus, Node, Service, Time};
use skep_manager_core::{Change, View, cpu_demand, demand};
use skep_wire::pb;

/// How long a report counts. Under load, a node reports at least every two seconds.
const KEPT: Duration = Duration::from_secs(5);

/// Each node's latest load, and when it was reported.
type Reports = BTreeMap<Id<Node>, (u64, Time)>;

/// The recent reports for each service.
#[derive(Debug, Default)]
pub(super) struct Uses {
    loads: BTreeMap<(Id<Service>, LoadMetric), Reports>,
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
        let mut changes = Vec::new();
        for used in &report.services {
            let Some(id) = known(&used.service) else { continue };
            let open = self.add((id, LoadMetric::Requests), node, used.open, now);
            changes.extend(demand(view, id, open, now));
        }
        for used in &report.cpu {
            let Some(id) = known(&used.service) else { continue };
            let cpu = self.add((id, LoadMetric::Cpu), node, used.nano_cpus, now);
            changes.extend(cpu_demand(view, id, NanoCpus(cpu), now));
        }
        changes
    }

    /// Stores the load on one node, and returns the sum over all nodes.
    fn add(&mut self, key: (Id<Service>, LoadMetric), node: Id<Node>, load: u64, now: Time) -> u64 {
        let is_recent = |at: &Time| now.since(*at) < KEPT;
        if !is_recent(&self.swept_at) {
            self.loads.retain(|_, reports| reports.values().any(|(_, at)| is_recent(at)));
            self.swept_at = now;
        }
        let reports = self.loads.entry(key).or_default();
        reports.retain(|_, (_, at)| is_recent(at));
        reports.insert(node, (load, now));
        reports.values().fold(0, |sum, (load, _)| sum.saturating_add(*load))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_nodes_have_open_is_added_up_until_they_are_silent() {
        let mut uses = Uses::default();
        let mut add = |service, node, open, at| {
            let key = (Id::from_u128(service), LoadMetric::Requests);
            uses.add(key, Id::from_u128(node), open, Time::from_secs(at))
        };
        assert_eq!(add(1, 1, 5, 0), 5);
        assert_eq!(add(1, 2, 3, 1), 8);
        assert_eq!(add(2, 1, 1, 1), 1);
        assert_eq!(add(1, 1, 2, 4), 5);
        assert_eq!(add(1, 1, 2, 6), 2);
    }
}
