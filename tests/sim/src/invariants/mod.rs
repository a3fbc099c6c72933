//! The invariants that must hold at every moment of every run, one file each.
//!
//! | when | checked |
//! |---|---|
//! | an entry was applied | the tasks it touched, before and after |
//! | a leader ran a pass | its decision and its next deadline |
//! | a message was sent to a node | the data that it reveals |
//! | a moment is over | all there is |

mod addresses;
mod attempts;
mod autoscaling;
mod awake;
mod certificates;
mod conditions;
mod deadlines;
mod deletions;
mod expiry;
mod explained;
mod forward;
mod history;
mod host_ports;
mod parallelism;
mod placing;
mod release;
mod reservations;
mod routes;
mod runs;
mod schedules;
mod secrets;
mod slots;
mod start_first;
mod staying;
mod tenants;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use skep_api::{
    Id, Node, Service, Skew, Slot, Task, Tenant, Time, UpdateConfig, UpdateOrder, UpdateState,
};
use skep_manager_core::View;
use skep_manager_core::calendar::SKEW_MAX;

use crate::agent::Agent;
use crate::group::Applied;
use crate::issuer::Order;
use crate::manager::Look;
use crate::network::Message;

pub(crate) use awake::REPORT_LAG_MAX;
pub(crate) use placing::holds;
pub(crate) use routes::converged as routes_converged;
pub(crate) use secrets::may_run;

/// An invariant violation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Which invariant.
    pub invariant: &'static str,
    /// The observed violation.
    pub what: String,
}

impl Violation {
    pub(crate) fn new(invariant: &'static str, what: String) -> Self {
        Self { invariant, what }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}] {}", self.invariant, self.what)
    }
}

/// How often an idle leader is checked.
const REST_LOOK: Duration = Duration::from_secs(5);

/// The result of a check, with a description of any violation.
pub(crate) type Checked = Result<(), String>;

/// Whether the leader has nothing to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rest {
    No,
    /// The leader reconciled at this time on its clock, and nothing has happened since.
    Since(Time),
}

/// The invariants and their state.
#[derive(Default)]
pub(crate) struct Invariants {
    attempts: attempts::Attempts,
    expiry: expiry::Expiry,
    deletions: deletions::Deletions,
    rate_limits: certificates::RateLimits,
    runs: runs::Runs,
    schedules: schedules::Schedules,
    /// The store's version and the time when a leader was last seen idle.
    rested: (u64, Time),
    /// The disabled invariants.
    without: Vec<String>,
}

impl Invariants {
    pub(crate) fn new(without: &[String]) -> Self {
        Self { without: without.to_vec(), ..Self::default() }
    }

    /// After an entry was applied. `skipped` is all the swarm time that has not elapsed.
    pub(crate) fn applied(
        &mut self,
        applied: &Applied,
        now: Time,
        skipped: Duration,
    ) -> Result<(), Violation> {
        let elapsed = applied.after.time().since(Time::ZERO.after(skipped));
        let checked = self.expiry.check(applied, elapsed);
        self.named("expiry", checked)?;
        let checked = self.deletions.check(applied, elapsed);
        self.named("deletions", checked)?;
        self.named("tenants", tenants::check(applied))?;
        self.named("conditions", conditions::check(applied))?;
        self.named("forward", forward::check(applied))?;
        self.named("slots", slots::check(applied))?;
        self.named("release", release::check(applied))?;
        self.named("start_first", start_first::check(applied))?;
        self.named("placing", placing::check(applied))?;
        self.named("reservations", reservations::check(applied))?;
        self.named("host_ports", host_ports::check(applied))?;
        self.named("addresses", addresses::check(&applied.after))?;
        self.named("parallelism", parallelism::check(applied))?;
        self.named("autoscaling", autoscaling::check(applied))?;
        self.named("staying", staying::check(applied))?;
        let checked = self.schedules.check(applied);
        self.named("schedules", checked)?;
        let checked = self.attempts.check(applied);
        self.named("attempts", checked)?;
        self.runs.applied(applied, now);
        Ok(())
    }

    /// After the leader compared clocks of which most are right: the calendar shows `true_date`.
    pub(crate) fn compared(&self, date: Time, true_date: Time) -> Result<(), Violation> {
        let skew = Skew::between(date, true_date);
        let checked = match skew.size() > 2 * SKEW_MAX {
            true => Err(format!("the calendar shows {date}, but most clocks show {true_date}")),
            false => Ok(()),
        };
        self.named("calendar", checked)
    }

    /// Before an administrator accepts the calendar.
    pub(crate) fn accepting(&mut self) {
        self.expiry.accept();
    }

    /// After the leader has obtained all certificates that it can, and sent `orders`.
    pub(crate) fn issued(
        &mut self,
        view: &View,
        time: Time,
        orders: &[Order],
    ) -> Result<(), Violation> {
        let checked = self.rate_limits.check(time, orders);
        self.named("certificates", checked.and_then(|()| certificates::issued(view, time)))
    }

    /// Runs after a leader has reconciled.
    pub(crate) fn looked(&mut self, look: &Look, time: Time) -> Result<(), Violation> {
        self.named("deadlines", deadlines::looked(look, time))
    }

    /// Before a message is sent to a node.
    pub(crate) fn sent(
        &mut self,
        view: &View,
        node: Id<Node>,
        message: &Message,
    ) -> Result<(), Violation> {
        self.named("secrets", secrets::sent(view, node, message))
    }

    /// After an entry was applied: its effect on clients at the nodes that managers can reach.
    pub(crate) fn served<'a>(
        &self,
        applied: &Applied,
        now: Time,
        heard: impl Iterator<Item = &'a Agent>,
    ) -> Result<(), Violation> {
        self.named("awake", awake::check(applied, now, heard))
    }

    /// At the end of a moment.
    pub(crate) fn ticked(
        &mut self,
        view: &View,
        now: Time,
        agents: &BTreeMap<Id<Node>, Agent>,
        rest: Rest,
    ) -> Result<(), Violation> {
        let checked = self.runs.check(view, now, agents);
        self.named("runs", checked)?;
        if let Rest::Since(time) = rest {
            let moved = self.rested.0 != view.version();
            if moved || time.since(self.rested.1) >= REST_LOOK {
                self.rested = (view.version(), time);
                self.named("deadlines", deadlines::at_rest(view, time))?;
                self.named("history", history::at_rest(view))?;
                self.named("reservations", reservations::at_rest(view))?;
                self.named("explained", explained::at_rest(view))?;
                self.named("autoscaling", autoscaling::at_rest(view))?;
                self.named("schedules", schedules::at_rest(view, time))?;
                self.named("tenants", tenants::at_rest(view, time))?;
            }
        }
        Ok(())
    }

    /// Skips a period in which nothing happened.
    pub(crate) fn sleep(&mut self, by: Duration) {
        self.runs.sleep(by);
    }

    pub(crate) fn named(&self, invariant: &'static str, checked: Checked) -> Result<(), Violation> {
        match checked {
            Err(what) if !self.without.iter().any(|left_out| left_out == invariant) => {
                Err(Violation::new(invariant, what))
            }
            _ => Ok(()),
        }
    }
}

/// The config by which a service's tasks are replaced now.
fn config(service: &Service) -> Option<&UpdateConfig> {
    let update = service.update_status.as_ref().map(|status| status.state);
    let back = matches!(
        update,
        Some(
            UpdateState::RollbackStarted
                | UpdateState::RollbackPaused
                | UpdateState::RollbackCompleted
        )
    );
    if back { service.spec.rollback.as_ref() } else { service.spec.update.as_ref() }
}

/// Which of two tasks of a service comes first now.
fn order(view: &View, service: &Service) -> UpdateOrder {
    service.update_order(config(service), view.compat())
}

/// Whether two tasks in a slot of the service may be wanted: it is or was replaced start-first.
fn overlaps(view: &View, service: &Service) -> bool {
    let first = |config: Option<&UpdateConfig>| {
        service.update_order(config, view.compat()) == UpdateOrder::StartFirst
    };
    let specs = service.history.iter().map(|revision| &revision.spec);
    let mut specs = specs.chain(&service.previous).chain([&service.spec]);
    // A task that moves to a better place may run beside the one it takes over from, too.
    specs.any(|spec| {
        first(spec.update.as_ref()) || first(spec.rollback.as_ref()) || spec.options().rebalance
    })
}

/// The other tasks in a task's slot.
pub(crate) fn others<'a>(view: &'a View, task: &Task) -> impl Iterator<Item = &'a Task> {
    let id = task.id;
    view.tasks_in(task.service, task.slot).filter(move |other| other.id != id)
}

/// Whether the service's tenant may have been suspended or removed when the entry was decided.
fn may_be_suspended(applied: &Applied, service: Id<Service>) -> bool {
    let view = &applied.after;
    let Some(stack) = view.service(service).map(|service| &service.meta.stack) else {
        return false;
    };
    let is_active = view.tenant(stack).is_some_and(|tenant| !tenant.suspended)
        && view.record_meta::<Tenant>(stack).is_some_and(|meta| meta.version <= applied.seen);
    !stack.is_empty() && stack != crate::operator::STACK && !is_active
}

/// Whether a node lost its tasks: it is gone or down.
fn is_lost(view: &View, node: Id<Node>) -> bool {
    view.node(node).is_none_or(|node| node.status.state == skep_api::NodeState::Down)
}

/// A task's display name.
pub(crate) fn name(view: &View, task: &Task) -> String {
    place(view, task.service, task.slot) + &format!(" {}", task.id)
}

fn place(view: &View, service: Id<Service>, slot: Slot) -> String {
    let name = view.service(service).map_or("a removed service", |s| s.spec.name.as_str());
    format!("{name}.{slot}")
}
