//! Delivers a gRPC status that a handler returns in its response's headers.
//!
//! gRPC clients read the status only from the HEADERS frame that ends an HTTP/2 stream. A guest's body
//! is still open when its headers are ready, so a server would end the stream with an empty DATA frame.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, Response};
use http_body::{Body, Frame};
use http_body_util::{BodyExt, Empty};

use crate::{HttpBody, HttpError};

const STATUS: HeaderName = HeaderName::from_static("grpc-status");
/// The headers that make up a status.
const STATUS_HEADERS: [HeaderName; 3] = [
    STATUS,
    HeaderName::from_static("grpc-message"),
    HeaderName::from_static("grpc-status-details-bin"),
];

/// Makes a response whose headers have a gRPC status end with that status. Without a message, its
/// body has ended when this returns, so the headers end the stream. After a message, the status is
/// repeated as trailers. Any other response is returned at once.
///
/// Call it on the last hop before the client: other hops do not keep the end of a body with its headers.
pub async fn end_with_grpc_status(response: Response<HttpBody>) -> Response<HttpBody> {
    if !has_status(response.headers()) {
        return response;
    }
    let (head, mut rest) = response.into_parts();
    let first = loop {
        match rest.frame().await {
            Some(Ok(frame)) if frame.data_ref().is_some_and(Bytes::is_empty) => {}
            first => break first,
        }
    };
    let body = if first.is_none() {
        Empty::new().map_err(|never| match never {}).boxed_unsync()
    } else {
        let mut status = HeaderMap::new();
        for name in STATUS_HEADERS {
            if let Some(value) = head.headers.get(&name) {
                status.insert(name, value.clone());
            }
        }
        WithStatus { first, rest, status: Some(status) }.boxed_unsync()
    };
    Response::from_parts(head, body)
}

/// gRPC-Web has no trailers, and its clients read the headers.
fn has_status(headers: &HeaderMap) -> bool {
    crate::host::http::is_grpc(headers) && headers.contains_key(STATUS)
}

/// A body whose trailers have a status, unless it fails.
struct WithStatus {
    first: Option<Result<Frame<Bytes>, HttpError>>,
    rest: HttpBody,
    /// `None` after the last frame.
    status: Option<HeaderMap>,
}

impl Body for WithStatus {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        if self.status.is_none() {
            return Poll::Ready(None);
        }
        let next = match self.first.take() {
            Some(first) => Some(first),
            None => ready!(Pin::new(&mut self.rest).poll_frame(cx)),
        };
        let mut trailers = match next.map(|frame| frame.map(Frame::into_trailers)) {
            Some(Ok(Err(data))) => return Poll::Ready(Some(Ok(data))),
            Some(Err(error)) => {
                self.status = None;
                return Poll::Ready(Some(Err(error)));
            }
            Some(Ok(Ok(trailers))) => trailers,
            None => HeaderMap::new(),
        };
        if let Some(status) = self.status.take().filter(|_| !trailers.contains_key(STATUS)) {
            trailers.extend(status);
        }
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.status.is_none()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    type Next = Result<Frame<Bytes>, HttpError>;

    /// Like a guest's body, it does not know its end in advance.
    struct Frames(VecDeque<Next>);

    impl Body for Frames {
        type Data = Bytes;
        type Error = HttpError;

        fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Next>> {
            Poll::Ready(self.0.pop_front())
        }
    }

    /// The frames that follow the headers, or `None` if the headers end the stream.
    async fn sent(media_type: &str, frames: Vec<Next>) -> Option<Vec<String>> {
        let response = Response::builder()
            .header("content-type", media_type)
            .header(STATUS, "5")
            .header("grpc-message", "no%20item")
            .body(Frames(frames.into()).boxed_unsync());
        let response = end_with_grpc_status(response.unwrap()).await;
        assert_eq!(response.headers()[STATUS], "5");
        let mut body = response.into_body();
        let mut sent = (!body.is_end_stream()).then(Vec::new)?;
        while let Some(frame) = body.frame().await {
            sent.push(match frame.map(Frame::into_trailers) {
                Ok(Ok(trailers)) => format!("{trailers:?}"),
                Ok(Err(_)) => "data".to_owned(),
                Err(_) => "error".to_owned(),
            });
        }
        Some(sent)
    }

    #[tokio::test]
    async fn the_frame_that_ends_the_stream_has_the_status() {
        let data = |text: &'static str| Next::Ok(Frame::data(text.into()));
        let own = || Ok(Frame::trailers(HeaderMap::from_iter([(STATUS, 13_u16.into())])));
        let repeated = r#"{"grpc-status": "5", "grpc-message": "no%20item"}"#;
        let broken = || Err(HttpError::HttpResponseIncomplete);
        let cases = [
            ("application/grpc", vec![], None),
            ("application/grpc+proto", vec![data("")], None),
            ("application/grpc", vec![data("a"), data("b")], Some(vec!["data", "data", repeated])),
            ("application/grpc", vec![own()], Some(vec![r#"{"grpc-status": "13"}"#])),
            ("application/grpc", vec![data("a"), broken()], Some(vec!["data", "error"])),
            ("application/grpc-web", vec![data("a")], Some(vec!["data"])),
        ];
        for (media_type, frames, expected) in cases {
            let expected =
                expected.map(|all| all.into_iter().map(str::to_owned).collect::<Vec<_>>());
            assert_eq!(sent(media_type, frames).await, expected);
        }
    }
}
