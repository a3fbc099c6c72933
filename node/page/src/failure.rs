//! Errors for the web UI: a status and `{"message": ..., "hint": ...}`.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use skep_api::Error;
use tonic::Status;

/// An error response.
#[derive(Debug)]
pub(crate) struct Failure(pub(crate) Error);

impl<E: Into<Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

/// Converts a gRPC error.
pub(crate) fn refused(status: Status) -> Failure {
    Failure(skep_wire::from_status(&status))
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let Error { kind, message, hint, .. } = self.0;
        let status = StatusCode::from_u16(kind.http_status());
        let body = serde_json::json!({ "message": message, "hint": hint });
        (status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), Json(body)).into_response()
    }
}
