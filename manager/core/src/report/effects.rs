//! Describes a user's write from its changes, so that a confirmation and a result cannot differ from it.
//!
//! The sentences hold before and after the write. They have no counts of tasks, which would outdate a
//! confirmation whenever a task restarts.

use std::collections::BTreeSet;

use skep_api::{
    Availability, Node, NodeRole, Note, Service, ServiceSpec, Tenant, Time, UpdateState,
};

use crate::query::live::retention::applied;
use crate::query::mounts::Mounts;
use crate::query::nodes::{is_meant_for, is_ready};
use crate::query::targets::pin;
use crate::query::updates::{is_rolling_back, replaces_tasks};
use crate::state::{Change, Key, Object, Pin, Rollout, StackRevision, View, name_some};
use crate::write::admit::plan::Plan;
use crate::write::decide::moves::impasse;
use crate::write::decide::outdated_slots;
use crate::write::losses::{Occasion, losses};
use crate::write::revision::changed_values;
use crate::write::stores::sole_data_warnings;
use crate::write::volumes::moves;

/// More than a user reads. The removal of a stack can have thousands.
const CHANGES_MAX: usize = 100;
/// A variable can hold a whole file.
const VALUE_CHARS_MAX: usize = 200;
/// The hexadecimal digits of a digest that lists show.
const DIGEST_CHARS: usize = 12;

/// What a write does, as sentences.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Effects {
    /// Empty if the write changes nothing that a user can see.
    pub changes: Vec<String>,
    /// What it gives up, and the data that it moves or leaves behind.
    pub losses: Vec<String>,
}

impl Effects {
    /// Those of `plan` on the whole swarm's `view`, for a caller that is limited to the stack `scope`.
    pub fn of(view: &View, plan: &Plan, scope: Option<&str>) -> Self {
        let after = applied(view, &plan.changes);
        let (mut changes, mut lost) = (of_tenants(view, &after), plan.losses.clone());
        // The losses of services say that their volumes stay, and a tenant's do not.
        let removes_tenant = view.tenants().any(|it| after.tenant(&it.name).is_none());
        let removes_service = |it: &Change| matches!(it, Change::Remove(Key::Service(_)));
        if lost.is_empty() && !removes_tenant && plan.changes.iter().any(removes_service) {
            lost = losses(view, &plan.changes, Occasion::Update, scope).into_notes();
        }
        let mut seen = BTreeSet::new();
        for change in &plan.changes {
            match change {
                Change::Create(object) => {
                    changes
                        .extend(named(&after, object.key()).map(|it| format!("{it} is created")));
                }
                Change::Remove(key) => {
                    changes.extend(named(view, *key).map(|it| format!("{it} is removed")));
                    if let Key::Node(id) = key {
                        lost.extend(sole_data_warnings(view, *id));
                    }
                }
                Change::Update(Object::Service(it)) if seen.insert(it.id) => {
                    if let Some(specs) = view.service(it.id).zip(after.service(it.id)) {
                        let lines = of_service((view, &after), specs, &plan.changes).into_iter();
                        changes
                            .extend(lines.map(|line| format!("service {}: {line}", it.spec.name)));
                    }
                }
                Change::Update(Object::Node(new)) => {
                    let Some(old) = view.node(new.id) else { continue };
                    changes.extend(of_node(&after, old, new));
                    changes.extend(of_pins(view, &after, new));
                    if is_drained(new) && !is_drained(old) {
                        lost.extend(sole_data_warnings(&after, new.id));
                    }
                }
                _ => {}
            }
        }
        let forgotten = &stacks_with_history(view) - &stacks_with_history(&after);
        changes.extend(forgotten.iter().map(|it| format!("the history of stack {it} is deleted")));
        let rest = changes.len().saturating_sub(CHANGES_MAX);
        changes.truncate(CHANGES_MAX);
        changes.extend((rest > 0).then(|| format!("and {rest} more changes")));
        Self { changes, losses: Note::texts(lost) }
    }
}

/// As in `secret key`. Users do not know records, tasks and audit entries as objects of a write.
fn named(view: &View, key: Key) -> Option<String> {
    let kind = match key {
        Key::Config(id) => view.config(id).map(|_| "config")?,
        Key::Access(_) => "credential",
        Key::Service(_) | Key::Network(_) | Key::Secret(_) | Key::Image(_) | Key::Node(_) => {
            key.parts().0
        }
        Key::Cluster(_) | Key::Task(_) | Key::Authority(_) | Key::Deed(_) => return None,
    };
    // A node has no host name before its first session.
    let name = Some(view.name_of(key)).filter(|name| !name.is_empty());
    Some(format!("{kind} {}", name.map_or_else(|| key.parts().1, str::to_owned)))
}

fn of_service(
    (view, after): (&View, &View),
    (old, new): (&Service, &Service),
    changes: &[Change],
) -> Vec<String> {
    let values = changed_values(view, changes, Key::Service(new.id)).into_iter();
    let mut lines = Vec::from_iter(values.map(|(setting, values)| {
        match values.map(|value| value.as_deref().map(shortened)) {
            [Some(old), Some(new)] => format!("{setting} changes from {old} to {new}"),
            [None, Some(new)] => format!("{setting} is set to {new}"),
            [_, None] => format!("{setting} is removed"),
        }
    }));
    let unforced = |service: &Service| {
        let mut spec = ServiceSpec::clone(&service.spec);
        spec.task.force_update = 0;
        spec
    };
    if lines.is_empty() && unforced(old) != unforced(new) {
        lines.push("its settings change".to_owned());
    }
    let run = |it: &Service| it.job.map(|job| job.iteration);
    // The tasks that a failed update has left running may be those that a rollback wants.
    let keeps_tasks = new.job.is_some()
        || new.replicas() == Some(0)
        || (is_rolling_back(new) && outdated_slots(after, new) == 0);
    if run(old) != run(new) {
        lines.push("it runs again".to_owned());
    } else if replaces_tasks(&old.spec, &new.spec) && !keeps_tasks {
        lines.push("its tasks are replaced".to_owned());
    }
    if old.spec == new.spec {
        lines.extend(of_update((view, after), (old, new)));
    }
    lines
}

/// What a write that keeps the spec does to the update in progress.
fn of_update((view, after): (&View, &View), (old, new): (&Service, &Service)) -> Option<String> {
    let is_paused = |it: &Service| {
        matches!(it.update_state(), Some(UpdateState::Paused | UpdateState::RollbackPaused))
    };
    match Rollout::staged(view, old).zip(Rollout::staged(after, new)) {
        Some((from, to)) if from.stage != to.stage => {
            let (left, opened) = (from.stage + 1, to.stage + 1);
            Some(match from.passed && from.halted.is_none() {
                true => format!("stage {opened} of its roll-out opens"),
                false => format!(
                    "stage {opened} of its roll-out opens, although stage {left} has not passed"
                ),
            })
        }
        Some((from, to)) if from.halted.is_some() && to.halted.is_none() => {
            Some("its roll-out continues, although its last stage has failed".to_owned())
        }
        _ => (is_paused(old) && !is_paused(new)).then(|| "its paused update resumes".to_owned()),
    }
}

/// A value that fits into a sentence. An image keeps the start of its digest.
fn shortened(value: &str) -> String {
    match (value.split_once("@sha256:"), value.char_indices().nth(VALUE_CHARS_MAX)) {
        (Some((name, digest)), _) if digest.bytes().all(|it| it.is_ascii_hexdigit()) => {
            format!("{name}@sha256:{}", &digest[..digest.len().min(DIGEST_CHARS)])
        }
        (_, Some((end, _))) => format!("{}...", &value[..end]),
        _ if value.is_empty() => "an empty value".to_owned(),
        _ => value.to_owned(),
    }
}

fn is_drained(node: &Node) -> bool {
    node.spec.availability == Availability::Drain
}

fn of_node(after: &View, old: &Node, new: &Node) -> Vec<String> {
    let (name, mut lines) = (&new.description.hostname, Vec::new());
    if old.spec.availability != new.spec.availability {
        let [from, to] = [old, new].map(|it| it.spec.availability.name().to_lowercase());
        lines.push(format!("node {name}: availability changes from {from} to {to}"));
    }
    if is_drained(new) && !is_drained(old) {
        lines.extend(of_drain(after, new));
    }
    if old.spec.role != new.spec.role {
        let managers = after.nodes().filter(|it| it.spec.role == NodeRole::Manager).count();
        lines.push(match new.spec.role {
            NodeRole::Manager => {
                format!(
                    "node {name} becomes a manager, and gets the swarm's state with all secrets"
                )
            }
            NodeRole::Worker => format!("node {name} becomes a worker, which has no web UI"),
        });
        lines.push(format!("the quorum becomes {} of {managers} managers", managers / 2 + 1));
    }
    lines
}

/// Each service whose tasks cannot simply go elsewhere has a line of its own.
fn of_drain(after: &View, node: &Node) -> Vec<String> {
    let mut stuck = moves::all(after);
    stuck.retain(|it| it.is_active() && it.from == node.id && impasse(after, it).is_some());
    let (mut lines, mut leaving) = (BTreeSet::new(), BTreeSet::new());
    for task in after.tasks_on(node.id).filter(|it| it.is_active()) {
        let Some(service) = after.service(task.service) else { continue };
        let mounts = Mounts::of(after, task).filter(|_| task.slot.node().is_none());
        let volumes = mounts.map(|it| it.portable_names()).unwrap_or_default();
        let name = &service.spec.name;
        if stuck.iter().any(|it| !it.volumes.is_disjoint(&volumes)) {
            lines.insert(format!("{name} keep running there, because their volumes cannot move"));
        } else if after.nodes().any(|it| is_ready(it) && is_meant_for(after, service, it)) {
            leaving.insert(name.clone());
        } else {
            lines.insert(format!("{name} stop there, and no other node is available"));
        }
    }
    let leaving = name_some(leaving.into_iter()).map(|names| format!("{names} stop there"));
    let host = &node.description.hostname;
    lines.into_iter().chain(leaving).map(|it| format!("node {host}: the tasks of {it}")).collect()
}

fn of_pins(view: &View, after: &View, node: &Node) -> Vec<String> {
    let only_in = |has: &View, lacks: &View| {
        let is_own = |it: &&Pin| {
            it.node == node.id
                && Pin::of(lacks, it.service, skep_api::Slot::Node(node.id)).is_none()
        };
        let services = pin::all(has).filter(is_own).filter_map(|it| has.service(it.service));
        name_some(services.map(|it| it.spec.name.clone()))
    };
    let name = &node.description.hostname;
    let pinned =
        only_in(after, view).map(|it| format!("node {name} is pinned to its version of {it}"));
    let unpinned = only_in(view, after)
        .map(|it| format!("node {name} is unpinned, and follows the updates of {it}"));
    pinned.into_iter().chain(unpinned).collect()
}

fn of_tenants(view: &View, after: &View) -> Vec<String> {
    let describe = |old: &Tenant| {
        let what = match after.tenant(&old.name).map(|new| (old.suspended, new.suspended)) {
            None => "is removed, with its images, volumes and stores on every node",
            Some((false, true)) => {
                "is suspended: its services stop, and its credentials are refused"
            }
            Some((true, false)) => "is resumed",
            Some(_) => return None,
        };
        Some(format!("tenant {} {what}", old.name))
    };
    let expiry = |old: &Tenant| {
        let new = after.tenant(&old.name).filter(|new| new.expires_at_ns != old.expires_at_ns)?;
        let whole_seconds = new.expires_at_ns.map(|at| Time::from_secs(at / 1_000_000_000));
        Some(match whole_seconds {
            Some(at) => format!("tenant {} expires at {at}", old.name),
            None => format!("tenant {} no longer expires", old.name),
        })
    };
    view.tenants().flat_map(|old| [expiry(old), describe(old)]).flatten().collect()
}

fn stacks_with_history(view: &View) -> BTreeSet<&str> {
    view.all::<StackRevision>().filter_map(|(key, _)| Some(key.rsplit_once('/')?.0)).collect()
}

#[cfg(test)]
mod tests {
    use skep_api::NodeSpec;

    use super::*;
    use crate::tests::{Cluster, cluster, set_all};
    use crate::{
        ServiceWrite, TenantRequest, admit_put_tenants, admit_remove_service, admit_update_node,
        admit_update_service,
    };

    fn described(swarm: &Cluster, changes: Vec<Change>) -> Vec<String> {
        Effects::of(&swarm.view(), &changes.into(), None).changes
    }

    fn written(swarm: &Cluster, write: ServiceWrite) -> Vec<String> {
        let view = swarm.view();
        let web = view.service_named("web").unwrap();
        described(swarm, admit_update_service(&view, web.id, web.meta.version, write).unwrap())
    }

    fn updated(swarm: &Cluster, settings: &[&str]) -> Vec<String> {
        let mut spec = ServiceSpec::clone(&swarm.view().service_named("web").unwrap().spec);
        set_all(&mut spec, settings);
        written(swarm, ServiceWrite::Spec(Box::new(spec)))
    }

    #[test]
    fn an_update_names_its_values_and_an_unchanged_spec_has_no_changes() {
        let swarm = cluster("node n1\nsvc web replicas=2 image=web:1\nrun");
        assert_eq!(updated(&swarm, &[]), [""; 0]);
        let scaled = updated(&swarm, &["replicas=3"]);
        assert_eq!(scaled, ["service web: deploy.replicas changes from 2 to 3"]);
        assert_eq!(
            updated(&swarm, &["image=web:2"]),
            [
                "service web: image changes from web:1 to web:2",
                "service web: its tasks are replaced"
            ]
        );
        let web = swarm.view().service_named("web").unwrap().id;
        let removal = admit_remove_service(&swarm.view(), web).unwrap();
        assert_eq!(described(&swarm, removal), ["service web is removed"]);
    }

    #[test]
    fn a_rollback_names_the_replica_count_that_it_restores() {
        let swarm = cluster("node n1\nsvc web replicas=1\nrun\nupdate web replicas=4\nrun");
        let lines = written(&swarm, ServiceWrite::Rollback);
        assert_eq!(lines, ["service web: deploy.replicas changes from 4 to 1"]);
    }

    #[test]
    fn a_drain_names_the_services_that_stop() {
        let swarm = cluster("node n1\nsvc web replicas=2\nrun");
        let view = swarm.view();
        let node = view.nodes().next().unwrap();
        let spec = NodeSpec { availability: Availability::Drain, ..node.spec.clone() };
        let changes = admit_update_node(&view, node.id, node.meta.version, spec, &BTreeSet::new());
        assert_eq!(
            described(&swarm, changes.unwrap()),
            [
                "node n1: availability changes from active to drain",
                "node n1: the tasks of web stop there, and no other node is available"
            ]
        );
    }

    #[test]
    fn a_drain_tells_the_tasks_that_stay_from_those_that_have_nowhere_to_go() {
        let bound = "constraint=node.hostname==n1";
        let swarm = cluster(&format!(
            "node n1\nsvc a\nsvc b\nsvc c\nsvc db volume=data {bound}\nsvc x {bound}\nrun\nnode n2"
        ));
        let view = swarm.view();
        let node = view.find_node("n1").unwrap();
        let spec = NodeSpec { availability: Availability::Drain, ..node.spec.clone() };
        let changes = admit_update_node(&view, node.id, node.meta.version, spec, &BTreeSet::new());
        assert_eq!(
            described(&swarm, changes.unwrap())[1..],
            [
                "node n1: the tasks of db keep running there, because their volumes cannot move",
                "node n1: the tasks of x stop there, and no other node is available",
                "node n1: the tasks of a, b, c stop there",
            ]
        );
    }

    #[test]
    fn a_tenants_expiry_is_named_only_if_it_changes() {
        let mut swarm = cluster("node n1");
        let mut put = |expires: &str| {
            let settings = [("expires".to_owned(), expires.to_owned())].into();
            let tenant = TenantRequest { name: "ann".to_owned(), settings, ..Default::default() };
            let admitted = admit_put_tenants(&swarm.view(), &[tenant], swarm.now, &mut swarm.ids);
            let changes = admitted.unwrap().0;
            let lines = described(&swarm, changes.clone());
            swarm.apply(changes);
            lines
        };
        put("never");
        assert_eq!(put("2040-06-30T12:00:00.5Z"), ["tenant ann expires at 2040-06-30T12:00:00Z"]);
        assert_eq!(put("2040-06-30T12:00:00.5Z"), [""; 0]);
        assert_eq!(put("never"), ["tenant ann no longer expires"]);
    }

    #[test]
    fn long_values_are_shortened() {
        assert_eq!(shortened(&format!("a:1@sha256:{}", "0".repeat(64))), "a:1@sha256:000000000000");
        assert_eq!(shortened(&"ä".repeat(300)).chars().count(), VALUE_CHARS_MAX + 3);
    }
}
