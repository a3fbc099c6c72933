//! Decides which instance of a component takes its next request, as a pure data structure.
//!
//! | a request is queued, and | decision |
//! |---|---|
//! | an instance waits and has room | wake the oldest such instance |
//! | an instance is being started | wait |
//! | as many instances run as there are threads | wait: one more would get no CPU |
//! | otherwise | start an instance |
//!
//! An instance that computes for long, blocks or is full does not count as running. The workers of a
//! process are the only instances of their queue.

use std::collections::VecDeque;
use std::task::Waker;

use crate::trigger::http::handler::Lane;

pub(super) type InstanceId = u64;

/// The requests `T` that wait for an instance, and the instances that are not idle.
pub(in crate::trigger::http) struct Queue<T> {
    /// Health checks and the app's own requests come before traffic.
    calls: VecDeque<(Lane, T)>,
    taken: u64,
    /// The oldest first.
    instances: Vec<(InstanceId, Status)>,
    started: InstanceId,
    has_workers: bool,
}

/// Whether an instance can take a request.
pub(super) enum Status {
    /// It does not exist yet. The waker is for when the first request is no longer of this lane.
    Starting(Option<(Lane, Waker)>),
    /// It will look at the queue within a time slice.
    Running,
    /// All its requests are waiting.
    Open(Waker),
    /// It computes for long, is blocked in a call, is full, or is draining.
    Unavailable,
}

/// The first request of a queue. Two are equal if no request was taken between them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Front {
    pub(super) lane: Lane,
    taken: u64,
}

/// What the caller must do, outside its lock.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) wake: [Option<Waker>; 2],
    pub(super) start: Option<InstanceId>,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self {
            calls: VecDeque::new(),
            taken: 0,
            instances: Vec::new(),
            started: 0,
            has_workers: false,
        }
    }
}

impl<T> Queue<T> {
    pub(super) fn push(&mut self, lane: Lane, call: T) {
        let at = match lane {
            Lane::Traffic => self.calls.len(),
            Lane::HealthCheck => 0,
            Lane::Internal => self.calls.partition_point(|(of, _)| *of != Lane::Traffic),
        };
        self.calls.insert(at, (lane, call));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Whether more than one request waits.
    pub(in crate::trigger::http) fn has_backlog(&self) -> bool {
        self.calls.len() > 1
    }

    pub(super) fn front(&self) -> Option<Front> {
        self.calls.front().map(|(lane, _)| Front { lane: *lane, taken: self.taken })
    }

    /// Takes the first request, if its lane is accepted.
    pub(super) fn take_if(&mut self, accepts: impl FnOnce(Lane) -> bool) -> Option<T> {
        let (_, call) = self.calls.pop_front_if(|(lane, _)| accepts(*lane))?;
        self.taken += 1;
        Some(call)
    }

    pub(super) fn remove(&mut self, matches: impl Fn(Lane, &T) -> bool) -> Vec<T> {
        let mut removed = Vec::new();
        for (lane, call) in std::mem::take(&mut self.calls) {
            match matches(lane, &call) {
                true => removed.push(call),
                false => self.calls.push_back((lane, call)),
            }
        }
        removed
    }

    pub(super) fn has_instance(&self) -> bool {
        self.instances.iter().any(|(_, status)| !matches!(status, Status::Starting(_)))
    }

    /// Registers a worker of a process. No other instance is started afterwards.
    pub(super) fn add_worker(&mut self) -> InstanceId {
        self.has_workers = true;
        self.started += 1;
        self.instances.push((self.started, Status::Unavailable));
        self.started
    }

    /// Whether it belongs to a process whose workers have all ended.
    pub(super) fn has_lost_its_workers(&self) -> bool {
        self.has_workers && self.instances.is_empty()
    }

    pub(super) fn set(&mut self, id: InstanceId, status: Status) {
        if let Some(entry) = self.instances.iter_mut().find(|(of, _)| *of == id) {
            entry.1 = status;
        }
    }

    pub(super) fn leave(&mut self, id: InstanceId) {
        self.instances.retain(|(of, _)| *of != id);
    }

    /// Whether the first request is of `lane`. The starting instance is woken when that changes.
    pub(super) fn watch_front(&mut self, id: InstanceId, lane: Lane, waker: &Waker) -> bool {
        self.set(id, Status::Starting(Some((lane, waker.clone()))));
        self.front().is_some_and(|front| front.lane == lane)
    }

    /// Call it after each change.
    pub(super) fn plan(&mut self, threads: usize) -> Plan {
        let front = self.front().map(|front| front.lane);
        let mut plan = Plan::default();
        let mut is_starting = false;
        let mut running = 0;
        for (_, status) in &mut self.instances {
            match status {
                Status::Starting(watch) => {
                    is_starting = true;
                    let stale = watch.take_if(|(lane, _)| Some(*lane) != front);
                    plan.wake[0] = stale.map(|(_, waker)| waker);
                }
                Status::Open(waker) if front.is_some() && plan.wake[1].is_none() => {
                    plan.wake[1] = Some(waker.clone());
                    *status = Status::Running;
                }
                Status::Running => running += 1,
                Status::Open(_) | Status::Unavailable => {}
            }
        }
        let may_start = !self.has_workers && !is_starting && running < threads;
        if front.is_some() && plan.wake[1].is_none() && may_start {
            self.started += 1;
            self.instances.push((self.started, Status::Starting(None)));
            plan.start = Some(self.started);
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open() -> Status {
        Status::Open(Waker::noop().clone())
    }

    /// Whether a queued request wakes an instance, and whether it starts one, on two threads.
    fn plan(instances: Vec<Status>) -> (bool, bool) {
        let mut queue = Queue { instances: (10..).zip(instances).collect(), ..Queue::default() };
        assert!(queue.plan(2).start.is_none());
        queue.push(Lane::Traffic, ());
        let plan = queue.plan(2);
        (plan.wake[1].is_some(), plan.start.is_some())
    }

    #[test]
    fn an_instance_is_added_only_if_none_can_take_the_request_and_a_thread_is_free() {
        use Status::{Running, Starting, Unavailable};

        assert_eq!(plan(vec![]), (false, true));
        assert_eq!(plan(vec![Unavailable, open()]), (true, false));
        assert_eq!(plan(vec![Running]), (false, true));
        assert_eq!(plan(vec![Running, Running]), (false, false));
        assert_eq!(plan(vec![Running, Unavailable, Unavailable]), (false, true));
        assert_eq!(plan(vec![Unavailable, Starting(None)]), (false, false));
    }

    #[test]
    fn a_process_gets_no_further_instance() {
        let mut queue = Queue::default();
        let worker = queue.add_worker();
        queue.push(Lane::Traffic, ());
        assert!(queue.plan(2).start.is_none() && !queue.has_lost_its_workers());
        queue.leave(worker);
        assert!(queue.plan(2).start.is_none() && queue.has_lost_its_workers());
    }

    #[test]
    fn checks_and_the_apps_own_requests_come_first_and_interrupt_a_wait_for_memory() {
        let mut queue = Queue::default();
        queue.push(Lane::Traffic, 'd');
        let id = queue.plan(2).start.unwrap();
        assert!(queue.watch_front(id, Lane::Traffic, Waker::noop()));
        queue.push(Lane::Traffic, 'e');
        assert!(queue.plan(2).wake[0].is_none());
        for (lane, call) in [(Lane::Internal, 'b'), (Lane::Internal, 'c'), (Lane::HealthCheck, 'a')]
        {
            queue.push(lane, call);
        }
        assert!(queue.plan(2).wake[0].is_some());
        assert_eq!(queue.take_if(|lane| lane == Lane::Traffic), None);
        assert_eq!(String::from_iter(std::iter::from_fn(|| queue.take_if(|_| true))), "abcde");
    }
}
