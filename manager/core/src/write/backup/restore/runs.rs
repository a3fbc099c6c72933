//! What a restore does with each service. The state of jobs and migrations goes back with the data.
//!
//! | in the backup | result |
//! |---|---|
//! | a job, migration or other one-shot had completed | it counts as completed, and does not run |
//! | ... but a migration's volume has only a backup from before that | it runs again |
//! | a migration was in progress, and a service that waited has no earlier version | it runs again, unless the present data is kept |
//! | any other migration, or job without a schedule | it is switched off, and no service waits for it |
//! | an update was paused, had stages left or waited for a migration | the service gets the version before that |
//! | a present service is missing | it is removed |

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skep_api::{
    CollectMap, Dependency, Id, Mode, MountKind, Node, RestartCondition, Service, ServiceSpec,
    Task, TaskState, Time,
};

use crate::is_command_job;
use crate::query::nodes::is_meant_for;
use crate::query::{depends_on, migration, rollout};
use crate::state::{Completed, View};
use crate::write::admit::rollout::spec_to_restore;

/// The feature level from which a backup has a state from the end of each migration.
const MIGRATION_ENDS_SINCE: u32 = 9;

/// The completed tasks that one pass creates for a job. A larger one is switched off.
const COMPLETIONS_MAX: u64 = 10_000;

/// The services of a backed-up stack that run to completion, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Runs(BTreeMap<String, Run>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Run {
    Completed {
        /// The date at which a migration completed on each node.
        migrated: BTreeMap<Id<Node>, Time>,
        /// The nodes that had yet to run a global service.
        owed: BTreeSet<Id<Node>>,
    },
    Migrating,
    Incomplete,
}

/// What the client knows about the data that it restores.
#[derive(Debug, Clone, Default)]
pub struct RestoredData {
    /// The runs in the backed-up state.
    pub runs: Runs,
    /// The volumes, whose backups may be an interval older than that state.
    pub volumes: Vec<RestoredVolume>,
    /// Whether only missing stores and volumes are restored.
    pub keeps_data: bool,
}

/// A volume's name, the node that made its backup, and the date of its data.
pub type RestoredVolume = (String, Id<Node>, Time);

impl Runs {
    /// The runs of `stack` in a backed-up state.
    pub fn of(view: &View, stack: &str) -> Self {
        let awaited = view.stack_services(stack).flat_map(|it| migration::of(view, it));
        let awaited = BTreeSet::from_iter(awaited.map(|it| it.id));
        let runs = view.stack_services(stack).filter(|it| !it.spec.is_scheduled());
        let runs = runs.filter_map(|it| Some((it.spec.name.clone(), run(view, it, &awaited)?)));
        Self(runs.collect_map())
    }
}

/// The spec that `service` gets from a restore of this state.
pub fn saved_spec(view: &View, service: &Service) -> ServiceSpec {
    let is_awaited = |other| migration::of(view, other).iter().any(|it| it.id == service.id);
    let is_held =
        rollout::held_spec(view, service).is_some() || depends_on::holds_update(view, service);
    let previous =
        spec_to_restore(view, service).filter(|_| is_held && !view.services().any(is_awaited));
    ServiceSpec::clone(previous.as_ref().unwrap_or(&service.spec))
}

/// One line for each service that the restore of these `specs` stops, removes or treats specially.
pub fn plan(view: &View, stack: &str, specs: &[ServiceSpec], data: &RestoredData) -> Vec<String> {
    let present = view.stack_services(stack).filter(|it| !is_command_job(&it.spec));
    let mut lines = Vec::new();
    for name in BTreeSet::from_iter(present.map(|it| &it.spec.name)) {
        if specs.iter().all(|it| it.name != *name) {
            lines.push(format!("Remove service {name}, which the stack did not have then"));
        } else if !data.runs.0.contains_key(name) {
            lines.push(format!("Stop service {name} until the data is restored"));
        }
    }
    lines.extend(apply(&mut specs.to_vec(), data).1);
    lines
}

/// Applies the module's table to `specs`. Also returns the lines for the plan.
pub(super) fn apply(specs: &mut Vec<ServiceSpec>, data: &RestoredData) -> (Completed, Vec<String>) {
    let (mut completed, mut lines, mut off) = (Completed::new(), Vec::new(), Vec::new());
    specs.retain_mut(|spec| {
        let name = spec.name.clone();
        match data.runs.0.get(&name) {
            None => {}
            Some(Run::Completed { migrated, owed }) => {
                let older = Vec::from_iter(older_volumes(spec, migrated, data));
                lines.push(match older.first() {
                    None => format!("Count {name} as completed, as it was then"),
                    Some((volume, ..)) => format!(
                        "Run migration {name} again, because the backup of volume {volume} is older"
                    ),
                });
                if older.is_empty() || slot_count(spec).is_none() {
                    let owed = owed.iter().copied().chain(older.iter().map(|it| it.1));
                    completed.insert(name, owed.collect());
                }
            }
            Some(Run::Migrating) if !data.keeps_data => {
                lines.push(format!("Run migration {name}, which had not completed then"));
            }
            Some(Run::Migrating | Run::Incomplete) => {
                lines.push(format!("Switch {name} off; it runs with the next deploy"));
                off.push(name);
                match &mut spec.mode {
                    Mode::Replicated { replicas }
                    | Mode::ReplicatedJob { total_completions: replicas, .. } => *replicas = 0,
                    Mode::Global | Mode::GlobalJob => return false,
                }
            }
        }
        true
    });
    specs.iter_mut().for_each(|spec| drop_dependencies(spec, &off));
    (completed, lines)
}

fn run(view: &View, service: &Service, awaited: &BTreeSet<Id<Service>>) -> Option<Run> {
    let (spec, is_migration) = (&service.spec, awaited.contains(&service.id));
    let runs_once = is_migration || service.job.is_some();
    let restarts = spec.task.restart.condition == RestartCondition::Any;
    if slot_count(spec) == Some(0) || (restarts && !runs_once) {
        return None;
    }
    let mut done = migration::current_run(view, service);
    done.retain(|task| task.status.state == TaskState::Complete);
    let is_complete = migration::has_completed(view, service)
        && slot_count(spec)
            .is_none_or(|all| all <= COMPLETIONS_MAX && (runs_once || done.len() as u64 >= all));
    if !is_complete {
        let is_known = view.level() >= MIGRATION_ENDS_SINCE || service.job.is_some();
        let is_migrating = is_migration
            && is_known
            && !migration::has_failed(view, service)
            && is_needed(view, service);
        return runs_once.then_some(if is_migrating { Run::Migrating } else { Run::Incomplete });
    }
    // A task without a node stands for a run that an earlier restore found in the data.
    let ended = |task: &&Task| Some((task.node?, view.date_of_past(task.status.at)));
    let migrated = done.iter().filter(|_| is_migration).filter_map(ended).collect_map();
    let ran = BTreeSet::from_iter(done.iter().filter_map(|task| task.slot.node()));
    let owed = view.nodes().filter(|node| {
        slot_count(spec).is_none() && !ran.contains(&node.id) && is_meant_for(view, service, node)
    });
    Some(Run::Completed { migrated, owed: owed.map(|node| node.id).collect() })
}

/// Whether a service that waits for `job` gets the version that waited.
fn is_needed(view: &View, job: &Service) -> bool {
    view.services().any(|waiter| {
        migration::of(view, waiter).iter().any(|it| it.id == job.id)
            && saved_spec(view, waiter) == *waiter.spec
    })
}

/// The volumes that a migration can write, and whose data is from before its end.
fn older_volumes<'a>(
    spec: &ServiceSpec,
    migrated: &BTreeMap<Id<Node>, Time>,
    data: &'a RestoredData,
) -> impl Iterator<Item = &'a RestoredVolume> {
    data.volumes.iter().filter(move |(name, node, time)| {
        let mut writable = spec.task.component.mounts.iter().filter(|it| !it.read_only);
        migrated.get(node).is_some_and(|end| time < end)
            && writable.any(
                |it| matches!(&it.kind, MountKind::Volume { source: Some(own), .. } if own == name),
            )
    })
}

fn drop_dependencies(spec: &mut ServiceSpec, off: &[String]) {
    let Some(needs) = spec.labels.remove(Dependency::LABEL) else { return };
    let kept = Vec::from_iter(needs.split(',').filter(|need| {
        let service = need.split(':').next().unwrap_or_default().trim();
        !off.iter().any(|name| name.eq_ignore_ascii_case(service))
    }));
    spec.labels.extend((!kept.is_empty()).then(|| (Dependency::LABEL.to_owned(), kept.join(","))));
}

/// `None` for a global service or job.
fn slot_count(spec: &ServiceSpec) -> Option<u64> {
    match spec.mode {
        Mode::Replicated { replicas } | Mode::ReplicatedJob { total_completions: replicas, .. } => {
            Some(replicas)
        }
        Mode::Global | Mode::GlobalJob => None,
    }
}
