//! Admission for update windows and locks. [`crate::query::targets::guard`] describes their effect.

use skep_api::{
    Compat, Error, ErrorKind, Id, Mode, Node, NodeState, Note, ReadinessReport, Result,
    ServiceSpec, Slot, Task, UpdateGuard, UpdateWindow,
};

use super::pin::{PinOutcome, services_of};
use crate::query::targets::guard;
use crate::query::updates::replaces_tasks;
use crate::state::{Change, Readiness, UpdateOverride, View, not_found, warnings};
use crate::write::upgrade;

pub(super) fn check(view: &View, spec: &ServiceSpec) -> Result<()> {
    let window = spec.has_option(UpdateWindow::LABEL).then_some(UpdateWindow::LABEL);
    let lock = spec.options().update_lock.map(|_| UpdateGuard::LOCK_LABEL);
    let Some(label) = window.or(lock) else { return Ok(()) };
    let (rule, hint) = if spec.mode.is_job() {
        ("does not apply to a job", "remove it; an update lets a scheduled run finish")
    } else if spec.mode != Mode::Global {
        ("needs a global service", "use `mode: global`, and select its nodes with a constraint")
    } else if !spec.options().stays_on_disconnect {
        (
            "needs `stay_on_disconnect`, because an outage would otherwise replace the task",
            "add `stay_on_disconnect: true` to `x-skep`, or the label skep.stay_on_disconnect=true",
        )
    } else if view.compat() == Compat::Swarm {
        ("does not work with `--compat=swarm`", "remove it")
    } else {
        return Ok(());
    };
    Err(Error::invalid(format!("label {label} {rule}")).hint(hint))
}

/// A notice for each update in `changes` that has to wait for windows. Clients that do not follow a
/// roll-out, or follow it by Docker's rules, would otherwise take it for complete.
pub(crate) fn window_notices(view: &View, changes: &[Change]) -> Vec<Note> {
    let notices = changes.iter().filter_map(Change::written_service).filter_map(|next| {
        let (name, window) = (&next.spec.name, next.spec.labels.get(UpdateWindow::LABEL)?);
        let is_outdated =
            |it: &Task| view.spec_of(it).is_some_and(|it| replaces_tasks(it, &next.spec));
        view.tasks_of(next.id)
            .any(|it| it.is_active() && is_outdated(it))
            .then(|| warnings::update_window(name, window))
    });
    notices.collect()
}

/// The change that stores a node's report, if it has news. Other nodes' services are ignored.
pub fn admit_readiness_report(
    view: &View,
    node: Id<Node>,
    mut services: ReadinessReport,
) -> Result<Option<Change>> {
    let key = node.to_string();
    services.retain(|id, _| view.newest_in(*id, Slot::Node(node)).is_some());
    let stored = view.get::<Readiness>(&key);
    if services.is_empty() && stored.is_none_or(|it| it.services.is_empty()) {
        return Ok(None);
    }
    let Some(node) = view.node(node).filter(|it| it.status.state == NodeState::Ready) else {
        return Err(Error::new(ErrorKind::Unavailable, format!("node {key} has no session")));
    };
    let record = Readiness { since: node.status.since, services };
    Ok((stored != Some(&record)).then(|| view.put_record(&key, "", &record)))
}

/// Admits that the waiting updates of `stack`, or all, disregard a node's windows and locks.
pub fn admit_update_now(view: &View, node: Id<Node>, stack: Option<&str>) -> Result<PinOutcome> {
    let (key, slot) = (node.to_string(), Slot::Node(node));
    let node = view.node(node).ok_or_else(|| not_found("node", &key))?;
    let mut record = view.get::<UpdateOverride>(&key).cloned().unwrap_or_default();
    record.services.retain(|id, it| view.service(*id).is_some_and(|of| of.spec_version.0 == it.0));
    let mut outcome = PinOutcome::default();
    for service in services_of(view, stack)? {
        let is_offered = view.offered_to(node.id).any(|(it, _)| it.id == service.id);
        if is_offered || guard::is_deferred(view, service.id, slot) {
            let started =
                view.tasks_in(service.id, slot).filter(|it| it.status.started_at.is_some());
            let tasks =
                started.filter(|it| !is_offered || !it.is_wanted()).map(|it| it.id).collect();
            record.services.insert(service.id, (service.spec_version.0, tasks));
            outcome.services.push(service.spec.name.clone());
        }
    }
    if !outcome.services.is_empty() {
        outcome.changes.push(view.put_record(&key, "", &record));
    }
    if let Some(upgrade) = upgrade::override_guards(view, node).filter(|_| stack.is_none()) {
        outcome.services.push(format!("Skep {}", upgrade.version));
        outcome.changes.push(upgrade.put(view));
    }
    Ok(outcome.for_node(node))
}
