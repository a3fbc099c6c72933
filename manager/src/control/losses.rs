//! Lets a client show what a write gives up before it is made. See [`LossesFirst`].

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use skep_api::shell::WantedShell;
use skep_api::{LossesFirst, Result};
use skep_manager_core::{Change, Occasion, View, losses, placement_warnings, window_notices};
use skep_wire::{pb, to_status};
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

use super::Inner;
use crate::response::RpcResult;

/// Set for a call that wants its losses first. It becomes true if the write was left out for them.
pub(super) type Announcement = Option<Arc<AtomicBool>>;

impl Inner {
    /// The service for a call with this `metadata`.
    pub(super) fn announcing(&self, metadata: &MetadataMap) -> std::result::Result<Self, Status> {
        let read = || -> Result<_> {
            let records = skep_wire::records_of(metadata)?;
            let announcement = records.get::<LossesFirst>()?.map(|_| Arc::default());
            let offers_shell = records.get::<WantedShell>()?.is_some();
            Ok(Self { announcement, offers_shell, ..self.clone() })
        };
        read().map_err(|error| to_status(&error))
    }

    /// The warnings to respond with, if the call must end without writing `changes`. `queues` are
    /// the losses that only the images tell.
    pub(super) fn announce(
        &self,
        changes: &[Change],
        occasion: Occasion<'_>,
        queues: &[String],
    ) -> Option<Vec<String>> {
        let is_made = self.announcement.as_ref()?;
        let mut warnings = effects(&self.group.reader().view(), changes, occasion);
        warnings.extend_from_slice(queues);
        is_made.store(!warnings.is_empty(), Relaxed);
        (!warnings.is_empty()).then_some(warnings)
    }

    pub(super) async fn create_from(
        &self,
        request: tonic::Request<pb::CreateServiceRequest>,
    ) -> RpcResult<pb::CreateServiceResponse> {
        let this = self.announcing(request.metadata())?;
        this.respond(this.create_service(request.into_inner()).await.map(Response::new))
    }

    pub(super) async fn update_from(
        &self,
        request: tonic::Request<pb::UpdateServiceRequest>,
    ) -> RpcResult<pb::UpdateServiceResponse> {
        let this = self.announcing(request.metadata())?;
        this.respond(this.update_service(request.into_inner()).await.map(Response::new))
    }

    /// Marks the response if it only announces the losses.
    pub(super) fn respond<T>(&self, outcome: Result<Response<T>>) -> RpcResult<T> {
        let marked = outcome.and_then(|mut response| {
            if self.announcement.as_ref().is_some_and(|it| it.load(Relaxed)) {
                skep_wire::add_record(response.metadata_mut(), &LossesFirst::default())?;
            }
            Ok(response)
        });
        marked.map_err(|error| to_status(&error))
    }
}

/// What `changes` give up, and the tasks that they remove, move or hold back.
pub(super) fn effects(view: &View, changes: &[Change], occasion: Occasion<'_>) -> Vec<String> {
    let tasks = [placement_warnings(view, changes), window_notices(view, changes)];
    [losses(view, changes, occasion), tasks.concat()].concat()
}
