//! Streaming responses, which end when the client disconnects.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::Stream;
use serde::Serialize;

/// A chunked body of this type.
pub(crate) fn body<S>(content_type: &'static str, pieces: S) -> Response
where
    S: Stream<Item = Vec<u8>> + Send + 'static,
{
    let pieces = futures_util::StreamExt::map(pieces, Ok::<_, Infallible>);
    ([(header::CONTENT_TYPE, content_type)], Body::from_stream(pieces)).into_response()
}

/// A line of JSON.
pub(crate) fn line(value: &impl Serialize) -> Vec<u8> {
    // Strings and numbers always serialize.
    let mut line = serde_json::to_vec(value).unwrap_or_default();
    line.push(b'\n');
    line
}
