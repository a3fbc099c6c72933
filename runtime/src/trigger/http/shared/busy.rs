//! Runs the event loop of one instance, and offers it requests while it has nothing else to do.
//!
//! The loop stands still while the guest computes or makes a blocking call. Whatever must happen even
//! then, such as a cancellation, is polled outside it.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use skep_executor::{PANICKED, contain_async, defer};
use skep_runtime_base::Charge;
use wasmtime::component::{Accessor, TaskGroupId};
use wasmtime::{AsContextMut, Store, StoreContextMut};

use super::Registration;
use super::members::{Members, Observed, process};
use super::queue::Status;
use crate::host::http::{LastYield, Outbox, OutgoingBodies, Trace, share_among_requests};
use crate::host::p3::limit_handles;
use crate::host::sockets::UpstreamWaits;
use crate::host::state::{HasState, State, StoreData};
use crate::trigger::http::call::Call;
use crate::trigger::http::delivery::CHECK_PERIOD;
use crate::trigger::http::handler::{GuestResult, Lane};
use crate::trigger::http::instance::{Instance, served_max};
use crate::trigger::http::p3::{Handle, Invocation, Undelivered};
use crate::trigger::http::request_log::RequestName;
use crate::trigger::trap;
use crate::{Outcome, OutputStream};

/// What the host keeps for each request after an instance's first: mainly a chunk of its response.
const REQUEST_COST: u64 = 64 << 10;
/// The same for a WebSocket, whose messages are mostly small.
const WEBSOCKET_COST: u64 = 16 << 10;
/// The streams, futures and calls that an interpreter holds for an open request, with room to spare.
const HANDLES_PER_REQUEST: usize = 48;
/// How many time slices in a row may end before an instance counts as busy computing. The first can
/// end at once.
const YIELDS_MAX: u32 = 2;
/// How many turns a worker's event loop may take without waiting, before it takes requests between
/// them. One request needs fewer.
const BUSY_TURNS_MAX: u64 = 32;

/// How an instance's memory has grown with its requests.
#[derive(Clone, Copy)]
pub(in crate::trigger::http) struct Usage {
    initial_size: u64,
    /// The most requests that it has had at once.
    peak: usize,
}

impl Usage {
    pub(in crate::trigger::http) fn new(state: &State) -> Self {
        Self { initial_size: state.memory.size(), peak: 1 }
    }

    /// The memory that must be free before one more request joins `active` others. A failed
    /// allocation would trap them all.
    fn needed(self, size: u64, active: usize) -> u64 {
        let per_request = size.saturating_sub(self.initial_size) / self.peak as u64;
        if active < self.peak { 0 } else { 2 * per_request }
    }
}

/// An instance that has requests, or work after their responses.
struct Busy<'a> {
    registration: &'a Registration,
    handle: Handle,
    /// An instance that was started for a health check has a slot that traffic may not use.
    is_exclusive: bool,
    last_yield: LastYield,
    outbox: Outbox,
    /// Only this job locks it, inside and outside the event loop.
    progress: Mutex<Progress>,
}

struct Progress {
    members: Members<TaskGroupId>,
    usage: Usage,
    /// How often the event loop has run between the guest's steps.
    turns: u64,
    /// The count of turns when the event loop last waited.
    turns_at_wait: u64,
    offer: Offer,
    /// The request that was added last. It cannot begin while another holds the instance's lock.
    newest: Undelivered,
    /// The task whose time slice ended the last poll.
    computing: Option<TaskGroupId>,
    /// How many polls in a row have ended that way.
    yields: u32,
    /// Whether the guest refused further calls when it had nothing left to do. It always will.
    has_backpressure: bool,
}

impl Progress {
    /// Only a request's first response counts.
    fn respond(&mut self, id: u64, response: GuestResult) {
        if let Some(sender) = self.members.take_sender(id) {
            // The receiver is gone if the client disconnected.
            defer(Box::new(move || drop(sender.send(response))));
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Offer {
    None,
    /// The next turn may take a request.
    Made,
    Declined,
}

/// Serves `first` and further requests until the guest has nothing left to do. Returns whether the
/// instance can be used again.
pub(super) async fn serve(
    registration: &Registration,
    instance: &mut Instance,
    first: Call,
) -> bool {
    let Some((store, handle, served, usage)) = instance.for_sharing() else { return false };
    let task = &registration.component.target().task;
    let members = Members::new(*served).draining_after(served_max(task));
    let mut busy = Busy::new(registration, store, handle, members, *usage);
    busy.is_exclusive = first.client.admission.lane == Lane::HealthCheck && !task.loads_app();
    let ended = {
        let run = pin!(busy.run(store, Some(first)));
        tokio::select! {
            // In this order, a request that never waits sets no timer.
            biased;
            ended = contain_async(run) => ended,
            () = busy.watch() => return false,
        }
    };
    let mut progress = busy.progress.lock();
    busy.log(progress.members.follow_stall(None).as_deref());
    *served = progress.members.served;
    *usage = progress.usage;
    let reason =
        match ended.map(|ended| ended.map_err(|error| trap::outcome(store.state(), &error))) {
            Some(Ok(())) => return !progress.has_backpressure,
            Some(Err(Outcome::Exited(0))) if progress.members.active() == 0 => return false,
            Some(Err(Outcome::Exited(0))) => "the handler exited".to_owned(),
            Some(Err(outcome)) => outcome.to_string(),
            None => PANICKED.to_owned(),
        };
    busy.fail(&progress.members.failures(&reason));
    false
}

/// Runs a worker of a process until the guest ends or stalls.
pub(super) async fn serve_as_worker(
    registration: &Registration,
    instance: &mut Instance,
    stall_timeout: Option<Duration>,
) -> Outcome {
    let panicked = || Outcome::Failed(PANICKED.to_owned());
    let Some((store, handle, _, usage)) = instance.for_sharing() else { return panicked() };
    let Some(process) = &store.state().process else {
        return Outcome::Failed("the app's workers differ: one is not a server".to_owned());
    };
    let (departures, waits) = (process.departures.clone(), store.state().upstream_waits.clone());
    let busy = Busy::new(registration, store, handle, Members::of_worker(stall_timeout), *usage);
    let ended = {
        let run = pin!(busy.run(store, None));
        tokio::select! {
            biased;
            ended = contain_async(run) => Ok(ended),
            fault = busy.watch_worker(departures, &waits) => Err(fault),
        }
    };
    let outcome = match ended {
        Ok(Some(Err(error))) => trap::outcome(store.state(), &error),
        Ok(Some(Ok(())) | None) => panicked(),
        Err(fault) => Outcome::Failed(fault),
    };
    let reason = match &outcome {
        Outcome::Exited(code) => format!("the app exited with code {code}"),
        outcome => outcome.to_string(),
    };
    let progress = busy.progress.lock();
    busy.fail(&progress.members.failures(&reason));
    outcome
}

impl<'a> Busy<'a> {
    fn new(
        registration: &'a Registration,
        store: &mut Store<StoreData>,
        handle: Handle,
        members: Members<TaskGroupId>,
        usage: Usage,
    ) -> Self {
        let (last_yield, outbox) = (LastYield::default(), Outbox::default());
        share_among_requests(store, last_yield.clone(), outbox.clone());
        // The epoch has advanced while the instance was idle, so it would yield at once.
        store.set_epoch_deadline(1);
        let progress = Mutex::new(Progress {
            members,
            usage,
            turns: 0,
            turns_at_wait: 0,
            offer: Offer::None,
            newest: Undelivered::new(),
            computing: None,
            yields: 0,
            has_backpressure: false,
        });
        Self { registration, handle, is_exclusive: false, last_yield, outbox, progress }
    }
}

impl Busy<'_> {
    /// Polls the event loop, and tells the queue after each poll whether it can take a request.
    async fn run(&self, store: &mut Store<StoreData>, first: Option<Call>) -> wasmtime::Result<()> {
        let mut event_loop: BoxFuture<'_, wasmtime::Result<()>> = Box::pin(async move {
            store.run_concurrent(async |store| self.serve_calls(store, first).await).await?
        });
        let Registration { component, id, .. } = self.registration;
        let queue = &component.target().queue;
        let mut is_open = false;
        poll_fn(|cx| {
            if is_open {
                queue.lock().set(*id, Status::Running);
            }
            let is_overdue = self.never_waits() && !queue.lock().is_empty();
            let offer = if is_overdue { Offer::Made } else { Offer::None };
            let mut status = match self.step(event_loop.as_mut(), cx, offer) {
                Ok(status) => status,
                Err(ended) => return Poll::Ready(ended),
            };
            if matches!(status, Status::Open(_)) && !queue.lock().is_empty() {
                status = match self.step(event_loop.as_mut(), cx, Offer::Made) {
                    Ok(status) => status,
                    Err(ended) => return Poll::Ready(ended),
                };
            }
            is_open = matches!(status, Status::Open(_));
            // If more requests are queued, this wakes the job again, which lets others run first.
            component.change(|queue| queue.set(*id, status));
            Poll::Pending
        })
        .await
    }

    /// Whether it is a worker that always has another event, as from a client that sends without
    /// pause. It would never become [`Status::Open`], and no new instance can take its requests.
    fn never_waits(&self) -> bool {
        let progress = self.progress.lock();
        progress.turns - progress.turns_at_wait > BUSY_TURNS_MAX
            && progress.members.is_worker()
            && progress.newest.strong_count() == 0
    }

    /// Polls the event loop once. `Err` is its result, if it has ended.
    fn step(
        &self,
        event_loop: Pin<&mut (dyn Future<Output = wasmtime::Result<()>> + Send + '_)>,
        cx: &mut Context<'_>,
        offer: Offer,
    ) -> Result<Status, wasmtime::Result<()>> {
        let turns = {
            let mut progress = self.progress.lock();
            progress.offer = offer;
            progress.turns
        };
        let polled = event_loop.poll(cx);
        self.empty_outbox();
        if let Poll::Ready(ended) = polled {
            return Err(ended);
        }
        let mut progress = self.progress.lock();
        progress.computing = self.last_yield.lock().take();
        progress.yields = progress.computing.map_or(0, |_| progress.yields.saturating_add(1));
        if progress.computing.is_none() {
            progress.turns_at_wait = progress.turns;
        }
        let has_successor = || self.registration.component.has_spare_instance();
        let has_room = progress.offer != Offer::Declined
            && !self.is_exclusive
            && progress.members.has_room(has_successor);
        let is_blocked = progress.turns == turns || progress.newest.strong_count() > 0;
        Ok(match progress.yields {
            0 if has_room && !is_blocked => Status::Open(cx.waker().clone()),
            1..=YIELDS_MAX if has_room => Status::Running,
            _ => Status::Unavailable,
        })
    }

    /// The future that the event loop polls at each turn. A worker has no first call, and no end.
    async fn serve_calls(
        &self,
        store: &Accessor<StoreData>,
        first: Option<Call>,
    ) -> wasmtime::Result<()> {
        let is_worker = first.is_none();
        let mut calls = FuturesUnordered::new();
        calls.extend(first.map(|first| self.begin(store, first, None)).transpose()?);
        poll_fn(|cx| {
            let is_offered = {
                let mut progress = self.progress.lock();
                progress.turns += 1;
                progress.offer == Offer::Made
            };
            if is_offered && let Some((call, charge)) = self.accept(store, cx) {
                calls.push(self.begin(store, call, charge)?);
            }
            while let Poll::Ready(Some(finished)) = calls.poll_next_unpin(cx) {
                finished?;
                if is_worker {
                    store.with(|mut store| check_memory(store.state_mut()))?;
                }
            }
            if is_worker || !calls.is_empty() || store.poll_no_interesting_tasks(cx).is_pending() {
                return Poll::Pending;
            }
            if self.expects_offer() {
                // Another instance may take that request, and then this one must end.
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            let readiness = store.poll_ready_for_concurrent_call(*self.handle.func(), cx);
            self.progress.lock().has_backpressure = readiness.is_pending();
            Poll::Ready(Ok(()))
        })
        .await
    }

    /// Whether an interpreter without work can take a queued request. It often finishes one in a
    /// single turn, and each would then need a new job.
    fn expects_offer(&self) -> bool {
        let target = self.registration.component.target();
        target.task.loads_app() && !target.queue.lock().is_empty() && {
            let progress = self.progress.lock();
            progress.offer != Offer::Declined && progress.members.has_room(|| true)
        }
    }

    /// Takes the next request, if the guest and the task's memory have room for it.
    fn accept(
        &self,
        store: &Accessor<StoreData>,
        cx: &mut Context<'_>,
    ) -> Option<(Call, Option<Charge>)> {
        let mut progress = self.progress.lock();
        progress.offer = Offer::Declined;
        if store.poll_ready_for_concurrent_call(*self.handle.func(), cx).is_pending() {
            return None;
        }
        let active = progress.members.active();
        let usage = progress.usage;
        // No other instance could take a worker's request, so it waits only for memory that is about
        // to be freed.
        let may_wait = !progress.members.is_worker() || progress.members.has_recent_requests();
        if may_wait && !store.with(|mut store| has_room(store.as_context_mut(), usage, active)) {
            return None;
        }
        let target = self.registration.component.target();
        let mut charge = match (active > 0).then(|| target.task.memory.charge(REQUEST_COST)) {
            Some(Err(_)) if may_wait => return None,
            charge => charge.and_then(Result::ok),
        };
        progress.offer = Offer::None;
        drop(progress);
        // The rest of the queue need not wait until this request has had its first step.
        let call = self.registration.component.change(|queue| queue.take_if(|_| true))?;
        if let Some(charge) = charge.as_mut().filter(|_| call.client.admission.socket.is_some()) {
            // It cannot fail, because it shrinks.
            let _ = charge.resize(WEBSOCKET_COST);
        }
        Some((call, charge))
    }

    /// Queues the call in the guest. The future ends when its response has been read.
    fn begin<'a>(
        &'a self,
        store: &'a Accessor<StoreData>,
        Call { request, client }: Call,
        charge: Option<Charge>,
    ) -> wasmtime::Result<BoxFuture<'a, wasmtime::Result<()>>> {
        let bodies = OutgoingBodies::default();
        let (trace, delivery) = (Trace::of(request.headers()), client.delivery.clone());
        let mut progress = self.progress.lock();
        let id = progress.members.add(client, bodies.settle_on_drop(), charge);
        progress.usage.peak = progress.usage.peak.max(progress.members.active());
        let handles = progress.usage.peak * HANDLES_PER_REQUEST;
        let invocation = store.with(|mut store| {
            let state = store.state_mut();
            if state.process.is_some() {
                let max = state.task().limits.handles as usize + handles;
                limit_handles(store.as_context_mut(), max);
            }
            let invocation =
                Invocation::start(store.as_context_mut(), self.handle, *request, delivery)?;
            store.state_mut().switch_to(invocation.task());
            store.state_mut().client.trace = trace;
            wasmtime::error::Ok(invocation)
        })?;
        progress.members.set_task(id, invocation.task());
        progress.newest = invocation.undelivered.clone();
        drop(progress);
        let respond = move |response: GuestResult| {
            self.empty_outbox();
            self.progress.lock().respond(id, response);
        };
        Ok(Box::pin(async move {
            invocation.finish(store, bodies, respond).await?;
            self.progress.lock().members.finish(id);
            Ok(())
        }))
    }

    /// Passes on the responses that the guest has sent before it returned.
    fn empty_outbox(&self) {
        for (task, response) in self.outbox.lock().drain(..) {
            let mut progress = self.progress.lock();
            if let Some(id) = progress.members.id_of(task) {
                progress.respond(id, Ok(response));
            }
        }
    }

    /// Fails overdue requests, and ends when the instance must be dropped.
    async fn watch(&self) {
        let component = &self.registration.component;
        let mut last_front = None;
        let mut last_turns = 0;
        loop {
            tokio::time::sleep(CHECK_PERIOD).await;
            let front = component.target().queue.lock().front();
            let starves_another = component.starves_another();
            let verdict = {
                let mut progress = self.progress.lock();
                let is_stuck = std::mem::replace(&mut last_turns, progress.turns) == progress.turns;
                let computing = progress.computing.filter(|_| is_stuck);
                let is_queue_stuck = front.is_some() && front == last_front;
                progress.members.check(Observed { computing, is_queue_stuck, starves_another })
            };
            last_front = front;
            self.fail(&verdict.failed);
            self.log(verdict.notice.as_deref());
            if verdict.drops_instance {
                return;
            }
            // The event loop must be polled again, to see whether it can take requests now.
            tokio::task::yield_now().await;
        }
    }

    /// Tells a worker which clients have left. Ends with the reason if it has stalled for too long.
    async fn watch_worker(
        &self,
        departures: tokio::sync::mpsc::Sender<u64>,
        waits: &UpstreamWaits,
    ) -> String {
        let target = self.registration.component.target();
        let (mut last_front, mut last_turns, mut last_newest) = (None, 0, Undelivered::new());
        loop {
            tokio::time::sleep(CHECK_PERIOD).await;
            let front = target.queue.lock().front();
            let verdict = {
                let mut progress = self.progress.lock();
                let is_locked = last_newest.strong_count() > 0;
                let is_stalled = is_locked || last_turns == progress.turns;
                (last_turns, last_newest) = (progress.turns, progress.newest.clone());
                let is_queue_stuck = front.is_some() && front == last_front;
                let computing = progress.computing;
                let awaits_upstream = waits.is_waiting();
                let observed =
                    process::Observed { is_stalled, awaits_upstream, computing, is_queue_stuck };
                progress.members.check_worker(observed)
            };
            last_front = front;
            self.fail(&verdict.failed);
            // The queue is full only if the guest does not ask for departures.
            verdict.departures.into_iter().for_each(|request| _ = departures.try_send(request));
            self.log(verdict.notice.as_deref());
            self.log(verdict.fault.as_deref());
            if let Some(fault) = verdict.fault {
                return fault;
            }
            tokio::task::yield_now().await;
        }
    }

    fn log(&self, line: Option<&str>) {
        if let Some(line) = line {
            let output = &self.registration.component.target().task.output;
            output.line(OutputStream::Stderr, line.as_bytes());
        }
    }

    fn fail(&self, failed: &[(RequestName, String)]) {
        let handler = &self.registration.component.handler;
        failed.iter().for_each(|(name, reason)| handler.fail(name, reason));
    }
}

/// Ends a worker that has filled its task's memory, as the kernel would end a container. Interpreters
/// survive a refused allocation, but an app with a leak would then fail every request.
fn check_memory(state: &mut State) -> wasmtime::Result<()> {
    if state.memory.refusal().is_some() {
        let memory = &state.task().memory;
        wasmtime::ensure!(memory.free().0 > memory.used().0 / 8, "its memory is full");
        // The allocation was too large by itself.
        state.memory.forget_refusal();
    }
    Ok(())
}

/// Whether one more request can join `active` others without risking a trap.
fn has_room(mut store: StoreContextMut<'_, StoreData>, usage: Usage, active: usize) -> bool {
    let state = store.state();
    let needed = usage.needed(state.memory.size(), active);
    let has_memory = needed == 0 || needed <= state.task().memory.free().0;
    if state.process.is_some() {
        return has_memory;
    }
    // Work after responses is bounded only by the handles that it holds.
    let handles_max = state.task().limits.handles as usize / 2;
    has_memory
        && state.memory.refusal().is_none()
        && store.concurrent_resource_table().is_none_or(|table| table.len() <= handles_max)
}
