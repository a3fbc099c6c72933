//! `POST /auth`: verifies registry credentials before a client stores them.

use axum::Extension;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use serde::{Deserialize, Serialize};
use skep_wire::pb;

use crate::api::Api;
use crate::body::Input;
use crate::failure::Failure;
use crate::json::Json;

/// Credentials, with Docker's field names.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Login {
    username: String,
    password: String,
    auth: String,
    serveraddress: String,
    identitytoken: String,
    registrytoken: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Known {
    status: &'static str,
    /// Passwords are not exchanged for tokens here.
    identity_token: &'static str,
}

/// `POST /auth`
pub(crate) async fn check(
    Extension(api): Extension<Api>,
    Input(login): Input<Login>,
) -> Result<impl IntoResponse, Failure> {
    let header = serde_json::to_vec(&login).map_err(|error| Failure::invalid(error.to_string()))?;
    let registry_auth = URL_SAFE.encode(header).into_bytes();
    let request = pb::CheckLoginRequest { registry: login.serveraddress, registry_auth };
    match api.node().check_login(request).await {
        Ok(_) => Ok(Json(Known { status: "Login Succeeded", identity_token: "" })),
        Err(status) if status.code() == tonic::Code::PermissionDenied => {
            Err(Failure::from(status).with_status(StatusCode::UNAUTHORIZED))
        }
        Err(status) => Err(status.into()),
    }
}
