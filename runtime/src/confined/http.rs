//! An HTTP request and its response on one stream: a head, data frames, then the trailers.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body::{Body, SizeHint};
use http_body_util::{BodyExt, Empty};
use serde::{Deserialize, Serialize};

use crate::os::channel::{Blob, Frame, Stream, bounded};
use crate::{Forwarded, HttpBody, HttpError};

#[derive(Default, Serialize, Deserialize)]
struct Headers(#[serde(deserialize_with = "bounded")] Vec<(String, Blob)>);

#[derive(Serialize, Deserialize)]
pub(super) struct RequestHead {
    method: String,
    uri: String,
    headers: Headers,
    has_body: bool,
    len: Option<u64>,
    is_forwarded: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ResponseHead {
    status: u16,
    headers: Headers,
}

/// Follows the data of a body.
#[derive(Serialize, Deserialize)]
enum BodyEnd {
    Complete(Headers),
    Failed,
}

struct StreamBody<G> {
    stream: Arc<Stream>,
    remaining: Option<u64>,
    has_ended: bool,
    _guard: G,
}

impl RequestHead {
    pub(super) fn of(request: &Request<HttpBody>) -> Self {
        Self {
            method: request.method().to_string(),
            uri: request.uri().to_string(),
            headers: Headers::of(request.headers()),
            has_body: !request.body().is_end_stream(),
            len: request.body().size_hint().exact(),
            is_forwarded: request.extensions().get::<Forwarded>().is_some(),
        }
    }

    pub(super) fn into_request(self, stream: &Arc<Stream>) -> Option<Request<HttpBody>> {
        let mut request = Request::new(match self.has_body {
            true => body(stream.clone(), self.len, ()),
            false => Empty::new().map_err(|never| match never {}).boxed_unsync(),
        });
        *request.method_mut() = self.method.parse().ok()?;
        *request.uri_mut() = self.uri.try_into().ok()?;
        *request.headers_mut() = self.headers.parse()?;
        if self.is_forwarded {
            request.extensions_mut().insert(Forwarded);
        }
        Some(request)
    }
}

impl ResponseHead {
    pub(super) fn of(response: &Response<HttpBody>) -> Self {
        Self { status: response.status().as_u16(), headers: Headers::of(response.headers()) }
    }

    /// `guard` lives as long as the body.
    pub(super) fn into_response(
        self,
        stream: Arc<Stream>,
        guard: impl Send + Unpin + 'static,
    ) -> Option<Response<HttpBody>> {
        let mut response = Response::new(body(stream, None, guard));
        *response.status_mut() = StatusCode::from_u16(self.status).ok()?;
        *response.headers_mut() = self.headers.parse()?;
        // The client's connection may also carry other tenants' responses, so hyper frames the body.
        response.headers_mut().remove(http::header::TRANSFER_ENCODING);
        Some(response)
    }
}

impl Headers {
    fn of(headers: &HeaderMap) -> Self {
        let pairs = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
        Self(pairs.map(|(name, value)| (name.into(), Blob(value.into()))).collect())
    }

    fn parse(self) -> Option<HeaderMap> {
        let mut headers = HeaderMap::new();
        for (name, Blob(value)) in self.0 {
            let value = HeaderValue::from_maybe_shared(Bytes::from(value)).ok()?;
            headers.try_append(HeaderName::try_from(name).ok()?, value).ok()?;
        }
        Some(headers)
    }
}

pub(super) async fn send_body(mut body: HttpBody, stream: &Stream) -> Option<()> {
    let end = loop {
        match body.frame().await.map(|frame| frame.map(http_body::Frame::into_data)) {
            Some(Ok(Ok(data))) => stream.write(data).await?,
            Some(Ok(Err(frame))) => break BodyEnd::Complete(Headers::of(frame.trailers_ref()?)),
            Some(Err(_)) => break BodyEnd::Failed,
            None => break BodyEnd::Complete(Headers::default()),
        }
    };
    stream.send(&end);
    Some(())
}

fn body(
    stream: Arc<Stream>,
    remaining: Option<u64>,
    _guard: impl Send + Unpin + 'static,
) -> HttpBody {
    StreamBody { stream, remaining, has_ended: false, _guard }.boxed_unsync()
}

impl<G: Unpin> Body for StreamBody<G> {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, HttpError>>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let trailers = match ready!(self.stream.poll_next(cx)) {
            Some(Frame::Data(data)) => {
                self.remaining = self.remaining.map(|len| len.saturating_sub(data.len() as u64));
                return Poll::Ready(Some(Ok(http_body::Frame::data(data))));
            }
            Some(Frame::Message(BodyEnd::Complete(trailers))) => trailers.parse(),
            Some(Frame::Message(BodyEnd::Failed)) | None => None,
        };
        self.has_ended = trailers.is_some();
        Poll::Ready(match trailers {
            Some(trailers) if trailers.is_empty() => None,
            Some(trailers) => Some(Ok(http_body::Frame::trailers(trailers))),
            None => Some(Err(HttpError::ConnectionTerminated)),
        })
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map(SizeHint::with_exact).unwrap_or_default()
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }
}
