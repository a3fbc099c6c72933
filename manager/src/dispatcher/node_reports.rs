//! Receives the nodes' reports of their volumes, their busy tasks and their tasks' requests.
//!
//! Volumes are stored. The others change too often for that, so the leader keeps them in memory, and
//! stores only what the requests mean for a roll-out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use skep_api::{Id, LatestRequests, Node, RequestOutcomes, Result, Task, VolumeReport};
use skep_manager_core::{RequestTally, View, admit_volume_report};
use skep_wire::pb;
use tokio_util::sync::CancellationToken;
use tonic::Request;

use super::{Dispatcher, peer};
use crate::response::{RpcResult, answer};

/// How often the requests are judged during a roll-out: as often as a node may report them.
const JUDGE_EVERY: Duration = Duration::from_millis(500);

/// The tasks with open requests or connections, by node.
#[derive(Default)]
pub(super) struct BusyTasks(Mutex<BTreeMap<Id<Node>, BTreeSet<Id<Task>>>>);

impl BusyTasks {
    /// Replaces a node's busy tasks. Only its own tasks count, which bounds the memory.
    fn set(&self, view: &View, node: Id<Node>, tasks: &[String]) {
        let tasks = tasks.iter().filter_map(|id| view.task(id.parse().ok()?));
        let own: BTreeSet<_> = tasks.filter(|t| t.node == Some(node)).map(|t| t.id).collect();
        if own.is_empty() {
            self.0.lock().remove(&node);
        } else {
            self.0.lock().insert(node, own);
        }
    }

    /// Forgets a node's report. It sends another in its next session, unless all its tasks are idle.
    pub(super) fn forget(&self, node: Id<Node>) {
        self.0.lock().remove(&node);
    }
}

impl Dispatcher {
    /// Records the tasks that fail too many requests for their update, until `end`.
    pub(crate) async fn judge_requests(self, end: CancellationToken) {
        let mut moved = self.0.group.reader().watch();
        let judging = async {
            loop {
                let view = self.0.group.reader().view();
                let changes = self.0.requests.lock().judge(&view, self.0.now());
                let is_idle = RequestTally::is_idle(&view);
                drop(view);
                if !changes.is_empty()
                    && let Err(error) = self.0.group.propose(changes).await
                {
                    tracing::debug!(%error, "cannot record failed requests");
                }
                tokio::time::sleep(JUDGE_EVERY).await;
                if is_idle && moved.changed().await.is_err() {
                    return;
                }
            }
        };
        end.run_until_cancelled(Box::pin(judging)).await;
        *self.0.requests.lock() = RequestTally::default();
    }

    /// Whether the task's node last reported it as busy.
    pub(crate) fn is_busy(&self, task: &Task) -> bool {
        let busy = self.0.busy.0.lock();
        task.node.and_then(|node| busy.get(&node)).is_some_and(|tasks| tasks.contains(&task.id))
    }

    /// The node repeats a report that conflicts with another write.
    async fn store_volumes(&self, request: Request<pb::ReportVolumesRequest>) -> Result<()> {
        let node = peer(&request)?.node;
        let report = VolumeReport::from(request.into_inner());
        let changes = admit_volume_report(&self.0.group.reader().view(), node, &report)?;
        if !changes.is_empty() {
            self.0.group.propose(changes).await?;
        }
        Ok(())
    }
}

impl Dispatcher {
    pub(crate) async fn report_volumes(
        &self,
        request: Request<pb::ReportVolumesRequest>,
    ) -> RpcResult<pb::ReportVolumesResponse> {
        answer(self.store_volumes(request).await.map(|()| pb::ReportVolumesResponse {}))
    }

    pub(crate) async fn report_busy_tasks(
        &self,
        request: Request<pb::ReportBusyTasksRequest>,
    ) -> RpcResult<pb::ReportBusyTasksResponse> {
        answer(peer(&request).map(|peer| {
            self.0.busy.set(&self.0.group.reader().view(), peer.node, &request.get_ref().tasks);
            pb::ReportBusyTasksResponse {}
        }))
    }
}

impl Dispatcher {
    pub(crate) async fn report_requests(
        &self,
        request: Request<pb::ReportRequestsRequest>,
    ) -> RpcResult<pb::ReportRequestsResponse> {
        answer(peer(&request).map(|peer| {
            let (view, mut tally) = (self.0.group.reader().view(), self.0.requests.lock());
            for row in &request.get_ref().tasks {
                let Ok(task) = row.task.parse() else { continue };
                let all = RequestOutcomes::new(row.failed, row.total);
                let earlier = RequestOutcomes::new(row.earlier_failed, row.earlier_total);
                let latest = (LatestRequests(row.latest), row.unanswered);
                tally.report(&view, peer.node, task, (all, earlier), latest);
            }
            pb::ReportRequestsResponse {}
        }))
    }
}
