//! Reports this node's store directories to the leader, and acts on the response.

use std::sync::Arc;
use std::time::Duration;

use skep_api::{Id, StoreRecord};
use skep_storage::StoreResult;
use skep_wire::from_status;
use tonic::Code;

use super::NodeStores;
use crate::call::failed;
use crate::sqlite::is_incomplete;

/// The first and the longest pause before an unsettled report is repeated.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// How often the files of the hosted stores are looked for. Nothing else tells of a deleted one.
const FILES_CHECK_PERIOD: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reported {
    Settled,
    /// The leader waits for another node.
    Undecided,
}

impl NodeStores {
    /// Reports now and after each change, for as long as it is polled. Runs once per session.
    pub async fn keep_reporting(self: Arc<Self>) {
        let mut changed = self.catalog.changed.subscribe();
        let (mut pause, mut lost) = (RETRY_MIN, Vec::new());
        // First, because after a restore the node's own report lets stores be created.
        while !Box::pin(self.replicas.report_copy()).await {
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(RETRY_MAX);
        }
        loop {
            changed.mark_unchanged();
            let retry = match self.report().await {
                Ok(Reported::Settled) => None,
                Ok(Reported::Undecided) => Some(pause),
                Err(error) => {
                    tracing::debug!(%error, "cannot report the stores of this node");
                    Some(pause)
                }
            };
            pause = retry.map_or(RETRY_MIN, |pause| (2 * pause).min(RETRY_MAX));
            // The catalog, which has the sender, outlives this loop.
            let change = changed.changed();
            match retry {
                Some(pause) => drop(tokio::time::timeout(pause, change).await),
                None => tokio::select! {
                    _ = change => {}
                    () = self.files_changed(&mut lost) => {}
                },
            }
        }
    }

    /// Waits until the hosted stores that lack a file are no longer those in `lost`, and updates that.
    async fn files_changed(&self, lost: &mut Vec<Id<StoreRecord>>) {
        loop {
            tokio::time::sleep(FILES_CHECK_PERIOD).await;
            let mut hosted = Vec::from_iter(self.home.table.borrow().hosted.keys().copied());
            if hosted.is_empty() {
                continue;
            }
            let home = self.home.clone();
            let check = tokio::task::spawn_blocking(move || {
                hosted.retain(|id| is_incomplete(&home.directory(*id)));
                hosted
            });
            if let Some(now) = check.await.ok().filter(|now| now != lost) {
                return *lost = now;
            }
        }
    }

    /// Reports one at a time, so that the leader never judges an older state after a newer one.
    pub(crate) async fn report(&self) -> StoreResult<Reported> {
        let mut leader = self.reports.lock().await;
        let Some(report) = self.catalog.report().await? else { return Ok(Reported::Settled) };
        let response = match Box::pin(leader.report_stores(report)).await {
            Ok(response) => response.into_inner(),
            Err(status) => {
                let error = from_status(&status);
                if status.code() == Code::InvalidArgument {
                    tracing::warn!(%error, "the managers refuse this node's report of its stores");
                }
                return Err(failed(error));
            }
        };
        let mut outcome =
            Ok(if response.undecided { Reported::Undecided } else { Reported::Settled });
        for successor in response.resume.iter().filter_map(|id| id.parse().ok()) {
            outcome = self.catalog.resume(successor).await.and(outcome);
        }
        for id in response.delete.iter().filter_map(|id| id.parse().ok()) {
            outcome = self.catalog.delete(id).await.and(outcome);
        }
        outcome
    }
}
