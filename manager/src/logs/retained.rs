//! Serves the logs of removed tasks and of daemons.
//!
//! The swarm's state does not say where a removed task ran, so each node tells the leader which
//! services it has logs of. A read therefore involves no other node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, Stream};
use futures_util::{StreamExt, future};
use skep_api::{Error, ErrorKind, Id, Node, NodeState, Result, Service};
use skep_manager_core::View;
use skep_wire::pb::{self, LogSource};
use tonic::Request;

use super::broker::{Scope, ids};
use super::{Inner, Logs, node};
use crate::response::{Messages, RpcResult, answer};

/// The least time between two checks of a node's services, so that a write wakes few streams.
const CHECK_PERIOD: Duration = Duration::from_secs(2);

impl Logs {
    pub(crate) async fn read_service_logs(
        &self,
        request: Request<pb::RetainedLogsRequest>,
    ) -> RpcResult<Messages<pb::LogsMessage>> {
        answer(ids("node", &request.get_ref().nodes).and_then(|nodes| {
            let scope = Scope { source: LogSource::AllTasks, nodes };
            self.open(request.map(|request| request.lines.unwrap_or_default()), scope)
        }))
    }

    pub(crate) async fn read_daemon_log(
        &self,
        request: Request<pb::RetainedLogsRequest>,
    ) -> RpcResult<Messages<pb::LogsMessage>> {
        answer(ids("node", &request.get_ref().nodes).and_then(|nodes| {
            expect_daemon_log(&self.0.group.reader().view(), &nodes)?;
            let request = request.map(|request| {
                let pb::LogsRequest { follow, since_ns, tail, .. } =
                    request.lines.unwrap_or_default();
                pb::LogsRequest { follow, since_ns, tail, stderr: true, ..Default::default() }
            });
            self.open(request, Scope { source: LogSource::Daemon, nodes })
        }))
    }

    pub(crate) async fn hold_logs(
        &self,
        request: Request<pb::HeldLogs>,
    ) -> RpcResult<Messages<pb::ExpiredLogs>> {
        answer(node(&request).and_then(|node| {
            let (inner, held) = (self.0.clone(), request.get_ref());
            let services = ids("service", &held.services)?;
            inner.broker.hold(&inner.group.reader().view(), node, services.clone());
            let removals = removals(inner.clone(), services);
            let removals = removals.take_until(inner.stop.clone().cancelled_owned());
            let age_max = Duration::from_secs(held.age_max_secs);
            let messages = stream::once(future::ready(Vec::new())).chain(removals);
            let messages = messages.map(move |removed_services| {
                let cutoff = inner.group.reader().deletion_cutoff(age_max);
                pb::ExpiredLogs { removed_services, cutoff_ns: cutoff.map(|it| it.as_nanos()) }
            });
            Ok(messages.map(Ok).boxed())
        }))
    }
}

/// The IDs of those `services` that are removed, now or later.
fn removals(
    inner: Arc<Inner>,
    services: BTreeSet<Id<Service>>,
) -> impl Stream<Item = Vec<String>> + Send {
    stream::unfold((inner, services), |(inner, mut services)| async move {
        let mut moved = inner.group.reader().watch();
        loop {
            let view = moved.borrow_and_update().view.clone();
            if services.iter().any(|id| view.service(*id).is_none()) {
                break;
            }
            drop(view);
            tokio::time::sleep(CHECK_PERIOD).await;
            moved.changed().await.ok()?;
        }
        // A deposed leader may lack a new service.
        inner.group.read().await.ok()?;
        let view = inner.group.reader().view();
        let removed = services.extract_if(.., |id| view.service(*id).is_none());
        let removed: Vec<_> = removed.map(|id| id.to_string()).collect();
        Some((removed, (inner, services)))
    })
}

/// Checks that `nodes` is one node that can send its daemon's log.
pub(super) fn expect_daemon_log(view: &View, nodes: &BTreeSet<Id<Node>>) -> Result<()> {
    let (Some(id), 1) = (nodes.first(), nodes.len()) else {
        return Err(Error::invalid(format!("specify exactly one node, got {}", nodes.len())));
    };
    let node = view.node(*id).ok_or_else(|| Error::not_found(format!("node {id} not found")))?;
    skep_manager_core::check_not_held(node)?;
    if node.status.state == NodeState::Ready {
        return Ok(());
    }
    let text =
        format!("node {} is not available, and only it has its log", node.description.hostname);
    Err(Error::new(ErrorKind::FailedPrecondition, text)
        .hint("try again when it is ready, or run `journalctl -u skep` there"))
}
