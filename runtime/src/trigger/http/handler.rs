//! Handles a task's requests, each in a new or rewound instance unless the service reuses instances. A reused
//! instance of WASI 0.3 is shared: it serves several requests at once. An interpreter can instead
//! ask to be a process, which lives as long as its task.
//!
//! A limited number of a task's requests run at once, and [`REQUESTS_QUEUED_MAX`] wait.
//! Further ones are refused with 503. A failed request gets a 500, is logged on the task's standard
//! error and is counted, and the task keeps running.

use std::any::Any;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use skep_api::{Durations, RequestOutcomes};
use skep_executor::{Executor, JobHandle, PANICKED, contain_async};
use skep_runtime_base::{Slot, SlotShare};
use tokio::sync::{Semaphore, oneshot};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use wasmtime_wasi_http::WasiBody;

use super::body::GuestBody;
use super::call::{Admission, Call, Client, Started, WaitingClient};
use super::delivery::{Delivery, FailureFlag};
use super::headers::{Forwarded, set_forwarded};
use super::instances::Instances;
use super::outcomes::OpenRequest;
use super::preview;
#[cfg(feature = "wasi-0-3")]
use super::process::{ProcessState, Workers};
use super::queued::Queued;
use super::request_log::{RequestName, Stopwatch};
use super::routes::{Routed, Routes, Target};
#[cfg(feature = "wasi-0-3")]
use super::shared::{SHARED_REQUESTS_MAX, SharedComponent};
use super::site::mapped::Mapped;
use super::upload::UploadWatch;
use crate::host::engine::Engines;
use crate::host::http::{AppHandler, frame_by_status};
use crate::host::lifecycle::StopSignals;
use crate::host::task::Task;
use crate::trigger::Running;
use crate::{Answered, Outcome, RequestCounts};

/// The default limit of a task's concurrent requests, if each holds an instance with its own memory.
pub const REQUESTS_MAX: usize = 128;
/// How many more can be queued.
pub const REQUESTS_QUEUED_MAX: usize = 1024;
/// How many health checks of a task run at once. They are sent one at a time, but a handler may
/// keep running after its response.
const HEALTH_CHECKS_MAX: usize = 4;

/// Which slots a request waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    Traffic,
    HealthCheck,
    /// From another component of the same app. Its caller holds a slot, so queueing could deadlock.
    /// It counts as one of the task's sockets instead.
    Internal,
}

/// Each async function on a request's way would otherwise keep two copies of it in its future.
pub(super) type BoxedRequest = Box<Request<WasiBody>>;
pub(super) type HttpResponse = Response<WasiBody>;
/// A guest's response, or the error that it returned instead.
pub(super) type GuestResult = Result<HttpResponse, String>;

/// Why a connection was not served to completion.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The task has no HTTP trigger.
    #[error("the component does not handle http requests")]
    NotHttp,
    /// The task is stopping, or has been killed.
    #[error("the task is being stopped")]
    Stopping,
    /// The connection broke, or the client did not speak HTTP.
    #[error("the connection failed: {0}")]
    Connection(String),
}

/// Handles the requests of one task.
pub(crate) struct Handler {
    pub(super) engines: Arc<Engines>,
    pub(super) routes: Routes,
    static_files: Option<Arc<Mapped>>,
    /// Whether any component's instances are shared. The node's slots are then taken by instances,
    /// and not at admission.
    shares_instances: bool,
    pub(super) task: Arc<Task>,
    pub(super) stops: StopSignals,
    /// The permits and guests that have not finished.
    pub(super) open: TaskTracker,
    /// The responses whose bodies have not been read to the end.
    pub(super) responses: TaskTracker,
    #[cfg(feature = "wasi-0-3")]
    pub(super) process: ProcessState,
    /// Has no permits until the trial instance has succeeded.
    pub(super) slots: Arc<Semaphore>,
    check_slots: Arc<Semaphore>,
    node_slots: Arc<SlotShare>,
    queued: AtomicUsize,
    pub(super) instances: Instances,
    served: AtomicU64,
    failed: AtomicU64,
    refused: AtomicU64,
    took: Durations,
    outcomes: skep_runtime_base::RequestCounter,
}

#[skep_async_impl::async_impl]
impl Running for Handler {
    async fn run(self: Arc<Self>, executor: &Executor) -> Option<Outcome> {
        let outcome = tokio::select! {
            biased;
            () = self.stops.killed.cancelled() => Some(Outcome::Killed),
            outcome = self.serve_until_stopped(executor) => outcome,
        };
        self.finished().await;
        outcome
    }

    /// Whether it has started, and no request or guest is in progress.
    fn is_idle(&self) -> bool {
        #[cfg(feature = "wasi-0-3")]
        if self.process.settings().is_some() {
            return false;
        }
        self.slots.available_permits() > 0 && self.open.is_empty() && self.responses.is_empty()
    }

    fn outcomes(&self) -> RequestOutcomes {
        self.outcomes.outcomes()
    }

    fn request_counter(&self) -> Option<&skep_runtime_base::RequestCounter> {
        Some(&self.outcomes)
    }

    fn load(&self) -> RequestCounts {
        RequestCounts {
            served: self.served.load(Ordering::Relaxed),
            failed: self.failed.load(Ordering::Relaxed),
            refused: self.refused.load(Ordering::Relaxed),
            rewound: self.instances.rewound_requests.load(Ordering::Relaxed),
            waiting: self.queued.load(Ordering::Relaxed) as u64,
            took: self.took.read(),
        }
    }
}

impl Handler {
    /// The handler among a task's triggers, if it has one.
    pub(crate) fn among(triggers: &[Arc<dyn Running>]) -> Option<Arc<Self>> {
        let downcast = |running: Arc<dyn Any + Send + Sync>| running.downcast::<Self>().ok();
        triggers.iter().find_map(|running| downcast(running.clone()))
    }

    pub(super) fn new(engines: Arc<Engines>, routes: Routes, task: Arc<Task>) -> Self {
        Self {
            instances: Instances::new(&engines, &task),
            node_slots: engines.request_slots.share(),
            engines,
            shares_instances: routes.targets().iter().any(Target::is_shared),
            routes,
            static_files: Mapped::new(&task.grant.static_files, &task.tree),
            stops: task.stops.clone(),
            task,
            open: TaskTracker::new(),
            responses: TaskTracker::new(),
            #[cfg(feature = "wasi-0-3")]
            process: ProcessState::default(),
            slots: Arc::new(Semaphore::new(0)),
            queued: AtomicUsize::new(0),
            check_slots: Arc::new(Semaphore::new(0)),
            served: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            took: Durations::default(),
            outcomes: Default::default(),
        }
    }

    /// Creates a trial instance to check that the component can be instantiated, serves until the
    /// stop, and then waits for the requests in progress.
    async fn serve_until_stopped(self: &Arc<Self>, executor: &Executor) -> Option<Outcome> {
        let handler: Weak<Self> = Arc::downgrade(self);
        self.task.app_handler.get_or_init(|| handler.clone() as Weak<dyn AppHandler>);
        self.task.memory.reclaim_with(move || handler.upgrade().is_some_and(|it| it.drop_idle()));
        // Requests wait for the trial, because they would compete with it for resources.
        let tried = self.spawn_trial(executor).await;
        let Some(None) = tried else {
            self.slots.close();
            self.check_slots.close();
            return tried.flatten();
        };
        #[cfg(feature = "wasi-0-3")]
        let workers = Workers::start(self, executor);
        self.task.loaded.cancel();
        self.check_slots.add_permits(HEALTH_CHECKS_MAX);
        self.slots.add_permits(match self.task.limits.requests {
            #[cfg(feature = "wasi-0-3")]
            0 if self.shares_instances => SHARED_REQUESTS_MAX,
            0 => REQUESTS_MAX,
            stated => stated as usize,
        });
        #[cfg(feature = "wasi-0-3")]
        if let Some(workers) = workers {
            return Some(Box::pin(workers.run()).await);
        }
        tokio::select! {
            () = self.stops.requested.cancelled() => {}
            never = self.instances.expire() => match never {},
        }
        self.finished().await;
        self.responses.close();
        self.responses.wait().await;
        Some(Outcome::Stopped)
    }

    /// Waits until no permit and no guest is left. Call it only once the task is stopping.
    async fn finished(&self) {
        self.open.close();
        self.open.wait().await;
        #[cfg(feature = "wasi-0-3")]
        self.process.ended().await;
        self.instances.clear();
    }

    /// Frees the memory of one idle instance for another that grows. Returns whether there was one.
    fn drop_idle(&self) -> bool {
        let Ok(executor) = self.engines.executor() else { return false };
        let Some((_, mut instance)) = self.instances.warm.take(|_| true) else { return false };
        instance.release_memory();
        // Not here, because one store must not be dropped during a call into another.
        let parts = Box::new((instance, self.open.token()));
        drop(executor.spawn(&self.task.account, async move { drop(parts) }));
        true
    }

    fn spawn_trial(self: &Arc<Self>, executor: &Executor) -> JobHandle<Option<Outcome>> {
        let handler = self.clone();
        let trial = async move {
            tokio::select! {
                biased;
                () = handler.stops.killed.cancelled() => None,
                tried = Box::pin(handler.trial()) => tried.err(),
            }
        };
        executor.spawn(&self.task.account, trial)
    }

    async fn trial(&self) -> Result<(), Outcome> {
        let _slot = self.priority_slot().await;
        let began = Instant::now();
        let tried = self.instances.try_all(self.routes.targets()).await;
        self.engines.instantiations.add(began.elapsed());
        tried
    }

    /// Admits a caller, unless the task is stopping. The task does not end before the token is
    /// dropped.
    pub(super) fn enter(&self) -> Option<TaskTrackerToken> {
        // Taken before the check, so that a stop either waits for this caller or refuses it.
        let token = self.open.token();
        (!self.stops.requested.is_cancelled()).then_some(token)
    }

    /// Handles a request, or returns it unchanged if the queue is full.
    pub(super) async fn handle_in(
        self: Arc<Self>,
        lane: Lane,
        request: BoxedRequest,
        peer: SocketAddr,
    ) -> Result<HttpResponse, BoxedRequest> {
        let began = Instant::now();
        let mut name = RequestName::of(&request);
        name.is_traffic = lane == Lane::Traffic;
        let counted = OpenRequest::new(&self.outcomes, &name, began);
        // A health check reports its own result.
        let stopwatch =
            (lane != Lane::HealthCheck).then(|| Stopwatch::new(&name, &*self.task.output, began));
        let admission = self.admit(lane).await;
        #[cfg(feature = "wasi-0-3")]
        let admission = admission.and_then(|it| self.admit_websocket(&request, it));
        let Some(admission) = admission else {
            self.refused.fetch_add(1, Ordering::Relaxed);
            return Err(request);
        };
        let has_host = request.uri().authority().is_some()
            || request.headers().get(http::header::HOST).is_some_and(|host| host.to_str().is_ok());
        if !has_host {
            return Ok(plain(StatusCode::BAD_REQUEST, "the request has no host\n"));
        }
        self.served.fetch_add(1, Ordering::Relaxed);
        let response = contain_async(pin!(self.dispatch(request, &name, peer, admission))).await;
        self.took.add(began.elapsed());
        let response = response.unwrap_or_else(|| {
            self.fail(&name, PANICKED);
            failure()
        });
        counted.responded(response.status());
        if let Some(stopwatch) = stopwatch {
            stopwatch.responded(response.status());
        }
        Ok(response)
    }

    /// Waits for a slot of the task and one of the node; `None` if too many requests wait, or the task
    /// cannot run or is killed.
    async fn admit(&self, lane: Lane) -> Option<Admission> {
        let slots = async {
            let (_queued, of_task) = match lane {
                Lane::Traffic => (Some(Queued::enter(&self.queued)?), Some(&self.slots)),
                Lane::HealthCheck => (None, Some(&self.check_slots)),
                Lane::Internal => (None, None),
            };
            let of_task = match of_task {
                Some(slots) => Some(slots.clone().acquire_owned().await.ok()?),
                None => None,
            };
            let of_node = match self.shares_instances {
                true => None,
                false => Some(self.node_slot(lane).await?),
            };
            Some(Admission::new(lane, of_task, of_node))
        };
        tokio::select! {
            biased;
            admission = slots => admission,
            // The end of a killed task waits for all its requests.
            () = self.stops.killed.cancelled() => None,
        }
    }

    /// The node's slot for one instance. A request between components does not wait for it.
    pub(super) async fn node_slot(&self, lane: Lane) -> Option<Slot> {
        match lane {
            Lane::Traffic => Some(self.node_slots.acquire().await),
            Lane::HealthCheck => Some(self.priority_slot().await),
            Lane::Internal => self.node_slots.try_acquire(),
        }
    }

    /// Any free slot of the node, however many the task's traffic holds.
    async fn priority_slot(&self) -> Slot {
        let (reserved, common) =
            (self.engines.check_slots.share(), self.engines.request_slots.share());
        tokio::select! {
            biased;
            slot = reserved.acquire() => slot,
            slot = common.acquire() => slot,
        }
    }

    async fn dispatch(
        self: &Arc<Self>,
        mut request: BoxedRequest,
        name: &RequestName,
        peer: SocketAddr,
        admission: Admission,
    ) -> HttpResponse {
        // A health check is about the app.
        if let Some(files) = self.static_files.as_ref().filter(|_| admission.lane == Lane::Traffic)
        {
            match Box::pin(files.serve(request, self.responses.token())).await {
                Ok(response) => return response,
                Err(unserved) => request = unserved,
            }
        }
        let (mut request, routed, answered, is_preview) = self.route(request, peer);
        let response = match routed {
            #[cfg(feature = "wasi-0-3")]
            Routed::Component(_) if self.process.settings().is_some() => {
                self.call_process(request, name, admission).await
            }
            Routed::Component(target) => {
                let upload = self.watch_upload(&mut request);
                let response = self.call(target, request, name, admission).await;
                upload.responded(response.unwrap_or_else(failure))
            }
            Routed::Site(site) => {
                let open = self.responses.token();
                Box::pin(async move { site.respond(&request.into_parts().0, open).await }).await
            }
            Routed::Response(response) => *response,
        };
        if let Some(answered) = answered {
            answered(response.status());
        }
        if is_preview { preview::add_script(response) } else { response }
    }

    /// Completes the request's head and finds its destination. Also returns what ends its span, and
    /// whether it is for the editor's preview.
    fn route(
        &self,
        mut request: BoxedRequest,
        peer: SocketAddr,
    ) -> (BoxedRequest, Routed<'_>, Option<Answered>, bool) {
        let (mut parts, body) = (*request).into_parts();
        let is_edited = self.task.grant.is_edited;
        if is_edited && let Some(response) = preview::respond(&parts, &self.task) {
            *request = Request::from_parts(parts, body);
            return (request, Routed::Response(Box::new(response)), None, false);
        }
        let is_preview = is_edited && preview::prepare(&mut parts);
        crate::host::http::collapse_content_length(&mut parts.headers);
        if parts.extensions.get::<Forwarded>().is_none() {
            set_forwarded(&mut parts.headers, peer, "http");
        }
        let (method, path) = (&parts.method, parts.uri.path());
        let tracer = self.task.tracer.as_ref();
        let answered = tracer.and_then(|tracer| tracer.begun(method, path, &mut parts.headers));
        let routed = self.routes.route(&mut parts, peer);
        *request = Request::from_parts(parts, body);
        (request, routed, answered, is_preview)
    }

    pub(super) fn watch_upload(&self, request: &mut Request<WasiBody>) -> UploadWatch {
        let body = std::mem::take(request.body_mut());
        let (body, watch) = UploadWatch::start(body, Some(&self.task.output));
        *request.body_mut() = body;
        watch
    }

    /// Passes the request to an instance. That runs as a separate job, because it may continue
    /// after its response.
    pub(super) async fn call(
        self: &Arc<Self>,
        target: usize,
        request: BoxedRequest,
        name: &RequestName,
        admission: Admission,
    ) -> Option<HttpResponse> {
        let (sender, head) = oneshot::channel();
        let delivery = Arc::<Delivery>::default();
        let flag = FailureFlag::new(&delivery);
        let lane = admission.lane;
        let sender = Some(sender);
        let client =
            Client { name: name.clone(), delivery: delivery.clone(), flag, sender, admission };
        let started = self.start(target, Call { request, client })?;
        let mut waiting = WaitingClient { delivery: Some(delivery), lane, started };
        let response = match head.await {
            Ok(Ok(response)) => response,
            // A guest that failed has already been logged.
            Err(_) if waiting.delivery.as_ref().is_some_and(|it| it.has_failed()) => return None,
            other => {
                // In WASI 0.3, work can go on after an error as it can after a response.
                match self.routes.targets()[target].linked.is_concurrent() {
                    true => waiting.delivery = None,
                    false => waiting.started.abort(),
                }
                let reason = match other {
                    Ok(Err(error)) => format!("the handler returned an error: {error}"),
                    _ => "the handler returned without a response".to_owned(),
                };
                self.fail(name, &reason);
                return None;
            }
        };
        if lane != Lane::HealthCheck {
            name.log_status(&*self.task.output, response.status());
        }
        let (mut parts, body) = response.into_parts();
        let tied = (waiting.delivery.take()?, self.responses.token());
        if !frame_by_status(parts.status, &mut parts.headers) {
            return Some(Response::from_parts(parts, WasiBody::default()));
        }
        let body = GuestBody::new(body, &parts.headers, tied);
        Some(Response::from_parts(parts, body.boxed_unsync()))
    }

    fn start(self: &Arc<Self>, target: usize, call: Call) -> Option<Started> {
        #[cfg(feature = "wasi-0-3")]
        if self.routes.targets()[target].is_shared() {
            return Some(Started::Shared(SharedComponent::submit(self, target, call)));
        }
        let handler = self.clone();
        let open = self.open.token();
        let guest = async move {
            let _open = open;
            let Call { request, client } = call;
            let Client { admission, name, delivery, sender, flag } = client;
            let Some(sender) = sender else { return };
            let lane = admission.lane;
            let client = (&name, &delivery);
            // Allocated and freed on the guest's thread, and never copied between threads.
            let run =
                pin!(Box::pin(handler.run_guest(lane, target, request, client, sender, flag)));
            tokio::select! {
                // In this order, a request that never waits sets no timer.
                biased;
                ended = contain_async(run) => ended.unwrap_or_else(|| handler.fail(&name, PANICKED)),
                () = handler.stops.killed.cancelled() => {}
                reason = delivery.overdue() => handler.fail(&name, &reason),
            }
        };
        Some(Started::Job(self.engines.executor().ok()?.start(&self.task.account, Box::pin(guest))))
    }

    async fn run_guest(
        &self,
        lane: Lane,
        index: usize,
        request: BoxedRequest,
        (name, delivery): (&RequestName, &Arc<Delivery>),
        sender: oneshot::Sender<GuestResult>,
        flag: FailureFlag,
    ) {
        let target = &self.routes.targets()[index];
        let slot = if self.shares_instances { self.node_slot(lane).await } else { None };
        if self.shares_instances && slot.is_none() {
            return self.fail(name, &no_slot().to_string());
        }
        let (_holder, instance) = self.instances.provide(lane, index, target).await;
        let mut instance = match instance {
            Ok(instance) => instance,
            Err(outcome) => return self.fail(name, &outcome.to_string()),
        };
        if let Err(outcome) = instance.load().await {
            return self.fail(name, &outcome.to_string());
        }
        // Rebound after the instance, so that it is dropped first.
        let flag = flag;
        match instance.serve(request, sender, delivery).await {
            Ok(()) => {
                flag.disarm();
                match instance.can_rewind() {
                    true => self.instances.rewind(index, target, instance).await,
                    false => self.instances.recycle(index, target, instance),
                }
            }
            Err(Outcome::Exited(0)) => flag.disarm(),
            Err(outcome) => self.fail(name, &instance.explain(&outcome)),
        }
    }

    pub(super) fn fail(&self, name: &RequestName, reason: &str) {
        self.failed.fetch_add(1, Ordering::Relaxed);
        if name.is_traffic {
            self.outcomes.count_fault();
        }
        name.log_failure(&*self.task.output, reason);
    }
}

/// Why a request between components got no instance.
pub(super) fn no_slot() -> Outcome {
    Outcome::Failed("it holds its whole share of the node's request slots".to_owned())
}

pub(super) fn failure() -> HttpResponse {
    plain(StatusCode::INTERNAL_SERVER_ERROR, "the component failed\n")
}

pub(crate) fn plain(status: StatusCode, text: &'static str) -> HttpResponse {
    let body = Full::new(Bytes::from_static(text.as_bytes()));
    let mut response = Response::new(body.map_err(|never| match never {}).boxed_unsync());
    *response.status_mut() = status;
    response
}
