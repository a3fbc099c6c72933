//! Errors for the web UI: a status and `{"message": ..., "hint": ...}`.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use skep_api::{CodedError, Detail, Error, ErrorCode, RetryAfter};
use tonic::Status;

/// An error response.
#[derive(Debug)]
pub(crate) struct Failure(CodedError);

impl<E: Into<Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(CodedError::from(error.into()))
    }
}

/// Converts a gRPC error.
pub(crate) fn refused(status: Status) -> Failure {
    let mut coded = CodedError::from(skep_wire::from_status(&status));
    coded.code = skep_wire::code_of(&status);
    // The error is worth showing without them.
    coded.records = skep_wire::records_of(status.metadata()).unwrap_or_default();
    if coded.code == Some(ErrorCode::UnknownMethod) {
        coded.error = coded.error.hint("this needs a newer daemon: upgrade every manager");
    }
    Failure(coded)
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let Error { kind, message, hint, .. } = self.0.error;
        let status = StatusCode::from_u16(kind.http_status());
        let mut body = serde_json::json!({ "message": message, "hint": hint });
        if let Some(Detail::RaiseQuota(name)) = hint.as_deref().and_then(Detail::of) {
            body["quota"] = name.into();
        }
        if let Ok(Some(retry)) = self.0.records.get::<RetryAfter>() {
            body["retryAfter"] = retry.seconds.into();
        }
        (status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), Json(body)).into_response()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_call_that_the_leader_lacks_asks_for_an_upgrade() {
        let status = Status::permission_denied("Permission denied: unknown method /a/B");
        assert!(refused(status).0.error.hint.unwrap().contains("upgrade every manager"));
    }

    #[tokio::test]
    async fn a_quota_and_a_delay_have_fields_of_their_own() {
        let limited = CodedError::new(ErrorCode::RateLimited, Error::invalid("busy"));
        for (error, key, expected) in [
            (limited.with(&RetryAfter::new(7)), "retryAfter", json!(7)),
            (skep_api::Quota::Tasks.exceeded("ann", 1, 2, 1).into(), "quota", json!("tasks")),
            (Error::invalid("try again in 9 s").into(), "retryAfter", Value::Null),
        ] {
            let body = refused(skep_wire::coded_status(&error)).into_response().into_body();
            let bytes = axum::body::to_bytes(body, usize::MAX).await.unwrap();
            assert_eq!(serde_json::from_slice::<Value>(&bytes).unwrap()[key], expected);
        }
    }
}
