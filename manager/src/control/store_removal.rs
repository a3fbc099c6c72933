//! Removes a store once its waiting writes are in the backup, whichever client has asked.

use std::sync::Arc;
use std::time::Duration;

use skep_api::{Error, ErrorKind, excerpt};
use skep_manager_core::backup::BackupSettings;
use skep_manager_core::{Removal, StoreName};
use skep_wire::pb;
use tokio::time::{Instant, sleep};
use tonic::Request;

use super::continuous_backup::BackupService;
use super::{Control, Inner, StoreService};
use crate::response::{RpcResult, answer};
use crate::warnings;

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
        if let Some(store) = this.to_upload(&request)
            && let Err(cause) = Box::pin(this.unrestricted().upload(&store)).await
        {
            // It can name the swarm's target or its nodes.
            let is_limited = this.control.0.stack.is_some();
            let cause = if is_limited { "the swarm's backups fail".to_owned() } else { cause };
            let name = excerpt(&request.name);
            let gap = warnings::unsaved_writes(&name, cause);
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
            info.warnings.extend(warning.map(String::from));
            info
        }))
    }

    /// The full name of the store, if the caller may remove it and the swarm has backups.
    fn to_upload(&self, request: &pb::RemoveStoreRequest) -> Option<String> {
        let view = self.control.view();
        BackupSettings::active(&self.control.0.group.reader().view())?;
        let name = StoreName::resolve(&view, &request.name).ok()?;
        let is_free = request.force || view.needs(name.resource()).check(Removal::Named).is_ok();
        (name.find(&view).is_ok() && is_free).then(|| name.to_string())
    }

    /// A flush changes the backups' settings, which a stack's credential cannot write itself.
    fn unrestricted(&self) -> Self {
        let inner = Inner { stack: None, caller: None, ..Inner::clone(&self.control.0) };
        Self { control: Control(Arc::new(inner)), ..self.clone() }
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
