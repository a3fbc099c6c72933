//! Requests for components of WASI 0.3.

use std::any::Any;
use std::future::poll_fn;
use std::sync::{Arc, Weak};

use http::Request;
use http::header::HOST;
use http::uri::Scheme;
use http_body_util::BodyExt;
use tokio::sync::oneshot;
use wasmtime::component::{Accessor, Resource, TaskGroupId, TypedFunc, TypedFuncCallConcurrent};
use wasmtime::{AsContextMut, Store, StoreContextMut};
use wasmtime_wasi_http::p3::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::p3::{self, Response};
use wasmtime_wasi_http::{Error, WasiBody, WasiHttpView};

use super::delivery::Delivery;
use super::handler::GuestResult;
use crate::host::http::{Message, OutgoingBodies};
use crate::host::state::{HasState, StoreData};

/// The guest's `handle` function.
pub(super) type Handle = TypedFunc<Parameters, Results>;

/// wasmtime drops the `Arc` when it enters the guest, which is the only sign that a call has begun.
type Parameters = (Arc<Resource<p3::Request>>,);
type Results = (Result<Resource<Response>, ErrorCode>,);

/// Has a strong count of zero once the guest has received its request.
pub(super) type Undelivered = Weak<Resource<p3::Request>>;

/// A call of the guest's handler, which the store's event loop runs.
pub(super) struct Invocation {
    handle: Handle,
    call: TypedFuncCallConcurrent<StoreData, Parameters, Results>,
    delivery: Arc<Delivery>,
    pub(super) undelivered: Undelivered,
}

impl Invocation {
    pub(super) fn start(
        mut store: StoreContextMut<'_, StoreData>,
        handle: Handle,
        request: Request<WasiBody>,
        delivery: Arc<Delivery>,
    ) -> wasmtime::Result<Self> {
        let hooks = store.state_mut().http().hooks;
        let host = request.headers().get(HOST).and_then(|host| host.as_bytes().try_into().ok());
        let is_https = super::headers::is_https(request.headers());
        // Only the response tells the client what the guest made of its request.
        let (mut request, _processed) = p3::Request::from_http(hooks, request);
        // An HTTP/1.1 request line has neither, and SDKs build the URL from them.
        request.scheme = Some(if is_https { Scheme::HTTPS } else { Scheme::HTTP });
        request.authority = request.authority.or(host);
        let request = Arc::new(store.state_mut().table().push(request)?);
        let undelivered = Arc::downgrade(&request);
        let call = handle.start_call_concurrent(store, (request,))?;
        Ok(Self { handle, call, delivery, undelivered })
    }

    pub(super) fn task(&self) -> TaskGroupId {
        self.call.group()
    }

    /// Passes the guest's response to `respond`, and waits until its body has been dropped. The
    /// guest's writes are forwarded only while the event loop runs.
    pub(super) async fn finish(
        self,
        store: &Accessor<StoreData>,
        bodies: OutgoingBodies,
        respond: impl FnOnce(GuestResult),
    ) -> wasmtime::Result<()> {
        let Self { handle, call, delivery, .. } = self;
        let (taking, taken) = oneshot::channel::<()>();
        match handle.finish_call_concurrent(store, call).await?.0 {
            Ok(response) => {
                let response =
                    store.with(|mut store| store.state_mut().table().delete(response))?;
                let (sending, sent) = oneshot::channel();
                let sent = transmission(sent, delivery);
                let response = store.with(|store| Response::into_http(response, store, sent))?;
                let response = response.map(|body| bodies.track(Message::Response, body));
                // Dropped with the body.
                let tied = move |error| {
                    let _senders = (&taking, &sending);
                    error
                };
                respond(Ok(response.map(|body| body.map_err(tied).boxed_unsync())));
            }
            Err(code) => {
                respond(Err(format!("{code:?}")));
                return Ok(());
            }
        }
        let _ = taken.await;
        Ok(())
    }
}

/// The result that a guest reads from the future of `response.new`, once the body has been dropped.
async fn transmission(
    dropped: oneshot::Receiver<()>,
    delivery: Arc<Delivery>,
) -> Result<(), Error> {
    let _ = dropped.await;
    if delivery.is_abandoned() { Err(Error::ConnectionTerminated) } else { Ok(()) }
}

/// Has the guest handle a request, and waits until it has finished and its response has been read.
/// If the guest fails first, the response's sender stays in `responder`.
pub(super) async fn handle(
    store: &mut Store<StoreData>,
    service: Handle,
    request: Request<WasiBody>,
    delivery: Arc<Delivery>,
    responder: &mut Option<oneshot::Sender<GuestResult>>,
) -> wasmtime::Result<()> {
    let bodies = store.state().client.bodies.clone();
    let done = store.run_concurrent(async |store| {
        let invocation = store.with(|mut store| {
            Invocation::start(store.as_context_mut(), service, request, delivery)
        })?;
        let respond = |response: GuestResult| super::instance::send(responder, response);
        invocation.finish(store, bodies, respond).await?;
        poll_fn(|cx| store.poll_no_interesting_tasks(cx)).await;
        Ok(())
    });
    done.await?
}

/// Whether it is part of a request or a response.
pub(super) fn is_of_request(entry: &dyn Any) -> bool {
    entry.is::<p3::Request>() || entry.is::<Response>()
}
