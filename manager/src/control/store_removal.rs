//! Removes a store once its waiting writes are in the backup, whichever client has asked.

use std::time::Duration;

use skep_manager_core::backup::BackupSettings;
use skep_manager_core::{Removal, StoreName};
use skep_wire::pb;
use tokio::time::{Instant, sleep};
use tonic::Request;

use super::StoreService;
use super::continuous_backup::BackupService;
use crate::response::{RpcResult, answer};

const POLL_PERIOD: Duration = Duration::from_millis(100);
/// How long a removal waits for an upload that reports no error, for one that does, and for data
/// that seems lost. A damaged store may still upload its last writes.
const UPLOAD_TIME_MAX: Duration = Duration::from_secs(120);
const FAILING_TIME_MAX: Duration = Duration::from_secs(15);
const LOST_TIME_MAX: Duration = Duration::from_secs(3);

impl BackupService {
    pub(crate) async fn remove_store(
        &self,
        request: Request<pb::RemoveStoreRequest>,
    ) -> RpcResult<pb::StoreInfo> {
        let this = self.called(request.extensions(), "RemoveStore").await?;
        let request = request.into_inner();
        let is_saved = !this.needs_upload(&request) || Box::pin(this.upload(&request.name)).await;
        let stores = StoreService { control: this.control, jobs: this.jobs };
        answer(stores.remove(request).await.map(|mut info| {
            if !is_saved {
                let name = &info.name;
                info.warnings.push(format!(
                    "the backup of store {name} may lack its last writes, which could not be uploaded"
                ));
            }
            info
        }))
    }

    /// A flush reaches all nodes' stores, so a stack's credential cannot cause one.
    fn needs_upload(&self, request: &pb::RemoveStoreRequest) -> bool {
        let view = self.control.view();
        let is_removable = |name: StoreName| {
            name.find(&view).is_ok()
                && (request.force || view.needs(name.resource()).check(Removal::Named).is_ok())
        };
        self.control.0.stack.is_none()
            && BackupSettings::active(&view).is_some()
            && StoreName::resolve(&view, &request.name).is_ok_and(is_removable)
    }

    /// Returns whether the target has all writes of the store.
    async fn upload(&self, store: &str) -> bool {
        let mut request = pb::SaveDataRequest::default();
        request.stores.push(store.to_owned());
        let began = Instant::now();
        loop {
            let limit = match self.save(request.clone()).await {
                Ok(progress) => {
                    request.requested_ns = progress.requested_ns;
                    match progress.pending.first() {
                        None => return true,
                        Some(item) if item.is_lost => LOST_TIME_MAX,
                        Some(item) if item.error.is_empty() && progress.error.is_empty() => {
                            UPLOAD_TIME_MAX
                        }
                        Some(_) => FAILING_TIME_MAX,
                    }
                }
                Err(_) => FAILING_TIME_MAX,
            };
            if began.elapsed() >= limit {
                return false;
            }
            sleep(POLL_PERIOD).await;
        }
    }
}
