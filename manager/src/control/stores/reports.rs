//! Receives the nodes' reports of the store directories that they hold.

use skep_api::{CollectMap, Error, Id, Node, Result, StoreHome, StoreIdentity, StoreRecord};
use skep_data_core::placement::is_refusal;
use skep_manager_core::{Change, HeldStore, StoreReport, View};
use skep_wire::{pb, to_status};
use tonic::Request;

use super::StoreService;
use crate::logs::node;
use crate::raft::ProposeError;
use crate::response::{RpcResult, answer};

/// The length of each text in a directory's identity. The longest valid name has about 160 bytes.
const TEXT_BYTES_MAX: usize = 512;
/// The earlier IDs of a per-node store that are looked up, each with a scan of all stores.
const EARLIER_IDS_MAX: usize = 8;
/// Attempts to record a report while other writes change the same records.
const ATTEMPTS_MAX: usize = 5;

impl StoreService {
    pub(crate) async fn report_stores(
        &self,
        request: Request<pb::StoreReport>,
    ) -> RpcResult<pb::StoreReportResponse> {
        let node = node(&request).map_err(|error| to_status(&error))?;
        let this = self.called(request.extensions(), "ReportStores").await?;
        answer(Box::pin(this.take_report(StoreHome::Node(node), request.into_inner())).await)
    }
}

impl StoreService {
    pub(super) async fn take_report(
        &self,
        home: StoreHome,
        report: pb::StoreReport,
    ) -> Result<pb::StoreReportResponse> {
        self.check_reported(home, &report.stores);
        let stores = decode(report.stores);
        let report = |stores| StoreReport::new(home, &report.disk_key, stores);
        Box::pin(self.judge_report(home, stores, report)).await
    }

    /// Takes the report of the copy that `node` has of a group which the restored state lacks.
    pub(super) async fn take_group_copy(
        &self,
        node: Id<Node>,
        report: pb::StoreReport,
    ) -> Result<pb::StoreReportResponse> {
        let stores = decode(report.stores);
        let report = |stores| StoreReport::of_group_copy(node, stores);
        Box::pin(self.judge_report(StoreHome::Node(node), stores, report)).await
    }

    async fn judge_report(
        &self,
        home: StoreHome,
        stores: Vec<HeldStore>,
        report: impl FnOnce(Vec<HeldStore>) -> StoreReport + Send,
    ) -> Result<pb::StoreReportResponse> {
        let view = self.control.view();
        if view.is_home_removed(home) {
            return Err(Error::not_found("node not found"));
        }
        let successors = Vec::from_iter(stores.iter().filter_map(|held| held.successor));
        let mut report = report(stores);
        report.check_limits(&view)?;
        self.record(|view| (report.admit_rejoin(view), ())).await?;
        let view = self.control.view();
        let rivals = report.rivals(&view);
        let probed = self.probe_all(rivals).await.into_iter();
        report.probed = probed.map(|(home, files)| (home, decode(files))).collect_map();
        let current = self.control.view();
        report.expire_probes(&view, &current);
        for held in report.adoptions(&current) {
            let write =
                self.control.0.write(|view, _| Ok((report.admit_adoption(view, held)?, ())));
            match write.await {
                Ok(()) => {
                    tracing::info!(store = held.identity.name, id = %held.id, ?home, "adopted a store");
                }
                Err(error) if is_refusal(&error) => {
                    tracing::warn!(store = held.identity.name, ?home, %error, "cannot adopt a store");
                }
                Err(error) => return Err(error),
            }
        }
        let outcome = self.record(|view| report.admit_rest(view)).await?;
        for successor in successors.into_iter().filter(|it| outcome.resume.contains(&it.id)) {
            tokio::spawn(skep_api::boxed(self.clone().discard_unused(successor)));
        }
        Ok(pb::StoreReportResponse {
            delete: outcome.delete.iter().map(ToString::to_string).collect(),
            resume: outcome.resume.iter().map(ToString::to_string).collect(),
            undecided: outcome.is_undecided,
        })
    }

    /// Deletes what the target of a cancelled move has received. If the target is away, that stays
    /// as an unclaimed copy.
    async fn discard_unused(self, successor: StoreRecord) {
        let stores = decode(self.directories(successor.home).await.unwrap_or_default());
        let view = self.control.view();
        if stores.iter().any(|held| held.id == successor.id && held.is_unused(&view)) {
            self.delete(successor).await;
        }
    }

    /// Commits bookkeeping, which no quota counts and the audit log omits.
    pub(super) async fn record<T>(&self, admit: impl Fn(&View) -> (Vec<Change>, T)) -> Result<T> {
        let group = &self.control.0.group;
        let mut attempts = 0;
        loop {
            attempts += 1;
            let (changes, outcome) = admit(&group.reader().view());
            if changes.is_empty() {
                return Ok(outcome);
            }
            match group.propose(changes).await {
                Ok(_) => return Ok(outcome),
                Err(ProposeError::Refused(_)) if attempts < ATTEMPTS_MAX => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Leaves out what no valid node sends, so that one bad directory does not hide the others.
pub(super) fn decode(stores: Vec<pb::StoreFiles>) -> Vec<HeldStore> {
    let decode = |files: pb::StoreFiles| {
        let texts = [&files.name, &files.swarm, &files.tenant];
        let is_valid = texts.iter().all(|text| text.len() <= TEXT_BYTES_MAX);
        let identity = StoreIdentity::new(files.name, files.swarm, files.tenant);
        let identity = if is_valid { identity } else { StoreIdentity::default() };
        let mut held = HeldStore::new(files.id.parse().ok()?, identity);
        held.is_complete = !files.incomplete;
        held.is_fresh = files.fresh;
        if let Some(fence) = files.fence {
            let home = fence.node.parse().ok()?;
            held.successor = Some(StoreRecord { id: fence.id.parse().ok()?, home });
        }
        let earlier = files.earlier_ids.iter().take(EARLIER_IDS_MAX);
        held.earlier_ids = earlier.filter_map(|id| id.parse().ok()).collect();
        Some(held)
    };
    stores.into_iter().filter_map(decode).collect()
}
