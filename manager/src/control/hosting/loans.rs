//! The `Loans` service.

use skep_api::{Error, Result};
use skep_manager_core::hosting::{Invitation, Loan};
use skep_wire::pb;
use tokio::sync::Mutex;
use tonic::Request;

use crate::control::Control;
use crate::response::{RpcResult, answer};

pub(crate) struct LoanService {
    control: Control,
    /// Requests wait here, so that a user's write waits for at most one of them.
    queue: Mutex<()>,
}

impl LoanService {
    pub(crate) fn new(control: Control) -> Self {
        Self { control, queue: Mutex::default() }
    }

    async fn spend(
        &self,
        request: Request<pb::SpendRequestRequest>,
    ) -> Result<pb::SpendRequestResponse> {
        let (node, request) = (crate::logs::node(&request)?, request.into_inner());
        let task = request.task.parse().map_err(|_| Error::invalid("invalid task ID"))?;
        let control = &self.control.0;
        let _turn = self.queue.lock().await;
        // A count must not outlast a tenant or an invitation that is being removed.
        let lock = control.write_lock.clone().lock_owned().await;
        let spent = Loan::spend(&control.group.reader().view(), node, task, &request.upstream)?;
        let mut response = pb::SpendRequestResponse::default();
        match spent {
            Ok(changes) => {
                control.propose_admitted(changes, Some(lock)).await?.map_or(Ok(()), Err)?
            }
            Err(refusal) => response.refusal = refusal,
        }
        Ok(response)
    }
}

impl LoanService {
    pub(crate) async fn get_loan(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::GetLoanResponse> {
        let control = self.control.current_for_caller(request.extensions(), "GetLoan").await?;
        let (view, name) = (control.view(), request.into_inner().name);
        let mut response = pb::GetLoanResponse::default();
        for upstream in view.get::<Loan>(&name).cloned().unwrap_or_default().upstreams {
            let (mut row, budget) =
                (pb::LentUpstream::default(), upstream.budget.unwrap_or_default());
            (row.used, row.visitors) = Loan::usage(&view, &name, &upstream.name);
            (row.name, row.url, row.secret) = (upstream.name, upstream.url, upstream.secret);
            (row.allow, row.each, row.total) = (upstream.allow, budget.each, budget.total);
            response.upstreams.push(row);
        }
        answer(Invitation::named(&view, &name).map(|_| response))
    }

    pub(crate) async fn spend_request(
        &self,
        request: Request<pb::SpendRequestRequest>,
    ) -> RpcResult<pb::SpendRequestResponse> {
        answer(self.spend(request).await)
    }
}
