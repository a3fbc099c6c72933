//! `POST /api/rotate/secrets/NAME` and `/configs/NAME`. The new content is the unparsed request
//! body, so it can be any file and no error can quote it.

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, State};
use serde::Deserialize;
use skep_wire::pb;

use crate::actions::Done;
use crate::api::Api;
use crate::failure::{Failure, refused};

/// What is rotated.
#[derive(Deserialize)]
pub(crate) struct Wanted {
    kind: Kind,
    name: String,
}

/// Named after the web UI's lists.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Kind {
    Configs,
    Secrets,
}

/// `skep config rotate` and `skep secret rotate`
pub(crate) async fn rotate(
    State(api): State<Api>,
    Path(Wanted { kind, name }): Path<Wanted>,
    content: Bytes,
) -> Result<Json<Done>, Failure> {
    let request = pb::RotateRequest { name, data: content.into() };
    let rotated = match kind {
        Kind::Configs => api.control().rotate_config(request).await,
        Kind::Secrets => api.control().rotate_secret(request).await,
    };
    let pb::RotateResponse { warnings, .. } = rotated.map_err(refused)?.into_inner();
    Ok(Json(Done { warnings }))
}
