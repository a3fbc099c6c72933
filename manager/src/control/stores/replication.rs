//! The managers' side of replicated stores: the group's record, conversions, and recovery.
//!
//! A conversion is a move whose source or destination is the group, and so is as safe against a
//! crash at any step. The decisions are in [`skep_manager_core::replication`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use prost::Message;
use skep_api::{Error, ErrorKind, Id, Node, NodeState, Result, StoreHome, StoreRecord};
use skep_manager_core::{StoreName, View, replication};
use skep_wire::{Job, pb, to_status};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response};

use super::StoreService;
use crate::logs::node;
use crate::response::{RpcResult, answer};

/// The least time between two looks at the state, each of which reads all services.
const LOOK_PERIOD: Duration = Duration::from_millis(100);
/// The first and the longest pause before a failed conversion or write is tried again.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// How long a node may be silent while it opens and checks its copy.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a recovery is awaited. The survivor first replays its log.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

impl StoreService {
    /// Keeps the group and converts stores in each `term` in which this manager leads.
    pub(crate) async fn replicate(
        self,
        mut term: watch::Receiver<Option<u64>>,
        stop: CancellationToken,
    ) {
        let lead = async {
            loop {
                let current = *term.borrow_and_update();
                let duties = async { tokio::join!(self.keep_group(), Box::pin(self.convert())) };
                tokio::select! {
                    _ = duties, if current.is_some() => {}
                    changed = term.changed() => {
                        if changed.is_err() {
                            return;
                        }
                    }
                }
            }
        };
        stop.run_until_cancelled(Box::pin(lead)).await;
    }

    async fn keep_group(&self) {
        let mut writes = self.control.0.group.reader().watch();
        loop {
            writes.mark_unchanged();
            let ids = &self.control.0.ids;
            match self
                .record(|view| (replication::reconcile_group(view, &mut ids.lock()), ()))
                .await
            {
                Ok(()) => changed(&mut writes).await,
                Err(error) => {
                    tracing::debug!(%error, "cannot update the group of replicated stores");
                    sleep(RETRY_MIN).await;
                }
            }
        }
    }

    /// Converts one store at a time, so that conversions leave room for other writes.
    async fn convert(&self) {
        let mut writes = self.control.0.group.reader().watch();
        let mut retries = BTreeMap::<StoreName, (Instant, Duration)>::new();
        loop {
            writes.mark_unchanged();
            let mut due = replication::due_conversions(&self.control.view());
            retries.retain(|name, _| due.iter().any(|(other, _)| other == name));
            self.jobs.conversion_errors().retain(|name, _| retries.contains_key(name));
            due.retain(|(name, _)| retries.get(name).is_none_or(|(at, _)| *at <= Instant::now()));
            let Some((name, home)) = due.into_iter().next() else {
                let retry = retries.values().map(|(at, _)| *at).min();
                tokio::select! {
                    () = changed(&mut writes) => {}
                    () = sleep_until(retry.unwrap_or_else(Instant::now)), if retry.is_some() => {}
                }
                continue;
            };
            let replicated = home == StoreHome::Group;
            match self.relocate(&name, home).await {
                Ok(_) => tracing::info!(store = %name, replicated, "converted a store"),
                Err(error) => {
                    tracing::warn!(store = %name, replicated, %error, "cannot convert a store yet");
                    let pause = retries.get(&name).map_or(RETRY_MIN, |(_, pause)| 2 * *pause);
                    let pause = pause.min(RETRY_MAX);
                    retries.insert(name.clone(), (Instant::now() + pause, pause));
                    self.jobs.conversion_errors().insert(name, error.message);
                }
            }
        }
    }

    /// Why the last attempt to convert a store failed.
    pub(super) fn conversion_warning(&self, name: &StoreName) -> Option<String> {
        let errors = self.jobs.conversion_errors();
        Some(format!("store {name} could not be converted, and is retried: {}", errors.get(name)?))
    }

    async fn recover(&self, from: &str) -> Result<Response<pb::RecoverStoresResponse>> {
        let view = self.control.view();
        let seen = replication::group(&view).map(|group| group.id);
        let chosen = (!from.is_empty()).then(|| view.find_node(from)).transpose()?.map(|it| it.id);
        let mut nodes = replication::possible_survivors(&view);
        nodes.extend(chosen);
        let (copies, unread) = self.find_copies(&view, nodes).await;
        let survivor =
            replication::choose_survivor(&view, &copies, chosen).map_err(|mut error| {
                error.message.extend(unread.iter().map(|why| format!("; {why}")));
                error
            })?;
        let mut warnings = survivor.warnings();
        warnings.extend(survivor.passed_over(&copies, &|node| replication::host_name(&view, node)));
        warnings.extend(unread);
        let admit = |view: &View, ids: &mut _| {
            Ok((vec![replication::admit_recovery(view, survivor, seen, ids)?], ()))
        };
        self.control.0.write(admit).await?;
        let node_name = view.node(survivor.node).map(|node| node.description.hostname.clone());
        let node_name = node_name.unwrap_or_default();
        let mut writes = self.control.0.group.reader().watch();
        let serving = async {
            loop {
                let view = self.control.view();
                if replication::group_outage(&view).is_none() {
                    return Some(());
                }
                view.node(survivor.node).filter(|node| node.status.state != NodeState::Down)?;
                changed(&mut writes).await;
            }
        };
        timeout(RECOVERY_TIMEOUT, serving).await.ok().flatten().ok_or_else(|| {
            let message = format!("node {node_name} does not serve the replicated stores yet");
            Error::new(ErrorKind::Unavailable, message)
                .hint("see its log and `skep store ls`; if it has failed, run this command again")
        })?;
        Ok(Response::new(pb::RecoverStoresResponse { node_name, warnings }))
    }

    /// The copies on `nodes`, and a warning for each node that gave no result.
    async fn find_copies(
        &self,
        view: &View,
        nodes: BTreeSet<Id<Node>>,
    ) -> (Vec<replication::Survivor>, Vec<String>) {
        let find = |node: Id<Node>| async move {
            (node, self.jobs.call_while_active(node, Job::FindGroupCopy, SURVEY_TIMEOUT).await)
        };
        let mut replies = FuturesUnordered::from_iter(nodes.into_iter().map(find));
        let (mut copies, mut unread) = (Vec::<replication::Survivor>::new(), Vec::new());
        // A leader makes the other nodes' checks unnecessary.
        while !copies.last().is_some_and(|copy| copy.leads)
            && let Some((node, reply)) = replies.next().await
        {
            match reply {
                Ok(reply) => copies.extend(decode_copy(node, &reply)),
                Err(error) => {
                    tracing::warn!(%node, %error, "cannot read a copy");
                    let name = replication::host_name(view, node);
                    unread.push(format!("node {name} was not considered: {}", error.message));
                }
            }
        }
        (copies, unread)
    }
}

impl StoreService {
    pub(crate) async fn get_store_group(
        &self,
        request: Request<pb::GetStoreGroupRequest>,
    ) -> RpcResult<pb::StoreGroupInfo> {
        let view = self.called(request.extensions(), "GetStoreGroup").await?.control.view();
        let member = |(node, state): (Id<Node>, &str)| pb::StoreGroupMember {
            node: node.to_string(),
            node_name: replication::host_name(&view, node),
            state: state.to_owned(),
        };
        let members = replication::copies(&view).into_iter().map(member).collect();
        let records = StoreName::all(&view).map(|(_, record)| record);
        let stores = records.filter(StoreRecord::is_replicated).map(|it| it.id.to_string());
        answer(Ok(pb::StoreGroupInfo { members, stores: stores.collect() }))
    }

    pub(crate) async fn recover_stores(
        &self,
        request: Request<pb::RecoverStoresRequest>,
    ) -> RpcResult<pb::RecoverStoresResponse> {
        let this = self.called(request.extensions(), "RecoverStores").await?;
        Box::pin(this.recover(&request.get_ref().node)).await.map_err(|error| to_status(&error))
    }
}

impl StoreService {
    pub(crate) async fn report_store_group(
        &self,
        request: Request<pb::StoreGroupStatus>,
    ) -> RpcResult<pb::StoreGroupRevision> {
        let node = node(&request).map_err(|error| to_status(&error))?;
        let this = self.called(request.extensions(), "ReportStoreGroup").await?;
        let status = request.into_inner();
        let recorded = async {
            if !status.report.is_empty() {
                let id = status.group.parse().map_err(|_| Error::invalid("invalid group ID"))?;
                let report = serde_json::from_slice(&status.report);
                let report = report.map_err(|_| Error::invalid("invalid report"))?;
                let admit = |view: &View| replication::admit_report(view, node, id, &report);
                this.record(|view| (Vec::from_iter(admit(view)), ())).await?;
            }
            let view = this.control.view();
            let group = replication::group(&view).ok_or_else(|| Error::not_found("no group"))?;
            Ok(pb::StoreGroupRevision { group: group.id.to_string(), revision: group.revision })
        };
        answer(recorded.await)
    }

    pub(crate) async fn report_replicated_stores(
        &self,
        request: Request<pb::StoreReport>,
    ) -> RpcResult<pb::StoreReportResponse> {
        let node = node(&request).map_err(|error| to_status(&error))?;
        let this = self.called(request.extensions(), "ReportReplicatedStores").await?;
        let report = request.into_inner();
        let taken = async {
            replication::admit_reporter(&this.control.view(), node)?;
            let response = Box::pin(this.take_report(StoreHome::Group, report)).await?;
            this.record(|view| (Vec::from_iter(replication::end_survey(view)), ())).await?;
            Ok(response)
        };
        answer(taken.await)
    }

    pub(crate) async fn report_group_copy(
        &self,
        request: Request<pb::StoreReport>,
    ) -> RpcResult<pb::StoreReportResponse> {
        let node = node(&request).map_err(|error| to_status(&error))?;
        let this = self.called(request.extensions(), "ReportGroupCopy").await?;
        if !replication::takes_group_copy(&this.control.view(), node) {
            return answer(Ok(pb::StoreReportResponse::default()));
        }
        answer(this.take_group_copy(node, request.into_inner()).await)
    }
}

fn decode_copy(node: Id<Node>, reply: &[u8]) -> Option<replication::Survivor> {
    let copy = pb::GroupCopy::decode(reply).ok()?;
    let position = copy.position.max(copy.damaged_position);
    let mut survivor =
        replication::Survivor::new(node, copy.group.parse().ok()?, position, copy.leads);
    survivor.age = (copy.age_secs > 0).then_some(Duration::from_secs(copy.age_secs));
    survivor.is_intact = copy.position > 0;
    Some(survivor)
}

/// Waits for the next write, and lets a burst of them pass.
async fn changed<T>(writes: &mut watch::Receiver<T>) {
    if writes.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
    sleep(LOOK_PERIOD).await;
}
