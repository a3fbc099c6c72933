//! Serves `Dispatcher.Assign` from encoded fragments.
//!
//! The generated server would encode every shared item again for each node, and keep a buffer as
//! large as the stream's largest message.

use std::convert::Infallible;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::header::CONTENT_TYPE;
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use skep_wire::{MESSAGE_BYTES_MAX, pb, to_status};
use tonic::Status;
use tonic::metadata::GRPC_CONTENT_TYPE;

use super::{Dispatcher, assign};

/// Small fragments are joined up to the size of an HTTP/2 frame. Larger ones are not copied.
const CHUNK_BYTES_MAX: usize = 16 << 10;

impl Dispatcher {
    /// A route that takes precedence over the generated server's.
    pub(crate) fn assign_route(&self) -> axum::Router {
        let route = axum::routing::post(serve).with_state(self.clone());
        axum::Router::new().route("/skep.v2.Dispatcher/Assign", route)
    }
}

async fn serve(State(dispatcher): State<Dispatcher>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let request = match axum::body::to_bytes(body, MESSAGE_BYTES_MAX).await.as_deref() {
        // gRPC's prefix: not compressed, and the length.
        Ok([0, _, _, _, _, message @ ..]) => pb::AssignRequest::decode(message).ok(),
        _ => None,
    };
    let Some(request) = request else {
        return Status::invalid_argument("expected one uncompressed AssignRequest").into_http();
    };
    let request = tonic::Request::from_http(http::Request::from_parts(parts, request));
    let messages = match assign::messages(&dispatcher.0, &request) {
        Ok(messages) => messages,
        Err(error) => return to_status(&error).into_http(),
    };
    let frames = messages.and_then(|fragments| {
        let data = |chunk| Ok::<_, Status>(Frame::data(chunk));
        std::future::ready(chunks(fragments).map(|chunks| stream::iter(chunks.map(data))))
    });
    let frames = frames.try_flatten().map(|frame| {
        Ok::<_, Infallible>(frame.unwrap_or_else(|status| {
            Frame::trailers(status.into_http::<()>().into_parts().0.headers)
        }))
    });
    let mut response = Response::new(Body::new(StreamBody::new(frames)));
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

/// One gRPC message that consists of `fragments`.
fn chunks(fragments: Vec<Bytes>) -> Result<impl Iterator<Item = Bytes>, Status> {
    let length = u32::try_from(fragments.iter().map(Bytes::len).sum::<usize>())
        .map_err(|_| Status::resource_exhausted("the node's assignments exceed 4 GiB"))?;
    let prefix = Bytes::from([&[0][..], &length.to_be_bytes()].concat());
    let mut fragments = std::iter::once(prefix).chain(fragments).peekable();
    Ok(std::iter::from_fn(move || {
        let mut chunk = Vec::new();
        while let Some(next) = fragments.next_if(|f| chunk.len() + f.len() <= CHUNK_BYTES_MAX) {
            chunk.extend_from_slice(&next);
        }
        if chunk.is_empty() { fragments.next() } else { Some(chunk.into()) }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_fragments_are_joined_and_large_ones_are_not_copied() {
        let large = Bytes::from(vec![7; 1 << 16]);
        let fragments = vec!["a".into(), large.clone(), "b".into(), "c".into()];
        let chunks: Vec<_> = chunks(fragments).unwrap().collect();
        assert_eq!(chunks, [&b"\0\0\x01\0\x03a"[..], &large, b"bc"]);
        assert_eq!(chunks[1].as_ptr(), large.as_ptr());
    }
}
