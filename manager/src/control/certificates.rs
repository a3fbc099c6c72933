//! The `Certificates` service.

use skep_api::Error;
use skep_manager_core::certificates::admit_renewal;
use skep_wire::{pb, to_status};
use tonic::Request;

use super::Control;
use crate::certificates::{local_ca, now};
use crate::response::{RpcResult, answer};

impl Control {
    pub(crate) async fn get_local_ca(
        &self,
        _: Request<pb::GetLocalCaRequest>,
    ) -> RpcResult<pb::LocalCa> {
        answer(local_ca(&self.0.group).await.map(|ca| pb::LocalCa { pem: ca.certificate }))
    }

    pub(crate) async fn renew_certificate(
        &self,
        request: Request<pb::RenewCertificateRequest>,
    ) -> RpcResult<pb::RenewCertificateResponse> {
        let control =
            self.for_caller(request.extensions(), "RenewCertificate").map_err(|e| to_status(&e))?;
        let host = request.get_ref().host.trim_end_matches('.').to_ascii_lowercase();
        let written = control.0.write(|view, _| {
            // The certificates of hosts without a route are the swarm's.
            if control.0.stack.is_some() && view.routes_at(&host).next().is_none() {
                return Err(Error::not_found(format!("no route serves `{host}` over HTTPS"))
                    .hint("`skep route ls` lists the hosts"));
            }
            Ok((admit_renewal(view, &host, now(&self.0.group))?, pb::RenewCertificateResponse {}))
        });
        answer(written.await)
    }
}
