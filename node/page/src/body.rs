//! Limits on request bodies.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use skep_api::{Bytes, Error};

use crate::failure::Failure;

/// A compose file and the files that come with it. Managers accept no larger stack.
pub(crate) const DEPLOY_BYTES_MAX: usize = 16 << 20;
/// Any other body. The largest is the content of a config, 1 MB.
pub(crate) const BODY_BYTES_MAX: usize = 2 << 20;
/// The largest body arrives in this time at 1 Mbit/s.
const WAIT_MAX: Duration = Duration::from_secs(150);

/// Middleware that reads a body of at most `bytes_max`, or responds with the limit.
pub(crate) async fn limit(
    State(bytes_max): State<usize>,
    request: Request,
    next: Next,
) -> Response {
    let (parts, body) = request.into_parts();
    let (status, message) = match tokio::time::timeout(WAIT_MAX, to_bytes(body, bytes_max)).await {
        Ok(Ok(body)) => return next.run(Request::from_parts(parts, Body::from(body))).await,
        // The only other cause is a broken connection, which gets no response.
        Ok(Err(_)) => (
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the request is too large; the limit is {}", Bytes(bytes_max as u64)),
        ),
        Err(_) => (
            StatusCode::REQUEST_TIMEOUT,
            format!("the request did not arrive within {} s", WAIT_MAX.as_secs()),
        ),
    };
    (status, Failure::from(Error::invalid(message))).into_response()
}
