//! Enforces the limits on gRPC requests before they are decoded.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use futures_util::StreamExt;
use skep_api::{Bytes, Error, Result};
use skep_wire::{MESSAGE_BYTES_MAX, RequestSchema, to_status};

/// gRPC's prefix of a message: a compression flag and the length.
const PREFIX_BYTES: usize = 5;
/// A request that sends nothing for this long has stalled.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The services that accept large or nested messages. The others have flat requests of at most 4 MiB.
const SERVICES: [&str; 10] = [
    "/skep.v1.Sources/",
    "/skep.v1.Projects/SaveProject",
    "/skep.v1.Invitations/CreateInvitation",
    "/skep.v1.Loans/",
    "/skep.v1.StackExpiries/",
    "/skep.v1.Control/",
    "/skep.v1.Stacks/",
    "/skep.v1.Dispatcher/",
    "/skep.v1.NodeReports/",
    "/skep.v1.RequestReports/",
];

/// Middleware that rejects a request with too many bytes or fields.
pub(crate) async fn enforce(request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let applies = SERVICES.iter().any(|service| path.starts_with(service));
    let Some(schema) = RequestSchema::of(path).filter(|_| applies) else {
        return next.run(request).await;
    };
    let (parts, body) = request.into_parts();
    match read(body, schema).await {
        Ok(message) => next.run(Request::from_parts(parts, Body::from(message))).await,
        Err(error) => to_status(&error).into_http(),
    }
}

async fn read(body: Body, schema: RequestSchema) -> Result<Vec<u8>> {
    let stalled = |_| Error::invalid(format!("the request stalled for {} s", IDLE_MAX.as_secs()));
    let (mut chunks, mut bytes) = (body.into_data_stream(), Vec::new());
    while let Some(chunk) = tokio::time::timeout(IDLE_MAX, chunks.next()).await.map_err(stalled)? {
        let chunk = chunk.map_err(|e| Error::invalid(format!("cannot read the request: {e}")))?;
        bytes.extend_from_slice(&chunk);
        let Some(([_, length @ ..], message)) = bytes.split_first_chunk::<PREFIX_BYTES>() else {
            continue;
        };
        let length = u32::from_be_bytes(*length) as usize;
        if length > MESSAGE_BYTES_MAX {
            let limit = Bytes(MESSAGE_BYTES_MAX as u64);
            let message = format!("the request has {length} bytes; the limit is {limit}");
            return Err(Error::invalid(message)
                .hint("create large configs and secrets separately, and declare them `external`"));
        }
        if message.len() > length {
            return Err(Error::invalid("the request has more than one message"));
        }
    }
    schema.check(bytes.get(PREFIX_BYTES..).unwrap_or_default())?;
    Ok(bytes)
}
