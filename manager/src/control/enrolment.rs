//! The `Enrolment` service.

use std::time::Duration;

use skep_api::{Error, OrderBy, Result, Time};
use skep_manager_core::enrolment::{
    Join, NamedToken, TokenTerms, approve_join, create_token, reject_join, remove_token,
};
use skep_manager_core::{Change, View};
use skep_wire::pb;
use tonic::Request;

use super::Control;
use crate::ca::{SECRET_LEN, fresh};
use crate::response::{RpcResult, answer};

impl Control {
    async fn write_token(
        &self,
        request: pb::CreateNamedTokenRequest,
    ) -> Result<pb::NamedTokenText> {
        if request.lifetime_ns == Some(0) {
            return Err(Error::invalid("a join token's lifetime must be positive, got 0")
                .hint("omit `--expires` for no limit"));
        }
        let date = self.0.group.reader().date();
        let terms = TokenTerms {
            labels: request.labels,
            expires_at: request.lifetime_ns.map(|nanos| date.after(Duration::from_nanos(nanos))),
            uses_max: request.uses_max,
            needs_approval: request.needs_approval,
        };
        let (name, secret) = (request.name, fresh::<SECRET_LEN>()?);
        let token =
            self.0.write(|view, _| create_token(view, &name, terms.clone(), secret.clone()));
        Ok(pb::NamedTokenText { text: token.await?.reveal() })
    }

    async fn change_enrolment(
        &self,
        request: Request<pb::ByName>,
        call: &str,
        admit: fn(&View, &str, Time) -> Result<Vec<Change>>,
    ) -> RpcResult<pb::EnrolmentChanged> {
        let control = self.current_for_caller(request.extensions(), call).await?;
        let (name, now) = (request.into_inner().name, self.0.group.reader().expiry_time());
        let written =
            control.0.write(|view, _| Ok((admit(view, &name, now)?, pb::EnrolmentChanged {})));
        answer(written.await)
    }
}

impl Control {
    pub(crate) async fn create_named_token(
        &self,
        request: Request<pb::CreateNamedTokenRequest>,
    ) -> RpcResult<pb::NamedTokenText> {
        let control = self.current_for_caller(request.extensions(), "CreateNamedToken").await?;
        answer(control.write_token(request.into_inner()).await)
    }

    pub(crate) async fn list_named_tokens(
        &self,
        request: Request<pb::ListNamedTokensRequest>,
    ) -> RpcResult<pb::ListNamedTokensResponse> {
        let view = self.current_for_caller(request.extensions(), "ListNamedTokens").await?.view();
        let now = self.0.group.reader().expiry_time();
        let tokens = Vec::from_iter(view.all::<NamedToken>().map(|(name, token)| pb::NamedToken {
            name: name.to_owned(),
            labels: token.terms.labels.clone(),
            expires_at_ns: token.terms.expires_at.map(Time::as_nanos),
            uses_max: token.terms.uses_max,
            needs_approval: token.terms.needs_approval,
            uses: token.uses,
            state: token.state(&view, name, now).name().to_owned(),
        }));
        answer(Ok(pb::ListNamedTokensResponse { tokens }))
    }

    pub(crate) async fn remove_named_token(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::EnrolmentChanged> {
        self.change_enrolment(request, "RemoveNamedToken", |view, name, _| remove_token(view, name))
            .await
    }

    pub(crate) async fn list_joins(
        &self,
        request: Request<pb::ListJoinsRequest>,
    ) -> RpcResult<pb::ListJoinsResponse> {
        let view = self.current_for_caller(request.extensions(), "ListJoins").await?.view();
        let mut joins = Vec::from_iter(view.all::<Join>().map(|(id, join)| {
            pb::PendingJoin {
                node_id: id.to_owned(),
                hostname: join.hostname.clone(),
                token: join.token.clone().unwrap_or_default(),
                state: join.state.name().to_owned(),
                requested_at_ns: view
                    .record_meta::<Join>(id)
                    .map_or(0, |meta| view.date_of_past(meta.created_at).as_nanos()),
            }
        }));
        joins.order_by_key(|join| join.requested_at_ns);
        answer(Ok(pb::ListJoinsResponse { joins }))
    }

    pub(crate) async fn approve_join(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::EnrolmentChanged> {
        self.change_enrolment(request, "ApproveJoin", approve_join).await
    }

    pub(crate) async fn reject_join(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::EnrolmentChanged> {
        self.change_enrolment(request, "RejectJoin", |view, name, _| reject_join(view, name)).await
    }
}
