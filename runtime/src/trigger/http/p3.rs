//! Requests for components of WASI 0.3.

use std::any::Any;
use std::future::{Future, poll_fn};
use std::pin::Pin;

use http::Request;
use http::header::HOST;
use http::uri::Scheme;
use http_body_util::BodyExt;
use tokio::sync::oneshot;
use wasmtime::Store;
use wasmtime::component::{Resource, TypedFunc};
use wasmtime_wasi_http::p3::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::p3::{self, Response};
use wasmtime_wasi_http::{Error, WasiBody, WasiHttpView};

use super::handler::GuestResult;
use crate::host::http::Message;
use crate::host::state::State;

/// The guest's `handle` function.
pub(super) type Handle =
    TypedFunc<(Resource<p3::Request>,), (Result<Resource<Response>, ErrorCode>,)>;

/// Resolves when the request has been received completely, or has failed.
type Received = Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>;

/// Has the guest handle a request, and waits until it has finished and its response has been read.
/// If the guest fails first, the response's sender stays in `responder`.
pub(super) async fn handle(
    store: &mut Store<State>,
    service: Handle,
    request: Request<WasiBody>,
    responder: &mut Option<oneshot::Sender<GuestResult>>,
) -> wasmtime::Result<()> {
    let bodies = store.data().client.bodies.clone();
    let done = store.run_concurrent(async |store| {
        let (request, received) = store.with(|mut store| {
            let hooks = store.data_mut().http().hooks;
            let host = request.headers().get(HOST).and_then(|host| host.as_bytes().try_into().ok());
            let is_https = super::headers::is_https(request.headers());
            let (mut request, received) = p3::Request::from_http(hooks, request);
            let received = Box::pin(received) as Received;
            // An HTTP/1.1 request line has neither, and SDKs build the URL from them.
            request.scheme = Some(if is_https { Scheme::HTTPS } else { Scheme::HTTP });
            request.authority = request.authority.or(host);
            (store.data_mut().table().push(request), received)
        });
        let (result, taken) = match service.call_concurrent(store, (request?,)).await?.0 {
            Ok(response) => {
                let response = store.with(|mut store| store.data_mut().table().delete(response))?;
                let response =
                    store.with(|store| Response::into_http(response, store, received))?;
                let response = response.map(|body| bodies.track(Message::Response, body));
                let (taking, taken) = oneshot::channel::<()>();
                // Dropped with the body.
                let tied = move |error| {
                    let _taking = &taking;
                    error
                };
                (Ok(response.map(|body| body.map_err(tied).boxed_unsync())), Some(taken))
            }
            Err(code) => (Err(format!("{code:?}")), None),
        };
        if let Some(sender) = responder.take() {
            // The receiver is gone if the client disconnected.
            let _ = sender.send(result);
        }
        // The guest's writes are forwarded only while this future runs.
        if let Some(taken) = taken {
            let _ = taken.await;
        }
        poll_fn(|cx| store.poll_no_interesting_tasks(cx)).await;
        Ok(())
    });
    done.await?
}

/// Whether it is part of a request or a response.
pub(super) fn is_of_request(entry: &dyn Any) -> bool {
    entry.is::<p3::Request>() || entry.is::<Response>()
}
