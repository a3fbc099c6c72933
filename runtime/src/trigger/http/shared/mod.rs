//! Instances of WASI 0.3 that serve several requests at once.
//!
//! A component's requests wait in its [`queue`], and each [`busy`] instance takes the next one
//! whenever all of its own are waiting. Every such instance is one job of the executor. It ends, and
//! the instance becomes an idle one, when the guest has nothing left to do. [`members`] decides what
//! the end of one request means for the others. The job of a process's worker never ends that way.

mod busy;
mod members;
mod queue;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use skep_executor::{PANICKED, contain_async};
use tokio_util::task::task_tracker::TaskTrackerToken;

pub(super) use self::busy::Usage;
use self::queue::{InstanceId, Queue, Status};
use super::call::Call;
use super::handler::{Handler, Lane, no_slot};
use super::instance::Instance;
use super::routes::Target;
use crate::Outcome;

/// The default limit of the concurrent requests of a task that shares instances. Such a request
/// costs little more than its buffers.
pub(super) const SHARED_REQUESTS_MAX: usize = 512;

/// The requests of one component that no instance has taken yet.
pub(super) type CallQueue = Mutex<Queue<Call>>;

/// One component of a task whose instances are shared.
#[derive(Clone)]
pub(super) struct SharedComponent {
    handler: Arc<Handler>,
    index: usize,
}

/// An instance's entry in its component's queue, from before it is created until it is idle.
pub(super) struct Registration {
    component: SharedComponent,
    id: InstanceId,
    /// A stopping task waits for the guest, also for its work after the last response.
    _open: TaskTrackerToken,
}

impl SharedComponent {
    /// Queues a request for the target with this index.
    pub(super) fn submit(handler: &Arc<Handler>, index: usize, call: Call) -> Self {
        let component = Self { handler: handler.clone(), index };
        let lane = call.client.admission.lane;
        if lane == Lane::HealthCheck {
            handler.instances.expect_health_checks();
        }
        component.change(|queue| queue.push(lane, call));
        component
    }

    /// Drops the queued requests whose clients have left.
    pub(super) fn drop_abandoned(&self) {
        self.change(|queue| queue.remove(|_, call| call.client.delivery.is_abandoned()));
    }

    fn target(&self) -> &Target {
        &self.handler.routes.targets()[self.index]
    }

    /// Changes the queue, and then wakes or starts the instance that must take its next request.
    fn change<R>(&self, change: impl FnOnce(&mut Queue<Call>) -> R) -> R {
        let handler = &self.handler;
        let executor = handler.engines.executor().ok();
        let mut queue = self.target().queue.lock();
        let result = change(&mut queue);
        let is_lost = !queue.is_empty()
            && (queue.has_lost_its_workers() || handler.stops.killed.is_cancelled());
        let lost = is_lost.then(|| queue.remove(|_, _| true));
        let plan = queue.plan(executor.map_or(0, |executor| executor.threads()));
        drop(queue);
        drop(lost);
        plan.wake.into_iter().flatten().for_each(|waker| waker.wake());
        if let (Some(id), Some(executor)) = (plan.start, executor) {
            let registration =
                Registration { component: self.clone(), id, _open: handler.open.token() };
            drop(executor.spawn(&handler.task.account, registration.run()));
        }
        result
    }

    fn has_spare_instance(&self) -> bool {
        self.handler.instances.has_spare(self.target())
    }

    /// Whether another component, which has no instance, waits for the task's memory.
    fn starves_another(&self) -> bool {
        let targets = self.handler.routes.targets();
        let is_starved =
            |index: usize| index != self.index && !targets[index].queue.lock().has_instance();
        self.handler.instances.waiting_for_memory().into_iter().any(is_starved)
    }
}

impl Registration {
    pub(super) fn of_worker(handler: &Arc<Handler>, open: TaskTrackerToken) -> Self {
        let component = SharedComponent { handler: handler.clone(), index: 0 };
        let id = component.target().queue.lock().add_worker();
        Self { component, id, _open: open }
    }

    /// Serves requests until the guest ends or stalls.
    pub(super) async fn serve_as_worker(
        &self,
        instance: &mut Instance,
        stall_timeout: Option<Duration>,
    ) -> Outcome {
        busy::serve_as_worker(self, instance, stall_timeout).await
    }

    /// The type is named, because the job can start another one.
    fn run(self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(async move {
            let killed = &self.component.handler.stops.killed;
            // Allocated and freed on the guest's thread.
            let serve = pin!(Box::pin(self.provide_and_serve()));
            let ended = tokio::select! {
                biased;
                ended = contain_async(serve) => ended,
                () = killed.cancelled() => Some(()),
            };
            if ended.is_none() {
                // Otherwise the next job would panic for the same requests.
                let calls = self.component.change(|queue| queue.remove(|_, _| true));
                self.fail(calls, PANICKED);
            }
        })
    }

    /// Gets an instance by the rules of the first request's lane, unless others take the requests
    /// of that lane first.
    async fn provide_and_serve(&self) {
        let SharedComponent { handler, index } = &self.component;
        let target = self.component.target();
        let Some(front) = target.queue.lock().front() else { return };
        let lane = front.lane;
        let provide = async {
            // A loaded app is too costly to set aside for a health check.
            let slot_lane = if target.task.loads_app() { Lane::Traffic } else { lane };
            let slot = handler.node_slot(slot_lane).await?;
            Some((slot, handler.instances.provide(lane, *index, target).await))
        };
        let is_unwanted = poll_fn(|cx| {
            let is_wanted = target.queue.lock().watch_front(self.id, lane, cx.waker());
            if is_wanted { Poll::Pending } else { Poll::Ready(()) }
        });
        let provided = tokio::select! {
            biased;
            provided = provide => provided,
            () = is_unwanted => return,
        };
        let fail = |outcome: Outcome| {
            // While other instances take requests, the rest can wait for them.
            let calls = self.component.change(|queue| {
                let is_stuck = queue.front() == Some(front);
                queue.remove(|of, _| is_stuck && of == lane)
            });
            self.fail(calls, &outcome.to_string());
        };
        let Some((_slot, (_holder, instance))) = provided else { return fail(no_slot()) };
        let mut instance = match instance {
            Ok(instance) => instance,
            Err(outcome) => return fail(outcome),
        };
        if instance.load_permit.is_some() {
            // It takes no request yet, so an instance that becomes idle meanwhile can serve them all.
            self.component.change(|queue| queue.set(self.id, Status::Unavailable));
            if let Err(outcome) = instance.load().await {
                return fail(outcome);
            }
        }
        let first = self.component.change(|queue| {
            let call = queue.take_if(|of| of == lane)?;
            queue.set(self.id, Status::Running);
            Some(call)
        });
        if let Some(first) = first
            && !busy::serve(self, &mut instance, first).await
        {
            return;
        }
        handler.instances.recycle(*index, target, instance);
    }

    fn fail(&self, calls: Vec<Call>, reason: &str) {
        calls.iter().for_each(|call| self.component.handler.fail(&call.client.name, reason));
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.component.change(|queue| queue.leave(self.id));
    }
}
