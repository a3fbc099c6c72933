//! Per-minute usage of nodes and services for the last hour, as `usage/MILLISECONDS` rows. A new
//! minute is thus one more row for connected clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use skep_api::Time;
use skep_wire::pb;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(60 * 60);

/// The last hour, as reported by nodes.
#[derive(Default)]
pub(crate) struct Hour(BTreeMap<Time, Minute>);

#[derive(Default)]
struct Minute {
    /// The nodes counted: one that reconnects reports its hour again.
    nodes: BTreeSet<String>,
    /// Of each node and service: thousandths of a CPU, bytes, requests, failures.
    usage: BTreeMap<String, [u64; 4]>,
    /// How often the tasks of one service called those of another: `FROM TO`.
    calls: BTreeMap<String, u64>,
    /// The cached row; `None` after new data.
    row: Option<Arc<str>>,
}

impl Hour {
    /// Adds a node's reported minute, and drops those older than an hour.
    pub(crate) fn add(&mut self, now: Time, report: pb::NodeUsage) {
        let at = Time::from_nanos(report.until_ns);
        // A node with a wrong clock must not evict other nodes' data.
        if now.since(at) < HOUR && at.since(now) < MINUTE {
            self.0.entry(at).or_default().add(report);
        }
        self.0.retain(|at, _| now.since(*at) < HOUR);
    }

    pub(crate) fn rows(&mut self) -> impl Iterator<Item = (String, Arc<str>)> {
        self.0.iter_mut().map(|(at, minute)| {
            let Minute { usage, calls, row, .. } = minute;
            let row = row
                .get_or_insert_with(|| json!({ "of": usage, "calls": calls }).to_string().into());
            (format!("usage/{}", at.as_nanos() / 1_000_000), row.clone())
        })
    }
}

impl Minute {
    fn add(&mut self, report: pb::NodeUsage) {
        let pb::NodeUsage { node, span_ns, usage, services, calls, .. } = report;
        if !self.nodes.insert(node.clone()) {
            return;
        }
        self.row = None;
        let services = services.into_iter().map(|of| (of.service, of.usage));
        for (id, usage) in services.chain([(node, usage)]) {
            let pb::Usage { cpu_ns, memory_bytes, requests, failures } = usage.unwrap_or_default();
            let cpu = cpu_ns.saturating_mul(1000) / span_ns.max(1);
            let sums = self.usage.entry(id).or_default();
            for (sum, more) in sums.iter_mut().zip([cpu, memory_bytes, requests, failures]) {
                *sum = sum.saturating_add(more);
            }
        }
        for pb::Calls { from, to, count } in calls {
            let sum = self.calls.entry(format!("{from} {to}")).or_default();
            *sum = sum.saturating_add(count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(node: &str, minute: u64, requests: u64) -> pb::NodeUsage {
        let usage = Some(pb::Usage { cpu_ns: 30, memory_bytes: 7, requests, failures: 1 });
        pb::NodeUsage {
            node: node.to_owned(),
            until_ns: Time::from_secs(minute * 60).as_nanos(),
            span_ns: 60,
            usage,
            services: vec![pb::ServiceUsage { service: "web".to_owned(), usage }],
            calls: vec![pb::Calls { from: "web".to_owned(), to: "db".to_owned(), count: 2 }],
            ..Default::default()
        }
    }

    #[test]
    fn services_are_added_up_over_nodes_and_nothing_is_counted_twice() {
        let (mut hour, now) = (Hour::default(), Time::from_secs(6000));
        for (node, requests) in [("n1", 10), ("n2", 20), ("n1", 10)] {
            hour.add(now, report(node, 100, requests));
        }
        let rows: Vec<_> = hour.rows().map(|(key, row)| (key, row.to_string())).collect();
        let row = r#"{"of":{"n1":[500,7,10,1],"n2":[500,7,20,1],"web":[1000,14,30,2]},"calls":{"web db":4}}"#;
        assert_eq!(rows, [("usage/6000000".to_owned(), row.to_owned())]);
    }

    #[test]
    fn an_hour_is_kept_and_a_wrong_clock_takes_nothing_of_it() {
        let mut hour = Hour::default();
        for minute in 0..200 {
            hour.add(Time::from_secs(minute * 60), report("n1", minute, 0));
            hour.add(Time::from_secs(minute * 60), report("n2", minute + 1000, 0));
        }
        let kept: Vec<_> = hour.0.keys().map(|at| at.as_nanos() / 60_000_000_000).collect();
        assert_eq!(kept, (140..200).collect::<Vec<_>>());
        let before: Vec<_> = hour.rows().collect();
        hour.add(Time::from_secs(199 * 60), report("n2", 199, 0));
        let changed =
            hour.rows().zip(&before).filter(|((_, new), (_, old))| !Arc::ptr_eq(new, old));
        assert_eq!(changed.count(), 1, "the others are not written anew");
    }
}
