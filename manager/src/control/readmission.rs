//! The `Readmission` service.

use std::time::Duration;

use skep_wire::{pb, to_status};
use tonic::Request;

use super::Control;
use crate::ca::{issue_to, readmission};
use crate::response::{RpcResult, answer};

impl Control {
    pub(crate) async fn readmit_node(
        &self,
        request: Request<pb::ReadmitNodeRequest>,
    ) -> RpcResult<pb::ReadmitNodeResponse> {
        let control =
            self.for_caller(request.extensions(), "ReadmitNode").map_err(|e| to_status(&e))?;
        let pb::ReadmitNodeRequest { node, within_ns } = request.into_inner();
        let (within, now) = (Duration::from_nanos(within_ns), self.0.group.reader().expiry_time());
        let written = control.0.write(|view, _| {
            Ok((readmission::approve(view, &node, within, now)?, pb::ReadmitNodeResponse {}))
        });
        answer(written.await)
    }

    pub(crate) async fn reissue(
        &self,
        request: Request<pb::ReissueRequest>,
    ) -> RpcResult<pb::IssueResponse> {
        let (group, request) = (&self.0.group, request.get_ref());
        let issued = async {
            let (view, now) = (group.reader().view(), group.reader().expiry_time());
            let (node, changes) = readmission::redeem(&view, request, now)?;
            group.propose(changes).await?;
            tracing::info!(%node, "a node was readmitted");
            issue_to(&view, node, &request.csr, now)
        };
        answer(issued.await)
    }
}
