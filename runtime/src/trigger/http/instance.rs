//! One instance of an HTTP component.

use std::sync::Arc;

use http::Request;
use skep_executor::defer;
use skep_host_calls::{Exchange, call_handler, instantiate_handler};
use skep_runtime_base::Refusal;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use wasmtime::component::{ResourceTable, TypedFunc};
use wasmtime::{Engine, Store};
use wasmtime_wasi_http::p2::bindings::http::types::Scheme;
use wasmtime_wasi_http::p2::bindings::{Proxy, ProxyPre};
use wasmtime_wasi_http::p2::body::{HostFutureTrailers, HostIncomingBody, HostOutgoingBody};
use wasmtime_wasi_http::p2::types::{
    HostIncomingRequest, HostOutgoingResponse, HostResponseOutparam,
};
use wasmtime_wasi_http::{WasiBody, WasiHttpView};

use super::delivery::Delivery;
use super::handler::{BoxedRequest, GuestResult};
use super::inbound;
#[cfg(feature = "wasi-0-3")]
use super::p3;
use super::rewinding::may_keep_slack;
#[cfg(feature = "wasi-0-3")]
use super::shared::Usage;
use super::wagi::Wagi;
use crate::host::http::response::{Phase, Writer};
use crate::host::http::{SettleOnDrop, Trace};
use crate::host::rewind::Rewinder;
use crate::host::state::{HasState, State, StoreData, unnoticed};
use crate::host::task::Task;
use crate::host::wasi_2023;
use crate::limits::memory::Refund;
use crate::os::pagemap::Pagemap;
use crate::trigger::component::Loaded;
use crate::trigger::entry::EntryPoint;
use crate::trigger::pooled::Pooled;
use crate::trigger::{command, trap};
use crate::{Outcome, PrepareError};

/// How many requests one instance serves, because a guest's leaks add up.
pub(super) const SERVED_MAX: u32 = 1000;

/// The same for one that is rewound, which can leak only in the host.
const REWINDS_MAX: u32 = 10_000;

/// [`SERVED_MAX`] for a task. An instance that has loaded an app is too costly to replace, so only its counter
/// limits it.
pub(super) fn served_max(task: &Task) -> u32 {
    if task.loads_app() { u32::MAX / 2 } else { SERVED_MAX }
}

/// A component's handler, linked with the host.
#[derive(Clone)]
pub(super) enum Export {
    V2(ProxyPre<StoreData>),
    /// Of WASI 0.3.
    #[cfg(feature = "wasi-0-3")]
    V3(EntryPoint),
    /// Of a release candidate of WASI 0.2.
    Candidate(EntryPoint),
    /// Spin's `inbound-http`.
    Inbound(EntryPoint),
    Wagi(Arc<Wagi>),
}

enum Guest {
    V2(Proxy),
    #[cfg(feature = "wasi-0-3")]
    V3(p3::Handle),
    Candidate(TypedFunc<Exchange, ()>),
    Inbound(inbound::Handle),
    Wagi(Arc<Wagi>, command::Guest),
}

impl Export {
    pub(super) fn link(loaded: &mut Loaded<'_>) -> Result<Pooled<Self>, PrepareError> {
        #[cfg(feature = "wasi-0-3")]
        if loaded.is_wasi_0_3() {
            let bind = |pre| EntryPoint::new(pre, "wasi:http/handler", "handle").map(Self::V3);
            return Pooled::link(loaded, bind);
        }
        let export = loaded.export();
        let bind = |pre| match export {
            inbound::EXPORT => EntryPoint::exact(pre, export, "handle-request").map(Self::Inbound),
            _ if wasi_2023::is_candidate(export) => {
                EntryPoint::exact(pre, export, "handle").map(Self::Candidate)
            }
            _ => ProxyPre::new(pre).map(Self::V2),
        };
        Ok(Pooled::link(loaded, bind)?.with_resident(loaded, bind))
    }

    pub(super) fn engine(&self) -> &Engine {
        match self {
            Self::V2(proxy) => proxy.engine(),
            #[cfg(feature = "wasi-0-3")]
            Self::V3(service) => service.engine(),
            Self::Candidate(entry) | Self::Inbound(entry) => entry.engine(),
            Self::Wagi(wagi) => wagi.command().engine(),
        }
    }

    async fn instantiate_and_save(
        &self,
        store: &mut Store<StoreData>,
    ) -> wasmtime::Result<(Guest, Option<Rewinder>)> {
        let linked = match self {
            Self::V2(proxy) => proxy.instance_pre(),
            #[cfg(feature = "wasi-0-3")]
            Self::V3(entry) => entry.instance_pre(),
            Self::Candidate(entry) | Self::Inbound(entry) => entry.instance_pre(),
            Self::Wagi(_) => wasmtime::bail!("a command runs only once"),
        };
        let instance = linked.instantiate_async(&mut *store).await?;
        let rewinder = Rewinder::save(store, instance, Pagemap::get()).await?;
        let guest = match self {
            #[cfg(feature = "wasi-0-3")]
            Self::V3(entry) => Guest::V3(entry.function_of(store, instance)?),
            Self::Candidate(entry) => Guest::Candidate(entry.function_of(store, instance)?),
            Self::Inbound(entry) => Guest::Inbound(entry.function_of(store, instance)?),
            Self::V2(_) | Self::Wagi(_) => Guest::V2(Proxy::new(store, &instance)?),
        };
        Ok((guest, rewinder))
    }

    /// Whether an instance can serve several requests at once, as those of WASI 0.3 are designed to.
    pub(super) fn is_concurrent(&self) -> bool {
        !matches!(self, Self::V2(_) | Self::Candidate(_) | Self::Inbound(_) | Self::Wagi(_))
    }
}

/// An instance and its resources.
pub(super) struct Instance {
    /// Declared before the store, so that it is dropped first.
    _bodies: SettleOnDrop,
    store: Store<StoreData>,
    guest: Guest,
    served: u32,
    rewinder: Option<Rewinder>,
    #[cfg(feature = "wasi-0-3")]
    usage: Usage,
    /// The sender of a response that is still missing. It is dropped with the instance, by which
    /// time the guest's failure has been recorded.
    responder: Option<oneshot::Sender<GuestResult>>,
    /// Held until it has loaded its app.
    pub(super) load_permit: Option<OwnedSemaphorePermit>,
    /// Its slot in the resident pool, which is free only after the store is dropped.
    _slot: Option<OwnedSemaphorePermit>,
}

impl Instance {
    pub(super) async fn new(linked: &Export, mut store: Store<StoreData>) -> Result<Self, Outcome> {
        let bodies = store.state().client.bodies.settle_on_drop();
        // An instance that has just become idle should serve the request, not make way for this one.
        store.state_mut().memory.reclaims = false;
        let guest = match linked {
            Export::V2(proxy) => instantiate_handler(proxy, &mut store).await.map(Guest::V2),
            #[cfg(feature = "wasi-0-3")]
            Export::V3(service) => service.instantiate_async(&mut store).await.map(Guest::V3),
            Export::Candidate(entry) => {
                entry.instantiate_async(&mut store).await.map(Guest::Candidate)
            }
            Export::Inbound(entry) => entry.instantiate_async(&mut store).await.map(Guest::Inbound),
            Export::Wagi(wagi) => {
                let guest = Box::pin(wagi.command().instantiate(&mut store)).await;
                guest.map(|guest| Guest::Wagi(wagi.clone(), guest))
            }
        };
        store.state_mut().memory.reclaims = true;
        Self::of(bodies, store, guest.map(|guest| (guest, None)))
    }

    /// An instance whose state is saved, if that is possible. Nothing must have used the store's data.
    pub(super) async fn to_rewind(
        linked: &Export,
        mut store: Store<StoreData>,
    ) -> Result<Self, Outcome> {
        let bodies = unnoticed(store.data_mut()).client.bodies.settle_on_drop();
        let created = linked.instantiate_and_save(&mut store).await;
        Self::of(bodies, store, created)
    }

    fn of(
        bodies: SettleOnDrop,
        store: Store<StoreData>,
        created: wasmtime::Result<(Guest, Option<Rewinder>)>,
    ) -> Result<Self, Outcome> {
        match created {
            Ok((guest, rewinder)) => Ok(Self {
                _bodies: bodies,
                #[cfg(feature = "wasi-0-3")]
                usage: Usage::new(store.state()),
                store,
                guest,
                served: 0,
                rewinder,
                responder: None,
                load_permit: None,
                _slot: None,
            }),
            Err(error) => Err(trap::outcome(store.state(), &error)),
        }
    }

    pub(super) fn holding(self, slot: Option<OwnedSemaphorePermit>) -> Self {
        Self { _slot: slot, ..self }
    }

    /// Has it load its app, if it has a permit for that.
    pub(super) async fn load(&mut self) -> Result<(), Outcome> {
        let Some(_permit) = self.load_permit.take() else { return Ok(()) };
        #[cfg(feature = "wasi-0-3")]
        if let Guest::V3(handle) = self.guest {
            let load: futures_util::future::BoxFuture<'_, _> =
                Box::pin(super::load::load(&mut self.store, handle));
            load.await?;
            self.served = 1;
            self.usage = Usage::new(self.store.state());
            return Ok(());
        }
        Err(Outcome::Failed("an interpreter must export the HTTP handler of WASI 0.3".to_owned()))
    }

    pub(super) fn holds_request(&mut self) -> bool {
        holds_request(self.store.state_mut().table())
    }

    pub(super) fn is_new(&self) -> bool {
        self.served == 0
    }

    /// Its store, its handler, the count of its requests and their memory, if it is of WASI 0.3.
    #[cfg(feature = "wasi-0-3")]
    pub(super) fn for_sharing(
        &mut self,
    ) -> Option<(&mut Store<StoreData>, p3::Handle, &mut u32, &mut Usage)> {
        let Guest::V3(handle) = &self.guest else { return None };
        Some((&mut self.store, *handle, &mut self.served, &mut self.usage))
    }

    /// What its app asked for, if it is a process.
    #[cfg(feature = "wasi-0-3")]
    pub(super) fn process_settings(&self) -> Option<crate::host::process::ProcessSettings> {
        self.store.state().process.as_ref().map(|process| process.settings)
    }

    /// Refunds its memory to the task. It must then be dropped, or [resumed](Self::resume).
    pub(super) fn release_memory(&mut self) -> Refund {
        self.store.state_mut().memory.release()
    }

    pub(super) fn served(&self) -> u32 {
        self.served
    }

    pub(super) fn can_rewind(&self) -> bool {
        self.rewinder.is_some() && self.served < REWINDS_MAX
    }

    /// Rewinds it after a successful request, and refunds its memory. Also returns how much stays
    /// resident. With `None`, it must be dropped.
    pub(super) async fn rewind(&mut self, overhead: u64) -> Option<(Refund, u64)> {
        let rewinder = self.rewinder.as_mut()?;
        rewinder.rewind(&mut self.store).await.ok()?;
        let (overhead, resident) = (overhead + rewinder.copies(), rewinder.resident());
        Some((self.release_memory().with_overhead(overhead), overhead + resident))
    }

    /// Charges a rewound instance to its task again, unless a new one would leave more room.
    pub(super) fn resume(mut self, refund: Refund) -> Option<Self> {
        let (slack, state) = (self.rewinder.as_ref()?.slack(), self.store.state_mut());
        let (size, memory) = (refund.size(), &state.task().memory);
        // It must not evict another task.
        let fits = match memory.free() {
            (free, Refusal::Task(_)) => size <= free,
            (free, _) => refund.total() <= free,
        };
        let is_small =
            slack == 0 || may_keep_slack(slack, size, memory.used().0 + size, memory.limit().0);
        (fits && is_small && state.memory.recharge(refund).is_ok()).then_some(self)
    }

    /// The reason for the log, if [`Self::serve`] has failed with this outcome.
    pub(super) fn explain(&self, outcome: &Outcome) -> String {
        match self.store.state().response.phase() {
            Phase::Overflowed(refusal) => {
                format!("{}: set the response before writing its body", Outcome::from(refusal))
            }
            _ => outcome.to_string(),
        }
    }

    /// Has the guest handle a request. It may keep running after its response.
    pub(super) async fn serve(
        &mut self,
        request: BoxedRequest,
        sender: oneshot::Sender<GuestResult>,
        delivery: &Arc<Delivery>,
    ) -> Result<(), Outcome> {
        self.served += 1;
        // The epoch has advanced while the instance was idle, so it would yield at once.
        self.store.set_epoch_deadline(1);
        self.store.state_mut().client.trace = Trace::of(request.headers());
        self.store.state().response.enter(Phase::WithoutResponse);
        self.store.state_mut().is_in_call = true;
        let handled = self.handle(request, sender, delivery).await;
        self.store.state_mut().is_in_call = false;
        handled?;
        self.store.state().client.bodies.release_responses();
        self.store.state().response.enter(Phase::Returned);
        Ok(())
    }

    #[cfg_attr(not(feature = "wasi-0-3"), expect(unused_variables, reason = "only 0.3 reports it"))]
    async fn handle(
        &mut self,
        request: BoxedRequest,
        sender: oneshot::Sender<GuestResult>,
        delivery: &Arc<Delivery>,
    ) -> Result<(), Outcome> {
        let Self { store, guest, responder, .. } = self;
        let handled = match &*guest {
            Guest::V2(proxy) => match exchange(store.state_mut(), *request, sender) {
                Ok(exchange) => call_handler(proxy, store, exchange).await,
                Err(error) => Err(error),
            },
            #[cfg(feature = "wasi-0-3")]
            Guest::V3(service) => {
                *responder = Some(sender);
                Box::pin(p3::handle(store, *service, *request, delivery.clone(), responder)).await
            }
            Guest::Candidate(handle) => match exchange(store.state_mut(), *request, sender) {
                Ok(exchange) => handle.call_async(&mut *store, exchange).await,
                Err(error) => Err(error),
            },
            Guest::Inbound(handle) => {
                *responder = Some(sender);
                let response = Box::pin(inbound::handle(store, *handle, *request)).await?;
                send(responder, response);
                Ok(())
            }
            Guest::Wagi(wagi, guest) => {
                *responder = Some(sender);
                let response = Box::pin(wagi.handle(store, guest, *request)).await?;
                send(responder, response);
                Ok(())
            }
        };
        handled.map_err(|error| trap::outcome(store.state(), &error))
    }

    /// Whether it can be reused after a successful request. One that hit its memory limit would
    /// keep all that memory, and one that kept part of the request would keep its client waiting.
    pub(super) fn is_reusable(&mut self) -> bool {
        let state = self.store.state_mut();
        self.served < served_max(state.task())
            && state.memory.refusal().is_none()
            && !holds_request(state.table())
    }
}

/// Creates the resources of a request and of its response.
fn exchange(
    state: &mut State,
    request: Request<WasiBody>,
    sender: oneshot::Sender<GuestResult>,
) -> wasmtime::Result<Exchange> {
    let progress = state.response.clone();
    let view = &mut state.http();
    let is_https = super::headers::is_https(request.headers());
    let scheme = if is_https { Scheme::Https } else { Scheme::Http };
    let request = view.new_incoming_request(scheme, request)?;
    let out = view.new_response_outparam_from_callback(move |result| {
        progress.enter(Phase::Responded);
        let result = result.map_err(|code| format!("{code:?}"));
        // The receiver is gone if the client disconnected.
        defer(Box::new(move || drop(sender.send(result))));
    })?;
    Ok((request, out))
}

pub(super) fn send(responder: &mut Option<oneshot::Sender<GuestResult>>, response: GuestResult) {
    if let Some(sender) = responder.take() {
        // The receiver is gone if the client disconnected.
        let _ = sender.send(response);
    }
}

fn holds_request(table: &mut ResourceTable) -> bool {
    table.iter_mut().any(|(_, entry)| {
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
            || entry.is::<Writer>()
    })
}
