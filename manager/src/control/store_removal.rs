//! Removes a store once its waiting writes are in the backup, whichever client has asked.

use std::time::Duration;

use skep_api::{Error, ErrorKind, excerpt};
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
        let mut warning = None;
        if this.needs_upload(&request)
            && let Err(cause) = Box::pin(this.upload(&request.name)).await
        {
            let name = excerpt(&request.name);
            let gap = format!("the backup of store {name} may lack its last writes: {cause}");
            if !request.force {
                let hint = format!(
                    "this store stays; correct that, or give up those writes with \
                     `skep store rm --force {name}`"
                );
                return answer(Err(Error::new(ErrorKind::FailedPrecondition, gap).hint(hint)));
            }
            warning = Some(gap);
        }
        let stores = StoreService { control: this.control, jobs: this.jobs };
        answer(stores.remove(request).await.map(|mut info| {
            info.warnings.extend(warning);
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

    /// Succeeds once the target has all writes of the store. Otherwise it returns the cause.
    async fn upload(&self, store: &str) -> Result<(), String> {
        let mut request = pb::SaveDataRequest::default();
        request.stores.push(store.to_owned());
        let began = Instant::now();
        loop {
            let (limit, cause) = match self.save(request.clone()).await {
                Ok(mut progress) => {
                    request.requested_ns = progress.requested_ns;
                    match progress.pending.pop() {
                        None => return Ok(()),
                        Some(item) if item.is_lost => (LOST_TIME_MAX, item.error),
                        Some(item) if !item.error.is_empty() => (FAILING_TIME_MAX, item.error),
                        Some(_) if !progress.error.is_empty() => (FAILING_TIME_MAX, progress.error),
                        Some(_) => (UPLOAD_TIME_MAX, "their upload has not finished".to_owned()),
                    }
                }
                Err(error) => (FAILING_TIME_MAX, error.message),
            };
            if began.elapsed() >= limit {
                return Err(cause);
            }
            sleep(POLL_PERIOD).await;
        }
    }
}
