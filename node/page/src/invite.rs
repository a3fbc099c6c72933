//! `POST /api/invite/preview` and `/api/invite/accept`, which need no session.
//!
//! Managers count uses, limit the rate and check names. The link itself only loads the document.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, Uri};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use serde::Deserialize;
use serde_json::{Value, json};
use skep_api::{Error, Remote};
use skep_wire::pb;

use crate::auth::handlers::open_session;
use crate::auth::{Door, Token};
use crate::failure::{Failure, refused};
use crate::guard::Transport;
use crate::rows::nanos_to_millis;

/// A request holds two tokens and a name.
pub(crate) const BODY_BYTES_MAX: usize = 4 << 10;
/// A follower learns of the new credential shortly after the leader has responded.
const SIGN_IN_ATTEMPTS_MAX: usize = 20;
const SIGN_IN_DELAY: Duration = Duration::from_millis(100);

#[derive(Deserialize)]
pub(crate) struct Redemption {
    /// The invitation's token.
    token: String,
    #[serde(default)]
    name: String,
    /// The tenant's token, from the preview. Repeating a request with it creates no second tenant.
    credential: Option<String>,
}

pub(crate) async fn preview(
    State((door, _)): State<(Arc<Door>, Transport)>,
    Extension(remote): Extension<Remote>,
    Json(visit): Json<Redemption>,
) -> Result<Json<Value>, Failure> {
    let token = pb::InvitationToken { text: visit.token };
    let preview = door.anonymous(remote).hosting().preview_invitation(token).await;
    let preview = preview.map_err(refused)?.into_inner();
    Ok(Json(json!({
        "name": preview.suggested_name,
        "rule": preview.name_rule,
        "domain": preview.tenant_domain,
        "starter": preview.has_starter,
        "expires": preview.tenant_expires_at_ns.map(nanos_to_millis),
        "deleted": preview.tenant_deleted_at_ns.map(nanos_to_millis),
        "credential": Token::generate()?.text,
    })))
}

/// Creates the tenant and signs the visitor in. If only the latter fails, the response still has
/// the token.
pub(crate) async fn accept(
    State((door, transport)): State<(Arc<Door>, Transport)>,
    Extension(remote): Extension<Remote>,
    headers: HeaderMap,
    uri: Uri,
    Json(visit): Json<Redemption>,
) -> Result<Response, Failure> {
    let token = match visit.credential {
        None => Token::generate()?,
        Some(text) => Token::generated(text).ok_or_else(|| {
            Error::invalid("the credential is not one from a preview").hint("reload the page")
        })?,
    };
    let request = pb::AcceptInvitationRequest {
        token: Some(pb::InvitationToken { text: visit.token }),
        name: visit.name.trim().to_owned(),
        proof: token.proof(),
    };
    let accepted = door.anonymous(remote).hosting().accept_invitation(request).await;
    let accepted = accepted.map_err(refused)?.into_inner();
    let body = Json(json!({
        "tenant": accepted.tenant.map(|tenant| tenant.name),
        "token": token.text,
        "urls": accepted.urls,
        "setup": accepted.cli_setup,
    }));
    for _ in 0..SIGN_IN_ATTEMPTS_MAX {
        match open_session(&door, transport, &headers, &uri, &token.text).await {
            Ok(session) => return Ok((session, body).into_response()),
            Err(_) => tokio::time::sleep(SIGN_IN_DELAY).await,
        }
    }
    Ok(body.into_response())
}
