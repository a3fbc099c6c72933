//! One instance of an HTTP component.

use http::Request;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use wasmtime::component::ResourceTable;
use wasmtime::{Engine, Store};
use wasmtime_wasi_http::p2::bindings::http::types::Scheme;
use wasmtime_wasi_http::p2::bindings::{Proxy, ProxyPre};
use wasmtime_wasi_http::p2::body::{HostFutureTrailers, HostIncomingBody, HostOutgoingBody};
use wasmtime_wasi_http::p2::types::{
    HostIncomingRequest, HostOutgoingResponse, HostResponseOutparam,
};
use wasmtime_wasi_http::{WasiBody, WasiHttpView};

use super::handler::GuestResult;
#[cfg(feature = "wasi-0-3")]
use super::p3;
use crate::host::http::{EarlyBody, SettleOnDrop};
use crate::host::state::State;
use crate::limits::executor::defer;
use crate::trigger::component::Loaded;
#[cfg(feature = "wasi-0-3")]
use crate::trigger::entry::EntryPoint;
use crate::trigger::pooled::Pooled;
use crate::trigger::trap;
use crate::{Outcome, PrepareError};

/// How many requests one instance serves, because a guest's leaks add up.
const SERVED_MAX: u32 = 1000;

/// A component's handler, linked with the host.
#[derive(Clone)]
pub(super) enum Export {
    V2(ProxyPre<State>),
    /// Of WASI 0.3.
    #[cfg(feature = "wasi-0-3")]
    V3(EntryPoint),
}

enum Guest {
    V2(Proxy),
    #[cfg(feature = "wasi-0-3")]
    V3(p3::Handle),
}

impl Export {
    pub(super) fn link(loaded: &mut Loaded<'_>) -> Result<Pooled<Self>, PrepareError> {
        #[cfg(feature = "wasi-0-3")]
        if loaded.is_wasi_0_3() {
            let bind = |pre| EntryPoint::new(pre, "wasi:http/handler", "handle").map(Self::V3);
            return Pooled::link(loaded, bind);
        }
        let bind = |pre| ProxyPre::new(pre).map(Self::V2);
        Ok(Pooled::link(loaded, bind)?.with_resident(loaded, bind))
    }

    pub(super) fn engine(&self) -> &Engine {
        match self {
            Self::V2(proxy) => proxy.engine(),
            #[cfg(feature = "wasi-0-3")]
            Self::V3(service) => service.engine(),
        }
    }

    /// Whether its instances serve several requests by default. Those of WASI 0.3 are designed for
    /// that.
    pub(super) fn expects_reuse(&self) -> bool {
        !matches!(self, Self::V2(_))
    }
}

/// An instance and its resources.
pub(super) struct Instance {
    /// Declared before the store, so that it is dropped first.
    _bodies: SettleOnDrop,
    store: Store<State>,
    guest: Guest,
    served: u32,
    /// The sender of a response that is still missing. It is dropped with the instance, by which
    /// time the guest's failure has been recorded.
    #[cfg(feature = "wasi-0-3")]
    responder: Option<oneshot::Sender<GuestResult>>,
    /// Its slot in the resident pool, which is free only after the store is dropped.
    _slot: Option<OwnedSemaphorePermit>,
}

impl Instance {
    pub(super) async fn new(linked: &Export, mut store: Store<State>) -> Result<Self, Outcome> {
        let bodies = store.data().client.bodies.settle_on_drop();
        let guest = match linked {
            Export::V2(proxy) => proxy.instantiate_async(&mut store).await.map(Guest::V2),
            #[cfg(feature = "wasi-0-3")]
            Export::V3(service) => service.instantiate_async(&mut store).await.map(Guest::V3),
        };
        match guest {
            Ok(guest) => Ok(Self {
                _bodies: bodies,
                store,
                guest,
                served: 0,
                #[cfg(feature = "wasi-0-3")]
                responder: None,
                _slot: None,
            }),
            Err(error) => Err(trap::outcome(store.data(), &error)),
        }
    }

    pub(super) fn holding(self, slot: Option<OwnedSemaphorePermit>) -> Self {
        Self { _slot: slot, ..self }
    }

    pub(super) fn early_body(&self) -> EarlyBody {
        self.store.data().early_body.clone()
    }

    /// Has the guest handle a request. It may keep running after its response.
    pub(super) async fn serve(
        &mut self,
        request: Request<WasiBody>,
        sender: oneshot::Sender<GuestResult>,
    ) -> Result<(), Outcome> {
        self.served += 1;
        // The epoch has advanced while the instance was idle, so it would yield at once.
        self.store.set_epoch_deadline(1);
        let result = self.handle(request, sender).await;
        result.map_err(|error| trap::outcome(self.store.data(), &error))?;
        self.store.data().client.bodies.release_responses();
        Ok(())
    }

    async fn handle(
        &mut self,
        request: Request<WasiBody>,
        sender: oneshot::Sender<GuestResult>,
    ) -> wasmtime::Result<()> {
        let state = self.store.data_mut();
        state.client.join_trace(request.headers());
        match &self.guest {
            Guest::V2(proxy) => {
                let early_body = state.early_body.clone();
                let view = &mut state.http();
                let is_https = super::headers::is_https(request.headers());
                let scheme = if is_https { Scheme::Https } else { Scheme::Http };
                let request = view.new_incoming_request(scheme, request)?;
                let out = view.new_response_outparam_from_callback(move |result| {
                    early_body.stop_buffering();
                    let result = result.map_err(|code| format!("{code:?}"));
                    // The receiver is gone if the client disconnected.
                    defer(Box::new(move || drop(sender.send(result))));
                })?;
                let handler = proxy.wasi_http_incoming_handler();
                handler.call_handle(&mut self.store, request, out).await
            }
            #[cfg(feature = "wasi-0-3")]
            Guest::V3(service) => {
                self.responder = Some(sender);
                p3::handle(&mut self.store, *service, request, &mut self.responder).await
            }
        }
    }

    /// Whether it can be reused after a successful request. One that hit its memory limit would
    /// keep all that memory, and one that kept part of the request would keep its client waiting.
    pub(super) fn is_reusable(&mut self) -> bool {
        let state = self.store.data_mut();
        self.served < SERVED_MAX
            && state.memory.refusal().is_none()
            && !holds_request(state.table())
    }
}

fn holds_request(table: &mut ResourceTable) -> bool {
    table.iter_mut().any(|entry| {
        #[cfg(feature = "wasi-0-3")]
        if p3::is_of_request(entry) {
            return true;
        }
        entry.is::<HostIncomingRequest>()
            || entry.is::<HostIncomingBody>()
            || entry.is::<HostFutureTrailers>()
            || entry.is::<HostResponseOutparam>()
            || entry.is::<HostOutgoingResponse>()
            || entry.is::<HostOutgoingBody>()
    })
}
