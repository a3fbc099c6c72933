//! Turns a panic in a request handler into an error response.
//!
//! The panic hook logs and counts it. A panic while a body is streamed ends only that stream's
//! task, which resets the stream.

use std::panic::AssertUnwindSafe;

use axum::body::Body;
use axum::response::IntoResponse;
use axum::{Json, Router};
use futures_util::FutureExt;
use http::{Request, Response, StatusCode, header};
use skep_api::Error;
use tower::ServiceExt;

const MESSAGE: &str = "internal error: the request handler panicked";
const HINT: &str = "this is a bug in Skep; the daemon's log has the details";

/// Routes a gRPC, Docker API or web UI request.
pub async fn call(router: Router, request: Request<Body>) -> Response<Body> {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    let is_grpc = content_type.is_some_and(|name| name.as_bytes().starts_with(b"application/grpc"));
    // Handlers read immutable views, and change the swarm only through Raft.
    match AssertUnwindSafe(router.oneshot(request)).catch_unwind().await {
        Ok(Ok(response)) => response,
        Err(_) if is_grpc => skep_wire::to_status(&Error::internal(MESSAGE).hint(HINT)).into_http(),
        Err(_) => {
            let body = serde_json::json!({ "message": MESSAGE, "hint": HINT });
            (StatusCode::INTERNAL_SERVER_ERROR, Json(body)).into_response()
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_wire::pb;
    use skep_wire::pb::control_client::ControlClient;

    use super::*;

    async fn bug() {
        panic!("a bug");
    }

    #[tokio::test]
    async fn a_panic_fails_the_request_in_the_clients_protocol() {
        let router = Router::new().fallback(bug);
        let response = call(router.clone(), Request::new(Body::empty())).await;
        assert_eq!(response.status(), StatusCode::INTERNAL_SERVER_ERROR);

        let caught = Router::new().fallback(move |request: Request<Body>| call(router, request));
        let mut client = ControlClient::new(crate::memory::channel(caught));
        for _ in 0..2 {
            let status = client.list_nodes(pb::ListRequest::default()).await.expect_err("it fails");
            assert_eq!((status.code(), status.message()), (tonic::Code::Internal, MESSAGE));
        }
    }
}
