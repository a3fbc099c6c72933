//! Ends a user's open upload or response stream when the credential no longer allows the call.
//!
//! A task beside each body repeats the check, so it works for a body that is always ready and for one
//! that is never polled. It drops the body, which releases the log subscription or export behind it.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use http_body::Frame;
use parking_lot::Mutex;
use skep_api::{Error, Result};
use skep_wire::to_status;
use tokio_util::task::AbortOnDropHandle;

use super::bodies::trailers;
use super::refuse;
use super::throttle::Permit;

/// The time before each check. A call that revokes its own credential has this long to respond.
const CHECK_PERIOD: Duration = Duration::from_millis(500);

/// Has `handler` serve a call for as long as `check` passes. `permit` lasts as long as the response.
pub(super) async fn serve<F: Future<Output = Response>>(
    request: Request,
    permit: Option<Permit>,
    check: impl Fn() -> Result<()> + Clone + Send + 'static,
    handler: impl FnOnce(Request) -> F,
) -> Response {
    let (head, body) = request.into_parts();
    let upload = Revocable::new(Direction::Request, body, None, check.clone());
    let state = upload.state.clone();
    let response = handler(Request::from_parts(head, Body::new(upload))).await;
    // The handler saw only a broken upload, and a follower would report a lost leader.
    if let Some(denial) = &state.lock().denial {
        return refuse(denial);
    }
    response.map(|body| Body::new(Revocable::new(Direction::Response, body, permit, check)))
}

#[derive(Clone, Copy)]
enum Direction {
    /// Fails with the denial.
    Request,
    /// Ends with the denial in its trailers.
    Response,
}

struct Revocable {
    direction: Direction,
    state: Arc<Mutex<State>>,
    has_reported: bool,
    _watcher: AbortOnDropHandle<()>,
}

struct State {
    /// Empty after a denial.
    body: Body,
    permit: Option<Permit>,
    denial: Option<Error>,
    reader: Waker,
}

impl Revocable {
    fn new(
        direction: Direction,
        body: Body,
        permit: Option<Permit>,
        check: impl Fn() -> Result<()> + Send + 'static,
    ) -> Self {
        let state = State { body, permit, denial: None, reader: Waker::noop().clone() };
        let state = Arc::new(Mutex::new(state));
        let watching = skep_api::boxed(watch(Arc::downgrade(&state), check));
        let watcher = AbortOnDropHandle::new(tokio::spawn(watching));
        Self { direction, state, has_reported: false, _watcher: watcher }
    }
}

async fn watch(state: Weak<Mutex<State>>, check: impl Fn() -> Result<()>) {
    let denial = loop {
        tokio::time::sleep(CHECK_PERIOD).await;
        if let Err(denial) = check() {
            break denial;
        }
    };
    let Some(state) = state.upgrade() else { return };
    let mut state = state.lock();
    // A complete request may have taken effect, so its handler's response stands.
    if !http_body::Body::is_end_stream(&state.body) {
        state.body = Body::empty();
        state.permit.take();
        state.denial = Some(denial);
        state.reader.wake_by_ref();
    }
}

impl http_body::Body for Revocable {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<std::result::Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let mut state = this.state.lock();
        let Some(denial) = state.denial.as_ref().filter(|_| !this.has_reported) else {
            state.reader.clone_from(context.waker());
            let frame = Pin::new(&mut state.body).poll_frame(context);
            if matches!(frame, Poll::Ready(None)) {
                state.body = Body::empty();
            }
            return frame;
        };
        this.has_reported = true;
        Poll::Ready(Some(match this.direction {
            Direction::Request => Err(axum::Error::new(to_status(denial))),
            Direction::Response => Ok(Frame::trailers(trailers(&to_status(denial)))),
        }))
    }

    fn is_end_stream(&self) -> bool {
        let state = self.state.lock();
        state.body.is_end_stream() && (state.denial.is_none() || self.has_reported)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::{StreamExt, stream};
    use http_body_util::BodyExt;
    use skep_api::ErrorKind;
    use tokio::sync::oneshot;
    use tonic::{Code, Status};

    use super::*;

    fn revoked() -> Result<()> {
        Err(Error::new(ErrorKind::PermissionDenied, "revoked"))
    }

    fn silent() -> Body {
        Body::from_stream(stream::pending::<std::result::Result<Bytes, Infallible>>())
    }

    async fn respond(body: Body, check: fn() -> Result<()>) -> Body {
        let handler = |_| async move { Response::new(body) };
        serve(Request::new(Body::empty()), None, check, handler).await.into_body()
    }

    async fn expect_denial(mut body: Body) {
        let trailers = body.frame().await.unwrap().unwrap().into_trailers().unwrap();
        assert_eq!(Status::from_header_map(&trailers).unwrap().code(), Code::PermissionDenied);
        assert!(body.frame().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_response_ends_only_with_its_credential() {
        expect_denial(respond(silent(), revoked).await).await;
        let mut allowed = respond(silent(), || Ok(())).await;
        assert!(tokio::time::timeout(CHECK_PERIOD * 10, allowed.frame()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_response_is_released_even_if_the_client_does_not_read() {
        let (held, released) = oneshot::channel::<()>();
        let endless = stream::repeat("line").map(move |line| {
            let _held = &held;
            Ok::<_, Infallible>(line)
        });
        let mut body = respond(Body::from_stream(endless), revoked).await;
        assert!(body.frame().await.unwrap().unwrap().is_data());
        released.await.unwrap_err();
        expect_denial(body).await;
    }

    #[tokio::test(start_paused = true)]
    async fn an_unfinished_upload_fails_and_a_finished_one_keeps_its_response() {
        for (body, is_finished) in [(silent(), false), (Body::from("all"), true)] {
            let handler = |request: Request| async move {
                let mut body = request.into_body();
                assert_eq!((&mut body).collect().await.is_ok(), is_finished);
                tokio::time::sleep(CHECK_PERIOD * 10).await;
                Response::new(Body::empty())
            };
            let response = serve(Request::new(body), None, revoked, handler).await;
            let code = Status::from_header_map(response.headers()).map(|status| status.code());
            assert_eq!(code, (!is_finished).then_some(Code::PermissionDenied));
        }
    }
}
