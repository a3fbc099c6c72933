//! The `Calendar` service.

use skep_api::{Error, ErrorKind, Result};
use skep_manager_core::calendar::admit_accept_time;
use skep_wire::{pb, to_status};
use tonic::Request;

use super::{Control, Inner};
use crate::response::{RpcResult, answer};
use crate::timekeeper;

impl Control {
    pub(crate) async fn accept_time(
        &self,
        request: Request<pb::AcceptTimeRequest>,
    ) -> RpcResult<pb::AcceptTimeResponse> {
        let control =
            self.for_caller(request.extensions(), "AcceptTime").map_err(|e| to_status(&e))?;
        answer(control.0.accept_time().await)
    }
}

impl Inner {
    async fn accept_time(&self) -> Result<pb::AcceptTimeResponse> {
        timekeeper::check(&self.group).await;
        let reader = self.group.reader();
        self.write(|view, _| {
            let now = reader.clock.now();
            let accepted = admit_accept_time(view, now)?;
            if !reader.timekeeper.has_majority() {
                let message = "the time cannot be accepted until a majority of the managers' \
                               clocks are set and agree";
                return Err(Error::new(ErrorKind::FailedPrecondition, message)
                    .hint("compare `date` on the managers, and enable NTP on them"));
            }
            let response = pb::AcceptTimeResponse {
                date_ns: view.date(now).as_nanos(),
                credentials: accepted.credentials,
                tenants: accepted.tenants,
            };
            Ok((accepted.changes, response))
        })
        .await
    }
}
