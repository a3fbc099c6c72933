//! Checks that a cluster without faults has reached every service's desired state.
//!
//! A service may fall short if the user can see why: a task is pending with a reason,
//! the restart policy gave a slot up, the image is unavailable, an update is paused, a node has
//! rolled it back, or a stage has nothing to observe or waits for its promotion.

use std::collections::{BTreeMap, BTreeSet};

use skep_api::{
    Availability, Id, LoadMetric, Mode, Node, NodeState, RestartCondition, Service, Slot, Task,
    TaskState, Time, UpdateState,
};
use skep_manager_core::{
    HoldReason, View, is_up_to_date, rollout_status, target, unmet_dependencies,
};

use crate::agent::Agent;
use crate::clients::NANO_CPUS_PER_REQUEST;
use crate::operator::is_password_file;
use crate::sandbox::Image;

/// A deviation from the desired state.
pub(crate) struct Unmet {
    pub(crate) invariant: &'static str,
    pub(crate) what: String,
}

impl Unmet {
    fn new(what: String) -> Option<Self> {
        Some(Self { invariant: "converge", what })
    }

    pub(crate) fn restless() -> Self {
        Self { invariant: "converge", what: "managers never come to rest".to_owned() }
    }
}

/// A remaining deviation, if there is one.
pub(crate) fn unmet(
    view: &View,
    now: Time,
    agents: &BTreeMap<Id<Node>, Agent>,
    was_restored: bool,
) -> Option<Unmet> {
    for node in view.nodes() {
        if node.status.state != NodeState::Ready {
            let name = &node.description.hostname;
            return Unmet::new(format!("node {name} is {}", node.status.state.name()));
        }
    }
    for task in view.tasks() {
        if view.service(task.service).is_none() {
            return Unmet::new(format!("{} of a removed service is there still", task.id));
        }
    }
    if let Err(what) = crate::invariants::routes_converged(view, agents) {
        return Some(Unmet { invariant: "routes", what });
    }
    let can_start = |it: &&Service| !awaits_failed_migration(view, it, was_restored);
    nodes_run_what_is_wanted(view, agents)
        .or_else(|| {
            view.services().filter(can_start).find_map(|service| service_unmet(view, service))
        })
        .or_else(|| view.services().find_map(|service| scale_unmet(service, agents)))
        .or_else(|| {
            let mut scalable = view.services().filter(|s| s.scale_to_zero().is_some());
            let used = |id| agents.values().any(|agent| agent.clients.used(now).any(|u| u.0 == id));
            scalable.find_map(|service| idle_unmet(view, service, used(service.id)))
        })
}

/// The existing sandboxes match the managers' view.
fn nodes_run_what_is_wanted(view: &View, agents: &BTreeMap<Id<Node>, Agent>) -> Option<Unmet> {
    for (id, agent) in agents {
        let worker = agent.worker.as_ref()?;
        // A stand-in runs for as long as no task of its slot can.
        let is_needed = |id: Id<Task>| {
            let original = worker.wanted().original_of(id).and_then(|id| view.task(id));
            original.is_some_and(|it| {
                view.tasks_in(it.service, it.slot).all(|it| it.status.state != TaskState::Running)
            })
        };
        let runs: BTreeSet<Id<Task>> = worker.running().filter(|id| !is_needed(*id)).collect();
        let listed = view.tasks_on(*id).filter(|task| task.status.state == TaskState::Running);
        let believed: BTreeSet<Id<Task>> = listed.map(|task| task.id).collect();
        // A standing task has no sandbox between its runs.
        let rests =
            |id: &Id<Task>| view.task(*id).is_some_and(|it| it.is_standing() && it.is_wanted());
        if !runs.symmetric_difference(&believed).all(rests) {
            let name = &agent.description.hostname;
            return Unmet::new(format!("{name} runs {runs:?}, managers believe {believed:?}"));
        }
        let keeps_secrets = |task: &&Task| {
            task.is_active()
                || (worker.wanted().is_in_owned_slot(task.id)
                    && crate::invariants::may_run(view, task))
        };
        for secret in view.secrets().filter(|secret| !is_password_file(secret)) {
            let named = view.tasks_on(*id).filter(keeps_secrets).any(|task| {
                let spec = view.spec_of(task);
                let mut all = spec.iter().flat_map(|spec| &spec.task.component.secrets);
                all.any(|reference| reference.id == secret.id)
            });
            if worker.knows(secret.id) != named {
                let (name, secret) = (&agent.description.hostname, &secret.spec.name);
                return Unmet::new(format!("{name} and secret {secret}: named there: {named}"));
            }
        }
    }
    None
}

/// An autoscaled service has the tasks that its load needs, and at most a third more.
fn scale_unmet(service: &Service, agents: &BTreeMap<Id<Node>, Agent>) -> Option<Unmet> {
    let policy = service.spec.autoscale().filter(|_| !service.is_asleep())?;
    let open: u64 = agents.values().map(|agent| agent.clients.open(service.id)).sum();
    let load = if policy.metric == LoadMetric::Cpu { open * NANO_CPUS_PER_REQUEST } else { open };
    let needed = load.div_ceil(policy.target).clamp(policy.floor(), policy.max);
    let update = service.update_status.as_ref().map(|status| status.state);
    let is_updating = matches!(update, Some(UpdateState::Updating | UpdateState::RollbackStarted));
    let tasks = service.replicas()?;
    if tasks < needed || (tasks > needed + needed / 3 && !is_updating) {
        return Unmet::new(format!("{} has {tasks} tasks and needs {needed}", service.spec.name));
    }
    None
}

/// An idle service scales to zero, unless it must first prove that it runs.
fn idle_unmet(view: &View, service: &Service, is_used: bool) -> Option<Unmet> {
    let name = &service.spec.name;
    let mut slots = view.tasks_of(service.id).map(|task| task.slot);
    match (is_used, service.is_asleep()) {
        (true, true) => Unmet::new(format!("{name} sleeps, and somebody uses it")),
        (false, false) if !slots.any(|slot| is_explained(view, service, slot)) => {
            Unmet::new(format!("{name} does not sleep, and nobody uses it"))
        }
        _ => None,
    }
}

fn service_unmet(view: &View, service: &Service) -> Option<Unmet> {
    // It never converges. The invariant `schedules` checks its progress.
    if service.spec.is_scheduled() {
        return None;
    }
    let slots: Vec<Slot> = match service.spec.mode {
        Mode::Replicated { replicas } => {
            return replicated(view, service, service.replicas().unwrap_or(replicas));
        }
        Mode::ReplicatedJob { total_completions, .. } => {
            (0..total_completions).map(Slot::Number).collect()
        }
        Mode::Global | Mode::GlobalJob => {
            let takes = view.nodes().filter(|node| is_eligible(service, node));
            takes.map(|node| Slot::Node(node.id)).collect()
        }
    };
    let is_job = matches!(service.spec.mode, Mode::ReplicatedJob { .. } | Mode::GlobalJob);
    for slot in &slots {
        let done = view.tasks_in(service.id, *slot).any(|task| match is_job {
            true => is_current(service, task) && task.status.state == TaskState::Complete,
            false => runs(view, service, task),
        });
        if !done && !is_explained(view, service, *slot) {
            return Unmet::new(format!("{}.{slot} has no task that does it", service.spec.name));
        }
    }
    let strays = view.tasks_of(service.id).filter(|task| {
        let live = task.is_wanted() && !task.status.state.is_terminal();
        // A paused node keeps what it has.
        live && !slots.contains(&task.slot)
            && !on_paused(view, task)
            && !is_spared(view, service, task.slot)
    });
    let stray = strays.into_iter().next()?;
    Unmet::new(format!(
        "{} has a task in {}, which it does not need",
        service.spec.name, stray.slot
    ))
}

/// Whether a node keeps its task because of a pin, or of an update that cannot finish.
fn is_spared(view: &View, service: &Service, slot: Slot) -> bool {
    target(view, service, slot).hold.is_some() && is_explained(view, service, slot)
}

fn is_current(service: &Service, task: &Task) -> bool {
    service.job.is_none_or(|job| job.iteration == task.job_iteration)
}

fn on_paused(view: &View, task: &Task) -> bool {
    let node = task.home().and_then(|node| view.node(node));
    node.is_some_and(|node| node.spec.availability == Availability::Pause)
}

fn replicated(view: &View, service: &Service, replicas: u64) -> Option<Unmet> {
    let name = &service.spec.name;
    let mut slots: BTreeSet<Slot> = BTreeSet::new();
    for task in view.tasks_of(service.id) {
        if task.desired != TaskState::Remove {
            slots.insert(task.slot);
        }
    }
    for slot in &slots {
        let tasks = || view.tasks_in(service.id, *slot);
        if tasks().filter(|task| task.is_wanted()).count() > 1
            && !is_explained(view, service, *slot)
        {
            return Unmet::new(format!("{name}.{slot} has two tasks"));
        }
        if !tasks().any(|task| runs(view, service, task)) && !is_explained(view, service, *slot) {
            return Unmet::new(format!("{name}.{slot} has no running task, and nobody says why"));
        }
    }
    if slots.len() as u64 != replicas {
        return Unmet::new(format!("{name} has {} slots and wants {replicas}", slots.len()));
    }
    let update = service.update_status.as_ref().map(|status| status.state);
    let under_way = matches!(update, Some(UpdateState::Updating | UpdateState::RollbackStarted));
    // Without replicas, it has no task that could prove its version.
    let is_idle = replicas == 0 && rollout_status(view, service, view.time()).state == "blocked";
    if under_way && !is_idle && slots.iter().all(|slot| !is_explained(view, service, *slot)) {
        return Unmet::new(format!("{name} is being updated still"));
    }
    None
}

/// Whether the task is what its service wants, and runs.
fn runs(view: &View, service: &Service, task: &Task) -> bool {
    task.is_wanted()
        && task.status.state == TaskState::Running
        && is_up_to_date(view, service, task)
}

/// Whether a first start waits for a migration that shows its failure, after a restore or an interruption.
fn awaits_failed_migration(view: &View, service: &Service, was_restored: bool) -> bool {
    let awaited = unmet_dependencies(view, service);
    let awaited = awaited.iter().filter_map(|name| view.service_named(name));
    let mut runs = awaited.flat_map(|job| view.tasks_of(job.id));
    let counts = |task: &Task| was_restored || task.status.message == "interrupted";
    service.previous.is_none() && runs.any(|it| it.status.state == TaskState::Failed && counts(it))
}

/// Whether the user can see why a slot is not in its desired state.
fn is_explained(view: &View, service: &Service, slot: Slot) -> bool {
    let paused = service.update_status.as_ref().is_some_and(|status| {
        let paused = matches!(status.state, UpdateState::Paused | UpdateState::RollbackPaused);
        paused && !status.message.is_empty()
    });
    // Slots of a global service are no part of an update, nor are those of others that wait behind
    // one which waits for a place.
    let waits = |task: &Task| {
        let state = task.status.state;
        task.is_wanted() && state <= TaskState::Pending && !task.status.err.is_empty()
    };
    let updating = service.update_status.as_ref().is_some_and(|status| {
        matches!(status.state, UpdateState::Updating | UpdateState::RollbackStarted)
    });
    // The slots of a job wait for their turn.
    let queues = service.spec.mode.is_job();
    let blocked = (updating || queues)
        && view.tasks_of(service.id).any(|task| waits(task) || is_unavailable(view, task));
    let mut awaited =
        unmet_dependencies(view, service).into_iter().filter_map(|name| view.service_named(&name));
    paused
        || (matches!(
            target(view, service, slot).hold,
            Some(HoldReason::Pinned | HoldReason::RolledBack)
        ) && view.tasks_in(service.id, slot).any(|it| it.status.state == TaskState::Running))
        || awaited.any(|other| view.tasks_of(other.id).any(waits))
        || blocked
        || (updating
            && matches!(
                rollout_status(view, service, view.time()).state,
                "blocked" | "awaiting_promotion"
            ))
        || view.tasks_in(service.id, slot).any(|task| waits(task) || is_unavailable(view, task))
        || gave_up(view, service, slot)
        || view.tasks_in(service.id, slot).any(|task| {
            task.spec_version == service.spec_version
                && task.status.verdict == Some(skep_api::Verdict::RolledBack)
                && crate::invariants::others(view, task)
                    .any(|it| it.status.state == TaskState::Running)
        })
}

/// Whether the task's image is unavailable.
fn is_unavailable(view: &View, task: &Task) -> bool {
    let spec = view.spec_of(task);
    spec.is_some_and(|spec| Image::parse(&spec.task.component.image).0 == Image::Missing)
}

/// Whether the policy declines to restart the slot's newest task.
fn gave_up(view: &View, service: &Service, slot: Slot) -> bool {
    let newest = view.tasks_in(service.id, slot).max_by_key(|task| (task.meta.created_at, task.id));
    let Some(task) = newest.filter(|task| task.status.state.is_terminal()) else {
        return false;
    };
    let Some(spec) = view.spec_of(task) else { return false };
    let policy = &spec.task.restart;
    match policy.condition {
        RestartCondition::None => true,
        RestartCondition::OnFailure if task.status.state == TaskState::Complete => true,
        _ => policy.max_attempts > 0,
    }
}

/// Whether a global service needs a task on the node.
fn is_eligible(service: &Service, node: &Node) -> bool {
    let zone = node.spec.labels.get("zone").map_or("", String::as_str);
    let holds = |constraint: &String| {
        let words: Vec<&str> = constraint.split_whitespace().collect();
        match words.as_slice() {
            [_, "==", value] => zone == *value,
            [_, _, value] => zone != *value,
            _ => true,
        }
    };
    node.spec.availability == Availability::Active
        && service.spec.task.placement.constraints.iter().all(holds)
}
