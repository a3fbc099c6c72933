//! Nodes' reports of the runs that they start themselves.

use skep_api::{Error, Id, Node, NodeRuns, Result, Service, Slot};

use crate::query::standing::{key, owns};
use crate::state::{Change, View};

/// The change that stores a node's report, a [`NodeRuns`] in JSON, if it has news.
pub fn admit_node_runs(
    view: &View,
    node: Id<Node>,
    service: Id<Service>,
    json: &[u8],
) -> Result<Option<Change>> {
    let runs = serde_json::from_slice::<NodeRuns>(json).ok();
    let runs = runs.filter(|_| json.len() <= NodeRuns::BYTES_MAX).ok_or_else(|| {
        let limit = NodeRuns::BYTES_MAX;
        Error::invalid(format!("a report of runs must be JSON of at most {limit} bytes"))
    })?;
    let key = key(service, node);
    let job = view.service(service).filter(|job| owns(view, job, Slot::Node(node)));
    let job = job.filter(|_| view.get::<NodeRuns>(&key) != Some(&runs));
    Ok(job.map(|job| view.put_record(&key, &job.meta.stack, &runs)))
}
