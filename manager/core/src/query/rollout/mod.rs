//! Keeps a service's previous version available until an update is over.
//!
//! A write that replaces a service's tasks also writes a [`Rollout`] record, which names the last
//! version that was rolled out completely. The store keeps that spec as long as the record.
//!
//! | the update | a task that fills a slot, or follows another, has |
//! |---|---|
//! | has no stages and is in progress | the new version, as in Swarm |
//! | has stages or is paused, and has not reached the slot | the previous version |
//! | ... and has reached the slot | the new version |
//! | is paused, and the slot lost its node before the new version ran well | the previous version |
//! | is paused, the node rejected the new version, and the slot has no other task | the previous version |
//! | is paused, and has found the slot [no node](unplaced) | the previous version |
//! | may only use the nodes of its stages, and none of those can take a replica | the previous version |
//! | has opened its last stage, and the slot is a new replica | the new version |
//!
//! [`crate::write::decide::stages`] decides which slots an update with stages reaches.

pub(crate) mod failed_requests;
#[cfg(test)]
mod tests;
pub(crate) mod unplaced;

use std::sync::Arc;

use skep_api::{
    Compat, Id, Node, Origin, PortConfig, PublishMode, Service, ServiceSpec, Slot, SpecVersion,
    StartConditions, Task, Time, UpdateFailureAction, UpdateState, Workload,
};

use crate::query::constraint::Constraint;
use crate::query::live::connectivity;
use crate::query::nodes::{is_ready, suits_version};
use crate::query::outdated::{Difference, Outdated, is_up_to_date, tasks_differ};
use crate::query::targets::{self, target};
use crate::query::tasks::{Fate, fate};
use crate::state::{Change, Pin, Rollout, View, networks};

/// The failed slots that later stages disregard. Each adds 30 bytes to the record.
const ACCEPTED_MAX: usize = 2_000;

impl Rollout {
    /// The record of a service's update, unless that is over.
    pub(crate) fn of<'a>(view: &'a View, service: &Service) -> Option<&'a Self> {
        let is_over = service.update_state().is_some_and(UpdateState::is_over);
        view.get_by_id::<Self>(service.id).filter(|record| {
            !is_over
                && record.previous() != service.spec_version
                && view.spec(service.id, record.previous()).is_some()
        })
    }

    /// The record of an update that goes by stages. A rollback does not.
    pub(crate) fn staged<'a>(view: &'a View, service: &Service) -> Option<&'a Self> {
        let goes_forward = matches!(
            service.update_state(),
            None | Some(UpdateState::Updating | UpdateState::Paused)
        );
        Self::of(view, service)
            .filter(|_| goes_forward && !view.service_settings(service).stages.is_empty())
    }

    /// The record of an update that keeps slots on the previous version.
    pub(crate) fn holding<'a>(view: &'a View, service: &Service) -> Option<&'a Self> {
        if !is_paused(service) {
            return Self::staged(view, service);
        }
        Self::staged(view, service).or_else(|| {
            let record = Self::of(view, service).filter(|_| view.compat() == Compat::Skep)?;
            // Earlier releases allowed removing these while the update was in progress.
            is_whole(view, view.spec(service.id, record.previous())?).then_some(record)
        })
    }

    /// Whether the write of the service has yet to follow: a large request spans several entries.
    pub(crate) const fn is_ahead_of(&self, service: &Service) -> bool {
        self.first > service.spec_version.0
    }

    /// Whether a task has the new version. The ended tasks of an earlier attempt do not count.
    pub(crate) fn is_new(&self, outdated: &Outdated<'_>, task: &Task) -> bool {
        (task.spec_version.0 >= self.first || task.is_wanted()) && !outdated.is_outdated(task)
    }

    /// Whether a node meets the constraints of the previous version, and offers its serial ports.
    fn suited(&self, view: &View, service: &Service, node: &Node) -> bool {
        suits_version(view, service.id, self.previous(), node)
    }

    pub(crate) fn accepts_failure_of(&self, slot: Slot) -> bool {
        !self.accepted.is_empty() && self.accepted.contains(&slot.to_string())
    }

    /// The record with `stage` open since `now`, and the `failed` slots accepted.
    pub(crate) fn opening(&self, stage: usize, now: Time, failed: &[&Task]) -> Self {
        let mut accepted = self.accepted.clone();
        let room = ACCEPTED_MAX.saturating_sub(accepted.len());
        accepted.extend(failed.iter().take(room).map(|task| task.slot.to_string()));
        Self {
            stage,
            opened_at: now,
            watched_since: None,
            passed: false,
            halted: None,
            accepted,
            requests: self.requests.for_next_stage(),
            ..self.clone()
        }
    }

    pub(crate) fn put(&self, view: &View, service: &Service) -> Change {
        view.put_record(&service.id.to_string(), &service.meta.stack, self)
    }
}

/// Whether the secrets, configs and networks of `spec` still exist.
pub(crate) fn is_whole(view: &View, spec: &ServiceSpec) -> bool {
    let component = &spec.task.component;
    component.secrets.iter().all(|it| view.secret(it.id).is_some())
        && component.configs.iter().all(|it| view.config(it.id).is_some())
        && networks(spec).all(|id| view.network(id).is_some())
}

/// The previous version, if the update keeps `slot` on it.
pub(crate) fn held_version(
    view: &View,
    service: &Service,
    slot: Slot,
    last: Option<&Task>,
) -> Option<SpecVersion> {
    let Some(record) = Rollout::holding(view, service) else {
        return unplaced::held_version(view, service, slot);
    };
    let is_halted = is_paused(service) || record.halted.is_some();
    let is_replica = slot.node().is_none();
    let outdated = Outdated::new(view, service);
    let falls_back = match last.filter(|task| record.is_new(&outdated, task)) {
        None => {
            let is_last_stage = record.stage + 1 == view.service_settings(service).stages.len();
            is_halted || !is_replica || !is_last_stage || last.is_some()
        }
        Some(last) if unplaced::is_stranded(view, service, last) => true,
        Some(last) if fate(last) == Fate::Rejected => {
            is_halted && !view.tasks_in(service.id, slot).any(Task::is_active)
        }
        Some(last) if fate(last) != Fate::Moved => false,
        Some(last) => {
            let ran_well = last.status.started_at.is_some()
                && last.status.failures == 0
                && last.origin != Origin::Restart;
            let has_no_node = |stages: Vec<Constraint<'_>>| {
                let mut nodes = view.nodes().filter(|node| is_ready(node));
                !nodes.any(|node| stages.iter().any(|stage| stage.holds(node)))
            };
            (is_halted && !ran_well)
                || (is_replica && stage_nodes(view, last).is_some_and(has_no_node))
        }
    };
    falls_back.then(|| record.previous())
}

/// The previous spec of a service whose update is not over. Its image must stay available.
pub(crate) fn previous_spec<'a>(view: &'a View, service: &Service) -> Option<&'a Arc<ServiceSpec>> {
    view.spec(service.id, Rollout::of(view, service)?.previous())
}

/// The previous spec, while new tasks are created from it.
pub(crate) fn held_spec<'a>(view: &'a View, service: &Service) -> Option<&'a Arc<ServiceSpec>> {
    view.spec(service.id, Rollout::holding(view, service)?.previous())
}

/// Whether a node of a global service would get the previous version, which cannot run there.
pub(crate) fn has_no_version(view: &View, service: &Service, node: &Node) -> bool {
    let slot = Slot::Node(node.id);
    let is_unfit = |version| {
        version != service.spec_version && !suits_version(view, service.id, version, node)
    };
    Rollout::holding(view, service).is_some_and(|record| !record.suited(view, service, node))
        && is_unfit(target(view, service, slot).version)
        && Pin::of(view, service.id, slot).is_none()
        && crate::query::updates::kept(view, service, slot).is_none()
}

/// Whether only the new constraints or serial ports exclude a node, and the update has paused or
/// has stages left.
pub(crate) fn keeps_node(view: &View, service: &Service, node: &Node) -> bool {
    // The end of the last stage empties such slots, which must not be filled again.
    let is_withdrawn = |record: &Rollout| {
        record.watched_since.is_some()
            && record.stage + 1 == view.service_settings(service).stages.len()
            && !is_paused(service)
            && !view.tasks_in(service.id, Slot::Node(node.id)).any(Task::is_wanted)
    };
    Rollout::holding(view, service)
        .is_some_and(|record| record.suited(view, service, node) && !is_withdrawn(record))
}

/// The record of the update whose previous version `task` has. Its tasks may have an earlier spec
/// version, for example if the service was scaled since.
fn of_previous<'a>(view: &'a View, task: &Task) -> Option<&'a Rollout> {
    let record = Rollout::of(view, view.service(task.service)?)?;
    let previous = view.spec(task.service, record.previous())?;
    let is_same =
        task.spec_version <= record.previous() && !tasks_differ(previous, view.spec_of(task)?);
    is_same.then_some(record)
}

/// Whether `task` has the previous version of an update that is not over.
pub(crate) fn is_previous(view: &View, task: &Task) -> bool {
    of_previous(view, task).is_some()
}

/// What `task` must show before it runs, so that a fault fails its update. The fields that this reads
/// change only together with the service, which assignments follow.
pub(crate) fn start_conditions(view: &View, task: &Task) -> StartConditions {
    let of_update = |service: &Service| {
        let is_new = matches!(service.update_state()?, UpdateState::Updating | UpdateState::Paused)
            && view.compat() == Compat::Skep
            && is_up_to_date(view, service, task);
        let tolerated = Rollout::of(view, service).filter(|_| is_new)?.tolerated;
        // Such an update would wait forever for a task that neither starts nor ends.
        let never_fails = service.spec.update.as_ref().is_some_and(|it| {
            it.failure_action == UpdateFailureAction::Continue || it.max_failure_ratio >= 1.0
        });
        Some(StartConditions {
            usable_check: !tolerated.unusable_check,
            listeners: !tolerated.missing_listener && !never_fails,
        })
    };
    view.service(task.service).and_then(of_update).unwrap_or_default()
}

/// What the image of `task` is, as far as managers know.
pub(crate) fn workload<'a>(view: &'a View, task: &Task) -> Option<&'a Workload> {
    if let Some(kept) = Pin::of_task(view, task).and_then(|pin| pin.workload.as_ref()) {
        return Some(&kept.0);
    }
    match of_previous(view, task) {
        Some(record) => record.workload.as_ref().map(|kept| &kept.0),
        None => view.service(task.service)?.workload.as_ref(),
    }
}

/// The workload that decides the default order for `task`. That of an overtaken version is not
/// stored, so the previous version's stands in if the newest image was not found.
pub(crate) fn likely_workload(view: &View, task: &Task) -> Option<Workload> {
    let previous = || Some(Rollout::of(view, view.service(task.service)?)?.workload.clone()?.0);
    workload(view, task).cloned().or_else(previous)
}

/// What the image of `spec` is, if that is the previous version's image.
pub(crate) fn restored_workload(
    view: &View,
    service: &Service,
    spec: &ServiceSpec,
) -> Option<Workload> {
    let is_same = previous_spec(view, service)?.task.component.image == spec.task.component.image;
    Some(Rollout::of(view, service)?.workload.clone().filter(|_| is_same)?.0)
}

/// The ports of a new task, if they are not its service's: the previous version has its own host
/// ports, and those ingress ports that are still open.
pub(crate) fn own_ports(view: &View, service: &Service, task: &Task) -> Option<Vec<PortConfig>> {
    let is_older = task.spec_version != service.spec_version;
    let spec = view.spec_of(task).filter(|it| is_older && it.endpoint != service.spec.endpoint)?;
    let given = |port: &PortConfig| match port.mode {
        PublishMode::Host => Some(port.clone()),
        PublishMode::Ingress => {
            let mut current = service.endpoint.spec.ports.iter().zip(&service.endpoint.ports);
            let (_, given) = current.find(|(stated, _)| {
                *stated == port || succeeds(service, &spec.endpoint.ports, port, stated)
            })?;
            Some(PortConfig { target: port.target, ..given.clone() })
        }
    };
    let dropped = connectivity::dropped_ports(view, service).into_iter();
    let kept = dropped.filter(|port| connectivity::keeps_port(view, task, port));
    (is_previous(view, task) || targets::hold(view, service, task.slot).is_some())
        .then(|| spec.endpoint.ports.iter().filter_map(given).chain(kept).collect())
}

/// Whether the port `new` of a service takes the place of `old`, which is one of an earlier version's
/// `ports`. It has another target or number, or both if each version has only that port.
pub(crate) fn succeeds(
    service: &Service,
    ports: &[PortConfig],
    old: &PortConfig,
    new: &PortConfig,
) -> bool {
    let mut current = service.spec.endpoint.ports.iter().chain(&service.endpoint.ports);
    let is_only = ports.len() == 1 && service.spec.endpoint.ports.len() == 1;
    PortConfig { published: new.published, target: new.target, ..old.clone() } == *new
        && ((old.published != 0 && old.published == new.published)
            || ((old.target == new.target || is_only) && current.all(|port| port != old)))
}

/// The constraints of which the node of a replica with the new version must meet one. `None` once
/// a stage with a size is open, which may use any node.
pub(crate) fn stage_nodes<'a>(view: &'a View, task: &Task) -> Option<Vec<Constraint<'a>>> {
    let service = view.service(task.service).filter(|_| task.slot.node().is_none())?;
    let record = Rollout::staged(view, service).filter(|it| task.spec_version.0 >= it.first)?;
    let open = view.spec_settings(service.id, service.spec_version)?.stages.get(..=record.stage)?;
    open.iter().map(|stage| Constraint::parse(stage.constraint.as_deref()?).ok()).collect()
}

/// Removes the record of an update that is over, or that replaces no task. An update that is due
/// must have begun.
pub(crate) fn clean_up(view: &View, id: Id<Service>) -> Option<Change> {
    let record = view.get_by_id::<Rollout>(id)?;
    let is_needed = view.service(id).is_some_and(|service| {
        let outdated = Outdated::new(view, service);
        // If all tasks stay on offline nodes, the update begins only when one returns.
        let waits = || view.tasks_of(id).any(|task| task.is_wanted() && outdated.is_outdated(task));
        record.is_ahead_of(service)
            || ((service.update_state().is_some() || waits())
                && Rollout::of(view, service).is_some()
                && outdated.difference(record.previous()) == Difference::Task)
    });
    if is_needed { None } else { view.remove_record::<Rollout>(&id.to_string()) }
}

/// The services whose update or rollback has paused, and may have left slots on the previous version.
pub(crate) fn paused(view: &View) -> impl Iterator<Item = &Service> {
    view.services_with::<Rollout>()
        .filter_map(move |id| view.service(id))
        .filter(|service| is_paused(service))
}

pub(crate) fn is_paused(service: &Service) -> bool {
    matches!(service.update_state(), Some(UpdateState::Paused | UpdateState::RollbackPaused))
}
