//! A manager's process: while it leads, the one loop around the core, and the dispatcher.

use skep_api::{IdGen, Time};
use skep_manager_core::calendar::SwarmClock;
use skep_manager_core::{Change, Dirty, Event, View, decide, wake_at};

use crate::dispatcher::Dispatcher;
use crate::group::{Outcome, Ticket};
use crate::issuer::Issuer;

/// A manager.
pub(crate) struct Manager {
    /// Set while its process is down.
    pub(crate) down_until: Option<Time>,
    pub(crate) lead: Option<Lead>,
    /// How far its swarm time is ahead.
    pub(crate) skew_ms: u64,
    /// How far its calendar clock is ahead of the true date.
    pub(crate) error_secs: i64,
    /// Whether its swarm time has been confirmed since it started.
    pub(crate) swarm_clock: SwarmClock,
}

impl Manager {
    pub(crate) fn new(skew_ms: u64) -> Self {
        let swarm_clock = SwarmClock::Current;
        Self { down_until: None, lead: None, skew_ms, error_secs: 0, swarm_clock }
    }
}

/// A manager's state while it is, or believes it is, the leader.
pub(crate) struct Lead {
    pub(crate) epoch: u64,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) issuer: Issuer,
    /// Its last view, if it was deposed without knowing.
    pub(crate) stale: Option<(View, Time)>,
    ids: IdGen,
    dirty: Dirty,
    proposed: Option<(Ticket, Dirty)>,
    retry_at: Option<Time>,
    wake: Option<Time>,
    /// The store's version at its last pass.
    looked: u64,
}

/// The result of one pass.
pub(crate) struct Look {
    pub(crate) changes: Vec<Change>,
    pub(crate) wake: Option<(Time, &'static str)>,
    pub(crate) left: Dirty,
}

impl Lead {
    pub(crate) fn begin(epoch: u64, view: &View, now: Time, ids: IdGen) -> Self {
        Self {
            epoch,
            dispatcher: Dispatcher::begin(view, now),
            issuer: Issuer::default(),
            stale: None,
            ids,
            dirty: Dirty::everything(),
            proposed: None,
            retry_at: None,
            wake: None,
            looked: 0,
        }
    }

    pub(crate) fn mark(&mut self, events: &[Event]) {
        events.iter().for_each(|event| self.dirty.mark(event));
    }

    /// Whether a pass is due: the store changed, something is dirty, or a deadline passed.
    pub(crate) fn is_due(&self, view: &View, now: Time) -> bool {
        let passed = |at: Option<Time>| at.is_some_and(|at| at <= now);
        if self.proposed.is_some() {
            return false;
        }
        match self.retry_at {
            Some(at) => at <= now,
            None => self.looked != view.version() || !self.dirty.is_empty() || passed(self.wake),
        }
    }

    /// Whether nothing is in flight and no pass is due.
    pub(crate) fn rests(&self, view: &View, now: Time) -> bool {
        self.proposed.is_none() && self.retry_at.is_none() && !self.is_due(view, now)
    }

    /// Runs a pass for a proposal.
    pub(crate) fn look(&mut self, view: &View, now: Time) -> Look {
        self.retry_at = None;
        self.looked = view.version();
        let decision = decide(view, &self.dirty, now, &mut self.ids);
        let wake = wake_at(view);
        self.wake = wake.map(|(at, _)| at);
        Look { changes: decision.changes, wake, left: decision.left }
    }

    /// The pass was proposed; its changes will mark their objects dirty again.
    pub(crate) fn proposed(&mut self, ticket: Option<Ticket>, left: Dirty) {
        let before = std::mem::replace(&mut self.dirty, left);
        self.proposed = ticket.map(|ticket| (ticket, before));
    }

    pub(crate) fn ticket(&self) -> Option<Ticket> {
        self.proposed.as_ref().map(|(ticket, _)| *ticket)
    }

    /// The proposal finished; refused work stays dirty.
    pub(crate) fn answered(&mut self, outcome: &Outcome, now: Time) {
        let Some((_, before)) = self.proposed.take() else { return };
        if *outcome != Outcome::Written {
            self.dirty.merge(&before);
            self.retry_at = Some(now.after(std::time::Duration::from_secs(1)));
        }
    }

    /// Its next timer.
    pub(crate) fn next(&self) -> Option<Time> {
        self.retry_at.into_iter().chain(self.wake).min()
    }
}
